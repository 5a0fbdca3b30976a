//! Per-slot messages between the data cores of different nodes. A core sends on links that it
//! dialed, and receives on links routed to it.
//!
//! All of a node's messages for one slot leave from that slot's core over one link, and always
//! arrive at the same core here, so they stay in order. Both sides report a replacement link before
//! any message on it. Late messages on the old link are dropped, because the sender has started
//! over.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use rollcall_core::cluster::link::{Hello, Meant, Peer, Purpose, Topic};
use rollcall_core::cluster::peer_message::{Heard, Parcel, Told, Unreadable};
use rollcall_core::limits;
use rollcall_core::model::names::{CoreId, NodeId};

use super::{Direction, LinkFacts, Links, Listener, Local, Nobody, Reply, Service};
use crate::executor::Ringer;

/// An event from another node.
#[derive(Debug)]
pub enum Arrival {
    /// A link in this direction is up. Messages sent before it may have been lost.
    Linked(NodeId, Direction),
    /// A message arrived.
    Parcel(NodeId, Box<Parcel>),
}

/// The links of one data core.
pub struct Parcels {
    links: Links,
    post: Rc<Post>,
    /// The address and incarnation of each peer.
    kept: BTreeMap<NodeId, (Box<str>, u64)>,
}

/// The outgoing and incoming queues.
struct Post {
    ringer: Ringer,
    outboxes: RefCell<BTreeMap<NodeId, Outbox>>,
    inbox: RefCell<Inbox>,
}

/// The messages for a node on one link. They are encoded only when the link has room, so a backlog
/// is cheap.
struct Outbox {
    link: u64,
    parcels: VecDeque<Box<Parcel>>,
}

#[derive(Default)]
struct Inbox {
    arrivals: Vec<Arrival>,
    bytes: usize,
    /// Whether a link may have paused reading until the inbox is drained.
    was_full: bool,
    /// The newest link per remote node, incarnation and core.
    newest: BTreeMap<(NodeId, u64, CoreId), Newest>,
}

/// The newest link that has delivered a message.
#[derive(Clone, Copy)]
struct Newest {
    /// The sender's link number. Later links have higher numbers.
    number: u64,
    /// Whether a newer link is up that has delivered nothing yet.
    is_left: bool,
}

impl Parcels {
    /// Starts the links of `core`, one of this node's `cores`. Each arrival wakes the core.
    pub fn start(local: &Arc<Local>, core: CoreId, cores: u16, ringer: Ringer) -> io::Result<Self> {
        let post = Rc::new(Post {
            ringer,
            outboxes: RefCell::default(),
            inbox: RefCell::default(),
        });
        let (service, listener) = (Rc::clone(&post), Box::new(Rc::clone(&post)));
        let links = Links::start(local, Purpose::data(core), service, vec![listener])?;
        for other in (core.index()..limits::CORES_MAX).step_by(usize::from(cores)) {
            let other = u16::try_from(other).expect("cores are numbered in 16 bits");
            links.take_also(Purpose::data(CoreId(other)));
        }
        Ok(Self {
            links,
            post,
            kept: BTreeMap::new(),
        })
    }

    /// Maintains links to exactly these nodes, each given with its address and incarnation.
    pub fn keep(&mut self, nodes: impl IntoIterator<Item = (NodeId, Box<str>, u64)>) {
        let wanted = nodes.into_iter();
        let wanted: BTreeMap<_, _> = wanted.map(|(id, at, life)| (id, (at, life))).collect();
        for (node, kept) in &self.kept {
            if wanted.get(node) != Some(kept) {
                self.post.outboxes.borrow_mut().remove(node);
                self.links.let_go(&kept.0);
            }
        }
        let mut inbox = self.post.inbox.borrow_mut();
        inbox
            .newest
            .retain(|(node, ..), _| wanted.contains_key(node));
        for (&node, (address, life)) in &wanted {
            let incarnation = Some(*life);
            self.links
                .keep_to(address, Meant::Node { node, incarnation });
        }
        self.kept = wanted;
    }

    /// Queues a message. Without a link it is dropped, and the caller is notified when the next
    /// link is up.
    pub fn tell(&mut self, node: NodeId, parcel: Box<Parcel>) {
        let mut outboxes = self.post.outboxes.borrow_mut();
        let Some(outbox) = outboxes.get_mut(&node) else {
            return;
        };
        if outbox.parcels.len() >= limits::OUTBOX_PARCELS_MAX {
            outboxes.remove(&node);
            let node_id = format!("{:016x}", node.0);
            let link = self.links.link_to(node);
            let peer = link.as_ref().map(|link| &*link.peer().hello.identity.name);
            tracing::warn!(target: "rollcall_io::links::parcels", node = node_id, peer, "closing peer link: send queue full");
            return self.links.cut(node);
        }
        outbox.parcels.push_back(parcel);
        if outbox.parcels.len() == 1 {
            self.links.speak(node);
        }
    }

