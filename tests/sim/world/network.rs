//! Which nodes of a world can reach each other. Data links, the messages of the membership
//! and the model log all depend on it.
//!
//! A partition stands for a fault that no relay gets around. A relayed link is only a link that
//! broke and came back. It drops packets, or rejects them as some firewalls do: links are then reset at
//! their next heartbeat, and connections are refused.

use std::time::Duration;

use rollcall_core::limits;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::NodeId;

use super::NODES_MAX;
use super::nodes::SimWorld;

/// The silence after which a link is closed.
const SILENCE: Duration = limits::LINK_CHECK_INTERVAL.saturating_mul(3);

/// The links that a partition affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Traffic {
    All,
    Data,
}

/// The traffic from one node to another is blocked. The other direction is not affected until the
/// links are closed.
#[derive(Clone, Copy)]
struct OneWayPartition {
    traffic: Traffic,
    since: Instant,
    until: Instant,
    has_closed_links: bool,
}

#[derive(Default)]
pub(super) struct ClusterNetwork {
    /// By sender and receiver.
    partitions: [[Option<OneWayPartition>; NODES_MAX]; NODES_MAX],
    count: usize,
    /// The node that no new connection reaches.
    pub(super) undialable: Option<usize>,
    /// Partitions reject packets instead of dropping them.
    pub(super) rejects: bool,
}

impl ClusterNetwork {
    /// The partitions of every third seed reject.
    pub(super) fn new(seed: u64) -> Self {
        Self { rejects: seed % 3 == 2, ..Self::default() }
    }

    /// Since when the data links from one node to another have carried nothing.
    pub(super) fn blocked_since(&self, from: usize, to: usize) -> Option<Instant> {
        self.partitions[from][to].map(|it| it.since)
    }

    /// Whether a new data link can be established.
    pub(super) fn can_dial(&self, from: usize, to: usize) -> bool {
        let is_blocked = self.partitions[from][to].is_some() || self.partitions[to][from].is_some();
        !is_blocked && self.undialable != Some(to)
    }

    /// Whether Raft and the membership get messages through in both directions. Either node may
    /// dial their links.
    pub(super) fn is_connected(&self, one: usize, other: usize) -> bool {
        self.count == 0 || self.of_all(one, other).is_none() && self.of_all(other, one).is_none()
    }

    /// Whether a firewall refuses the connections from one node to another.
    pub(super) fn is_rejected(&self, from: usize, to: usize) -> bool {
        self.rejects && self.of_all(from, to).is_some()
    }

    /// How long links outlast the start of a partition.
    fn link_lifetime(&self) -> Duration {
        if self.rejects { limits::LINK_CHECK_INTERVAL } else { SILENCE }
    }

    /// When a message of the membership that is sent `now` gets through. `None` if it is lost with
    /// its link.
    pub(super) fn passes_at(&self, now: Instant, from: usize, to: usize) -> Option<Instant> {
        if self.of_all(to, from).is_some_and(|it| it.has_closed_links) {
            return None;
        }
        self.of_all(from, to).map_or(Some(now), |it| {
            (it.until.since(it.since) < self.link_lifetime()).then_some(it.until)
        })
    }

    /// Whether this node and all others can exchange data.
    pub(super) fn is_heard(&self, node: usize) -> bool {
        let is_blocked = self.count > 0 && self.partitions[node].iter().any(Option::is_some);
        !is_blocked && self.undialable.is_none()
    }

    fn of_all(&self, from: usize, to: usize) -> Option<&OneWayPartition> {
        let partition = self.partitions[from][to].as_ref();
        partition.filter(|it| it.traffic == Traffic::All)
    }
}

impl SimWorld {
    /// Blocks the traffic from one node to another, unless it is blocked already.
    pub(super) fn partition(&mut self, from: usize, to: usize, traffic: Traffic, until: Instant) {
        if from == to || self.network.partitions[from][to].is_some() {
            return;
        }
        self.log(|| {
            let (from, to, until_ms) = (from + 1, to + 1, until.0 / 1_000_000);
            format!("n{from} is not heard by n{to} until {until_ms} ms ({traffic:?})")
        });
        self.mark_unstable(until);
        self.network.count += 1;
        self.network.partitions[from][to] = Some(OneWayPartition {
            traffic,
            since: self.now.monotonic,
            until,
            has_closed_links: false,
        });
    }

    /// Like `partition`. Either node may be removed for it, because both see the same fault.
    pub(super) fn break_direction(
        &mut self,
        from: usize,
        to: usize,
        traffic: Traffic,
        until: Instant,
    ) {
        self.partition(from, to, traffic, until);
        self.mark_faulty(from, until);
        self.mark_faulty(to, until);
    }

    /// The meta nodes to which the control executor of a node has a link.
    pub(super) fn control_links(&self, node: usize) -> Vec<NodeId> {
        let (now, cluster) = (self.now.monotonic, self.process(node).cluster);
        let is_closed =
            |from, to| self.network.of_all(from, to).is_some_and(|it| it.has_closed_links);
        let is_linked = |&meta: &usize| {
            let process = self.processes[meta].as_ref().filter(|it| it.cluster == cluster);
            process.is_some_and(|it| it.frozen.end <= now || now.since(it.frozen.start) < SILENCE)
                && !is_closed(node, meta)
                && !is_closed(meta, node)
        };
        (0..self.scenario.meta_nodes).filter(is_linked).map(|it| self.node_ids[it]).collect()
    }

    /// Ends the partitions that have expired, and closes the links across those that last too long.
    pub(super) fn expire_partitions(&mut self) {
        if self.network.count == 0 {
            return;
        }
        let (now, nodes) = (self.now.monotonic, self.processes.len());
        let link_lifetime = self.network.link_lifetime();
        for (from, to) in (0..nodes).flat_map(|from| (0..nodes).map(move |to| (from, to))) {
            let Some(partition) = &mut self.network.partitions[from][to] else {
                continue;
            };
            if self.calm || partition.until <= now {
                self.network.partitions[from][to] = None;
                self.network.count -= 1;
            } else if !partition.has_closed_links && now.since(partition.since) >= link_lifetime {
                partition.has_closed_links = true;
                self.cut(from, to);
            }
        }
    }
}
