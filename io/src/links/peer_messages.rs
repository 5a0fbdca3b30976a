//! Per-slot messages between the data cores of different nodes. A core sends on links that it
//! dialed, and receives on links routed to it.
//!
//! All of a node's messages for one slot leave from that slot's core over one link, and always
//! arrive at the same core here, so they stay in order. Both sides report a replacement link before
//! any message on it. Late messages on the old link are dropped, because the sender has started
//! over.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use rollcall_cluster::arrival::PeerArrival;
use rollcall_cluster::limits;
use rollcall_cluster::link::{DialTarget, Hello, LinkPurpose, LinkTopic, Peer, PeerSilence};
use rollcall_cluster::peer_message::{PeerDecoder, PeerEncoder, PeerMessage};
use rollcall_cluster::send_queue::{Backlog, Overload, SendQueue};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{CoreId, NodeCore, NodeId};

use super::sockets::LinkSockets;
use super::{
    Direction, LinkEndpoint, LinkInfo, LinkObserver, LinkService, Links, NullLinkService,
    ReplyFuture, StreamError,
};
use crate::clock::Clock;
use crate::executor::WakeHandle;
use crate::net::TransportKind;

/// The links of one data core.
pub struct PeerMessenger {
    links: Links,
    sockets: Rc<RefCell<LinkSockets>>,
    queues: Rc<PeerQueues>,
    peers: BTreeMap<NodeId, ListedPeer>,
}

/// A node to which the core maintains a link.
#[derive(Debug)]
struct ListedPeer {
    address: Box<str>,
    incarnation: u64,
    /// When it was listed with this address and incarnation.
    since: Instant,
}

/// The outgoing and incoming queues.
struct PeerQueues {
    wake_handle: WakeHandle,
    outboxes: RefCell<BTreeMap<NodeId, PeerOutbox>>,
    inbox: RefCell<PeerInbox>,
}

/// The messages for a node on one link. They are encoded only when the link has room, so that a
/// backlog can be merged.
struct PeerOutbox {
    link: u64,
    protocol: u8,
    messages: SendQueue,
}

#[derive(Default)]
struct PeerInbox {
    arrivals: Vec<PeerArrival>,
    bytes: usize,
    /// Whether a link may have paused reading until the inbox is drained.
    was_full: bool,
    /// The newest link per remote node, incarnation and core.
    newest: BTreeMap<(NodeId, u64, CoreId), NewestLink>,
}

/// The newest link that has delivered a message.
#[derive(Clone, Copy)]
struct NewestLink {
    /// The sender's link number. Later links have higher numbers.
    number: u64,
    /// Whether a newer link is up that has delivered nothing yet.
    is_superseded: bool,
}

impl PeerMessenger {
    /// Starts the links of `core`, one of this node's `cores`. In each turn, the core must call
    /// [`Self::poll`] and [`Self::flush`].
    pub fn start(
        local: &Arc<LinkEndpoint>,
        core: CoreId,
        cores: u16,
        transport: TransportKind,
        wake_handle: WakeHandle,
    ) -> io::Result<Self> {
        let sockets = Rc::new(RefCell::new(LinkSockets::new(transport, wake_handle.clone())?));
        let queues = Rc::new(PeerQueues {
            wake_handle,
            outboxes: RefCell::default(),
            inbox: RefCell::default(),
        });
        let (service, listener) = (Rc::clone(&queues), Box::new(Rc::clone(&queues)));
        let links = Links::start_on(
            Some(Rc::clone(&sockets)),
            local,
            LinkPurpose::data(core),
            service,
            vec![listener],
        )?;
        for other in (core.index()..limits::CORES_MAX).step_by(usize::from(cores)) {
            let other = u16::try_from(other).expect("core numbers fit in u16");
            links.accept_also(LinkPurpose::data(CoreId(other)));
        }
        Ok(Self { links, sockets, queues, peers: BTreeMap::new() })
    }

    /// Reads the links. [`Self::take`] returns what has arrived.
    pub fn poll(&self) {
        self.sockets.borrow_mut().poll();
    }

    /// Starts sending the queued messages.
    pub fn flush(&self) {
        self.sockets.borrow_mut().flush();
    }

    /// Makes the next input wake the core. Returns false if the links need another turn.
    pub fn prepare_sleep(&self) -> bool {
        self.sockets.borrow_mut().prepare_sleep()
    }

