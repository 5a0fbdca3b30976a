//! The data links of a world. Messages are delayed, blocked in one direction, or lost with
//! their link.
//!
//! As in production, each core sends over links that it dialed, to the incarnation of the peer in
//! its slot table. Messages sent without a link are lost, and both ends are notified of the next
//! link. Messages of different cores may overtake each other. Each link has the production send
//! queue and codec.

use std::collections::VecDeque;
use std::time::Duration;

use rollcall_cluster::arrival::PeerArrival;
use rollcall_cluster::link::PeerSilence;
use rollcall_cluster::peer_message::{PeerDecoder, PeerEncoder, PeerMessage, PeerPayload};
use rollcall_cluster::send_queue::SendQueue;
use rollcall_cluster::slots::{Slot, SlotTable};
use rollcall_core::limits;
use rollcall_core::worker::SiblingMessage;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{CoreId, Incarnation, NodeCore, NodeId};
use rollcall_protocol::support::backoff::Backoff;

use super::checks::resends::{ResendCauses, SentRequests};
use super::faults::omissions::OmittedRule;
use super::faults::slow_links::{QueuedLists, SlowPath};
use super::nodes::{SimWorld, node_index};
use super::processes::CORES;
use super::{NEVER, NODES_MAX};

/// How long the kernel may keep sending the data of a process that has exited.
const LINGER_MS_MAX: u64 = 5_000;

/// A link, by sending node, sending core and receiving node.
pub(super) type LinkId = (usize, CoreId, usize);

/// A message, or without one the start of a new link.
pub(super) struct InFlight {
    pub(super) arrives_at: Instant,
    pub(super) sender: NodeId,
    pub(super) message: Option<Box<PeerMessage>>,
}

/// The sender's state of a link that is up.
pub(super) struct LinkConnection {
    pub(super) queue: SendQueue,
    /// When the link has written all that it took from the queue.
    pub(super) free_at: Instant,
    pub(super) sent_bytes: u64,
    pub(super) requests: SentRequests,
    pub(super) lists: QueuedLists,
    encoder: PeerEncoder,
    decoder: PeerDecoder,
}

impl LinkConnection {
    fn new() -> Self {
        Self {
            queue: SendQueue::default(),
            free_at: Instant::default(),
            sent_bytes: 0,
            requests: SentRequests::default(),
            lists: QueuedLists::default(),
            encoder: PeerEncoder::default(),
            decoder: PeerDecoder::default(),
        }
    }

    /// Passes a message through the codec. Returns its frame, and what the peer decodes.
    fn write(&mut self, message: &PeerMessage) -> (Vec<u8>, Vec<PeerMessage>) {
        let (mut frame, mut decoded) = (Vec::with_capacity(256), Vec::new());
        self.encoder.encode(message, &mut frame);

        let read = self.decoder.decode(&frame, |it| decoded.push(it));
        read.expect("it decodes");
        self.sent_bytes += frame.len() as u64;
        (frame, decoded)
    }
}

/// The link from one core to another node.
#[derive(Default)]
struct ClusterLink {
    /// The peer to connect to. `None` if the slot table does not list it.
    target: Option<(NodeId, Incarnation)>,
    /// `None` while the link is down.
    connection: Option<Box<LinkConnection>>,
    /// When the link last went up or down.
    changed_at: Instant,
    /// When the link is dialed, if it is down.
    dials_at: Instant,
    backoff: Backoff,
    in_flight: VecDeque<InFlight>,
}

#[derive(Default)]
pub(super) struct ClusterLinks {
    /// By sending node, sending core and receiving node.
    all: [[[ClusterLink; NODES_MAX]; CORES.len()]; NODES_MAX],
    /// No link of a node is dialed, and nothing arrives at it, before these times.
    dials_at: [Instant; NODES_MAX],
    arrives_at: [Instant; NODES_MAX],
    /// Messages that arrive out of order, with their receivers.
    pub(super) reordered: Vec<(usize, InFlight)>,
    pub(super) slow_path: Option<SlowPath>,
    /// The digests for new owners that found no link, by sender. Their registrations are sent whole later.
    pub(super) unsent_digests: Vec<(NodeId, Slot)>,
    /// By node.
    pub(super) causes: [ResendCauses; NODES_MAX],
}

impl ClusterLink {
    fn is_up(&self) -> bool {
        self.connection.is_some()
    }
}

impl ClusterLinks {
    pub(super) fn connection(&mut self, (from, core, to): LinkId) -> Option<&mut LinkConnection> {
        self.get(from, core, to).connection.as_deref_mut()
    }

