//! Degraded mode: what an isolated node serves, and how it returns to the owner's lists.

mod arrivals;
mod cluster;
mod copies;
mod failovers;
mod memory;
mod overrides;
mod persistent;
mod pinned;

use std::time::Duration;

use rollcall_cluster::slots::{NodeState, SlotRow};
use rollcall_protocol::model::version::DatumVersion;

use super::node::accepted;
use crate::limits;
use crate::session::response::ClientResponse;
use crate::session::{ClosedBy, RefusalReason};
use cluster::{A, B, C, TestCluster, replicated};

const SECOND: Duration = Duration::from_secs(1);

/// `B` owns the service and `C` replicates it. `A` has a subscriber, and `B` has a publisher.
fn watching() -> (TestCluster, cluster::Client) {
    let mut cluster = TestCluster::new(replicated(B, C));
    let remote = cluster.open(B);
    cluster.publish(remote, "remote", 1);
    let subscriber = cluster.subscribe(A);
    (cluster, subscriber)
}

#[test]
fn local_changes_apply_to_the_last_known_list() {
    let (mut cluster, subscriber) = watching();
    let before = cluster.version(subscriber);
    cluster.isolate(A);
    assert_eq!(cluster.version(subscriber), before, "nothing has changed");

    let local = cluster.open(A);
    cluster.publish(local, "local", 1);

    assert_eq!(cluster.responses(local), [&accepted("local", 1)]);
    assert_eq!(cluster.list(subscriber), ["local", "remote"]);
    assert!(cluster.version(subscriber).is_degraded());
    assert_eq!(cluster.stats(A).services_degraded, 1);
    cluster.close(local, ClosedBy::Client);
    assert_eq!(cluster.list(subscriber), ["remote"]);
}

#[test]
fn changes_from_before_the_isolation_are_shown_and_answered() {
    let (mut cluster, subscriber) = watching();
    let (leaves, joins) = (cluster.open(A), cluster.open(A));
    cluster.publish(leaves, "leaves", 1);
    cluster.cut(A);
    cluster.close(leaves, ClosedBy::Client);
    cluster.publish(joins, "joins", 1);
    cluster.advance(5 * SECOND);
    assert!(cluster.responses(joins).is_empty());

    cluster.isolate(A);

    assert_eq!(cluster.responses(joins), [&accepted("joins", 1)]);
    assert_eq!(cluster.list(subscriber), ["joins", "remote"]);
}

#[test]
fn a_connection_that_the_node_closed_has_its_grace_period() {
    let (mut cluster, subscriber) = watching();
    let local = cluster.open(A);
    cluster.publish(local, "local", 1);
    cluster.isolate(A);

    cluster.close(local, ClosedBy::Server);
    assert_eq!(cluster.list(subscriber), ["local", "remote"]);

    cluster.advance(limits::GRACE);
    assert_eq!(cluster.list(subscriber), ["remote"]);
}

#[test]
fn a_provider_that_was_sent_away_stays_listed_until_the_owner_is_back() {
    let (mut cluster, subscriber) = watching();
    let (local, elsewhere) = (cluster.open(A), cluster.subscribe(C));
    cluster.publish(local, "local", 1);
    cluster.isolate(A);
    cluster.remove(A);

    cluster.close(local, ClosedBy::Redirect);
    cluster.advance(3 * limits::GRACE);
    let other = cluster.open(A);
    cluster.publish(other, "other", 1);
    assert_eq!(cluster.list(subscriber), ["local", "other", "remote"]);

    cluster.heal(A);
    assert_eq!(cluster.list(elsewhere), ["other", "remote"]);
    cluster.advance(limits::DEGRADED_AGREEMENT_TIMEOUT);
    assert_eq!(cluster.list(subscriber), ["other", "remote"]);
}

