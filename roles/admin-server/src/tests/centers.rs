//! The options, the identity and the health of remote data centers.

use rollcall_core::query::centers::{CenterProblem, CenterReport};
use rollcall_meta_core::MetaCommand;
use rollcall_meta_core::centers::Center;
use rollcall_meta_core::cluster::ClusterId;
use rollcall_protocol::message::Message;
use serde::Deserialize;

use super::*;

const SERVER: &str = "127.0.0.1:1";

/// A node without the session role, which connects to no data center by itself.
fn meta_node() -> Rc<FakeNode> {
    let node = fake::empty();
    node.facts.borrow_mut().roles.session = false;
    Rc::new(node)
}

fn post(node: &Rc<FakeNode>, path: &str) -> TestResponse {
    TestPort::of(node, META).post(&format!("/api/centers/{path}"), "")
}

fn add(node: &Rc<FakeNode>, name: &str, options: &str) -> Value {
    post(node, &format!("add?name={name}&servers={SERVER}{options}")).json()
}

fn stored(node: &FakeNode, name: &str) -> Center {
    Center::parse(name, node.meta.borrow().value(&Center::id(name)).expect("a center"))
}

#[test]
fn new_addresses_keep_the_options_and_the_first_center_with_patterns_is_preferred() {
    let node = meta_node();
    add(&node, "north", "");
    add(&node, "west", "&failover=a*,b&failover=c&failover=b");
    assert_eq!(add(&node, "north", "&failover=*")["data"]["failoverOrder"], 2);
    assert_eq!(add(&node, "west", "&failover=a*,c")["data"]["failoverOrder"], 1);
    post(&node, "pause?name=west");

    let west = &post(&node, "add?name=west&servers=127.0.0.1:2").json()["data"];

    assert_eq!(west["servers"], json!(["127.0.0.1:2"]));
    assert_eq!(west["failover"], json!(["a*", "c"]));
    assert_eq!((&west["failoverOrder"], &west["paused"]), (&json!(1), &json!(true)));
    add(&node, "west", "&noFailover=true");
    post(&node, "resume?name=west");
    assert_eq!(&*stored(&node, "west").value(), SERVER);
    assert_eq!(add(&node, "west", "&failover=a")["data"]["failoverOrder"], 2);
}

#[test]
fn a_pattern_for_the_namespace_public_covers_the_default_namespace() {
    let node = meta_node();

    add(&node, "west", "&failover=shop%23@%23public");

    assert!(stored(&node, "west").is_failover_for(&fake::id("shop")));
}

#[test]
fn invalid_patterns_and_unknown_centers_are_refused() {
    let node = meta_node();
    let many = Vec::from_iter((0..=256).map(|it| it.to_string())).join(",");
    let long = "a".repeat(2_000);
    for list in ["", "a,,b", "a%07", "a%23@%23b%23@%23c%23@%23d", "a&noFailover=true", &many, &long]
    {
        let seen = post(&node, &format!("add?name=west&servers={SERVER}&failover={list}"));

        assert_eq!(seen.status, StatusCode::BAD_REQUEST, "{list}");
    }
    assert_eq!(post(&node, "pause?name=west").json()["success"], false);
    assert_eq!(Center::all(&node.meta.borrow()), []);
}

#[test]
fn a_change_that_another_writer_has_just_made_is_kept() {
    let node = meta_node();
    add(&node, "west", "");
    let mut other = stored(&node, "west");
    other.options.failover = vec!["shop".into()];
    let data_info_id = Center::id("west");
    let version = node.meta.borrow().provided(&data_info_id).expect("a center").version + 1;
    node.unapplied.replace(vec![MetaCommand::Put { data_info_id, version, value: other.value() }]);

    assert_eq!(post(&node, "pause?name=west").json()["success"], true);

    other.options.is_paused = true;
    assert_eq!(stored(&node, "west"), other);
}

#[test]
fn the_configuration_of_a_lagging_node_does_not_resume_a_center() {
    let node = meta_node();
    let configured = Center::new("west".into(), vec![SERVER.into()]);
    let mut paused = configured.clone();
    paused.options.is_paused = true;
    let data_info_id = Center::id("west");
    node.unapplied.replace(vec![MetaCommand::Put {
        data_info_id,
        version: 2,
        value: paused.value(),
    }]);

    run_ready(configure_center(node.clone(), configured));

    assert_eq!(stored(&node, "west"), paused);
}

#[test]
fn a_restore_and_its_preview_carry_the_options() {
    let (source, node) = (meta_node(), meta_node());
    add(&source, "west", "&failover=a,b");
    post(&source, "pause?name=west");
    add(&node, "west", "");
    let backup = TestPort::of(&source, META).get("/api/operators").body;
    let port = TestPort::of(&node, META).with("content-type", "application/json");

    let preview = port.post("/api/operators/preview", &backup).json();
    port.post("/api/operators", &backup);

    let details = json!(["sets its failover to a,b", "pauses it"]);
    assert_eq!(preview["changes"][0]["details"], details);
    assert_eq!(stored(&node, "west"), stored(&source, "west"));
}

/// Adds `west` with two addresses, beside `north`. A session node reports these identities for the three.
fn add_identified(identities: [Value; 3]) -> Value {
    let node = meta_node();
    node.facts().cluster_id.set(ClusterId(1));
    add(&node, "north", "");
    node.cluster.replace(Some(fake::two_nodes()));
    node.peer_answers.replace(vec![json!(identities).to_string()]);
    let response = post(&node, "add?name=west&servers=127.0.0.1:2,127.0.0.1:3").json();
    let is_stored = node.meta.borrow().value(&Center::id("west")).is_some();
    assert_eq!(response["success"], is_stored, "{response}");
    response
}