    /// The nodes to which a core should have a link.
    pub(super) fn peers(&self, node: usize, core: CoreId) -> Vec<NodeId> {
        self.all[node][core.index()].iter().filter_map(|it| Some(it.target?.0)).collect()
    }

    fn get(&mut self, from: usize, core: CoreId, to: usize) -> &mut ClusterLink {
        &mut self.all[from][core.index()][to]
    }

    /// Closes a link, and dials it again at the given time.
    fn close(&mut self, now: Instant, (from, core, to): LinkId, dials_at: Instant) {
        let link = self.get(from, core, to);
        (link.connection, link.changed_at) = (None, now);
        (link.dials_at, link.backoff) = (dials_at, Backoff::default());
        self.dials_at[from] = self.dials_at[from].min(dials_at);
    }

    fn push(&mut self, (from, core, to): LinkId, mut item: InFlight) {
        self.arrives_at[to] = self.arrives_at[to].min(item.arrives_at);
        let in_flight = &mut self.get(from, core, to).in_flight;
        if let Some(last) = in_flight.back() {
            item.arrives_at = item.arrives_at.max(last.arrives_at);
        }
        in_flight.push_back(item);
    }
}

impl SimWorld {
    /// Points the links of a core at the incarnations that this table lists.
    pub(super) fn update_links(&mut self, from: usize, core: CoreId, table: &SlotTable) {
        self.links.causes[from].on_restart(self.now.monotonic);
        let mut targets = [None; NODES_MAX];
        // A node that replaces another has the higher id.
        for node in table.nodes().iter().filter(|it| it.roles.session || it.roles.data) {
            targets[node_index(node.id)] = Some((node.id, node.incarnation));
        }
        for to in (0..self.processes.len()).filter(|to| *to != from) {
            let link = self.links.get(from, core, to);
            if std::mem::replace(&mut link.target, targets[to]) != targets[to] {
                let dials_at = self.later(100);
                self.links.close(self.now.monotonic, (from, core, to), dials_at);
            }
        }
    }

    /// Dials the links of a node that are down.
    pub(super) fn dial(&mut self, from: usize) {
        let now = self.now.monotonic;
        if now < self.links.dials_at[from] {
            return;
        }
        let mut next = NEVER;
        for core in self.cores_of(from) {
            for to in 0..self.processes.len() {
                let link = self.links.get(from, core, to);
                if link.is_up() || link.target.is_none() {
                    continue;
                }
                if link.dials_at <= now && self.paused_since(from, core).is_none() {
                    self.dial_link(from, core, to);
                }
                let link = self.links.get(from, core, to);
                if !link.is_up() {
                    next = next.min(link.dials_at);
                }
            }
        }
        self.links.dials_at[from] = next;
    }

    /// Both ends learn of a link before any message crosses it.
    fn dial_link(&mut self, from: usize, core: CoreId, to: usize) {
        let now = self.now.monotonic;
        let target = self.links.get(from, core, to).target;
        let listener = self.processes[to].as_ref().and_then(|it| it.listener());
        if listener != target || !self.network.can_dial(from, to) {
            let link = self.links.get(from, core, to);
            link.dials_at = now + link.backoff.next_delay(self.random.next());
            return;
        }
        // The handshake waits for a peer that is paused.
        if self.paused_since(to, core).is_some() {
            return;
        }
        let link = self.links.get(from, core, to);
        let down_for = now.since(std::mem::replace(&mut link.changed_at, now));
        link.connection = Some(Box::new(LinkConnection::new()));
        link.in_flight.retain(|item| item.arrives_at <= now);
        if down_for > Duration::from_secs(2) {
            self.exemptions.link_outages.push(([from, to], now - down_for..now));
        }
        let linked =
            InFlight { arrives_at: self.later(60), sender: self.node_ids[from], message: None };
        self.links.push((from, core, to), linked);
        let peer = self.node_ids[to];
        self.core_mut(from, core).wake().from_links.push(PeerArrival::Linked(peer));
    }

    pub(super) fn send(
        &mut self,
        from: usize,
        core: CoreId,
        to: NodeId,
        message: Box<PeerMessage>,
    ) {
        let id = (from, core, node_index(to));
        if self.omitted.is_some() && self.is_omitted(from, id.2, &message) {
            return;
        }
        if self.has_flaky_links() && self.random.chance(20) {
            self.cut_link(from, core, id.2);
        }
        if self.links.get(from, core, id.2).target.is_none_or(|(target, _)| target != to) {
            return;
        }
        self.check_resend(id, &message);
        if let Some(connection) = self.links.connection(id) {
            connection.lists.on_queued(&message);
            connection.queue.push(self.now.monotonic, message);
            self.write_queued(id);
        } else if let PeerPayload::Digests(digests) = &message.content
            && digests.first == digests.last
        {
            self.links.unsent_digests.push((self.node_ids[from], message.slot));
        }
    }

