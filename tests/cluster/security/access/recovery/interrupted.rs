//! The temporary key `anonymous` does not outlast a restore that is interrupted.

use rollcall_tests::{Cluster, Registration, Rollcall, eventually};
use serde_json::{Value as Json, json};

use super::super::roles::operator::{Operator, TOKEN, options};

fn key(name: &str) -> Json {
    let data = json!({"publish": [], "subscribe": ["*"], "born_ms": 1_700_000_000_000_u64});
    json!({"dataId": name, "instanceId": "", "group": "ACCESS_KEY", "data": data.to_string()})
}

/// Sends a request of a restore that announces more keys.
fn send_part(node: &Rollcall, body: &Json) -> Json {
    Operator(node).request("POST", "/api/operators?moreKeys=true", &body.to_string())
}

fn begin(node: &Rollcall) {
    let reply = send_part(node, &json!({"values": [key("a")]}));
    assert!(reply["warnings"].to_string().contains("even without a key"), "{reply}");
}

#[test]
fn the_other_nodes_close_the_registry_and_a_repeated_restore_brings_back_everything() {
    let cluster = Cluster::new().set("admin.token", TOKEN);
    let mut nodes = cluster.start_all_with_nacos();
    begin(&nodes[0]);

    nodes[0].kill_now();

    let operator = Operator(&nodes[1]);
    eventually("the temporary key is gone", || operator.key_names() == ["a"]);
    eventually("the registry is closed", || !operator.admits_anonymous_clients());
    let backup = json!({"values": [key("a"), key("anonymous"), key("b")], "clientsOff": []});
    operator.run("restore FILE", &backup.to_string()).expect("a restore");
    assert_eq!(operator.key_names(), ["a", "anonymous", "b"]);
    operator.ok("access remove-key anonymous");
    operator.run("restore FILE", &backup.to_string()).expect("a restore");
    assert_eq!(operator.key_names(), ["a", "b"]);
}

#[test]
fn the_temporary_key_lasts_while_a_request_hashes_many_secrets() {
    let node = Rollcall::with(options());
    // Only a client that the keys would cut off makes the node hash them.
    let mut client = node.client();
    client.register_ok(&Registration::new("shop", "p").publish(Some(&["10.0.0.1:1".into()])));
    let keys = Vec::from_iter((0..200).map(|it| key(&format!("app-{it}"))));
    begin(&node);

    let reply =
        Operator(&node).request("POST", "/api/operators", &json!({"values": keys}).to_string());

    assert!(reply["warnings"].to_string().contains("cuts off 1 client"), "{reply}");
    assert_eq!(Operator(&node).key_names().len(), 201);
    assert!(!node.log().concat().contains("interrupted restore"));
}

#[test]
fn a_node_that_was_killed_during_a_restore_starts_closed() {
    let mut node = Rollcall::with(options());
    begin(&node);

    node.kill_now();
    node.restart();

    assert!(!Operator(&node).admits_anonymous_clients());
}

#[test]
fn a_failed_request_and_one_with_config_entries_end_the_temporary_key() {
    let switch = json!({"dataId": "session.stop.push.data.switch", "instanceId": "9600", "group": "CONFIG", "data": "maybe"});
    for body in [
        json!({"unknown": []}),
        json!({"values": [switch]}),
        json!({"configs": [{"dataId": "db", "content": "secret"}]}),
    ] {
        let node = Rollcall::with(options());
        begin(&node);

        let reply = send_part(&node, &body);

        assert!(!Operator(&node).admits_anonymous_clients(), "{body}: {reply}");
    }
}

#[test]
fn a_key_anonymous_that_an_operator_has_added_meanwhile_stays() {
    let mut node = Rollcall::with(options());
    begin(&node);
    assert!(!Operator(&node).backup().contains("anonymous"));

    Operator(&node)
        .key("add-key anonymous --publish * --subscribe * --read-config * --write-config *");
    node.stop();
    node.restart();

    assert!(Operator(&node).admits_anonymous_clients());
}
