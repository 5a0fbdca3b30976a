//! Compressed lists, for the clients that accept them.

use rollcall_protocol::model::names::{ConnectId, Scope};
use rollcall_protocol::sofa::packed::Compression::{self, Snappy, Zstd};

use super::node::{TestSessionNode, ZONE, registration_info};
use crate::session::request::ClientRequest;

fn subscribe(
    node: &mut TestSessionNode,
    on: ConnectId,
    scope: Scope,
    compression: Option<Compression>,
) {
    let request = ClientRequest::Subscriber {
        info: registration_info("s", "sub", 1, ZONE),
        scope,
        compression,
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

        let formats = [None, Some(Zstd), Some(Snappy)];
        for (core, compression) in [0, 1].into_iter().flat_map(|core| formats.map(|it| (core, it)))
        {
            let client = node.open(core);
            subscribe(&mut node, client, scope, compression);
            let pushes = node.delivered();
            let [push] = &pushes[..] else {
                panic!("{pushes:?}");
            };
            assert_eq!(node.push_bytes < 2_000, compression.is_some());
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
    for (version, compression) in [(1, None), (2, Some(Zstd)), (3, Some(Snappy)), (4, None)] {
        subscribe(&mut node, client, Scope::Global, compression);
        node.settle();

        node.publish(client, "s", version, &version.to_string());

        let pushes = node.delivered();
        assert_eq!(pushes.len(), 1);
        assert_eq!(pushes[0].texts(), [version.to_string()]);
    }
}
