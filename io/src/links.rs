//! Links between nodes: listening, dialing, and requests that get a reply or fail promptly.
//!
//! A node has one [`Local`], with its identity and the list of all its links, and one [`Door`],
//! which accepts links on one executor. Each executor that talks to other nodes has its own
//! [`Links`] for one purpose. It dials, and receives the sockets that the listener accepted for
//! that purpose, so its traffic needs no other executor. The dialing side sends requests. The other
//! side uses the same link if it has not dialed one itself.

mod dial;
mod door;
mod inbox;
mod link;
mod local;
mod parcels;
mod register;
mod relay;
mod strangers;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rollcall_core::cluster::link::{Meant, Peer, Purpose, Topic};
use rollcall_core::cluster::peer_message::{Heard, Told, Unreadable};
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::NodeId;

use crate::clock::{Clock, CoreClock};
use crate::executor::rt;

use dial::Dialling;
use inbox::Inbox;
use link::{End, Link};

pub use door::Door;
pub use link::{AskError, SendError};
pub use local::Local;
pub use parcels::{Arrival, Parcels};
pub use register::{Counts, Direction, LinkFacts, Register};

/// A future reply, or `None` if the request cannot be served.
pub type Reply = Pin<Box<dyn Future<Output = Option<Vec<u8>>>>>;

/// Handles the requests, notices and streams of other nodes, on the executor of its [`Links`].
///
/// A stream flows only from the dialing side to the accepting side, so neither side has to read in
/// order to write.
pub trait Service: 'static {
    /// Answers a request.
    fn answer(&self, from: &Rc<Peer>, topic: Topic, body: Vec<u8>) -> Reply;

    /// Handles a message that has no reply.
    fn hear(&self, from: &Rc<Peer>, topic: Topic, body: Vec<u8>);

    /// Appends the next part of this link's stream, using the link's encoder state. If it appends
    /// nothing, it is called again after [`Links::speak`].
    fn speak(&self, _to: &Peer, _link: u64, _told: &mut Told, _out: &mut Vec<u8>) {}

    /// Handles the next part of a stream, using the link's decoder state. The link number is the
    /// sender's. An error closes the link.
    fn listen(
        &self,
        _from: &Peer,
        _link: u64,
        _heard: &mut Heard,
        _said: &[u8],
    ) -> Result<(), Unreadable> {
        Err(Unreadable)
    }

    /// Whether more input is accepted. If not, reading pauses until [`Links::listen`], and the data
    /// waits at the sender.
    fn has_room(&self) -> bool {
        true
    }
}

/// A service that handles nothing. Its links only show which nodes are reachable.
#[derive(Clone, Copy, Debug)]
pub struct Nobody;

impl Service for Nobody {
    fn answer(&self, _: &Rc<Peer>, _: Topic, _: Vec<u8>) -> Reply {
        Box::pin(std::future::ready(None))
    }

    fn hear(&self, _: &Rc<Peer>, _: Topic, _: Vec<u8>) {}
}

/// Is notified when links go up and down. Its methods must return quickly.
pub trait Listener {
    /// A link is up.
    fn up(&self, link: &LinkFacts);

    /// A link is down, for the given reason.
    fn down(&self, link: &LinkFacts, why: &str);

    /// An address where a node was reached refuses connections, so its process has exited.
    fn gone(&self, _address: &str) {}
}

/// The links of one executor and purpose. Clones share them.
#[derive(Clone)]
pub struct Links(Rc<Shared>);

pub(crate) struct Shared {
    local: Arc<Local>,
    purpose: Purpose,
    service: Rc<dyn Service>,
    listeners: Vec<Box<dyn Listener>>,
    inbox: Inbox,
    up: RefCell<BTreeMap<NodeId, Vec<Rc<Link>>>>,
    dialled: RefCell<BTreeMap<Box<str>, Rc<Dialling>>>,
    /// This executor's time, which stops during a stall.
    now: Rc<Cell<Instant>>,
}

impl Links {
    /// Starts this executor's links. It receives all links accepted for `purpose`.
    pub fn start(
        local: &Arc<Local>,
        purpose: Purpose,
        service: Rc<dyn Service>,
        listeners: Vec<Box<dyn Listener>>,
    ) -> io::Result<Self> {
        let inbox = Inbox::new(limits::LINKS_ARRIVED_MAX)?;
        let links = Self(Rc::new(Shared {
            inbox: inbox.clone(),
            local: Arc::clone(local),
            purpose,
            service,
            listeners,
            up: RefCell::default(),
            dialled: RefCell::default(),
            now: Rc::new(Cell::new(Clock::monotonic())),
        }));
        local.open(purpose, inbox.clone());
        rt::spawn(links.clone().take_arrivals(inbox));
        rt::spawn(links.clone().look_after());
        Ok(links)
    }

    /// Also routes the accepted links of another purpose to this executor.
    pub fn take_also(&self, purpose: Purpose) {
        self.0.local.open(purpose, self.0.inbox.clone());
    }

    /// Maintains a link to the node at `address` (`host:port`), and redials when it is lost.
    /// Repeated calls for an address have no effect.
    pub fn keep(&self, address: &str) {
        self.keep_to(address, Meant::Address(address.into()));
    }

