//! Failure detection: each node renews a lease with the leader, which declares nodes with expired
//! leases down.
//!
//! Only the leader decides, and only from what it has seen in its own term. A new leader, or one
//! that was itself delayed, gives every node extra time.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::cluster::NodeRecord;
use crate::limits::{
    ABSENT_NODES_MAX, LEASE_CHECK_DELAY_MAX, LEASE_RENEW_INTERVAL, LEASE_TTL,
    LOAD_TIMEOUT_EXTENSION,
};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::NodeId;

/// The leases of all nodes, tracked by the leader.
#[derive(Debug, Default)]
pub struct NodeLeases {
    /// The term in which this node is leader.
    term: Option<u64>,
    renewals: BTreeMap<NodeId, NodeLease>,
    checked_at: Instant,
    /// The leases that were renewed up to this time last longer.
    extended_at: Option<Instant>,
    /// The nodes from which no data link has received anything for a whole extended lease.
    without_contact: Vec<NodeId>,
    /// Incarnations that were seen to exit. Tracked even while this node is not leader.
    suspected: BTreeMap<NodeId, u64>,
    /// When nodes were declared down, within the last lease period.
    declared_down: VecDeque<Instant>,
    /// The latest incarnations that were declared down without being suspected.
    silent: VecDeque<(NodeId, u64)>,
}

#[derive(Debug)]
struct NodeLease {
    incarnation: u64,
    /// The time of the last renewal, or else of this leader's first check.
    renewed_at: Instant,
    /// This leader has received a renewal.
    is_renewed: bool,
}

impl NodeLeases {
    /// Records a lease renewal.
    pub fn renew(&mut self, now: Instant, node: NodeId, incarnation: u64) {
        if let Some(lease) = self.renewals.get_mut(&node) {
            *lease = NodeLease { incarnation, renewed_at: now, is_renewed: true };
        }
        self.trust(node);
    }

    /// Lengthens each lease until its next renewal, because a node is starved of CPU.
    pub(crate) fn extend(&mut self, now: Instant) {
        self.extended_at = Some(now);
    }

    /// Sets the nodes from which no data link has received anything for a whole extended lease.
    pub(crate) fn set_without_contact(&mut self, nodes: Vec<NodeId>) {
        self.without_contact = nodes;
    }

    /// Marks a member's incarnation as down unless it renews, because it was seen to exit.
    pub fn suspect(&mut self, node: NodeId, incarnation: u64) {
        self.suspected.insert(node, incarnation);
    }

    /// Clears the suspicion of a node.
    pub fn trust(&mut self, node: NodeId) {
        self.suspected.remove(&node);
    }

    /// Clears the suspicion of all nodes that are not members.
    pub fn retain_suspects(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.suspected.retain(|node, _| is_member(*node));
    }

    /// Resets the leases because this node is not leader.
    pub fn step_down(&mut self) {
        *self = Self { suspected: std::mem::take(&mut self.suspected), ..Self::default() };
    }