#[test]
fn a_provider_that_was_sent_away_stays_with_an_owner_on_the_same_side() {
    let mut cluster = TestCluster::new(replicated(B, A));
    let (local, subscriber) = (cluster.open(A), cluster.subscribe(B));
    cluster.publish(local, "local", 1);
    cluster.cut(C);
    cluster.set_unreachable(A, &[C]);

    cluster.close(local, ClosedBy::Redirect);
    cluster.advance(3 * limits::GRACE);

    assert_eq!(cluster.list(subscriber), ["local"]);
}

#[test]
fn a_provider_that_returns_after_it_was_sent_away_leaves_the_list_as_usual() {
    let (mut cluster, subscriber) = watching();
    let first = cluster.open(A);
    cluster.publish(first, "local", 1);
    cluster.isolate(A);
    cluster.close(first, ClosedBy::Redirect);
    let second = cluster.open(A);
    cluster.publish(second, "local", 1);

    cluster.close(second, ClosedBy::Client);
    cluster.advance(limits::GRACE);

    assert_eq!(cluster.list(subscriber), ["remote"]);
}

#[test]
fn a_provider_that_moves_here_is_listed_once_and_stays_removed() {
    let (mut cluster, subscriber) = watching();
    cluster.isolate(A);
    let moved = cluster.open(A);

    cluster.publish(moved, "remote", 1);
    assert_eq!(cluster.list(subscriber), ["remote"]);

    cluster.close(moved, ClosedBy::Client);
    cluster.advance(2 * limits::TOMBSTONE_TTL);
    let other = cluster.open(A);
    cluster.publish(other, "other", 1);
    assert_eq!(cluster.list(subscriber), ["other"]);
}

#[test]
fn an_unregistration_applies_to_a_provider_of_another_node() {
    let (mut cluster, subscriber) = watching();
    cluster.isolate(A);
    let moved = cluster.open(A);

    cluster.unpublish(moved, "remote", 2);

    assert_eq!(cluster.responses(moved), [&accepted("remote", 2)]);
    assert!(cluster.list(subscriber).is_empty());
}

#[test]
fn closing_an_old_connection_spares_the_registration_at_another_node() {
    let mut cluster = TestCluster::new(replicated(B, A));
    let subscriber = cluster.subscribe(A);
    let (old, new) = (cluster.open(A), cluster.open(B));
    cluster.publish(old, "moves", 1);
    cluster.publish(new, "moves", 2);
    cluster.isolate(A);

    cluster.close(old, ClosedBy::Client);

    assert_eq!(cluster.list(subscriber), ["moves"]);
}

#[test]
fn closing_an_old_connection_spares_a_registration_that_was_learned_during_the_isolation() {
    let mut cluster = TestCluster::new(replicated(B, A));
    let (subscriber, old) = (cluster.subscribe(A), cluster.open(A));
    cluster.publish(old, "moves", 1);
    cluster.isolate(A);
    cluster.publish(old, "moves", 2);
    cluster.advance(SECOND);
    let new = cluster.open(B);
    cluster.publish(new, "moves", 2);
    cluster.publish(new, "other", 1);
    cluster.reconnect(A);
    cluster.advance(2 * limits::DEGRADED_SCAN_INTERVAL);

    cluster.close(old, ClosedBy::Client);

    assert_eq!(cluster.list(subscriber), ["moves", "other"]);
}

#[test]
fn the_grace_period_of_a_lost_node_does_not_end_during_isolation() {
    let mut cluster = TestCluster::new(replicated(A, B));
    let remote = cluster.open(C);
    cluster.publish(remote, "remote", 1);
    let subscriber = cluster.subscribe(A);
    cluster.cut(C);
    cluster.remove(C);
    cluster.isolate(A);

    cluster.advance(2 * limits::GRACE);
    assert_eq!(cluster.list(subscriber), ["remote"]);

    cluster.heal(A);
    cluster.advance(10 * SECOND);
    assert!(cluster.list(subscriber).is_empty());
}

