//! `rollcall instance` and the admin routes behind it.

use std::net::SocketAddr;
use std::process::Output;

use rollcall_tests::access::Key;
use rollcall_tests::{
    Cli, Cluster, Options, RawClient, Registration, Rollcall, Text, eventually, http,
};
use serde_json::{Value, json};

const A: &str = "10.0.0.1:80";
const B: &str = "10.0.0.2:80";

fn run(line: &str, at: SocketAddr, key: Option<&Key>) -> Output {
    Cli::line(line).at(at).key(key).output()
}

#[track_caller]
fn printed(line: &str, at: SocketAddr) -> String {
    let output = run(line, at, None);
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

#[track_caller]
fn assert_refused(output: &Output, why: &str) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0), "{output:?}");
    assert!(stderr.contains(why), "{stderr}");
}

/// The cells of the table row that contains `address`.
fn row(table: &str, address: &str) -> Vec<String> {
    let line = table.lines().find(|line| line.contains(address));
    let cells = line.unwrap_or_default().split_whitespace();
    cells.map(str::to_owned).collect()
}

fn publish(client: &mut RawClient, value: &str) {
    client.register_ok(&Registration::new("shop", value).publish(Some(&[Text::from(value)])));
}

#[test]
fn an_operator_changes_an_instance_through_any_port_and_sees_the_result() {
    let node = Rollcall::start(2);
    let (session, meta, data) = (node.addresses.session, node.addresses.meta, node.addresses.data);
    let (mut provider, mut consumer) = (node.client(), node.client());
    publish(&mut provider, "10.0.0.1:80?debug=1");
    publish(&mut provider, B);
    consumer.register_ok(&Registration::new("shop", "sees").subscribe("global"));
    consumer.list_of(&["10.0.0.1:80?debug=1", B]);
    assert!(!printed("show shop", session).contains("STATE"));

    let confirmed = printed(&format!("instance offline shop {A}"), meta);

    assert_eq!(confirmed, "Instance 10.0.0.1:80 of shop is offline\n");
    consumer.list_of(&[B]);
    assert_eq!(printed("subscribe shop --once", session), format!("{B}\n"));
    for line in ["show shop", "who 127.0.0.1"] {
        let table = printed(line, session);
        assert!(row(&table, A).ends_with(&["offline".into()]), "{table}");
        assert!(!row(&table, B).contains(&"offline".into()), "{table}");
    }
    let services = http::get(meta, "/console/services").body;
    assert!(services.contains("1 of 2"), "{services}");

    printed(&format!("instance weight shop {A} 2.5"), data);
    printed(&format!("instance metadata shop {A} track=canary --remove debug"), session);
    printed(&format!("instance online shop {A}"), session);
    let table = printed("instance list shop", session);
    assert_eq!(row(&table, A), [A, "online", "healthy", "2.5", "yes", "raw", "track=canary"]);
    assert_eq!(row(&table, B), [B, "online", "healthy", "1", "-", "raw", "-"]);

    printed(&format!("instance lift shop {A}"), session);
    consumer.list_of(&["10.0.0.1:80?debug=1", B]);
    assert_eq!(printed("instance overrides --json", meta), "{\"overrides\":[]}\n");
    eventually("each change is audited", || node.logged("admin change").len() == 5);
    let first = node.logged("admin change")[0]["asked"].to_string();
    assert!(first.contains(A) && first.contains("enabled"), "{first}");
}

#[test]
fn a_bad_change_is_refused_with_its_reason() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let mut provider = node.client();
    publish(&mut provider, A);
    let path = format!("/api/instances/override?service=shop&address={A}");

    for at in [node.addresses.session, node.addresses.meta, node.nacos()] {
        assert_refused(
            &run(&format!("instance offline shop {B}"), at, None),
            "no instance is registered",
        );
    }
    for line in [
        "weight shop 10.0.0.1:80 NaN",
        "weight shop 10.0.0.1:80 10001",
        "offline shop 10.0.0.1",
        "metadata shop 10.0.0.1:80 a",
    ] {
        let output = run(&format!("instance {line}"), node.addresses.session, None);
        assert_eq!(output.status.code(), Some(64), "{line}");
    }
    for body in [r#"{"weight":-1}"#, r#"{"enabled":"no"}"#, r#"{"enable":false}"#, ""] {
        assert_eq!(http::post(node.addresses.meta, &path, body).status, 400, "{body}");
    }
    assert_eq!(printed("instance overrides", node.addresses.meta).lines().count(), 1);
}

