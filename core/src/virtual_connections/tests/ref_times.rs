//! Tests of the `lastRefTime` that subscribers get.

use rollcall_meta_core::{MetaState, time_scale};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::nacos::ref_time::TimeScale;
use rollcall_protocol::nacos::sdk::SdkVersion;

use super::sdks::{GO, connect};
use super::*;
use crate::session::Event;

const JAVA: Sdk = Sdk::Java(SdkVersion(3, 2));

/// A node with an unchanged service, and the time of a later list from another registry.
fn quiet_node() -> (Node, u64) {
    let mut node = Node::new();
    let scale = time_scale::command(&MetaState::default(), TimeScale::Milliseconds);
    node.engine.enqueue(Event::Meta(scale));
    node.provider("x");
    node.run(2_000);
    let held_ms = node.engine.now().wall_ms;
    (node, held_ms)
}

fn subscribe(node: &mut Node, sdk: Sdk, service: &'static str) -> (ConnectId, Vec<String>) {
    let id = connect(node, sdk);
    node.table.subscribe(id, &read(service), all(), service);
    (id, node.run(4_000))
}

#[test]
fn a_new_subscriber_gets_the_current_time_and_the_others_get_nothing() {
    for sdk in [GO, Sdk::Python, JAVA, Sdk::Rust, Sdk::Unknown] {
        let (mut node, _) = quiet_node();
        subscribe(&mut node, sdk, "a");
        let held_ms = node.engine.now().wall_ms;
        node.ref_times.clear();

        assert_eq!(subscribe(&mut node, sdk, "a").1, ["a [x]", "push [x]"]);

        let since_held = held_ms + 1..=node.engine.now().wall_ms;
        assert!(node.ref_times.iter().all(|it| since_held.contains(it)), "{sdk:?}");
    }
}

#[test]
fn changes_and_queries_outrank_a_first_list_that_was_dated_ahead_of_the_owner() {
    for sdk in [GO, JAVA] {
        let (mut node, held_ms) = quiet_node();
        node.table.set_clock_correction(60_000);
        let (id, _) = subscribe(&mut node, sdk, "a");
        assert!(node.ref_times[0] > held_ms + 60_000);

        for host in ["y", "z"] {
            let before = node.ref_times.last().copied();
            node.table.set_instances(
                id,
                &grant(Permission::Publish, "a"),
                &[instance(host)],
                "set",
            );
            node.run(100);
            assert!(node.ref_times.last().copied() > before);
            // The first query after a write subscribes, and the second is served from the cache.
            for _ in 0..2 {
                node.table.query(id, &read("a"), all(), "query");
                assert_eq!(node.run(100), [format!("query [x{host}]")]);
            }
        }

        assert!(node.ref_times.is_sorted(), "{sdk:?} {:?}", node.ref_times);
    }
}

#[test]
fn neither_an_unknown_service_nor_a_node_that_is_cut_off_replaces_a_held_list() {
    for (service, is_cut_off) in [("unknown", false), ("a", true)] {
        let (mut node, held_ms) = quiet_node();
        node.table.set_cut_off(is_cut_off);

        let (id, _) = subscribe(&mut node, GO, service);
        node.table.query(id, &read(service), all(), "refresh");
        node.run(100);

        assert_eq!(node.ref_times.len(), 3);
        assert!(node.ref_times.iter().all(|&it| it < held_ms), "{:?}", node.ref_times);
    }
}

#[test]
fn go_replaces_the_list_of_a_cache_file_by_refreshing_it() {
    let (mut node, held_ms) = quiet_node();
    let id = connect(&mut node, GO);

    for _ in 0..2 {
        node.table.query(id, &read("a"), all(), "refresh");
        assert_eq!(node.run(3_000), ["refresh [x]"]);
    }

    assert!(node.ref_times[1] > held_ms);
}

#[test]
fn the_last_known_list_keeps_its_time_until_the_owner_confirms_it() {
    for sdk in [GO, Sdk::Python, Sdk::Rust] {
        let (mut node, held_ms) = quiet_node();
        node.loses_barriers = true;

        let (id, seen) = subscribe(&mut node, sdk, "a");
        node.table.query(id, &read("a"), all(), "refresh");
        node.run(3_000);
        assert_eq!(seen, ["a [x]", "push [x]"]);
        assert!(node.ref_times.iter().all(|&it| it < held_ms), "{:?}", node.ref_times);

        node.loses_barriers = false;
        assert_eq!(node.run(4_000), ["push [x]"]);
        assert!(node.ref_times.last() > Some(&held_ms));
    }
}

#[test]
fn the_copy_of_a_replica_keeps_its_time() {
    let (mut node, held_ms) = quiet_node();
    node.loses_barriers = true;
    let id = connect(&mut node, GO);

    node.table.subscribe(id, &read("a"), all(), "a");
    let floor = BarrierResult::UnconfirmedFloor(DatumVersion::UNKNOWN);
    node.table.on_barrier(node.table.last_number, floor);

    assert_eq!(node.run(100), ["a [x]"]);
    assert_eq!(node.run(4_000), ["push [x]"]);
    assert!(node.ref_times.iter().all(|&it| it < held_ms), "{:?}", node.ref_times);
}