#[test]
fn a_newcomer_gets_the_copy_that_the_node_owns_or_replicates() {
    for row in [replicated(A, B), replicated(B, A)] {
        let mut cluster = TestCluster::new(row);
        let (remote, gone) = (cluster.open(B), cluster.open(A));
        cluster.publish(remote, "remote", 1);
        cluster.publish(gone, "gone", 1);
        cluster.isolate(A);
        cluster.close(gone, ClosedBy::Client);
        let local = cluster.open(A);
        cluster.publish(local, "local", 1);
        cluster.advance(10 * SECOND);

        let newcomer = cluster.subscribe(A);

        assert_eq!(cluster.responses(local), [&accepted("local", 1)]);
        assert_eq!(cluster.list(newcomer), ["local", "remote"]);
    }
}

#[test]
fn a_service_that_a_whole_copy_lacks_is_empty_as_at_its_owner() {
    let mut cluster = TestCluster::new(replicated(B, A));
    cluster.isolate(A);

    let newcomer = cluster.subscribe(A);

    assert_eq!(cluster.version(newcomer), DatumVersion::UNKNOWN);
    cluster.heal(A);
    assert_eq!(cluster.stats(A).services_degraded, 0);
}

#[test]
fn an_unknown_list_has_only_local_providers_and_replaces_no_whole_list() {
    let mut cluster = TestCluster::new(replicated(B, C));
    let remote = cluster.open(B);
    cluster.publish(remote, "remote", 1);
    let elsewhere = cluster.subscribe(B);
    cluster.isolate(A);

    let newcomer = cluster.subscribe(A);
    assert!(cluster.history(newcomer).is_empty());
    let local = cluster.open(A);
    cluster.publish(local, "local", 1);

    assert_eq!(cluster.list(newcomer), ["local"]);
    assert!(cluster.version(newcomer) < cluster.version(elsewhere));
    cluster.close(local, ClosedBy::Client);
    assert!(cluster.list(newcomer).is_empty());
    cluster.close(newcomer, ClosedBy::Client);
    let later = cluster.subscribe(A);
    assert!(cluster.history(later).is_empty());
    cluster.heal(A);
    assert_eq!(cluster.list(later), ["remote"]);
}

#[test]
fn the_last_known_list_outlives_its_subscribers() {
    let (mut cluster, subscriber) = watching();
    cluster.isolate(A);
    cluster.close(subscriber, ClosedBy::Server);
    cluster.advance(3 * limits::IDLE_INTEREST_TTL);

    let returned = cluster.subscribe(A);

    assert_eq!(cluster.list(returned), ["remote"]);
}

#[test]
fn a_slot_with_a_reachable_owner_and_replica_is_not_degraded() {
    let mut cluster = TestCluster::new(replicated(B, A));
    let subscriber = cluster.subscribe(A);
    cluster.cut(C);
    cluster.set_unreachable(A, &[C]);

    let local = cluster.open(A);
    cluster.publish(local, "local", 1);

    assert_eq!(cluster.list(subscriber), ["local"]);
    assert!(!cluster.version(subscriber).is_degraded());
}

#[test]
fn a_registration_without_room_is_not_shown_and_not_accepted() {
    let (mut cluster, subscriber) = watching();
    cluster.isolate(A);
    let local = cluster.open(A);

    cluster.publish(local, &"x".repeat(cluster::LIST_BYTES_MAX), 1);
    cluster.advance(limits::REGISTRATION_RESPONSE_TIMEOUT);

    assert_eq!(cluster.list(subscriber), ["remote"]);
    assert!(matches!(
        cluster.responses(local)[..],
        [ClientResponse::Refused(refused)] if refused.refusal == RefusalReason::Unconfirmed
    ));
}

#[test]
fn nothing_is_resent_to_an_owner_that_cannot_answer() {
    let (mut cluster, _) = watching();
    cluster.isolate(A);
    let local = cluster.open(A);
    cluster.publish(local, "local", 1);
    let lost = cluster.nodes.links.lost_requests;

    cluster.advance(20 * limits::RESEND_AFTER);

    assert_eq!(cluster.nodes.links.lost_requests, lost);
}

