//! A list comes from a copy while its owner cannot send it.

use rollcall_cluster::slots::{SlotFollower, TableVersion};
use rollcall_protocol::model::names::NodeId;

use super::cluster::Client;
use super::*;
use crate::engine::tests::fixture::run_engine;
use crate::session::Event;
use crate::session::core_message::{
    Barrier, BarrierKind, BarrierResult, Fallback, ListRead, Projection, ReadKind,
};
use crate::session::tests::node::service;

/// `B` owns a list with one publisher. `C` is the first replica, and `A` may follow.
fn published(has_follower: bool) -> (TestCluster, Client) {
    let mut row = replicated(B, C);
    row.followers.extend(has_follower.then_some(SlotFollower {
        node: A,
        since: TableVersion::default(),
        is_learner: false,
    }));
    let mut cluster = TestCluster::new(row);
    let provider = cluster.open(B);
    cluster.publish(provider, "p", 1);
    (cluster, provider)
}

fn barrier(fallback: Option<Fallback>) -> Event {
    let kind = BarrierKind::Read(ListRead {
        projection: Projection::Json,
        kind: ReadKind::Query,
        fallback,
    });
    Event::Barrier(Barrier { number: 1, service: service("s"), kind })
}

pub(super) fn read(cluster: &mut TestCluster, node: NodeId, fallback: Option<Fallback>) {
    cluster.send(node, barrier(fallback));
}

#[test]
fn the_first_replica_answers_for_a_silent_owner_whose_changes_follow_later() {
    for node in [A, C] {
        let (mut cluster, provider) = published(false);
        cluster.cut(B);
        let reader = cluster.subscribe(node);
        read(&mut cluster, node, None);
        assert!(cluster.history(reader).is_empty());

        read(&mut cluster, node, Some(Fallback::FirstReplica));
        assert_eq!(cluster.list(reader), ["p"]);
        assert_eq!(cluster.version(reader), cluster.owner_version());

        cluster.reconnect(B);
        cluster.publish(provider, "q", 1);
        assert_eq!(cluster.list(reader), ["p", "q"]);
        assert_eq!(cluster.history(reader).len(), 2);
    }
}

#[test]
fn a_follower_answers_if_the_first_replica_is_silent_too() {
    let (mut cluster, _) = published(true);
    cluster.cut(A);
    let reader = cluster.subscribe(A);
    read(&mut cluster, A, Some(Fallback::FirstReplica));
    assert!(cluster.history(reader).is_empty());

    read(&mut cluster, A, Some(Fallback::AnyCopy));

    assert_eq!(cluster.list(reader), ["p"]);
}

#[test]
fn a_node_that_reaches_no_copy_sends_no_list() {
    let (mut cluster, _) = published(false);
    cluster.cut(A);
    let reader = cluster.subscribe(A);

    read(&mut cluster, A, Some(Fallback::AnyCopy));

    assert!(cluster.history(reader).is_empty());
}

#[test]
fn an_owner_without_its_first_replica_answers_only_with_a_replicated_list() {
    // The first registration only moves a provider to another connection.
    for (id, list_count) in [("p", 1), ("q", 0)] {
        let (mut cluster, _) = published(false);
        cluster.cut(B);
        let provider = cluster.open(B);
        cluster.publish(provider, id, 1);
        let reader = cluster.subscribe(B);
        assert!(cluster.history(reader).is_empty());

        read(&mut cluster, B, Some(Fallback::AnyCopy));

        assert_eq!(cluster.history(reader).len(), list_count, "{id}");
    }
}

#[test]
fn only_the_first_replica_answers_that_a_service_is_empty() {
    for (node, list_count) in [(A, 0), (C, 1)] {
        let (mut cluster, provider) = published(true);
        cluster.unpublish(provider, "p", 2);
        cluster.cut(node);
        let reader = cluster.subscribe(node);

        read(&mut cluster, node, Some(Fallback::AnyCopy));

        assert_eq!(cluster.history(reader).len(), list_count);
    }
}

