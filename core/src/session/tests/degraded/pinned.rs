//! While pushes are stopped, every node of a cluster returns the list from the time of the stop.

use rollcall_meta_core::{MetaCommand, OffClient, Switch};
use rollcall_protocol::json::JsonList;
use rollcall_protocol::model::names::NodeId;

use super::*;
use crate::data::Data;
use crate::engine::tests::fixture::run_engine;
use crate::query::{PageCursor, Query, QueryResult};
use crate::session::Event;
use crate::session::core_message::{Barrier, BarrierKind, BarrierResult, ListLookup, Projection};
use crate::session::tests::node::service;
use crate::session::tests::overrides::offline;

fn apply_everywhere(cluster: &mut TestCluster, command: &MetaCommand) {
    for node in [A, B, C] {
        cluster.apply(node, command.clone());
    }
}

/// `B` owns a list with `p:1` and `C` replicates it. That provider leaves once pushes are stopped.
fn emptied() -> TestCluster {
    let mut cluster = TestCluster::new(replicated(B, C));
    let provider = cluster.open(C);
    cluster.publish(provider, "p:1", 1);
    let stop = MetaCommand::SetSwitch { switch: Switch::StopPush, on: true, version: 1 };
    apply_everywhere(&mut cluster, &stop);
    cluster.unpublish(provider, "p:1", 2);
    cluster
}

/// The values that a lookup returns. The first one has the list fetched.
fn look_up(cluster: &mut TestCluster, node: NodeId) -> Option<Vec<String>> {
    let barrier = || {
        let lookup = ListLookup {
            projection: Projection::Json,
            peer: ([10, 0, 0, 1], 0).into(),
            app: "".into(),
            is_refresh: false,
            is_pinned: false,
        };
        let kind = BarrierKind::Lookup(Box::new(lookup));
        Event::Barrier(Barrier { number: 1, service: service("s"), kind })
    };
    cluster.send(node, barrier());
    cluster.advance(limits::PINNED_COPY_TIMEOUT);
    let engine = cluster.nodes.engine(node);
    engine.enqueue(barrier());
    run_engine(engine);
    let (_, BarrierResult::Pinned(list)) = engine.output.barriers.pop().expect("a result") else {
        return None;
    };
    let list = JsonList::decode(&list.body).expect("a list");
    Some(list.providers.iter().map(|it| it.value.to_string()).collect())
}

#[test]
fn a_node_without_a_view_takes_the_pinned_list_of_any_shard() {
    for node in [A, B, C] {
        assert_eq!(look_up(&mut emptied(), node).expect("a list"), ["p:1"]);
    }
    let mut cluster = emptied();
    cluster.fail_over(replicated(C, A));
    assert_eq!(look_up(&mut cluster, A).expect("a list"), ["p:1"]);
}

#[test]
fn a_shard_that_has_lost_its_pinned_lists_does_not_offer_the_emptied_one() {
    let mut cluster = emptied();
    for node in [B, C] {
        cluster.nodes.engine(node).data_mut().pin_no_lists();
    }
    cluster.subscribe(A);

    assert_eq!(look_up(&mut cluster, A), None);
}

#[test]
fn an_override_does_not_change_a_pinned_list() {
    let mut cluster = emptied();

    apply_everywhere(&mut cluster, &offline("p:1"));

    assert_eq!(look_up(&mut cluster, A).expect("a list"), ["p:1"]);
}

#[test]
fn an_enabled_client_gets_a_list_above_the_empty_one_of_another_node() {
    let (mut cluster, reader) = watching();
    let ip = [10, 0, 0, 1].into();
    let off = OffClient { ip, publishers: false, subscribers: true };
    cluster.advance(SECOND);
    apply_everywhere(&mut cluster, &MetaCommand::ClientsOff(vec![off]));
    assert!(cluster.list(reader).is_empty());

    apply_everywhere(&mut cluster, &MetaCommand::ClientsOpen(vec![ip]));
    let moved = cluster.subscribe(C);

    assert!(!cluster.list(moved).is_empty());
    assert!(cluster.version(moved) > cluster.version(reader));
}

#[test]
fn a_shard_without_pinned_lists_still_names_a_service_that_has_emptied() {
    let mut cluster = emptied();
    let shard = cluster.nodes.engine(B).data_mut();
    let listed_at_stop =
        |shard: &Data| match shard.answer(&Query::Datums { after: PageCursor::Start }) {
            Some(QueryResult::Datums(page)) => page.rows[0].is_listed_at_stop,
            other => panic!("{other:?}"),
        };
    assert_eq!(listed_at_stop(shard), Some(true));

    shard.pin_no_lists();
    assert_eq!(listed_at_stop(shard), Some(true));

    // A service that is empty at the stop must not win a DNS name.
    shard.pin_lists();
    assert_eq!(listed_at_stop(shard), Some(false));
}
