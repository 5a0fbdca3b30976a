//! The memory budget in a cluster. `B` owns the service, `C` replicates it, and `A` only serves
//! clients.

use std::sync::Arc;

use rollcall_protocol::model::names::NodeId;
use rollcall_protocol::support::budget::{MemoryBudget, MemoryCharge};

use super::cluster::{A, B, C, Client, TestCluster, replicated};
use crate::limits;
use crate::session::response::ClientResponse;
use crate::session::{ClosedBy, RefusalReason};

const LIMIT: usize = 100_000;
const TEXT_BYTES: usize = 10_000;
const FULL: RefusalReason = RefusalReason::TooManyBytes { limit: LIMIT };

/// Returns a cluster in which one node has a limit, and a charge on that node's budget.
fn limited(small: NodeId) -> (TestCluster, MemoryCharge) {
    let budget = MemoryBudget::new(LIMIT);
    let cluster = TestCluster::with_limits(replicated(B, C), usize::MAX, |node| {
        if node == small { Arc::clone(&budget) } else { MemoryBudget::new(usize::MAX) }
    });
    (cluster, budget.charge())
}

fn refusal(cluster: &TestCluster, client: Client) -> Option<RefusalReason> {
    match cluster.responses(client).last().expect("a response") {
        ClientResponse::Refused(refused) => Some(refused.refusal.clone()),
        _ => None,
    }
}

/// Publishes a text of this size, and returns the reason if it is refused.
fn publish(
    cluster: &mut TestCluster,
    client: Client,
    id: &str,
    bytes: usize,
) -> Option<RefusalReason> {
    let version = cluster.responses(client).len() as i64 + 100 * i64::from(client.1.slot);
    let text = "x".repeat(bytes);
    cluster.register(client, id, version, Some([text.as_str()].into_iter().collect()));
    refusal(cluster, client)
}

/// Publishes until a node is full, and returns the number of accepted publishers.
fn fill(cluster: &mut TestCluster, client: Client) -> usize {
    let is_refused = |id: &usize| publish(cluster, client, &id.to_string(), TEXT_BYTES).is_some();
    (0..20).find(is_refused).expect("a refusal")
}

fn held(cluster: &mut TestCluster, node: NodeId) -> usize {
    cluster.stats(node).published_bytes as usize
}

#[test]
fn a_full_owner_or_replica_stops_new_publishers_until_some_are_removed() {
    for small in [B, C] {
        let (mut cluster, _) = limited(small);
        let client = cluster.open(A);

        let accepted = fill(&mut cluster, client);

        assert_eq!(refusal(&cluster, client), Some(FULL));
        assert_eq!(cluster.stats(A).refused_bytes, 1);
        assert!(held(&mut cluster, small).abs_diff(LIMIT) < TEXT_BYTES);
        let subscriber = cluster.subscribe(A);
        assert_eq!(cluster.list(subscriber).len(), accepted);

        cluster.unpublish(client, "0", 1_000);
        assert_eq!(refusal(&cluster, client), None);
        cluster.advance(limits::MEMORY_STATUS_INTERVAL);
        assert_eq!(publish(&mut cluster, client, "new", TEXT_BYTES), None);
    }
}

#[test]
fn while_any_node_is_full_a_publisher_may_change_and_move_but_not_grow() {
    for small in [A, B, C] {
        let (mut cluster, mut charge) = limited(small);
        let (first, second) = (cluster.open(B), cluster.open(A));
        assert_eq!(publish(&mut cluster, first, "old", 1_000), None);
        charge.set(LIMIT + 1);
        cluster.close(first, ClosedBy::Redirect);

        assert_eq!(publish(&mut cluster, second, "new", 1), Some(FULL));
        assert_eq!(publish(&mut cluster, second, "old", 1_000), None);
        assert_eq!(publish(&mut cluster, second, "old", 2_000), Some(FULL));
        assert_eq!(publish(&mut cluster, second, "old", 1_010), None);

        cluster.advance(2 * limits::GRACE);
        assert_eq!(publish(&mut cluster, second, "new", 1), Some(FULL));
        drop(charge);
        let subscriber = cluster.subscribe(A);
        assert_eq!(cluster.list(subscriber), ["x".repeat(1_010)]);
    }
}