#[test]
fn a_key_changes_its_own_instances_and_no_others() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let session = node.addresses.session;
    let [owner, other] = ["owner", "other"]
        .map(|name| Key::add(&node, name, &["--publish", "shop", "--subscribe", "shop"]));
    let operator = Key::add(&node, "operator", &["--may", "operate"]);
    let mut provider = node.client();
    provider.register_ok(
        &Registration::new("shop", "a").signed(&owner).publish(Some(&[Text::from(A)])),
    );
    let offline = format!("instance offline shop {A}");
    let is_enabled = |key, at| {
        let output = run("instance list shop --json", at, Some(key));
        let list: Value =
            serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
        list["instances"][0]["enabled"].clone()
    };

    assert_refused(&run(&offline, session, Some(&other)), "permission denied");
    assert_refused(&run(&format!("{offline} --pin"), session, Some(&owner)), "permission denied");
    assert_eq!(is_enabled(&owner, session), json!(true));

    assert!(run(&offline, node.addresses.meta, Some(&owner)).status.success());
    assert_eq!(is_enabled(&owner, node.nacos()), json!(false));

    let online = format!("instance online shop {A}");
    assert!(run(&online, node.addresses.meta, Some(&operator)).status.success());
    assert_eq!(is_enabled(&operator, session), json!(true));
    let history = http::get(session, "/console/operators").body;
    assert!(history.contains("key owner"), "{history}");
}

#[test]
fn any_node_pins_an_override_that_outlives_its_instance() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all();
    let mut provider = nodes[0].client();
    publish(&mut provider, A);
    let state = |index: usize| {
        let output = run("instance list shop", nodes[index].addresses.session, None);
        row(&String::from_utf8_lossy(&output.stdout), A).join(" ")
    };
    // A change is refused while the service's slot moves to another node.
    let change = |line: &str, index: usize| {
        eventually(line, || run(line, nodes[index].addresses.meta, None).status.success());
    };
    eventually("the instance is listed", || !state(1).is_empty());

    change(&format!("instance offline shop {A} --pin"), 1);
    provider.register_ok(&Registration::new("shop", A).version(2).publish(None));

    let overrides = || printed("instance overrides", nodes[2].addresses.meta);
    eventually("the instance is gone, and its override is not", || {
        state(2).is_empty() && row(&overrides(), A).contains(&"offline".into())
    });
    let mut restarted = nodes[0].client();
    restarted.register_ok(&Registration::new("shop", "again").publish(Some(&[Text::from(A)])));
    for index in 0..nodes.len() {
        eventually("the instance returns offline", || {
            state(index).contains("offline healthy 1 pinned")
        });
    }
    change(&format!("instance online shop {A}"), 2);
    eventually("the override has ended", || overrides().lines().count() == 1);
    find_an_instance_of_a_large_service_in_every_console(&nodes);
}

/// The service is larger than one message between nodes.
fn find_an_instance_of_a_large_service_in_every_console(nodes: &[Rollcall]) {
    let (mut provider, padding) = (nodes[0].client(), "x".repeat(30_000));
    for port in 1..=300 {
        let value = format!("10.0.0.9:{port}?nacos.healthy={}&a={padding}", port != 299);
        let id = port.to_string();
        provider
            .register_ok(&Registration::new("large", &id).publish(Some(&[Text::from(&*value)])));
    }
    for node in nodes {
        for (page, text) in [
            ("service?id=large%23%40%23%23%40%23&offset=250", "\"row\">10.0.0.9:300<"),
            ("services?health=unhealthy&sort=health", "299 of 300"),
        ] {
            let path = format!("/console/{page}");
            eventually(page, || http::get(node.addresses.session, &path).body.contains(text));
        }
    }
}