    /// Maintains links to exactly these nodes, each given with its address and incarnation.
    pub fn set_peers(&mut self, nodes: impl IntoIterator<Item = (NodeId, Box<str>, u64)>) {
        let now = Clock::monotonic();
        let mut peers = BTreeMap::new();
        for (node, address, incarnation) in nodes {
            let is_same = |it: &ListedPeer| it.address == address && it.incarnation == incarnation;
            let kept = self.peers.get(&node).is_some_and(is_same);
            let kept = kept.then(|| self.peers.remove(&node)).flatten();
            let listed = ListedPeer { address, incarnation, since: now };
            peers.insert(node, kept.unwrap_or(listed));
        }
        for (node, outdated) in &self.peers {
            self.queues.outboxes.borrow_mut().remove(node);
            self.links.release(&outdated.address);
        }
        let mut inbox = self.queues.inbox.borrow_mut();
        inbox.newest.retain(|(node, ..), _| peers.contains_key(node));
        for (&node, peer) in &peers {
            let incarnation = Some(peer.incarnation);
            self.links.maintain_to(&peer.address, DialTarget::Node { node, incarnation });
        }
        self.peers = peers;
    }

    /// The silence on each link to or from a listed peer, except links that a newer one replaced.
    pub fn silences(&self) -> Vec<PeerSilence> {
        let now = Clock::monotonic().min(self.links.0.check_due.get());
        let mut newest = BTreeMap::new();
        for link in self.links.all() {
            let hello = &link.peer().hello;
            let node = hello.identity.node;
            // A node that rejoins keeps the links that it dialed in its previous incarnation. They
            // differ from those of an exited process only in that they still carry heartbeats.
            let is_listed = self.peers.get(&node).is_some_and(|peer| {
                peer.incarnation == hello.identity.incarnation
                    || link.liveness().received_at() > peer.since
            });
            if is_listed && !link.has_ended() {
                let silence = PeerSilence {
                    node,
                    is_outbound: link.is_dialled(),
                    silent_for: link.liveness().silence(now),
                };
                newest.insert((node, silence.is_outbound, hello.purpose), silence);
            }
        }
        newest.into_values().collect()
    }

    /// The nodes to which links are kept.
    pub fn peer_ids(&self) -> impl Iterator<Item = NodeId> {
        self.peers.keys().copied()
    }

    /// The protocol of the link that carries the messages to a node, if one is up.
    pub fn protocol(&self, node: NodeId) -> Option<u8> {
        Some(self.queues.outboxes.borrow().get(&node)?.protocol)
    }

    /// Queues messages. One without a link is dropped, and the caller is notified when the next
    /// link is up.
    pub fn send(&mut self, messages: impl IntoIterator<Item = (NodeId, Box<PeerMessage>)>) {
        let (now, mut behind) = (Clock::monotonic(), Vec::new());
        let mut outboxes = self.queues.outboxes.borrow_mut();
        for (node, message) in messages {
            let Some(outbox) = outboxes.get_mut(&node) else {
                continue;
            };
            if outbox.messages.is_empty() {
                self.links.wake_writer(node);
            }
            outbox.messages.push(now, message);
            if outbox.messages.is_merging() && !behind.contains(&node) {
                behind.push(node);
            }
        }
        drop(outboxes);
        for node in behind {
            self.links.check_backlog(node);
        }
    }

    /// The memory that only the send queues hold.
    pub fn memory_bytes(&self) -> usize {
        let outboxes = self.queues.outboxes.borrow();
        outboxes.values().map(|it| it.messages.memory_bytes()).sum()
    }

    /// Whether nothing has arrived.
    pub fn is_quiet(&self) -> bool {
        self.queues.inbox.borrow().arrivals.is_empty()
    }

    /// Takes all arrivals, in order.
    pub fn take(&mut self) -> Vec<PeerArrival> {
        let mut inbox = self.queues.inbox.borrow_mut();
        inbox.bytes = 0;
        if std::mem::take(&mut inbox.was_full) {
            self.links.resume_reading();
        }
        std::mem::take(&mut inbox.arrivals)
    }
}

impl PeerInbox {
    /// Marks the previous link of a remote core as superseded, because a newer one is up.
    fn supersede_previous(&mut self, from: &Hello) {
        let newest = sender_key(from).and_then(|sender| self.newest.get_mut(&sender));
        if let Some(newest) = newest {
            newest.is_superseded = true;
        }
    }

    /// Whether `link` is the newest link of its remote core.
    fn is_newest(&mut self, from: &Peer, link: u64) -> bool {
        let Some(sender) = sender_key(&from.hello) else {
            return false;
        };
        let next = NewestLink { number: link, is_superseded: false };
        let newest = self.newest.entry(sender).or_insert(next);
        if link > newest.number {
            *newest = next;
        }
        link == newest.number && !newest.is_superseded
    }
}