    /// Whether a link may break at any message, or deliver it twice.
    fn has_flaky_links(&self) -> bool {
        self.scenario.is_churning && !self.calm
    }

    /// Sends as much of a link's queue as its bandwidth allows.
    pub(super) fn write_queued(&mut self, id: LinkId) {
        let now = self.now.monotonic;
        let path = self.links.slow_path.filter(|it| it.carries(id));
        while let Some(link) = self.links.connection(id)
            && (link.free_at <= now || path.is_none())
        {
            link.queue.on_written();
            let is_merging = link.queue.is_merging();
            let Some(message) = link.queue.pop() else {
                return;
            };
            let outdated = link.lists.on_sent(&message, is_merging, link.queue.is_empty());
            let (frame, decoded) = link.write(&message);
            let duration =
                path.map_or(Duration::ZERO, |it| it.duration_of(now, frame.len() as u64));
            link.free_at = now + duration;
            self.digest_effect(&frame);
            if let Err(what) = outdated {
                self.report(what);
            }
            for message in decoded {
                if self.has_flaky_links() && self.random.chance(60) {
                    let duplicate = self.in_flight(id.0, now, &message);
                    self.links.push(id, duplicate);
                }
                let item = InFlight {
                    arrives_at: self.later(60) + duration + self.lag_for_queriers(&message),
                    sender: self.node_ids[id.0],
                    message: Some(Box::new(message)),
                };
                self.links.push(id, item);
            }
        }
    }

    /// A message that bypasses its link.
    pub(super) fn in_flight(
        &self,
        from: usize,
        arrives_at: Instant,
        message: &PeerMessage,
    ) -> InFlight {
        InFlight {
            arrives_at,
            sender: self.node_ids[from],
            message: Some(Box::new(message.clone())),
        }
    }

    /// Delivers what has arrived from other nodes.
    pub(super) fn receive_from_nodes(&mut self, node: usize) {
        let now = self.now.monotonic;
        if now < self.links.arrives_at[node] {
            return;
        }
        let mut next = NEVER;
        for from in 0..self.processes.len() {
            for core in CORES {
                while let Some(item) = self.links.get(from, core, node).in_flight.front() {
                    let arrives_at = item.arrives_at;
                    if now < arrives_at || self.silent_since(from, node, (node, core)).is_some() {
                        next = next.min(arrives_at);
                        break;
                    }
                    let item = self.links.get(from, core, node).in_flight.pop_front();
                    self.deliver(node, core, item.expect("it has arrived"));
                }
            }
        }
        self.links.arrives_at[node] = next;
    }

    /// Delivers the out-of-order messages that are due.
    pub(super) fn receive_reordered(&mut self) {
        let now = self.now.monotonic;
        let is_due = |(_, item): &mut (usize, InFlight)| item.arrives_at <= now;
        let due: Vec<_> = self.links.reordered.extract_if(.., is_due).collect();
        for (node, item) in due {
            self.deliver(node, CORES[0], item);
        }
    }

    fn deliver(&mut self, node: usize, sending_core: CoreId, item: InFlight) {
        // A process has no data links before its first slot table.
        let Some(process) = self.processes[node].as_ref().filter(|it| it.installed.is_some())
        else {
            return;
        };
        let core = process.core_for(sending_core);
        if let Some(mut message) = item.message {
            if self.omitted.is_none() || self.passes_omission(node, item.sender, &mut message) {
                self.hand_to_core(node, core, PeerArrival::Message(item.sender, message));
            }
            return;
        }
        let sender = NodeCore { node: item.sender, core: sending_core };
        self.hand_to_core(node, core, PeerArrival::LinkedFrom(sender));
        // A node that reaches this one is probably reachable, so the accepting core dials at once.
        for link in &mut self.links.all[node][core.index()] {
            link.dials_at = link.dials_at.min(self.now.monotonic);
        }
        self.links.dials_at[node] = self.now.monotonic;
    }

