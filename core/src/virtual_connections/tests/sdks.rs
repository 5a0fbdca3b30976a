//! Tests of the answers that depend on a client's SDK.

use rollcall_protocol::nacos::sdk::SdkVersion;

use super::*;
use crate::session::response::{ClientResponse, RegistrationKind};
use crate::session::{RefusalReason, RefusedRegistration};

pub(super) const GO: Sdk = Sdk::Go(SdkVersion(2, 2));

pub(super) fn connect(node: &mut Node, sdk: Sdk) -> ConnectId {
    let id = node.table.open_grpc(PEER, PEER);
    node.table.set_sdk(id, sdk, PEER)
}

#[test]
fn each_list_that_go_or_python_gets_has_a_higher_time_and_a_change_still_wins() {
    for sdk in [GO, Sdk::Python] {
        let mut node = Node::new();
        let (provider, id) = (node.provider("x"), connect(&mut node, sdk));

        node.table.subscribe(id, &read("a"), all(), "a");
        assert_eq!(node.run(100), ["a [x]"]);
        assert_eq!(node.run(10_000), ["push [x]"]);
        for _ in 0..5 {
            node.table.mark_active(provider);
            node.table.mark_active(id);
            node.table.query(id, &read("a"), all(), "refresh");
            assert_eq!(node.run(10_000), ["refresh [x]"]);
        }
        node.table.set_instances(
            provider,
            &grant(Permission::Publish, "a"),
            &[instance("y")],
            "set",
        );
        assert_eq!(node.run(100), ["push [y]", "set Done"]);

        assert_eq!(node.ref_times.len(), 8);
        assert!(node.ref_times.is_sorted_by(|a, b| a < b), "{:?}", node.ref_times);
    }
}

#[test]
fn a_python_provider_stays_listed_until_its_second_attempt_to_register_again() {
    let mut node = Node::new();
    let (other, python) = (node.provider("x"), connect(&mut node, Sdk::Python));
    node.table.set_instances(python, &grant(Permission::Publish, "a"), &[instance("y")], "set");
    assert_eq!(node.run(50), ["set Done"]);
    assert_eq!(node.table.connection_count(), 2);

    node.table.close(other, SocketEndedBy::Us(CloseReason::Drain));
    node.table.close(python, SocketEndedBy::Us(CloseReason::Drain));

    for (pause_ms, expected) in [(76_000, "query [y]"), (10_000, "query []")] {
        node.run(pause_ms);
        let id = connect(&mut node, Sdk::Unknown);
        node.table.query(id, &read("a"), all(), "query");
        assert_eq!(node.run(100), [expected]);
    }
}

#[test]
fn subscriptions_without_a_list_take_effect_and_hold_up_go_only_once() {
    let mut node = Node::new();
    node.provider("x");
    let id = connect(&mut node, GO);
    node.withheld = Some(Vec::new());

    for (service, wait_ms) in [("a", 2_600), ("b", 300), ("c", 300)] {
        node.table.subscribe(id, &read(service), all(), service);
        assert_eq!(
            node.run(wait_ms),
            [format!("{service}: instance list not available yet; retry")]
        );
    }

    node.engine.output.clients.extend(node.withheld.take().unwrap());
    assert_eq!(node.run(2_000), ["push []", "push []", "push [x]"]);
}

#[test]
fn go_is_made_to_reconnect_only_if_a_full_node_has_failed_its_redo() {
    for (sdk, age_ms, is_closed) in [(GO, 100, true), (GO, 16_000, false), (Sdk::Rust, 100, false)]
    {
        let mut node = Node::new();
        let id = connect(&mut node, sdk);
        node.run(age_ms);
        let full = RefusalReason::TooManyBytes { limit: 1 };
        let refused = RefusedRegistration::new(RegistrationKind::Subscriber, 1, full, "a", "");

        node.table.mark_active(id);
        node.table.on_response(id, 1, ClientResponse::Refused(refused));

        assert_eq!(node.run(7_000) == ["close Operator"], is_closed);
    }
}

#[test]
fn a_client_that_acknowledges_nothing_gets_each_change_within_a_second() {
    let mut node = Node::new();
    node.omits_acknowledgements = true;
    let id = node.provider("x");
    node.table.subscribe(id, &read("a"), all(), "a");

    for (pause_s, host) in [(40, "a"), (0, "b"), (3, "c"), (5, "d"), (20, "e")] {
        let mut repeats = 0;
        for _ in 0..pause_s {
            node.table.mark_active(id);
            repeats += node.run(1_000).len();
        }
        assert!(repeats <= 1 + pause_s / 5, "an unchanged list is repeated with a backoff");

        node.table.set_instances(id, &grant(Permission::Publish, "a"), &[instance(host)], "set");
        let seen = node.run(1_200);
        assert!(seen.contains(&format!("push [{host}]")), "{host}: {seen:?}");
    }
}