#[test]
fn only_a_cluster_id_refuses_an_address() {
    let of = |name: &str, cluster: Option<u64>| json!({ "Ok": [name, cluster] });
    let [own, west, north] = [1, 2, 3].map(|id| of("west", Some(id)));
    let dead = json!({ "Err": "connection refused" });
    for (identities, reason) in [
        ([&dead, &own, &north], "127.0.0.1:3 belongs to this cluster"),
        ([&west, &north, &dead], "127.0.0.1:2 and 127.0.0.1:3 belong to different clusters"),
    ] {
        let message = &add_identified(identities.map(Value::clone))["message"];

        assert!(message.as_str().is_some_and(|it| it.contains(reason)), "{message}");
    }
    let twice = add_identified([(); 3].map(|()| north.clone()))["warnings"].to_string();
    assert!(twice.contains("already followed as"), "{twice}");
    assert_eq!(add_identified([west.clone(), west, north])["warnings"], Value::Null);

    let response = add_identified([dead, of("north", None), of("north", None)]);

    let warnings = Vec::<String>::deserialize(&response["warnings"]).expect("warnings");
    assert_eq!(warnings[0], "cannot check 127.0.0.1:2: connection refused");
    assert!(warnings[1].contains("is named \"north\", not \"west\""), "{warnings:?}");
    assert!(warnings[2].contains("cannot be verified"), "{warnings:?}");
}

/// A report with two current lists, and one that has been refused for this long.
fn refusing(age_ms: u64) -> CenterReport {
    let service = Some(fake::id("payroll"));
    CenterReport {
        name: "west".into(),
        is_connected: true,
        current: 2,
        refused: 1,
        problem: Some(CenterProblem { cause: Message::verbatim("<denied>"), age_ms, service }),
        ..CenterReport::default()
    }
}

/// A session node that follows `west`, with these reports on its two cores.
fn following(reports: [CenterReport; 2]) -> Rc<FakeNode> {
    let node = meta_node();
    add(&node, "west", "&failover=shop");
    node.facts.borrow_mut().roles.session = true;
    for (core, report) in node.cores.borrow_mut().iter_mut().zip(reports) {
        core.centers = vec![report];
    }
    node
}

#[test]
fn the_health_of_a_center_covers_all_cores_of_all_session_nodes() {
    let node = following([refusing(1_000), refusing(5_000)]);
    node.cluster.replace(Some(fake::two_nodes()));
    node.peer_answers.replace(vec![json!([refusing(7_000)]).to_string()]);

    let list = TestPort::of(&node, META).get("/api/centers").json();

    let problem = json!({ "state": "refused", "cause": "<denied>", "ageMs": 7_000,
        "service": fake::id("payroll").to_string(), "nodes": ["n1", "n2"] });
    let health = json!({ "state": "refused", "current": 6, "refused": 3, "stale": 0,
        "problems": [problem], "warnings": [], "unknownNodes": [] });
    assert_eq!(list["others"][0]["health"], health);
}

#[test]
fn a_silent_node_is_named_and_not_counted_as_current() {
    let current = CenterReport { refused: 0, problem: None, ..refusing(0) };
    let node = following([current.clone(), current]);
    node.cluster.replace(Some(fake::two_nodes()));

    let list = TestPort::of(&node, META).get("/api/centers").json();

    let health = &list["others"][0]["health"];
    assert_eq!(health["state"], "unknown");
    assert_eq!(health["unknownNodes"], json!(["n2 (no response)"]));
}

#[test]
fn the_support_routes_report_no_refusal() {
    let node = meta_node();
    for feature in ["access/roles", "centers", "configs/drafts"] {
        let response = TestPort::of(&node, META).get(&format!("/api/{feature}/support"));

        assert_eq!(response.body, r#"{"refusal":null}"#);
    }
}

#[test]
fn a_problem_of_a_center_is_shown_but_is_no_fault_and_its_metrics_name_no_service() {
    let lost = CenterReport { is_connected: false, ..refusing(1_500) };
    let node = following([refusing(5_000), lost]);
    let port = TestPort::of(&node, META);

    let [view, overview, admin, metrics] =
        ["/api/cluster", "/console", "/console/operators", "/metrics"].map(|it| port.get(it));

    let line = view.json()["centerProblems"][0].to_string();
    assert!(line.contains("west: refused for 5 s, including payroll"), "{line}");
    assert_eq!(view.json()["healthy"], true);
    assert!(overview.body.contains(">Healthy<"), "{}", overview.body);
    for page in [overview.body, admin.body] {
        assert!(page.contains("refused for 5 s") && page.contains("&lt;denied&gt;"), "{page}");
    }
    for sample in [
        r#"rollcall_center_lists{center="west",state="current"} 4"#,
        r#"rollcall_center_problem_seconds{center="west",cause="refused"} 5"#,
        r#"rollcall_center_problem_seconds{center="west",cause="disconnected"} 1.5"#,
        r#"rollcall_center_problem_seconds{center="west",cause="stale"} 0"#,
        "rollcall_healthy 1",
    ] {
        assert!(metrics.body.lines().any(|it| it == sample), "{sample}");
    }
    assert!(!metrics.body.contains("payroll"));
    post(&node, "pause?name=west");
    assert_eq!(port.get("/api/cluster").json()["centerProblems"], Value::Null);
    assert_eq!(port.get("/api/centers").json()["others"][0]["health"], Value::Null);
}