    /// Returns the incarnations that the leader of this term may declare down. It returns at most a
    /// third of the nodes, but at least one, per lease period. If more are missing, this node is
    /// more likely to be partitioned.
    pub fn expired<'a>(
        &mut self,
        now: Instant,
        term: u64,
        nodes: impl Iterator<Item = &'a NodeRecord>,
    ) -> Vec<(NodeId, u64)> {
        if self.term.replace(term) != Some(term) {
            self.renewals.clear();
            self.checked_at = now;
        }
        let late = now.since(self.checked_at).saturating_sub(LEASE_RENEW_INTERVAL);
        self.checked_at = now;
        if late > LEASE_CHECK_DELAY_MAX {
            // Renewals sent during the delay may still arrive.
            self.renewals.values_mut().for_each(|lease| lease.renewed_at = lease.renewed_at + late);
        }
        let nodes: BTreeMap<_, _> = nodes.map(|node| (node.id, node.incarnation)).collect();
        self.renewals.retain(|id, _| nodes.contains_key(id));
        self.suspected.retain(|id, incarnation| nodes.get(id) == Some(incarnation));
        for (&id, &incarnation) in &nodes {
            if self.renewals.get(&id).is_none_or(|lease| lease.incarnation != incarnation) {
                self.renewals
                    .insert(id, NodeLease { incarnation, renewed_at: now, is_renewed: false });
            }
        }
        while self
            .declared_down
            .front()
            .is_some_and(|declared_at| now.since(*declared_at) > LEASE_TTL)
        {
            self.declared_down.pop_front();
        }
        let allowed = (nodes.len() / 3).max(1).saturating_sub(self.declared_down.len());
        let suspected = &self.suspected;
        let silent = self.renewals.iter().filter(|&(&id, lease)| {
            now.since(lease.renewed_at) > self.ttl(id, lease) || suspected.contains_key(&id)
        });
        let gone: Vec<_> =
            silent.map(|(&id, lease)| (id, lease.incarnation)).take(allowed).collect();
        // Bounded by a third of the nodes.
        self.declared_down.extend(gone.iter().map(|_| now));
        let unsuspected = gone.iter().filter(|(id, _)| !suspected.contains_key(id));
        // Bounded by `ABSENT_NODES_MAX`: the oldest make room.
        self.silent.extend(unsuspected);
        self.silent.drain(..self.silent.len().saturating_sub(ABSENT_NODES_MAX));
        gone
    }

    /// How long a lease lasts. The election that replaces a silent leader has already waited for
    /// the extension, so that node does not get it a second time from the new leader.
    fn ttl(&self, node: NodeId, lease: &NodeLease) -> Duration {
        let is_extended = self.extended_at.is_some_and(|at| lease.renewed_at <= at);
        let has_used_extension = !lease.is_renewed && self.without_contact.contains(&node);
        if is_extended && !has_used_extension {
            LEASE_TTL + LOAD_TIMEOUT_EXTENSION
        } else {
            LEASE_TTL
        }
    }

    /// Whether this leader has declared the node down only because its lease expired.
    pub(crate) fn fell_silent(&self, node: &NodeRecord) -> bool {
        self.silent.contains(&(node.id, node.incarnation))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_cluster::link::{Advertised, Roles};

    fn nodes(count: u64) -> Vec<NodeRecord> {
        let node = |id| NodeRecord {
            id: NodeId(id),
            incarnation: id * 10,
            name: "n".into(),
            roles: Roles::ALL,
            advertised: Advertised::default(),
            zone: "z".into(),
            weight: 1,
            version: "v".into(),
            has_previous_data: true,
        };
        (1..=count).map(node).collect()
    }

    fn at(ms: u64) -> Instant {
        Instant::default() + Duration::from_secs(60) + Duration::from_millis(ms)
    }

    /// Checks every 300 ms, more often than required, with these nodes renewing each time.
    fn run(
        leases: &mut NodeLeases,
        all: &[NodeRecord],
        ms: std::ops::Range<u64>,
        renew: &[u64],
    ) -> Vec<u64> {
        let mut gone = Vec::new();
        for now in ms.step_by(300).map(at) {
            for &id in renew {
                leases.renew(now, NodeId(id), id * 10);
            }
            gone.extend(leases.expired(now, 1, all.iter()).iter().map(|(id, _)| id.0));
        }
        gone
    }

    #[test]
    fn only_a_node_that_does_not_renew_expires() {
        let (all, mut leases) = (nodes(3), NodeLeases::default());

        assert!(run(&mut leases, &all, 0..1_800, &[1, 2]).is_empty());
        assert_eq!(run(&mut leases, &all, 1_800..2_100, &[1, 2]), [3]);
        assert!(leases.fell_silent(&all[2]));
    }

    #[test]
    fn a_suspected_node_expires_at_once_unless_it_is_back() {
        let (all, mut leases) = (nodes(3), NodeLeases::default());
        run(&mut leases, &all, 0..600, &[1, 2, 3]);

        leases.step_down();
        leases.suspect(NodeId(1), 9);
        leases.suspect(NodeId(2), 20);
        leases.suspect(NodeId(3), 30);
        leases.trust(NodeId(2));

        assert_eq!(leases.expired(at(700), 2, all.iter()), [(NodeId(3), 30)]);
        assert!(!leases.fell_silent(&all[2]));
    }

    #[test]
    fn a_new_or_delayed_leader_extends_all_leases() {
        let (all, mut leases) = (nodes(3), NodeLeases::default());
        run(&mut leases, &all, 0..1_500, &[]);

        let new = leases.expired(at(1_800), 2, all.iter());
        let late = leases.expired(at(9_000), 2, all.iter());

        assert_eq!((new, late), (Vec::new(), Vec::new()));
        assert_eq!(leases.expired(at(9_300), 2, all.iter()), []);
    }

    #[test]
    fn a_node_that_has_renewed_keeps_the_extension_without_data_links() {
        let (all, mut leases) = (nodes(3), NodeLeases::default());
        run(&mut leases, &all, 0..600, &[1, 2, 3]);

        leases.extend(at(600));
        leases.set_without_contact(vec![NodeId(3)]);

        assert!(run(&mut leases, &all, 600..6_900, &[1, 2]).is_empty());
        assert_eq!(run(&mut leases, &all, 6_900..7_200, &[1, 2]), [3]);
    }

    #[test]
    fn at_most_a_third_expires_per_lease_period() {
        let (all, mut leases) = (nodes(6), NodeLeases::default());

        let gone = run(&mut leases, &all, 0..3_000, &[1]);

        assert_eq!(gone.len(), 2, "{gone:?}");
    }
}
