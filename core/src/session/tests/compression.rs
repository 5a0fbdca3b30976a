//! Compressed lists, for the clients that accept them.

use super::node::{TestSessionNode, ZONE, registration_info};
use crate::model::names::{ConnectId, Scope};
use crate::session::request::ClientRequest;

fn subscribe(node: &mut TestSessionNode, on: ConnectId, scope: Scope, accepts_compressed: bool) {
    let request = ClientRequest::Subscriber {
        info: registration_info("s", "sub", 1, ZONE),
        scope,
        accepts_compressed,
        registers: true,
    };
    node.request(on, request);
    node.run();
}

#[test]
fn a_long_list_is_encoded_once_and_compressed_for_clients_that_accept_it() {
    for scope in [Scope::Zone, Scope::DataCenter] {
        let mut node = TestSessionNode::new(2);
        let publisher = node.open(0);
        node.publish(publisher, "s", 1, &"10.0.0.1:12200 ".repeat(1_000));
        let before = node.stats().bodies_encoded;
        let mut pushed = Vec::new();

        for (core, accepts_compressed) in [(0, false), (0, true), (1, true), (1, false)] {
            let client = node.open(core);
            subscribe(&mut node, client, scope, accepts_compressed);
            let pushes = node.delivered();
            let [push] = &pushes[..] else {
                panic!("{pushes:?}");
            };
            assert_eq!(node.push_bytes < 2_000, accepts_compressed);
            pushed.push((push.version, push.zones.clone()));
        }

        assert!(pushed.iter().all(|one| *one == pushed[0]));
        assert_eq!(node.stats().bodies_encoded, before + 1);
    }
}

#[test]
fn a_client_can_switch_compression_on_and_off() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    for (version, accepts_compressed) in [(1, false), (2, true), (3, false)] {
        subscribe(&mut node, client, Scope::Global, accepts_compressed);
        node.settle();

        node.publish(client, "s", version, &version.to_string());

        let pushes = node.delivered();
        assert_eq!(pushes.len(), 1);
        assert_eq!(pushes[0].texts(), [version.to_string()]);
    }
}
