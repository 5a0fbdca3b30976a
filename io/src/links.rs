//! Links between nodes: listening, dialing, and requests that get a reply or fail promptly.
//!
//! A node has one [`LinkEndpoint`], with its identity and the list of all its links, and one [`PeerListener`],
//! which accepts links on one executor. Each executor that talks to other nodes has its own
//! [`Links`] for one purpose. It dials, and receives the sockets that the listener accepted for
//! that purpose, so its traffic needs no other executor. The dialing side sends requests. The other
//! side uses the same link if it has not dialed one itself.
//!
//! Tasks dial and do the handshakes. After that, the event loop of a data core drives its links
//! (`sockets`), and tasks drive those of the other executors (`tasks`).

mod acceptor;
mod checks;
mod cluster_id;
mod cut;
mod dial;
mod errors;
mod exit_watch;
mod inbox;
mod link;
mod liveness;
mod local;
mod peer_messages;
mod probe;
mod relay;
mod security;
mod sockets;
mod table;
mod tasks;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::limits;
use rollcall_cluster::link::{DialTarget, LinkPurpose, LinkTopic, Peer, Roles};
use rollcall_cluster::peer_message::{PeerDecoder, PeerEncoder};
use rollcall_cluster::send_queue::{Backlog, Overload};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::NodeId;

use crate::clock::Clock;
use crate::executor::rt;
use crate::tls::TrustWatch;

use dial::Dialer;
use errors::LinkEnd;
use inbox::{AcceptedLink, LinkInbox, LinkMail};
use link::NodeLink;
use sockets::LinkSockets;

pub use acceptor::PeerListener;
pub use errors::{LinkRequestError, SendError, StreamError};
pub use exit_watch::{ExitWatch, PeerPort};
pub use local::LinkEndpoint;
pub use peer_messages::PeerMessenger;
pub use probe::{identify_node, refuses_connections};
pub use security::LinkSecurity;
pub use table::{Direction, LinkCounts, LinkInfo, LinkTable};

/// A future reply, or `None` if the request cannot be served.
pub type ReplyFuture = Pin<Box<dyn Future<Output = Option<Vec<u8>>>>>;

/// Handles the requests, notices and streams of other nodes, on the executor of its [`Links`].
///
/// A stream flows only from the dialing side to the accepting side, so neither side has to read in
/// order to write.
pub trait LinkService: 'static {
    /// Answers a request.
    fn answer(&self, from: &Rc<Peer>, topic: LinkTopic, body: Vec<u8>) -> ReplyFuture;

    /// Handles a message that has no reply.
    fn on_notice(&self, from: &Rc<Peer>, topic: LinkTopic, body: Vec<u8>);

    /// Appends the next part of this link's stream, using the link's encoder state, and returns the
    /// number of its messages. If it appends nothing, it is called again after [`Links::wake_writer`].
    fn write_stream(
        &self,
        _to: &Peer,
        _link: u64,
        _encoder: &mut PeerEncoder,
        _out: &mut Vec<u8>,
    ) -> u64 {
        0
    }

    /// Measures what waits for this link's stream. An error closes the link.
    fn check_stream(&self, _to: &Peer, _link: u64, _sent_bytes: u64) -> Result<Backlog, Overload> {
        Ok(Backlog::default())
    }

    /// Handles the next part of a stream, using the link's decoder state. The link number is the
    /// sender's. An error closes the link.
    fn read_stream(
        &self,
        _from: &Peer,
        _link: u64,
        _decoder: &mut PeerDecoder,
        _bytes: &[u8],
    ) -> Result<(), StreamError> {
        Err(StreamError::Malformed)
    }

    /// Whether more input is accepted. If not, reading pauses until [`Links::resume_reading`], and the data
    /// waits at the sender.
    fn has_room(&self) -> bool {
        true
    }
}

/// A service that handles nothing. Its links only show which nodes are reachable.
#[derive(Clone, Copy, Debug)]
pub struct NullLinkService;

impl LinkService for NullLinkService {
    fn answer(&self, _: &Rc<Peer>, _: LinkTopic, _: Vec<u8>) -> ReplyFuture {
        Box::pin(std::future::ready(None))
    }

    fn on_notice(&self, _: &Rc<Peer>, _: LinkTopic, _: Vec<u8>) {}
}

/// Is notified when links go up and down. Its methods must return quickly.
pub trait LinkObserver {
    fn on_up(&self, link: &LinkInfo);

    /// A link is down, for the given reason.
    fn on_down(&self, link: &LinkInfo, why: &str);
}

/// The links of one executor and purpose. Clones share them.
#[derive(Clone)]
pub struct Links(Rc<LinksState>);

