//! Dials one address until told to stop, with exponential backoff. An inbound link cuts the backoff
//! short.
//!
//! No answer is final, because a name or a proxy can lead to the wrong place for a while. Each
//! attempt resolves the name again and tries all of its addresses.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

use rollcall_cluster::limits;
use rollcall_cluster::link::{
    DialTarget, HandshakeError, LinkRefusal, LinkRefusalReason, NodeIdentity,
};
use rollcall_protocol::model::names::NodeId;
use rollcall_protocol::support::backoff::Backoff;

use super::acceptor::{dial_handshake, identity_handshake};
use super::errors::{HandshakeFailure, LinkEnd};
use super::link::NodeLink;
use super::local::LinkEndpoint;
use super::security::LinkSecurity;
use super::table::{Direction, LinkInfo};
use super::{Links, cluster_id, relay};
use crate::clock::Clock;
use crate::executor::rt;
use crate::host::random;
use crate::runtime::{TcpStream, Timer};
use crate::sockets::peer_socket::PeerSocket;
use crate::sockets::tcp_client;

/// Maintains the link to one address.
pub(super) struct Dialer {
    address: Box<str>,
    target: DialTarget,
    /// The node last reached there, if it advertises another address. Relays know it only by id.
    alias_of: Cell<Option<NodeId>>,
    is_active: Cell<bool>,
    link: RefCell<Option<Rc<NodeLink>>>,
    /// A direct connection that replaces a relayed or misdirected link.
    direct: RefCell<Option<PeerRoute>>,
    /// What to use because the peer has not accepted the preferred protection.
    fallback: Cell<Option<LinkSecurity>>,
    /// The id of the other cluster, if that is why the latest attempt failed.
    foreign_cluster: Cell<Option<u64>>,
    pause: Pause,
    /// The last failure logged since the node was reached, so that a long outage produces one line.
    last_logged: RefCell<String>,
}

/// A connection to a node, direct or relayed.
pub(super) struct PeerRoute {
    pub(super) socket: PeerSocket,
    /// The socket's remote address.
    pub(super) address: SocketAddr,
    /// The relaying node, if there is one.
    pub(super) relay: Option<Box<str>>,
}

/// Why dialing failed.
pub(super) enum DialError {
    /// The connection attempt failed without being refused, for example by a timeout.
    NoRoute(String),
    /// The name did not resolve, or the connection broke during the handshake.
    Network(String),
    /// The connection was refused.
    Closed(String),
    /// One side rejected the handshake.
    Refused(HandshakeError),
}

impl DialError {
    /// Selects the failure to act on when two addresses of a name fail. A refusal explains the
    /// most, and one about TLS allows a retry with other protection.
    fn or_later(self, later: Self) -> Self {
        match self {
            Self::Refused(_) if !later.is_about_tls() => self,
            _ => later,
        }
    }

    pub(super) fn is_about_tls(&self) -> bool {
        matches!(
            self,
            Self::Refused(
                HandshakeError::Refused(LinkRefusal::Tls(_))
                    | HandshakeError::RefusedByPeer(LinkRefusalReason::Tls)
            )
        )
    }
}

impl From<HandshakeFailure> for DialError {
    fn from(failure: HandshakeFailure) -> Self {
        match failure {
            HandshakeFailure::Failed(failed) => Self::Refused(failed),
            HandshakeFailure::Disconnected => {
                Self::Network("the peer closed the connection".to_owned())
            }
            HandshakeFailure::TimedOut => Self::Network("the handshake timed out".to_owned()),
        }
    }
}

impl Dialer {
    pub(super) fn new(address: &str, target: DialTarget) -> Self {
        Self {
            address: address.into(),
            target,
            alias_of: Cell::default(),
            is_active: Cell::new(true),
            link: RefCell::default(),
            direct: RefCell::default(),
            fallback: Cell::default(),
            foreign_cluster: Cell::default(),
            pause: Pause::default(),
            last_logged: RefCell::default(),
        }
    }

    /// Closes the link and stops dialing.
    pub(super) fn release(&self) {
        self.is_active.set(false);
        if let Some(link) = self.link.take() {
            link.end(LinkEnd::Released);
        }
        self.pause.end();
    }

