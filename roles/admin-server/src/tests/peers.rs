//! Extreme input from peers and clients gets an answer or an error, never a panic.

use super::*;

const MAX: &str = "18,446,744,073,709,551,615";
/// The key to which serde_json gives a special meaning if its `raw_value` feature is on.
const RAW_VALUE: &str = "$serde_json::private::RawValue";

/// The session port of a node whose only peer gives these answers.
fn with_peer(answers: &[Value]) -> TestPort {
    let node = golden();
    node.cluster.replace(Some(fake::two_nodes()));
    node.peer_answers.replace(answers.iter().map(Value::to_string).collect());
    TestPort::of(&node, SESSION)
}

#[test]
fn console_totals_saturate_when_a_peer_reports_the_largest_count() {
    let id = fake::id("com.example.golden.Echo");
    let connected = json!({ "count": u64::MAX, "first": { "rows": {} } });
    let service = json!({
        "version": 0, "publishers": 0, "listed": [], "subscribers": u64::MAX, "consumers": [],
    });
    let stored = json!({ "rows": [], "next": null });
    let row = json!({ "Subscribed": { "data_info_id": id, "clients": u64::MAX } });
    let subscribed = json!({ "rows": [row], "next": null });

    let page = with_peer(&[stored, subscribed, json!([])]).get("/console/services");
    assert!(page.body.contains(MAX) && !page.body.contains("Incomplete"));
    for (path, answer) in [
        ("/console/connections", connected.clone()),
        ("/console/clients/off?ips=127.0.0.1", connected),
        (&*format!("/console/service?id={ECHO}"), service),
    ] {
        let page = with_peer(&[answer]).get(path).body;
        assert!(page.contains(MAX), "{path}: {page}");
    }
}

#[test]
fn subscribers_of_the_busiest_services_saturate() {
    let id = fake::id("busy");
    let row = json!({
        "datum": { "data_info_id": id, "version": 1, "publishers": 1 }, "changes_per_second": 1e9,
    });
    let port = with_peer(&[json!([row]), json!([[id, u64::MAX], [id, 1]])]);

    let busiest = port.get("/api/services/busiest").json();

    assert_eq!(busiest["services"][0]["subscribers"], u64::MAX);
}

#[test]
fn nacos_load_totals_saturate() {
    let node = golden();
    node.facts.borrow_mut().peers.push(NodeEntry {
        roles: Roles::ALL,
        host: "10.0.0.2".into(),
        bolt_port: 9600,
        zone: "DEFAULT_ZONE".into(),
        connections: Some(u64::MAX),
        preference: DiscoveryPreference::Normal,
    });
    let port = TestPort::of(&node, SESSION);

    assert_eq!(port.get("/nacos/v2/core/loader/cluster").json()["total"], u64::MAX);
    assert_eq!(port.get("/nacos/v2/core/loader/smartReloadCluster").body, "Ok");
}

#[test]
fn an_unreadable_answer_leaves_the_local_rows_and_names_the_peer() {
    let page = with_peer(&[json!("nonsense")]).get("/console/services").body;

    assert!(page.contains("Echo</a>") && page.contains("n2 did not"), "{page}");
}

#[test]
fn no_object_key_has_a_special_meaning() {
    let wrapped = json!({ RAW_VALUE: "[\"127.0.0.1:58568\"]" }).to_string();
    let seen = with_peer(&[]).post("/digest/pub/connect/query", &wrapped);
    assert_eq!(seen.status, StatusCode::BAD_REQUEST);

    let row = json!({ RAW_VALUE: { "dataId": "a" } });
    let port = with_peer(&[json!({ "SUB": [row] })]);
    let seen = port.get(&format!("/digest/sub/data/query?dataInfoId={ECHO}"));
    assert!(seen.body.ends_with(&format!("{row}]}}")), "{seen:?}");
}

/// Each such wrapper would restart the parser's depth limit, and enough of them overflow the stack.
#[test]
fn json_nested_in_strings_cannot_exceed_the_depth_limit() {
    let (open, close) = ("[".repeat(120), "]".repeat(120));
    let mut body = "0".to_owned();
    for _ in 0..200 {
        let quoted = body.replace('\\', "\\u005c").replace('"', "\\u0022");
        body = format!("{open}{{\"{RAW_VALUE}\":\"{quoted}\"}}{close}");
    }
    assert!(body.len() < rollcall_core::limits::HTTP_BODY_BYTES_MAX);

    for (role, path) in [
        (SESSION, "/digest/pub/connect/query"),
        (META, "/api/operators"),
        (META, "/blacklist/update"),
    ] {
        let seen = TestPort::of(&golden(), role).post(path, &body);
        assert_eq!(seen.status, StatusCode::BAD_REQUEST, "{path}");
    }
}

#[test]
fn the_load_of_a_peer_keeps_counters_that_this_release_lacks() {
    let load = json!({ "upMs": 1, "cores": [{ "unknown": 2 }] });

    let seen = with_peer(std::slice::from_ref(&load)).get("/api/load?node=n2");

    assert_eq!(seen.json(), load);
}