#[test]
fn a_node_without_the_list_takes_the_copy_of_a_replica_that_it_reaches() {
    let mut cluster = TestCluster::new(replicated(B, C));
    let remote = cluster.open(B);
    cluster.publish(remote, "remote", 1);
    cluster.cut(B);
    cluster.set_unreachable(A, &[B]);
    let local = cluster.open(A);
    cluster.publish(local, "local", 1);

    let subscriber = cluster.subscribe(A);

    assert_eq!(cluster.list(subscriber), ["local", "remote"]);
    assert_eq!(cluster.history(subscriber).len(), 1, "no list lacks the local provider");
}

fn is_confirmed(cluster: &mut TestCluster) -> bool {
    let engine = cluster.nodes.engine(A);
    engine.enqueue(barrier(None));
    run_engine(engine);
    let (_, result) = engine.output.barriers.pop().expect("a result");
    matches!(result, BarrierResult::Floor(_))
}

#[test]
fn no_read_is_confirmed_while_the_list_may_be_a_copy() {
    let (mut cluster, _) = published(false);
    assert!(is_confirmed(&mut cluster));
    cluster.cut(B);
    let reader = cluster.subscribe(A);
    cluster.advance(crate::limits::READ_BARRIER_TIMEOUT);

    assert!(!is_confirmed(&mut cluster));
    read(&mut cluster, A, Some(Fallback::FirstReplica));
    assert_eq!(cluster.list(reader), ["p"]);
    assert!(!is_confirmed(&mut cluster));

    cluster.reconnect(B);
    assert!(is_confirmed(&mut cluster));
}

#[test]
fn no_read_is_confirmed_while_the_owner_is_silent() {
    let (mut cluster, _) = published(false);
    assert!(is_confirmed(&mut cluster));
    let reader = cluster.subscribe(A);
    cluster.advance(crate::limits::READ_BARRIER_TIMEOUT);
    assert_eq!(cluster.list(reader), ["p"]);

    for (silent, expected) in [(vec![C], true), (vec![B, C], false), (Vec::new(), true)] {
        cluster.nodes.engine(A).set_silent_peers(silent);

        assert_eq!(is_confirmed(&mut cluster), expected);
    }
}

/// `A` has a subscriber, and has missed the provider `missed`, which the first replica `C` has.
fn behind_the_replica() -> (TestCluster, Client) {
    let (mut cluster, provider) = published(false);
    let subscriber = cluster.subscribe(A);
    cluster.cut(A);
    cluster.publish(provider, "missed", 1);
    cluster.cut(B);
    cluster.nodes.links.cut.remove(&A);
    assert_eq!(cluster.list(subscriber), ["p"]);
    (cluster, subscriber)
}

#[test]
fn a_node_with_an_older_list_takes_the_copy_of_a_replica_that_it_reaches() {
    let (mut cluster, subscriber) = behind_the_replica();

    cluster.set_unreachable(A, &[B]);

    assert_eq!(cluster.list(subscriber), ["missed", "p"]);
}

#[test]
fn no_local_change_is_pushed_with_a_list_that_is_older_than_a_reachable_copy() {
    let (mut cluster, subscriber) = behind_the_replica();
    let local = cluster.open(A);
    cluster.publish(local, "local", 1);

    cluster.set_unreachable(A, &[B]);

    assert_eq!(cluster.list(subscriber), ["local", "missed", "p"]);
    assert_eq!(cluster.history(subscriber).len(), 2);
    assert_eq!(cluster.responses(local), [&accepted("local", 1)]);
}

#[test]
fn a_silent_replica_delays_only_the_first_local_change() {
    let (mut cluster, subscriber) = behind_the_replica();
    cluster.cut(C);
    cluster.set_unreachable(A, &[B]);
    let local = cluster.open(A);
    cluster.publish(local, "first", 1);
    assert!(cluster.responses(local).is_empty(), "a confirmed change must be in the list");

    cluster.advance(limits::DEGRADED_COPY_TIMEOUT);
    assert_eq!(cluster.responses(local), [&accepted("first", 1)]);
    assert_eq!(cluster.list(subscriber), ["first", "p"]);

    cluster.publish(local, "second", 1);
    assert_eq!(cluster.list(subscriber), ["first", "p", "second"]);
}