pub(crate) struct LinksState {
    local: Arc<LinkEndpoint>,
    purpose: LinkPurpose,
    service: Rc<dyn LinkService>,
    observers: Vec<Box<dyn LinkObserver>>,
    inbox: Arc<LinkInbox>,
    /// `None` if tasks drive the links.
    sockets: Option<Rc<RefCell<LinkSockets>>>,
    up: RefCell<BTreeMap<NodeId, Vec<Rc<NodeLink>>>>,
    dialers: RefCell<BTreeMap<Box<str>, Rc<Dialer>>>,
    /// When the next check is due. Any time after that is a stall of this executor.
    check_due: Cell<Instant>,
}

impl Links {
    /// Starts this executor's links. It receives all links accepted for `purpose`.
    pub fn start(
        local: &Arc<LinkEndpoint>,
        purpose: LinkPurpose,
        service: Rc<dyn LinkService>,
        observers: Vec<Box<dyn LinkObserver>>,
    ) -> io::Result<Self> {
        Self::start_on(None, local, purpose, service, observers)
    }

    fn start_on(
        sockets: Option<Rc<RefCell<LinkSockets>>>,
        local: &Arc<LinkEndpoint>,
        purpose: LinkPurpose,
        service: Rc<dyn LinkService>,
        observers: Vec<Box<dyn LinkObserver>>,
    ) -> io::Result<Self> {
        let inbox = Arc::new(LinkInbox::new(limits::LINK_HANDOFFS_MAX)?);
        let links = Self(Rc::new(LinksState {
            inbox: Arc::clone(&inbox),
            sockets,
            local: Arc::clone(local),
            purpose,
            service,
            observers,
            up: RefCell::default(),
            dialers: RefCell::default(),
            check_due: Cell::new(Clock::monotonic()),
        }));
        local.set_inbox(purpose, inbox);
        rt::spawn(links.clone().receive_mail());
        rt::spawn(checks::run(links.clone()));
        Ok(links)
    }

    /// Also routes the accepted links of another purpose to this executor.
    pub fn accept_also(&self, purpose: LinkPurpose) {
        self.0.local.set_inbox(purpose, Arc::clone(&self.0.inbox));
    }

    /// Maintains a link to the node at `address` (`host:port`), and redials when it is lost.
    /// Repeated calls for an address have no effect.
    pub fn maintain(&self, address: &str) {
        self.maintain_to(address, DialTarget::Address(address.into()));
    }

    /// The same, but accepts only the given node there.
    pub fn maintain_to(&self, address: &str, target: DialTarget) {
        let mut dialers = self.0.dialers.borrow_mut();
        if !dialers.contains_key(address) {
            let dialer = Rc::new(Dialer::new(address, target));
            dialers.insert(address.into(), Rc::clone(&dialer));
            rt::spawn(dialer.run(self.clone()));
        }
    }

    /// Stops dialing `address` and closes its link.
    pub fn release(&self, address: &str) {
        if let Some(dialer) = self.0.dialers.borrow_mut().remove(address) {
            dialer.release();
        }
    }

    /// Closes the link used for sending to `node`. Messages in flight are lost, and both sides
    /// start over.
    #[cfg(test)]
    fn reset(&self, node: NodeId) {
        if let Some(link) = self.link_to(node) {
            link.end(LinkEnd::Reset);
        }
    }

    /// Closes all links, so that the remaining members must repeat the handshake.
    pub fn reset_all(&self) {
        let up = self.0.up.borrow();
        up.values().flatten().for_each(|link| link.end(LinkEnd::Reset));
    }

    /// Signals that the service has stream data for `node`.
    pub fn wake_writer(&self, node: NodeId) {
        if let Some(link) = self.link_to(node) {
            link.wake_writer();
        }
    }

    /// Signals that the backlog of the stream to `node` has grown.
    fn check_backlog(&self, node: NodeId) {
        if let Some(link) = self.link_to(node) {
            link.check_backlog();
        }
    }

    /// Signals that the service has room for input again.
    pub fn resume_reading(&self) {
        let up = self.0.up.borrow();
        up.values().flatten().for_each(|link| link.resume_reading());
    }

    /// Sends a request and waits for the reply until the timeout. Fails at once if no link is up.
    pub async fn request(
        &self,
        node: NodeId,
        topic: LinkTopic,
        body: &[u8],
        timeout: Duration,
    ) -> Result<Vec<u8>, LinkRequestError> {
        let link = self.usable_link(node).ok_or(SendError::NotConnected)?;
        link.request(topic, body, timeout).await
    }

    /// Queues a message that has no reply.
    pub fn notify(&self, node: NodeId, topic: LinkTopic, body: &[u8]) -> Result<(), SendError> {
        let link = self.usable_link(node).ok_or(SendError::NotConnected)?;
        link.notify(topic, body)
    }