    /// Whether nothing has arrived.
    pub fn is_quiet(&self) -> bool {
        self.post.inbox.borrow().arrivals.is_empty()
    }

    /// Takes all arrivals, in order.
    pub fn take(&mut self) -> Vec<Arrival> {
        let mut inbox = self.post.inbox.borrow_mut();
        inbox.bytes = 0;
        if std::mem::take(&mut inbox.was_full) {
            self.links.listen();
        }
        std::mem::take(&mut inbox.arrivals)
    }
}

impl Inbox {
    /// Marks the previous link of a remote core as superseded, because a newer one is up.
    fn leave_former(&mut self, from: &Hello) {
        let newest = speaker(from).and_then(|speaker| self.newest.get_mut(&speaker));
        if let Some(newest) = newest {
            newest.is_left = true;
        }
    }

    /// Whether `link` is the newest link of its remote core.
    fn is_newest(&mut self, from: &Peer, link: u64) -> bool {
        let Some(speaker) = speaker(&from.hello) else {
            return false;
        };
        let next = Newest {
            number: link,
            is_left: false,
        };
        let newest = self.newest.entry(speaker).or_insert(next);
        if link > newest.number {
            *newest = next;
        }
        link == newest.number && !newest.is_left
    }
}

/// The sender's node, incarnation and core.
fn speaker(hello: &Hello) -> Option<(NodeId, u64, CoreId)> {
    let identity = &hello.identity;
    let core = hello.purpose.data_core()?;
    Some((identity.node, identity.incarnation, core))
}

impl Service for Post {
    fn answer(&self, from: &Rc<Peer>, topic: Topic, body: Vec<u8>) -> Reply {
        Nobody.answer(from, topic, body)
    }

    fn hear(&self, _: &Rc<Peer>, _: Topic, _: Vec<u8>) {}

    fn speak(&self, to: &Peer, link: u64, told: &mut Told, out: &mut Vec<u8>) {
        let mut outboxes = self.outboxes.borrow_mut();
        let outbox = outboxes.get_mut(&to.hello.identity.node);
        let Some(outbox) = outbox.filter(|it| it.link == link && !it.parcels.is_empty()) else {
            return;
        };
        while out.len() < limits::LINK_BATCH_BYTES
            && let Some(parcel) = outbox.parcels.pop_front()
        {
            let before = out.len();
            told.put(&parcel, out);
            if out.len() > limits::LINK_STREAM_FRAME_BYTES_MAX {
                let bytes = out.len() - before;
                tracing::error!(
                    target: "rollcall_io::links::parcels",
                    slot = parcel.slot.0,
                    bytes,
                    "dropping a peer message that exceeds the size limit"
                );
                out.truncate(before);
            }
        }
        told.end(out);
        if outbox.parcels.is_empty() && outbox.parcels.capacity() > limits::LANE_BATCH_KEPT_MAX {
            outbox.parcels = VecDeque::new();
        }
    }

    fn listen(
        &self,
        from: &Peer,
        link: u64,
        heard: &mut Heard,
        said: &[u8],
    ) -> Result<(), Unreadable> {
        let node = from.hello.identity.node;
        let inbox = &mut *self.inbox.borrow_mut();
        if !inbox.is_newest(from, link) {
            return Ok(());
        }
        inbox.bytes += said.len();
        let read = heard.read(said, |parcel| {
            let arrival = Arrival::Parcel(node, Box::new(parcel));
            inbox.arrivals.push(arrival);
        });
        self.ringer.ring_if_asleep();
        read
    }

    fn has_room(&self) -> bool {
        let mut inbox = self.inbox.borrow_mut();
        let has_room = inbox.arrivals.len() < limits::PARCELS_ARRIVED_MAX
            && inbox.bytes < limits::PARCELS_ARRIVED_BYTES_MAX;
        inbox.was_full |= !has_room;
        has_room
    }
}

impl Listener for Rc<Post> {
    fn up(&self, link: &LinkFacts) {
        let node = link.hello.identity.node;
        if link.direction == Direction::Out {
            let outbox = Outbox {
                link: link.number,
                parcels: VecDeque::new(),
            };
            self.outboxes.borrow_mut().insert(node, outbox);
        }
        let mut inbox = self.inbox.borrow_mut();
        if link.direction == Direction::In {
            inbox.leave_former(&link.hello);
        }
        inbox.arrivals.push(Arrival::Linked(node, link.direction));
        self.ringer.ring_if_asleep();
    }

    fn down(&self, link: &LinkFacts, _: &str) {
        let mut outboxes = self.outboxes.borrow_mut();
        let node = link.hello.identity.node;
        if outboxes.get(&node).is_some_and(|it| it.link == link.number) {
            outboxes.remove(&node);
        }
    }
}

impl fmt::Debug for Parcels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Parcels")
            .field("links", &self.links)
            .field("kept", &self.kept)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