#[test]
fn a_publisher_cannot_grow_in_small_steps_but_can_change_its_health() {
    for small in [A, B, C] {
        let (mut cluster, mut charge) = limited(small);
        let client = cluster.open(A);
        let mut version = 0;
        let mut put = |bytes: usize, suffix: &str| {
            let text = format!("a:1?k={}{suffix}", "v".repeat(bytes));
            version += 1;
            cluster.register(client, "p", version, Some([text.as_str()].into_iter().collect()));
            refusal(&cluster, client).is_none()
        };
        assert!(put(100, ""));
        charge.set(LIMIT + 1);
        assert!(put(100, ""));

        let refused = (100..1_000).step_by(16).find(|&bytes| !put(bytes, ""));

        let largest = 100 + limits::GROWTH_WHEN_FULL_BYTES_MAX;
        assert_eq!(refused, Some(largest + 16));
        assert!(put(largest, "&nacos.healthy=false") && put(largest, ""));
    }
}

#[test]
fn a_full_node_of_any_role_accepts_a_subscriber() {
    for small in [A, B, C] {
        let (mut cluster, mut charge) = limited(small);
        let publisher = cluster.open(B);
        assert_eq!(publish(&mut cluster, publisher, "p", 1), None);
        charge.set(LIMIT + 1);

        let subscriber = cluster.subscribe(small);

        assert_eq!(refusal(&cluster, subscriber), None);
        assert_eq!(cluster.list(subscriber), ["x"]);
    }
}

#[test]
fn a_session_node_serves_a_list_that_outgrows_its_budget() {
    let (mut cluster, _) = limited(A);
    let (publisher, first) = (cluster.open(B), cluster.subscribe(A));

    assert_eq!(publish(&mut cluster, publisher, "large", LIMIT), None);

    assert!(held(&mut cluster, A) > 2 * LIMIT, "the list and its encoding");
    let second = cluster.subscribe(A);
    assert_eq!(publish(&mut cluster, publisher, "more", 1), None);
    assert_eq!((cluster.list(first).len(), cluster.list(second).len()), (2, 2));
}

#[test]
fn a_full_node_drops_a_list_soon_after_its_last_subscriber_has_left() {
    let (mut cluster, _) = limited(A);
    let (publisher, subscriber) = (cluster.open(B), cluster.subscribe(A));
    assert_eq!(publish(&mut cluster, publisher, "large", LIMIT), None);

    cluster.close(subscriber, ClosedBy::Client);
    cluster.advance(limits::IDLE_INTEREST_TTL_WHEN_FULL);

    assert_eq!(held(&mut cluster, A), 0);
}

#[test]
fn what_an_isolated_node_has_acknowledged_reaches_a_full_owner() {
    let (mut cluster, mut charge) = limited(B);
    let subscriber = cluster.subscribe(C);
    let client = cluster.open(A);
    cluster.isolate(A);
    charge.set(LIMIT + 1);
    cluster.publish(client, "local", 1);
    assert_eq!(refusal(&cluster, client), None);

    cluster.heal(A);

    assert_eq!(cluster.list(subscriber), ["local"]);
}

#[test]
fn a_full_node_that_stops_reporting_is_forgotten() {
    let (mut cluster, mut charge) = limited(A);
    let client = cluster.open(A);
    charge.set(LIMIT + 1);
    assert_eq!(publish(&mut cluster, client, "new", 1), Some(FULL));
    cluster.cut(A);
    drop(charge);

    cluster.advance(limits::MEMORY_STATUS_TTL);
    cluster.reconnect(A);

    assert_eq!(publish(&mut cluster, client, "new", 1), None);
}

#[test]
fn a_record_that_session_and_owner_share_counts_once_and_names_count() {
    let (mut cluster, _) = limited(B);
    let (client, id) = (cluster.open(B), "i".repeat(1_000));

    assert_eq!(publish(&mut cluster, client, &id, TEXT_BYTES), None);

    for node in [B, C] {
        let held = held(&mut cluster, node);
        assert!((11_000..12_500).contains(&held), "{node:?}: {held}");
    }
    cluster.unpublish(client, &id, 1_000);
    assert_eq!([B, C].map(|node| held(&mut cluster, node)), [0, 0]);
}