    /// The nodes for which [`Self::is_up`] holds.
    pub fn nodes(&self) -> Vec<NodeId> {
        let up = self.0.up.borrow();
        up.keys().copied().filter(|&it| self.is_up(it)).collect()
    }

    /// Whether there is a link on which requests and notices can be sent to `node`.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.usable_link(node).is_some()
    }

    /// The protocol version of the link that requests and notices to `node` use.
    pub fn protocol(&self, node: NodeId) -> Option<u8> {
        Some(self.usable_link(node)?.peer().protocol)
    }

    /// The roles that `node` had at the handshake of that link.
    pub fn roles(&self, node: NodeId) -> Option<Roles> {
        Some(self.usable_link(node)?.peer().hello.identity.roles)
    }

    /// The cluster id of the authenticated node at a dialed address, if the latest attempt failed
    /// because that id differs from this node's.
    pub fn foreign_cluster_at(&self, address: &str) -> Option<u64> {
        self.0.dialers.borrow().get(address)?.foreign_cluster()
    }

    /// The node at an address that this executor dials. `None` while the link is down.
    pub fn node_at(&self, address: &str) -> Option<NodeId> {
        self.0.dialers.borrow().get(address)?.node()
    }

    /// The link for requests and notices to `node`.
    ///
    /// A member answers a node that is in no cluster yet, but asks it nothing, because that node may
    /// be founding another cluster. Raft is exempt: its log is how a voter joins.
    fn usable_link(&self, node: NodeId) -> Option<Rc<NodeLink>> {
        self.newest_link(node, |link| {
            link.verify_cluster();
            self.0.purpose == LinkPurpose::RAFT || !link.cluster_ids().is_peer_outside()
        })
    }

    fn link_to(&self, node: NodeId) -> Option<Rc<NodeLink>> {
        self.newest_link(node, |_| true)
    }

    /// The newest eligible link to `node`, preferring outbound links.
    fn newest_link(
        &self,
        node: NodeId,
        is_eligible: impl Fn(&NodeLink) -> bool,
    ) -> Option<Rc<NodeLink>> {
        let up = self.0.up.borrow();
        let mut eligible = up.get(&node)?.iter().rev().filter(|link| is_eligible(link));
        let ours = eligible.clone().find(|link| link.is_dialled());
        ours.or_else(|| eligible.next()).map(Rc::clone)
    }

    /// All links. Those to one node are in the order in which they came up.
    fn all(&self) -> Vec<Rc<NodeLink>> {
        let up = self.0.up.borrow();
        up.values().flatten().map(Rc::clone).collect()
    }

    /// Registers a link and runs it until it ends.
    async fn run_link(&self, link: Rc<NodeLink>) -> LinkEnd {
        let node = link.peer().hello.identity.node;
        self.0.insert_link(node, &link);
        checks::apply_decisions(&link);
        let facts = link.info().expect("a link has its info until it ends");
        self.0.observers.iter().for_each(|each| each.on_up(&facts));
        // A node that reaches us is probably reachable, so redial at once.
        if !link.is_dialled() {
            self.0.dialers.borrow().values().for_each(|one| one.retry_now());
        }
        let trust = link.trust();
        let driven = async {
            match self.0.sockets.as_ref().map(|it| it.borrow_mut().adopt(&link)) {
                // The channel carries no value; it only closes.
                Some(ended) => drop(ended.await),
                None => tasks::run(&link).await,
            }
        };
        let close = |distrust| link.end(LinkEnd::Distrusted(distrust));
        TrustWatch::new(trust.as_ref()).during(driven, close).await;
        let end = link.finish();
        let why = end.to_string();
        self.0.remove_link(node, &link);
        let observers = &self.0.observers;
        observers.iter().for_each(|each| each.on_down(&facts, &why));
        end
    }

    async fn receive_mail(self) {
        loop {
            for mail in self.0.inbox.next().await {
                match mail {
                    LinkMail::Accepted(accepted) => self.on_accepted(*accepted),
                    LinkMail::Recheck => {
                        self.all().iter().for_each(|link| checks::apply_decisions(link))
                    }
                }
            }
        }
    }

    fn on_accepted(&self, accepted: AcceptedLink) {
        let from = accepted.from;
        match NodeLink::accepted(accepted, &self.0) {
            Ok(link) => {
                let links = self.clone();
                rt::spawn(async move { drop(links.run_link(link).await) });
            }
            Err(failed) => self.0.local.report_failed_handshake(from, &failed),
        }
    }
}

impl LinksState {
    fn insert_link(&self, node: NodeId, link: &Rc<NodeLink>) {
        let mut up = self.up.borrow_mut();
        up.entry(node).or_default().push(Rc::clone(link));
    }

    fn remove_link(&self, node: NodeId, link: &Rc<NodeLink>) {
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