/// The sender's node, incarnation and core.
fn sender_key(hello: &Hello) -> Option<(NodeId, u64, CoreId)> {
    let identity = &hello.identity;
    let core = hello.purpose.data_core()?;
    Some((identity.node, identity.incarnation, core))
}

impl LinkService for PeerQueues {
    fn answer(&self, from: &Rc<Peer>, topic: LinkTopic, body: Vec<u8>) -> ReplyFuture {
        NullLinkService.answer(from, topic, body)
    }

    fn on_notice(&self, _: &Rc<Peer>, _: LinkTopic, _: Vec<u8>) {}

    fn write_stream(
        &self,
        to: &Peer,
        link: u64,
        encoder: &mut PeerEncoder,
        out: &mut Vec<u8>,
    ) -> u64 {
        let mut outboxes = self.outboxes.borrow_mut();
        let outbox = outboxes.get_mut(&to.hello.identity.node);
        let Some(outbox) = outbox.filter(|it| it.link == link) else {
            return 0;
        };
        outbox.messages.on_written();
        if outbox.messages.is_empty() {
            return 0;
        }
        let mut count = 0;
        while out.len() < limits::LINK_BATCH_BYTES
            && let Some(message) = outbox.messages.pop()
        {
            count += 1;
            let before = out.len();
            encoder.encode(&message, out);
            if out.len() > limits::LINK_STREAM_FRAME_BYTES_MAX {
                let bytes = out.len() - before;
                tracing::error!(
                    target: "rollcall_io::links::parcels",
                    slot = message.slot.0,
                    bytes,
                    "dropping a peer message that exceeds the size limit"
                );
                out.truncate(before);
            }
        }
        count
    }

    fn check_stream(&self, to: &Peer, link: u64, sent_bytes: u64) -> Result<Backlog, Overload> {
        let (mut outboxes, identity) = (self.outboxes.borrow_mut(), &to.hello.identity);
        let outbox = outboxes.get_mut(&identity.node);
        let Some(outbox) = outbox.filter(|it| it.link == link && it.messages.has_backlog()) else {
            return Ok(Backlog::default());
        };
        let checked = outbox.messages.check(Clock::monotonic(), sent_bytes);
        if let Err(why) = checked {
            outboxes.remove(&identity.node);
            let (node, peer) = (format!("{:016x}", identity.node.0), &*identity.name);
            tracing::warn!(target: "rollcall_io::links::parcels", node, peer, %why, "closing peer link: send queue full");
        }
        checked
    }

    fn read_stream(
        &self,
        from: &Peer,
        link: u64,
        decoder: &mut PeerDecoder,
        bytes: &[u8],
    ) -> Result<(), StreamError> {
        let node = from.hello.identity.node;
        let inbox = &mut *self.inbox.borrow_mut();
        if !inbox.is_newest(from, link) {
            return Err(StreamError::Superseded);
        }
        inbox.bytes += bytes.len();
        let read = decoder.decode(bytes, |message| {
            let arrival = PeerArrival::Message(node, Box::new(message));
            inbox.arrivals.push(arrival);
        });
        read.map_err(|_| StreamError::Malformed)
    }

    fn has_room(&self) -> bool {
        let mut inbox = self.inbox.borrow_mut();
        let has_room = inbox.arrivals.len() < limits::PEER_INBOX_MESSAGES_MAX
            && inbox.bytes < limits::PEER_INBOX_BYTES_MAX;
        inbox.was_full |= !has_room;
        has_room
    }
}

impl LinkObserver for Rc<PeerQueues> {
    fn on_up(&self, link: &LinkInfo) {
        let node = link.hello.identity.node;
        if link.direction == Direction::Out {
            let outbox = PeerOutbox {
                link: link.number,
                protocol: link.protocol,
                messages: SendQueue::default(),
            };
            self.outboxes.borrow_mut().insert(node, outbox);
        }
        let mut inbox = self.inbox.borrow_mut();
        if link.direction == Direction::Out {
            inbox.arrivals.push(PeerArrival::Linked(node));
        } else if let Some(core) = link.hello.purpose.data_core() {
            inbox.supersede_previous(&link.hello);
            inbox.arrivals.push(PeerArrival::LinkedFrom(NodeCore { node, core }));
        }
        self.wake_handle.wake_if_asleep();
    }

    fn on_down(&self, link: &LinkInfo, _: &str) {
        let mut outboxes = self.outboxes.borrow_mut();
        let node = link.hello.identity.node;
        if outboxes.get(&node).is_some_and(|it| it.link == link.number) {
            outboxes.remove(&node);
        }
    }
}

impl fmt::Debug for PeerMessenger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Parcels")
            .field("links", &self.links)
            .field("kept", &self.peers)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
