//! Links between nodes: who listens, who dials, and requests that find their reply or fail at once.
//!
//! A node has one [`Local`], which knows who it is and lists all its links, and one [`Door`] on one executor, where others arrive. Each
//! executor that speaks to other nodes has its own [`Links`] of one purpose: it dials, and gets those that arrived for that purpose from
//! the door, socket and all, so that what is said needs no other executor. Who dials asks; the other side may ask over the same link
//! too, and does where it has none of its own.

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

/// A reply that is there later; nothing if there is none to give.
pub type Reply = Pin<Box<dyn Future<Output = Option<Vec<u8>>>>>;

/// What takes requests and notices of other nodes, on the executor of its [`Links`]; and what speaks without end, if there is so much to say.
///
/// A stream is said by whoever has dialled, to whoever was dialled: so that neither has to take something to get rid of what it says.
pub trait Service: 'static {
    /// Answers a request.
    fn answer(&self, from: &Rc<Peer>, topic: Topic, body: Vec<u8>) -> Reply;

    /// Takes what wants no reply.
    fn hear(&self, from: &Rc<Peer>, topic: Topic, body: Vec<u8>);

    /// Appends what comes next in the stream of the link with this number, behind what was told. Nothing: it is asked again after
    /// [`Links::speak`].
    fn speak(&self, _to: &Peer, _link: u64, _told: &mut Told, _out: &mut Vec<u8>) {}

    /// Takes what comes next in the stream of a link that has this number there, behind what was heard. What cannot be read ends the link.
    fn listen(
        &self,
        _from: &Peer,
        _link: u64,
        _heard: &mut Heard,
        _said: &[u8],
    ) -> Result<(), Unreadable> {
        Err(Unreadable)
    }

    /// Whether more may come. If not, nothing is read until [`Links::listen`]: it waits at the other side.
    fn has_room(&self) -> bool {
        true
    }
}

/// A service that takes nothing: its links tell who is there.
#[derive(Clone, Copy, Debug)]
pub struct Nobody;

impl Service for Nobody {
    fn answer(&self, _: &Rc<Peer>, _: Topic, _: Vec<u8>) -> Reply {
        Box::pin(std::future::ready(None))
    }

    fn hear(&self, _: &Rc<Peer>, _: Topic, _: Vec<u8>) {}
}

/// Who is told when links come and go. What it does must be quick.
pub trait Listener {
    /// A link is up.
    fn up(&self, link: &LinkFacts);

    /// It is down, and why.
    fn down(&self, link: &LinkFacts, why: &str);

    /// Nobody listens any more at an address where a node was reached: its process has ended.
    fn gone(&self, _address: &str) {}
}

/// The links of one executor and purpose. Clones are the same links.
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
    /// The time of this executor, which stands still while it does.
    now: Rc<Cell<Instant>>,
}

impl Links {
    /// The links of this executor, which gets all that arrive for `purpose` from here on.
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

    /// Those that arrive for another purpose go to this executor, too.
    pub fn take_also(&self, purpose: Purpose) {
        self.0.local.open(purpose, self.0.inbox.clone());
    }

    /// Keeps a link to whoever is reached at `address` (`host:port`): dials, and dials again when it is lost. Once for each address.
    pub fn keep(&self, address: &str) {
        self.keep_to(address, Meant::Address(address.into()));
    }

    /// The same with the node that must be there.
    pub fn keep_to(&self, address: &str, meant: Meant) {
        let mut dialled = self.0.dialled.borrow_mut();
        if !dialled.contains_key(address) {
            let dialling = Rc::new(Dialling::new(address, meant));
            dialled.insert(address.into(), Rc::clone(&dialling));
            rt::spawn(dialling.keep(self.clone()));
        }
    }

    /// Dials that address no more, and ends the link.
    pub fn let_go(&self, address: &str) {
        if let Some(dialling) = self.0.dialled.borrow_mut().remove(address) {
            dialling.let_go();
        }
    }

    /// Ends the link over which a node is told something: what was under way is lost, and both sides begin anew.
    pub fn cut(&self, node: NodeId) {
        if let Some(link) = self.link_to(node) {
            link.end(End::Cut);
        }
    }

    /// Ends all links: who is still one of us shakes hands anew.
    pub fn cut_all(&self) {
        let up = self.0.up.borrow();
        up.values().flatten().for_each(|link| link.end(End::Cut));
    }

    /// There is something to say to a node in the stream of its link.
    pub fn speak(&self, node: NodeId) {
        if let Some(link) = self.link_to(node) {
            link.speak();
        }
    }

    /// The service has room again for what comes.
    pub fn listen(&self) {
        let up = self.0.up.borrow();
        up.values().flatten().for_each(|link| link.listen());
    }

    /// Asks a node and waits for its reply, at most so long. Without a link that is up the answer is an error at once.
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

    /// Tells a node something that wants no reply. It is queued, or an error says that it is not.
    pub fn tell(&self, node: NodeId, topic: Topic, body: &[u8]) -> Result<(), SendError> {
        let link = self.link_to(node).ok_or(SendError::NotConnected)?;
        link.tell(topic, body)
    }

    /// The nodes to which a link is up.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.0.up.borrow().keys().copied().collect()
    }

    /// Whether a node can be asked.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.0.up.borrow().contains_key(&node)
    }

    /// Which node is reached at an address that this executor dials; nothing while the link is not up.
    pub fn at(&self, address: &str) -> Option<NodeId> {
        self.0.dialled.borrow().get(address)?.reached()
    }

    /// One that we have dialled rather than one that has arrived, the newest of them.
    fn link_to(&self, node: NodeId) -> Option<Rc<Link>> {
        let up = self.0.up.borrow();
        let to = up.get(&node)?;
        let ours = to.iter().rev().find(|link| link.is_dialled());
        ours.or_else(|| to.last()).map(Rc::clone)
    }

    /// Has a link up until it ends.
    async fn carry(&self, link: Rc<Link>) -> End {
        let node = link.peer().hello.identity.node;
        self.0.is_up(node, &link);
        let facts = link.facts().expect("it is listed until it has run");
        self.0.listeners.iter().for_each(|each| each.up(&facts));
        // Who reaches us is there to be reached.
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

    /// Asks silent peers for a sign of life, and cuts those that give none or take nothing.
    async fn look_after(self) {
        let mut clock = CoreClock::default();
        // From here on: a standstill before the first look is one, too.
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