    /// The same, but accepts only the given node there.
    pub fn keep_to(&self, address: &str, meant: Meant) {
        let mut dialled = self.0.dialled.borrow_mut();
        if !dialled.contains_key(address) {
            let dialling = Rc::new(Dialling::new(address, meant));
            dialled.insert(address.into(), Rc::clone(&dialling));
            rt::spawn(dialling.keep(self.clone()));
        }
    }

    /// Stops dialing `address` and closes its link.
    pub fn let_go(&self, address: &str) {
        if let Some(dialling) = self.0.dialled.borrow_mut().remove(address) {
            dialling.let_go();
        }
    }

    /// Closes the link used for sending to `node`. Messages in flight are lost, and both sides
    /// start over.
    pub fn cut(&self, node: NodeId) {
        if let Some(link) = self.link_to(node) {
            link.end(End::Cut);
        }
    }

    /// Closes all links, so that the remaining members must repeat the handshake.
    pub fn cut_all(&self) {
        let up = self.0.up.borrow();
        up.values().flatten().for_each(|link| link.end(End::Cut));
    }

    /// Signals that the service has stream data for `node`.
    pub fn speak(&self, node: NodeId) {
        if let Some(link) = self.link_to(node) {
            link.speak();
        }
    }

    /// Signals that the service has room for input again.
    pub fn listen(&self) {
        let up = self.0.up.borrow();
        up.values().flatten().for_each(|link| link.listen());
    }

    /// Sends a request and waits for the reply until the timeout. Fails at once if no link is up.
    pub async fn ask(
        &self,
        node: NodeId,
        topic: Topic,
        body: &[u8],
        within: Duration,
    ) -> Result<Vec<u8>, AskError> {
        let link = self.link_to(node).ok_or(SendError::NotConnected)?;
        link.ask(topic, body, within).await
    }

    /// Queues a message that has no reply.
    pub fn tell(&self, node: NodeId, topic: Topic, body: &[u8]) -> Result<(), SendError> {
        let link = self.link_to(node).ok_or(SendError::NotConnected)?;
        link.tell(topic, body)
    }

    /// The nodes to which a link is up.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.0.up.borrow().keys().copied().collect()
    }

    /// Whether a link to `node` is up.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.0.up.borrow().contains_key(&node)
    }

    /// The node at an address that this executor dials. `None` while the link is down.
    pub fn at(&self, address: &str) -> Option<NodeId> {
        self.0.dialled.borrow().get(address)?.reached()
    }

    /// The newest link to `node`, preferring outbound links.
    fn link_to(&self, node: NodeId) -> Option<Rc<Link>> {
        let up = self.0.up.borrow();
        let to = up.get(&node)?;
        let ours = to.iter().rev().find(|link| link.is_dialled());
        ours.or_else(|| to.last()).map(Rc::clone)
    }

    /// Registers a link and runs it until it ends.
    async fn carry(&self, link: Rc<Link>) -> End {
        let node = link.peer().hello.identity.node;
        self.0.is_up(node, &link);
        let facts = link.facts().expect("it is listed until it has run");
        self.0.listeners.iter().for_each(|each| each.up(&facts));
        // A node that reaches us is probably reachable, so redial at once.
        if !link.is_dialled() {
            self.0.dialled.borrow().values().for_each(|one| one.hurry());
        }
        let end = link.run().await;
        let why = end.to_string();
        self.0.is_down(node, &link);
        let listeners = &self.0.listeners;
        listeners.iter().for_each(|each| each.down(&facts, &why));
        end
    }

    async fn take_arrivals(self, inbox: Inbox) {
        loop {
            for arrived in inbox.next().await {
                let local = &self.0.local;
                let from = arrived.from;
                match Link::arrived(arrived, &self.0) {
                    Ok(link) => {
                        let links = self.clone();
                        rt::spawn(async move { drop(links.carry(link).await) });
                    }
                    Err(failed) => local.tell_of_refusal(from, &failed),
                }
            }
        }
    }

    /// Periodically sends heartbeats, and closes links whose peer is silent or does not read.
    async fn look_after(self) {
        let mut clock = CoreClock::default();
        // Tick once here, so that a stall before the first check is detected too.
        self.0.now.set(clock.tick().now.monotonic);
        loop {
            rt::beat(limits::LINK_LOOK_EVERY).await;
            let now = clock.tick().now.monotonic;
            self.0.now.set(now);
            let up = self.0.up.borrow();
            let links: Vec<_> = up.values().flatten().map(Rc::clone).collect();
            drop(up);
            links.iter().for_each(|link| link.look_after(now));
        }
    }
}

impl Shared {
    fn is_up(&self, node: NodeId, link: &Rc<Link>) {
        let mut up = self.up.borrow_mut();
        up.entry(node).or_default().push(Rc::clone(link));
    }

    fn is_down(&self, node: NodeId, link: &Rc<Link>) {
        let mut up = self.up.borrow_mut();
        if let Some(to) = up.get_mut(&node) {
            to.retain(|other| !Rc::ptr_eq(other, link));
            if to.is_empty() {
                up.remove(&node);
            }
        }
    }
}

impl fmt::Debug for Links {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Links")
            .field("purpose", &self.0.purpose)
            .field("up", &self.nodes())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