    /// Ends the current backoff pause.
    pub(super) fn retry_now(&self) {
        self.pause.end();
    }

    /// The node at the other end of its link.
    pub(super) fn node(&self) -> Option<NodeId> {
        let link = self.link.borrow();
        Some(link.as_ref()?.peer().hello.identity.node)
    }

    pub(super) fn foreign_cluster(&self) -> Option<u64> {
        self.foreign_cluster.get()
    }

    pub(super) async fn run(self: Rc<Self>, links: Links) {
        let mut backoff = Backoff::default();
        let mut is_lost = false;
        while self.is_active.get() {
            let route = self.direct.take();
            let established = match route {
                Some(route) => match self.handshake(&links, route).await {
                    Ok(link) => Ok(link),
                    // Another address of the name may lead to the right node.
                    Err(_) => self.establish_direct(&links).await,
                },
                None => self.establish(&links).await,
            };
            match established {
                Ok(link) => {
                    if !self.is_active.get() {
                        // The address was released during the handshake.
                        return link.end(LinkEnd::Released);
                    }
                    self.last_logged.take();
                    self.foreign_cluster.take();
                    if self.alias_of.get().is_some() {
                        rt::spawn(Rc::clone(&self).check_address(links.clone(), Rc::clone(&link)));
                    }
                    if std::mem::take(&mut is_lost) {
                        links.0.local.link_table().count_reconnect();
                    }
                    self.link.replace(Some(Rc::clone(&link)));
                    let since = Clock::monotonic();
                    let end = links.run_link(link).await;
                    // A link that was refused right after its handshake does not count as lost.
                    is_lost = !matches!(end, LinkEnd::Refused(_));
                    self.link.take();
                    if Clock::monotonic().since(since) >= limits::LINK_HEALTHY_AFTER {
                        backoff.reset();
                    }
                    if end == LinkEnd::Cut {
                        continue;
                    }
                }
                Err(failure) => {
                    if self.on_failure(&links, failure).await {
                        continue;
                    }
                }
            }
            self.fallback.take();
            if self.is_active.get() {
                self.pause.wait(backoff.next_delay(random())).await;
            }
        }
    }

    fn security(&self, local: &LinkEndpoint) -> LinkSecurity {
        self.fallback.get().unwrap_or_else(|| local.security().preferred())
    }

    /// Reports a failure. Returns whether the next attempt uses other protection, and so starts at once.
    async fn on_failure(&self, links: &Links, failure: DialError) -> bool {
        let (local, tried) = (&links.0.local, self.security(&links.0.local));
        let fallback = local.security().fallback(tried).filter(|_| failure.is_about_tls());
        self.find_foreign_cluster(local, &failure).await;
        self.log_failure(links, failure);
        self.fallback.set(fallback);
        fallback.is_some()
    }

    async fn find_foreign_cluster(&self, local: &LinkEndpoint, failure: &DialError) {
        let (security, previous) = (self.security(local), self.foreign_cluster.get());
        let found = cluster_id::find_foreign(local, &self.address, security, failure, previous);
        self.foreign_cluster.set(found.await);
    }

    fn log_failure(&self, links: &Links, failure: DialError) {
        let local = &links.0.local;
        let why = match &failure {
            DialError::NoRoute(why) | DialError::Network(why) | DialError::Closed(why) => {
                why.clone()
            }
            DialError::Refused(failed) => {
                match (self.foreign_cluster.get(), local.identity().cluster_id) {
                    (Some(theirs), Some(ours)) => {
                        HandshakeError::from(LinkRefusal::ClusterId { theirs, ours }).to_string()
                    }
                    _ => failed.to_string(),
                }
            }
        };
        if let DialError::Refused(failed) = &failure {
            local.count(failed);
        }
        if *self.last_logged.borrow() == why {
            return;
        }
        let address = &*self.address;
        match failure {
            DialError::Refused(_) => {
                tracing::warn!(target: "rollcall_io::links::dial", address, why, "peer link refused; retrying")
            }
            _ => {
                tracing::info!(target: "rollcall_io::links::dial", address, why, "peer unreachable; retrying")
            }
        }
        self.last_logged.replace(why);
    }

