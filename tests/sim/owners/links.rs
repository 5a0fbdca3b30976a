//! The peer links of a cluster world. Messages are delayed, blocked in one direction, or lost with
//! their link.
//!
//! As in production, each core sends over links that it dialed, to the incarnation of the peer in
//! its slot table. Messages sent without a link are lost, and both ends are notified of the next
//! link. Messages of different cores may overtake each other.

use std::collections::VecDeque;
use std::time::Duration;

use rollcall_core::cluster::peer_message::PeerMessage;
use rollcall_core::cluster::slots::SlotTable;
use rollcall_core::data;
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::{CoreId, Incarnation, NodeId};

use super::nodes::ClusterWorld;
use super::omissions::OmittedRule;
use super::processes::{CORES, SimProcess};
use crate::world::node_id;

/// The silence after which a link is closed, as in production.
const SILENCE: Duration = limits::LINK_CHECK_INTERVAL.saturating_mul(3);

/// How long the kernel may keep sending the data of a process that has exited.
const LINGER_MS_MAX: u64 = 5_000;

pub(super) enum InFlightItem {
    Message(Vec<u8>),
    Linked,
}

/// The link from one core to another node.
#[derive(Default)]
pub(super) struct ClusterLink {
    /// The incarnation of the peer to connect to. `None` if the slot table does not list the peer.
    target: Option<Incarnation>,
    /// When the link is dialed, if it is down.
    dials_at: Option<Instant>,
    in_flight: VecDeque<(Instant, InFlightItem)>,
}

/// A one-way network partition.
pub(super) struct OneWayPartition {
    pub(super) from: usize,
    to: usize,
    since: Instant,
    until: Instant,
}

impl ClusterWorld {
    /// Points the links of every core at the incarnations that this table lists.
    pub(super) fn update_links(&mut self, from: usize, table: &SlotTable) {
        for core in self.cores_of(from) {
            for to in (0..self.processes.len()).filter(|to| *to != from) {
                let target = table.node(node_id(to)).map(|node| node.incarnation);
                let dials_at = self.later(100);
                let link = self.links.entry((from, core, to)).or_default();
                if link.target != target {
                    (link.target, link.dials_at) = (target, Some(dials_at));
                }
            }
        }
    }

    /// Dials the links that are down. Both ends learn of a link before any message crosses it.
    pub(super) fn dial(&mut self, from: usize) {
        let now = self.now.monotonic;
        let is_due = |link: &ClusterLink| link.dials_at.is_some_and(|at| at <= now);
        let links = self.links.iter();
        let due = links.filter(|((node, ..), link)| *node == from && is_due(link));
        let due: Vec<_> = due.map(|(link, _)| *link).collect();
        for (_, core, to) in due {
            let is_reached = self.is_running(to)
                && !self.is_partitioned(from, to)
                && !self.is_partitioned(to, from);
            let answers = self.processes[to]
                .as_ref()
                .and_then(SimProcess::listening_incarnation);
            let at = self.later(60);
            let link = self.links.get_mut(&(from, core, to)).expect("it is due");
            if !is_reached || link.target.is_none() || link.target != answers {
                continue;
            }
            link.dials_at = None;
            link.in_flight.retain(|(at, _)| *at <= now);
            link.in_flight.push_back((at, InFlightItem::Linked));
            self.on_linked(from, core, node_id(to));
        }
    }

    pub(super) fn send(&mut self, from: usize, core: CoreId, to: usize, message: &PeerMessage) {
        if self.is_omitted(from, to, message) {
            return;
        }
        let at = self.later(60);
        if let Some(link) = self.links.get_mut(&(from, core, to))
            && link.dials_at.is_none()
        {
            let bytes = bincode::serialize(message).expect("it encodes");
            let at = link.in_flight.back().map_or(at, |&(last, _)| last.max(at));
            link.in_flight.push_back((at, InFlightItem::Message(bytes)));
        }
    }

    /// Delivers what has arrived from another node.
    pub(super) fn receive_from_node(&mut self, from: usize, node: usize) {
        if self.is_partitioned(from, node) {
            return;
        }
        let now = self.now.monotonic;
        for core in CORES {
            while let Some(link) = self.links.get_mut(&(from, core, node))
                && let Some((_, item)) = link.in_flight.pop_front_if(|(at, _)| *at <= now)
            {
                self.deliver(from, node, item);
            }
        }
    }