#[test]
fn the_owner_replaces_a_degraded_list_without_losing_a_living_publisher() {
    for (is_declared_dead, ends_first) in
        [(true, true), (true, false), (false, true), (false, false)]
    {
        let (mut cluster, subscriber) = watching();
        let (old, new, far) = (cluster.open(A), cluster.open(A), cluster.open(C));
        cluster.publish(old, "old", 1);
        cluster.isolate(A);
        if is_declared_dead {
            cluster.remove(A);
        }
        cluster.publish(far, "far", 1);
        cluster.advance(2 * limits::GRACE);
        cluster.publish(new, "new", 1);
        let degraded = cluster.history(subscriber).len();

        if ends_first {
            cluster.set_unreachable(A, &[]);
            cluster.advance(2 * limits::DEGRADED_AGREEMENT_TIMEOUT);
        }
        cluster.reconnect(A);
        cluster.advance(SECOND);
        cluster.set_unreachable(A, &[]);
        cluster.advance(2 * SECOND);

        for (_, list) in &cluster.history(subscriber)[degraded..] {
            assert_eq!(*list, ["far", "new", "old", "remote"]);
        }
        assert_eq!(cluster.list(subscriber), ["far", "new", "old", "remote"]);
        assert_eq!(cluster.version(subscriber), cluster.owner_version());
        assert_eq!(cluster.stats(A).services_degraded, 0);
    }
}

#[test]
fn an_owner_that_never_lists_a_local_claim_replaces_the_list_in_the_end() {
    let (mut cluster, subscriber) = watching();
    let (half_open, moved) = (cluster.open(A), cluster.open(B));
    cluster.publish(half_open, "moves", 1);
    cluster.unpublish(moved, "moves", 2);
    cluster.isolate(A);

    cluster.heal(A);
    cluster.advance(limits::DEGRADED_AGREEMENT_TIMEOUT + limits::DEGRADED_SCAN_INTERVAL);

    assert_eq!(cluster.list(subscriber), ["remote"]);
    assert_eq!(cluster.stats(A).services_degraded, 0);
}

#[test]
fn a_client_that_moves_to_a_healthy_node_gets_a_higher_version() {
    let (mut cluster, subscriber) = watching();
    cluster.isolate(A);
    cluster.remove(A);
    cluster.advance(5 * SECOND);
    let local = cluster.open(A);
    cluster.publish(local, "local", 1);

    let moved = cluster.subscribe(C);
    assert!(cluster.version(moved) < cluster.version(subscriber));
    cluster.advance(limits::RENEWAL_DELAY);

    assert!(cluster.version(moved) > cluster.version(subscriber));
    assert_eq!(cluster.list(moved), ["remote"]);
    cluster.advance(5 * limits::RENEWAL_INTERVAL_MAX);
    assert_eq!(cluster.history(moved).len(), 2, "one renewal is enough");
}

#[test]
fn a_client_that_moves_between_isolated_nodes_gets_a_higher_version() {
    let (mut cluster, subscriber) = watching();
    for node in [C, A] {
        cluster.isolate(node);
        cluster.subscribe(node);
        cluster.advance(10 * SECOND);
        let local = cluster.open(node);
        cluster.publish(local, &format!("at {}", node.0), 1);
    }

    let moved = cluster.subscribe(C);
    cluster.advance(limits::RENEWAL_DELAY + SECOND);

    assert!(cluster.version(moved) > cluster.version(subscriber));
    assert_eq!(cluster.list(moved), ["at 3", "remote"]);
}

#[test]
fn an_orderly_stop_causes_no_renewal() {
    let mut cluster = TestCluster::new(SlotRow::owned_by(B));
    let remote = cluster.open(B);
    cluster.publish(remote, "remote", 1);
    cluster.set_state(A, NodeState::Leaving);
    cluster.cut(A);
    cluster.remove(A);
    cluster.advance(5 * SECOND);

    let moved = cluster.subscribe(C);
    cluster.advance(limits::RENEWAL_INTERVAL_MAX);

    assert_eq!(cluster.history(moved).len(), 1);
}
