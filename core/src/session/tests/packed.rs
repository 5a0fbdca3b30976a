//! Compressed lists, for the clients that accept them.

use super::node::{Node, ZONE, declared};
use crate::model::names::{ConnectId, Scope};
use crate::session::request::Request;

fn subscribe(node: &mut Node, on: ConnectId, scope: Scope, takes_packed: bool) {
    let request = Request::Subscriber {
        declared: declared("s", "sub", 1, ZONE),
        scope,
        takes_packed,
        registers: true,
    };
    node.ask(on, request);
    node.run();
}

#[test]
fn a_long_list_is_encoded_once_and_comes_packed_to_those_who_take_it() {
    for scope in [Scope::Zone, Scope::DataCenter] {
        let mut node = Node::new(2);
        let publisher = node.open(0);
        node.publish(publisher, "s", 1, &"10.0.0.1:12200 ".repeat(1_000));
        let before = node.stats().bodies_encoded;
        let mut told = Vec::new();

        for (core, takes_packed) in [(0, false), (0, true), (1, true), (1, false)] {
            let client = node.open(core);
            subscribe(&mut node, client, scope, takes_packed);
            let pushes = node.delivered();
            let [push] = &pushes[..] else {
                panic!("{pushes:?}");
            };
            assert_eq!(node.push_bytes < 2_000, takes_packed);
            told.push((push.version, push.zones.clone()));
        }

        assert!(told.iter().all(|one| *one == told[0]));
        assert_eq!(node.stats().bodies_encoded, before + 1);
    }
}

#[test]
fn a_client_may_go_over_to_packed_lists_and_back() {
    let mut node = Node::new(1);
    let client = node.open(0);
    for (version, takes_packed) in [(1, false), (2, true), (3, false)] {
        subscribe(&mut node, client, Scope::Global, takes_packed);
        node.settle();

        node.publish(client, "s", version, &version.to_string());

        let pushes = node.delivered();
        assert_eq!(pushes.len(), 1);
        assert_eq!(pushes[0].texts(), [version.to_string()]);
    }
}