    /// Connects directly, or else through a relay. Tries the relay first if the direct path is
    /// known to be cut.
    async fn establish(self: &Rc<Self>, links: &Links) -> Result<Rc<NodeLink>, DialError> {
        let target = match self.alias_of.get() {
            Some(node) => DialTarget::Node { node, incarnation: None },
            None => self.target.clone(),
        };
        if links.0.local.relay_to(&target).is_some()
            && let Some(link) = self.establish_relayed(links, &target).await?
        {
            return Ok(link);
        }
        match self.establish_direct(links).await {
            Err(DialError::NoRoute(why)) => {
                let relayed = self.establish_relayed(links, &target).await?;
                relayed.ok_or(DialError::NoRoute(why))
            }
            // A firewall may have refused. If the node has only just started, it needs no relay.
            Err(DialError::Closed(why)) => match relay::find_route(&links.0.local, &target).await {
                Some(route) => match connect_to_any(&self.address).await {
                    Some(direct) => self.handshake(links, direct).await,
                    None => self.link_through(links, route).await?.ok_or(DialError::Closed(why)),
                },
                None => Err(DialError::Closed(why)),
            },
            established => established,
        }
    }

    async fn establish_relayed(
        self: &Rc<Self>,
        links: &Links,
        target: &DialTarget,
    ) -> Result<Option<Rc<NodeLink>>, DialError> {
        match relay::find_route(&links.0.local, target).await {
            Some(route) => self.link_through(links, route).await,
            None => Ok(None),
        }
    }

    /// A failure is an error only if other protection may succeed on the same route.
    async fn link_through(
        self: &Rc<Self>,
        links: &Links,
        route: PeerRoute,
    ) -> Result<Option<Rc<NodeLink>>, DialError> {
        let (relay, local) = (route.relay.clone(), &links.0.local);
        let has_fallback = local.security().fallback(self.security(local)).is_some();
        let link = match self.handshake(links, route).await {
            Ok(link) => link,
            Err(failure) if has_fallback && failure.is_about_tls() => return Err(failure),
            Err(_) => return Ok(None),
        };
        let peer = &*link.peer().hello.identity.name;
        tracing::warn!(
            target: "rollcall_io::links::dial",
            peer,
            relay,
            "peer reachable only through a relay; check the network between the two nodes"
        );
        rt::spawn(Rc::clone(self).retry_direct(Rc::clone(&link)));
        Ok(Some(link))
    }

    async fn establish_direct(&self, links: &Links) -> Result<Rc<NodeLink>, DialError> {
        let mut last = DialError::Network("the host name has no address".to_owned());
        for address in resolve(&self.address).await? {
            let outcome = match connect(address).await {
                Ok(route) => self.handshake(links, route).await,
                Err(failure) => Err(failure),
            };
            match outcome {
                Ok(link) => return Ok(link),
                Err(failure) => last = last.or_later(failure),
            }
        }
        Err(last)
    }

    /// Closes a relayed link once a direct connection succeeds. The new handshake follows only
    /// then, so the peer learns of the new link after the last message on this one.
    async fn retry_direct(self: Rc<Self>, relayed: Rc<NodeLink>) {
        while !relayed.has_ended() {
            rt::sleep(limits::LINK_RELAYED_RETRY).await;
            if let Some(route) = connect_to_any(&self.address).await {
                return self.replace_link(&relayed, route, LinkEnd::Direct);
            }
        }
    }

    /// Watches a direct link to a node that does not advertise the dialed address. The address is
    /// either an alias of that node, or led to it by mistake. Replaces the link once the address
    /// leads to the node that advertises it, or the name has moved to another node.
    async fn check_address(self: Rc<Self>, links: Links, link: Rc<NodeLink>) {
        loop {
            rt::sleep(limits::LINK_ADDRESS_CHECK_INTERVAL).await;
            let Some(info) = link.info().filter(|info| info.relay.is_none()) else {
                return;
            };
            let addresses = resolve(&self.address).await.unwrap_or_default();
            let has_moved = !addresses.contains(&info.address);
            for address in addresses {
                if let Ok(found) = identify(&links.0.local, address, info.security).await
                    && found.node != info.hello.identity.node
                    && (has_moved || self.target.matches(&found))
                    && let Ok(route) = connect(address).await
                {
                    return self.replace_link(&link, route, LinkEnd::Misdirected);
                }
            }
        }
    }