    /// Delivers the out-of-order messages that are due.
    pub(super) fn receive_reordered(&mut self, node: usize) {
        let now = self.now.monotonic;
        let strays = std::mem::take(&mut self.reordered).into_iter();
        let (due, later): (Vec<_>, Vec<_>) =
            strays.partition(|(at, _, to, _)| *to == node && *at <= now);
        self.reordered = later;
        for (_, from, _, bytes) in due {
            self.deliver(from, node, InFlightItem::Message(bytes));
        }
    }

    fn deliver(&mut self, from: usize, node: usize, item: InFlightItem) {
        match item {
            // Any core may have lost messages from the sending core.
            InFlightItem::Linked => {
                for core in self.cores_of(node) {
                    self.on_linked(node, core, node_id(from));
                }
            }
            InFlightItem::Message(bytes) => {
                let message = bincode::deserialize(&bytes).expect("it decodes");
                self.on_peer_message(node, node_id(from), message);
            }
        }
    }

    /// Notifies a core of a new link to or from another node.
    fn on_linked(&mut self, node: usize, core: CoreId, other: NodeId) {
        let Some(process) = &mut self.processes[node] else {
            return;
        };
        process.member.leases.trust(other);
        if self.omitted == Some(OmittedRule::ResentAfterLink) {
            self.inject(node, core, data::Event::Linked(other));
        } else if let Some(engine) = self.engine(node, core) {
            engine.on_linked(other);
        }
    }

    /// Breaks all links between two nodes, losing some of the messages in flight.
    pub(super) fn cut(&mut self, one: usize, other: usize) {
        for core in CORES {
            self.cut_link(one, core, other);
            self.cut_link(other, core, one);
        }
    }

    pub(super) fn cut_link(&mut self, from: usize, core: CoreId, to: usize) {
        let dials_at = self.later(300);
        let random = &mut self.random;
        if let Some(link) = self.links.get_mut(&(from, core, to)) {
            link.dials_at = Some(dials_at);
            link.in_flight
                .truncate(random.index(link.in_flight.len() + 1));
        }
    }

    /// Ends the links of a crashed process. Its last messages are still in flight, and some arrive
    /// after those of its next incarnation.
    pub(super) fn end_links(&mut self, node: usize) {
        let now = self.now.monotonic;
        let random = &mut self.random;
        for (&(from, _, to), link) in &mut self.links {
            if from == node {
                (link.target, link.dials_at) = (None, Some(now));
                if random.chance(300) {
                    let at = now + Duration::from_millis(random.below(LINGER_MS_MAX));
                    let last = link.in_flight.drain(..);
                    self.reordered
                        .extend(last.filter_map(|(_, item)| match item {
                            InFlightItem::Message(bytes) => Some((at, from, to, bytes)),
                            InFlightItem::Linked => None,
                        }));
                }
            } else if to == node {
                link.dials_at = Some(now);
                link.in_flight.clear();
            }
        }
    }

    /// Blocks the traffic from one node to another for a while. The other direction keeps working.
    pub(super) fn partition(&mut self, from: usize, to: usize, up_to_ms: u64) {
        let (since, until) = (self.now.monotonic, self.later(up_to_ms));
        self.log(|| format!("n{} is not heard by n{}", from + 1, to + 1));
        self.mark_unstable(until);
        self.partitions.push(OneWayPartition {
            from,
            to,
            since,
            until,
        });
    }

    pub(super) fn is_partitioned(&self, from: usize, to: usize) -> bool {
        let mut holds = self.partitions.iter();
        holds.any(|hold| (hold.from, hold.to) == (from, to))
    }

    /// Ends the partitions that have expired, and breaks the links across those that last too long.
    pub(super) fn expire_partitions(&mut self) {
        let now = self.now.monotonic;
        let calm = self.calm;
        self.partitions.retain(|hold| now < hold.until && !calm);
        let silent = self
            .partitions
            .iter()
            .filter(|hold| now.since(hold.since) >= SILENCE);
        let silent: Vec<_> = silent.map(|hold| (hold.from, hold.to)).collect();
        for (from, to) in silent {
            self.cut(from, to);
        }
    }
}
