//! What the clients of a table get while pushes are stopped, and while they are disabled.

use rollcall_meta_core::{MetaCommand, OffClient, Switch};
use rollcall_protocol::model::names::RegisterId;

use super::*;
use crate::session::Event;

const LONG_STOP_MS: u64 = 2 * limits::IDLE_INTEREST_TTL.as_millis() as u64;

impl Node {
    fn apply(&mut self, command: MetaCommand) -> Vec<String> {
        self.engine.enqueue(Event::Meta(command));
        self.run(100)
    }

    fn stop_pushes(&mut self, on: bool) -> Vec<String> {
        let version = self.engine.now().wall_ms.cast_signed();
        self.apply(MetaCommand::SetSwitch { switch: Switch::StopPush, on, version })
    }

    /// Makes one call of each kind on new connections, which stay open.
    fn ask_in_every_way(&mut self) {
        let grpc = self.table.open_grpc(PEER, PEER);
        let [sdk, gateway] = [7, 0].map(|port| {
            self.table.open(ClientKind::Poller, (PEER.ip(), port).into(), PEER).unwrap()
        });
        let watch = self.table.open(ClientKind::Watch, PEER, PEER).unwrap();
        self.table.query(grpc, &read("a"), all(), "query");
        self.table.subscribe(grpc, &read("a"), all(), "subscribe");
        self.table.poll(sdk, &read("a"), all(), "poll");
        self.table.poll(gateway, &read("a"), all(), "gateway");
        self.table.watch(watch, &read("a"), RegisterId::new("w"), "watch");
    }
}

#[test]
fn every_call_gets_the_list_of_the_stop_and_every_subscriber_the_current_one_afterwards() {
    for was_queried in [false, true] {
        let mut node = Node::new();
        let provider = node.provider("x");
        if was_queried {
            node.table.query(provider, &read("a"), all(), "query");
            node.run(50);
        }
        node.stop_pushes(true);
        node.table.on_closed(provider, SocketEndedBy::Peer);
        node.run(LONG_STOP_MS);

        node.ask_in_every_way();

        let pinned =
            ["gateway [x]", "poll [x]", "push [x]", "query [x]", "subscribe [x]", "watch Done"];
        assert_eq!(node.run(100), pinned);
        node.provider("y");
        assert!(node.run(5_000).is_empty());
        let highest = node.ref_times.iter().copied().max();
        assert_eq!(node.stop_pushes(false), ["push [y]"; 3]);
        assert!(node.ref_times.last().copied() > highest);
    }
}

#[test]
fn a_service_that_begins_during_the_stop_stays_empty() {
    let mut node = Node::new();
    node.stop_pushes(true);
    let id = node.provider("x");

    node.table.query(id, &read("a"), all(), "query");

    assert_eq!(node.run(100), ["query []"]);
}

#[test]
fn after_a_restart_only_clients_that_may_drop_their_list_get_a_later_one() {
    let mut node = Node::new();
    node.provider("x");
    node.stop_pushes(true);
    node.engine.data_mut().pin_no_lists();

    node.ask_in_every_way();

    let seen = node.run(3_000).into_iter();
    let (refused, served): (Vec<_>, Vec<_>) = seen.partition(|it| it.ends_with("retry"));
    assert_eq!(served, ["gateway [x]", "push [x]", "watch Done"]);
    assert_eq!(refused.len(), 3);
}

#[test]
fn a_disabled_client_gets_empty_lists_of_one_version_also_while_pushes_are_stopped() {
    let mut node = Node::new();
    node.provider("x");
    node.ask_in_every_way();
    node.run(5_000);
    node.stop_pushes(true);

    let off = OffClient { ip: PEER.ip(), publishers: false, subscribers: true };
    assert_eq!(node.apply(MetaCommand::ClientsOff(vec![off])), ["push []"; 3]);

    node.ref_times.clear();
    for id in Vec::from_iter(node.table.connection_ids()) {
        node.table.close(id, SocketEndedBy::Peer);
    }
    node.run(50);
    let id = node.table.open_grpc(PEER, PEER);
    for _ in 0..2 {
        node.table.query(id, &read("a"), all(), "query");
        assert_eq!(node.run(100), ["query []"]);
    }
    assert_eq!(node.ref_times[0], node.ref_times[1]);
}