    /// Closes `link`, so that the next handshake uses `route`.
    fn replace_link(&self, link: &NodeLink, route: PeerRoute, why: LinkEnd) {
        if !link.has_ended() {
            self.direct.replace(Some(route));
            link.end(why);
        }
    }

    /// Performs the handshake on a connection.
    async fn handshake(&self, links: &Links, route: PeerRoute) -> Result<Rc<NodeLink>, DialError> {
        let local = &links.0.local;
        let (target, purpose) = (self.target.clone(), links.0.purpose);
        let outcome = dial_handshake(local, &route.socket, target, purpose, self.security(local));
        let outcome = rt::timeout(limits::LINK_HANDSHAKE_TIMEOUT, outcome).await;
        let why = match outcome.unwrap_or(Err(HandshakeFailure::TimedOut)) {
            Ok((peer, unread)) => {
                local.on_handshake(&peer, route.address);
                let identity = &peer.hello.identity;
                let is_alias = !self.target.matches(identity);
                self.alias_of.set(is_alias.then_some(identity.node));
                return NodeLink::dialled(route, peer, unread, &links.0)
                    .map_err(DialError::Refused);
            }
            Err(failure) => DialError::from(failure),
        };
        route.socket.end();
        Err(why)
    }
}

/// Resolves `address`, without caching.
pub(super) async fn resolve(address: &str) -> Result<Vec<SocketAddr>, DialError> {
    let resolved = tcp_client::resolve(address).await;
    resolved.map_err(|error| DialError::Network(error.to_string()))
}

/// Opens a connection with the socket options for peer links.
pub(super) async fn connect(address: SocketAddr) -> Result<PeerRoute, DialError> {
    let stream = TcpStream::connect_timeout(address, limits::LINK_CONNECT_TIMEOUT);
    let stream = stream.await.map_err(classify_connect_error)?;
    let socket = PeerSocket::new(stream);
    socket.tune();
    Ok(PeerRoute { socket, address, relay: None })
}

/// Connects to the first address of `name` that accepts.
pub(super) async fn connect_to_any(name: &str) -> Option<PeerRoute> {
    for address in resolve(name).await.ok()? {
        if let Ok(route) = connect(address).await {
            return Some(route);
        }
    }
    None
}

/// The socket addresses at which the peer of a link should accept direct connections.
pub(super) async fn peer_addresses(link: &LinkInfo) -> Vec<SocketAddr> {
    if link.direction == Direction::Out && link.relay.is_none() {
        return vec![link.address];
    }
    let advertised = &link.hello.identity.advertised.links;
    resolve(advertised).await.unwrap_or_default()
}

/// Returns the node of this cluster that listens at `address`.
pub(super) async fn identify(
    local: &LinkEndpoint,
    address: SocketAddr,
    security: LinkSecurity,
) -> Result<NodeIdentity, DialError> {
    let route = connect(address).await?;
    let cluster_id = local.identity().cluster_id;
    Ok(identity_handshake(local, &route, security, cluster_id).await?)
}

fn classify_connect_error(error: std::io::Error) -> DialError {
    match error.kind() {
        ErrorKind::ConnectionRefused => DialError::Closed(error.to_string()),
        _ => DialError::NoRoute(error.to_string()),
    }
}

/// A sleep that can be interrupted.
#[derive(Default)]
struct Pause {
    is_over: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

impl Pause {
    async fn wait(&self, duration: Duration) {
        self.is_over.set(false);
        let mut timer = Timer::new(duration);
        poll_fn(|context| {
            if self.is_over.get() {
                return Poll::Ready(());
            }
            self.waker.replace(Some(context.waker().clone()));
            Pin::new(&mut timer).poll(context)
        })
        .await;
        self.waker.take();
    }

    fn end(&self) {
        self.is_over.set(true);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}