    /// Gives an arrival to the core that has its link. That core would spend a turn on forwarding it to
    /// others, which most worlds save.
    fn hand_to_core(&mut self, node: usize, core: CoreId, arrival: PeerArrival) {
        let skips_hop = !self.scenario.forwards_arrivals;
        match arrival {
            PeerArrival::Message(from, message) if skips_hop => {
                let to = message.slot.core(self.process(node).cores());
                self.send_to_core(node, core, to, SiblingMessage::FromNode(from, message));
            }
            PeerArrival::LinkedFrom(sender) if skips_hop => {
                for to in self.cores_of(node) {
                    self.send_to_core(node, core, to, SiblingMessage::LinkedFrom(sender));
                }
            }
            arrival => self.core_mut(node, core).wake().from_links.push(arrival),
        }
    }

    /// Since when a link has carried nothing from one node to another, because of the network or
    /// because the core at this end is paused.
    fn silent_since(
        &self,
        from: usize,
        to: usize,
        (node, core): (usize, CoreId),
    ) -> Option<Instant> {
        let blocked_since = self.network.blocked_since(from, to);
        blocked_since.or_else(|| self.paused_since(node, core))
    }

    /// The links of a core that are up, as it reports them to a probe.
    pub(super) fn silences(&self, node: usize, core: CoreId) -> Vec<PeerSilence> {
        let (now, process) = (self.now.monotonic, self.process(node));
        let is_blind =
            matches!(self.omitted, Some(OmittedRule::LinksProbed | OmittedRule::CoresProbed));
        let mut silences = Vec::with_capacity(2 * NODES_MAX);
        for (peer, outbound) in self.links.all[node][core.index()].iter().enumerate() {
            let Some((id, _)) = outbound.target else {
                continue;
            };
            let inbound = CORES.into_iter().filter(|it| process.core_for(*it) == core);
            let inbound = inbound.map(|it| (false, it, &self.links.all[peer][it.index()][node]));
            for (is_outbound, peer_core, link) in inbound.chain([(true, core, outbound)]) {
                let silent_since = self.silent_since(peer, node, (peer, peer_core));
                let silent_since = silent_since.or_else(|| self.busy_since(peer, peer_core));
                let heard_at = last_heartbeat(link.changed_at, silent_since.unwrap_or(now));
                if is_blind || link.is_up() && id == self.node_ids[peer] {
                    silences.push(PeerSilence {
                        node: id,
                        is_outbound,
                        silent_for: now.since(if is_blind { now } else { heard_at }),
                    });
                }
            }
        }
        silences
    }

    /// Breaks all links between two nodes, losing some of the messages in flight.
    pub(super) fn cut(&mut self, one: usize, other: usize) {
        for core in CORES {
            self.cut_link(one, core, other);
            self.cut_link(other, core, one);
        }
    }

    pub(super) fn cut_link(&mut self, from: usize, core: CoreId, to: usize) {
        let link = self.links.get(from, core, to);
        let kept = self.random.index(link.in_flight.len() + 1);
        link.in_flight.truncate(kept);
        if link.is_up() {
            let dials_at = self.later(300);
            self.links.close(self.now.monotonic, (from, core, to), dials_at);
        }
    }

    /// Drops all messages that are on their way from one node to another.
    pub(super) fn lose_in_flight(&mut self, from: usize, to: usize) {
        for core in CORES {
            self.links.get(from, core, to).in_flight.clear();
        }
    }

    /// Ends the links of a process that has exited. Its last messages are still in flight, and some
    /// arrive after those of its next incarnation.
    pub(super) fn end_links(&mut self, node: usize) {
        let now = self.now.monotonic;
        for other in 0..self.processes.len() {
            for core in CORES {
                self.links.close(now, (other, core, node), now);
                self.links.get(other, core, node).in_flight.clear();
                let link = self.links.get(node, core, other);
                (link.target, link.connection) = (None, None);
                if self.random.chance(300) {
                    let arrives_at = now + Duration::from_millis(self.random.below(LINGER_MS_MAX));
                    let last = std::mem::take(&mut link.in_flight).into_iter();
                    let messages = last.filter(|item| item.message.is_some());
                    let late = messages.map(|item| (other, InFlight { arrives_at, ..item }));
                    self.links.reordered.extend(late);
                }
            }
        }
    }
}

/// The last heartbeat up to this time, on a link that came up at `linked_at`.
fn last_heartbeat(linked_at: Instant, until: Instant) -> Instant {
    const INTERVAL_NS: u64 = limits::LINK_CHECK_INTERVAL.as_nanos() as u64;
    Instant(linked_at.0 + until.0.saturating_sub(linked_at.0) / INTERVAL_NS * INTERVAL_NS)
}
