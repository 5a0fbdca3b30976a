//! Dials one address until told to stop, with exponential backoff. An inbound link cuts the backoff
//! short.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

use rollcall_core::cluster::link::{Backoff, Failed, Meant, Reason, Refusal};
use rollcall_core::limits;
use rollcall_core::model::names::NodeId;

use super::door::{Unmet, introduce};
use super::link::{End, Link};
use super::{Links, relay};
use crate::clock::Clock;
use crate::executor::rt;
use crate::host::random;
use crate::reach;
use crate::runtime::{TcpStream, Timer};
use crate::wire::Wire;

/// Maintains the link to one address.
pub(super) struct Dialling {
    address: Box<str>,
    meant: Meant,
    /// The node last reached there.
    found: Cell<Option<NodeId>>,
    is_wanted: Cell<bool>,
    link: RefCell<Option<Rc<Link>>>,
    /// A direct connection that was established while the link was relayed.
    way: RefCell<Option<Way>>,
    /// The peer did not accept TLS, and TLS is optional.
    is_in_clear: Cell<bool>,
    pause: Pause,
    /// The last failure logged since the node was reached, so that a long outage produces one line.
    told: RefCell<String>,
}

/// A connection to a node, direct or relayed.
pub(super) struct Way {
    pub(super) wire: Wire,
    /// The socket's remote address.
    pub(super) address: SocketAddr,
    /// The relaying node, if there is one.
    pub(super) relay: Option<Box<str>>,
}

/// Why dialing failed.
pub(super) enum Unreached {
    /// The connection attempt failed without being refused, for example by a timeout.
    NoWay(String),
    /// The name did not resolve, or the connection broke during the handshake.
    Network(String),
    /// The connection was refused.
    Closed(String),
    /// One side rejected the handshake.
    Refused(Failed),
}

impl Unreached {
    fn is_about_tls(&self) -> bool {
        matches!(
            self,
            Self::Refused(Failed::Refused(Refusal::Tls(_)) | Failed::RefusedByPeer(Reason::Tls))
        )
    }
}

impl Dialling {
    pub(super) fn new(address: &str, meant: Meant) -> Self {
        Self {
            address: address.into(),
            meant,
            found: Cell::default(),
            is_wanted: Cell::new(true),
            link: RefCell::default(),
            way: RefCell::default(),
            is_in_clear: Cell::default(),
            pause: Pause::default(),
            told: RefCell::default(),
        }
    }

    /// Closes the link and stops dialing.
    pub(super) fn let_go(&self) {
        self.is_wanted.set(false);
        if let Some(link) = self.link.take() {
            link.end(End::LetGo);
        }
        self.pause.end();
    }

    /// Ends the current backoff pause.
    pub(super) fn hurry(&self) {
        self.pause.end();
    }

    /// The node at the other end of its link.
    pub(super) fn reached(&self) -> Option<NodeId> {
        let link = self.link.borrow();
        Some(link.as_ref()?.peer().hello.identity.node)
    }

    pub(super) async fn keep(self: Rc<Self>, links: Links) {
        let mut backoff = Backoff::default();
        let (mut was_up, mut is_lost) = (false, false);
        while self.is_wanted.get() {
            let way = self.way.take();
            let reached = match way {
                Some(way) => self.meet(&links, way).await,
                None => self.reach(&links).await,
            };
            match reached {
                Ok(link) => {
                    self.told.take();
                    was_up = true;
                    if std::mem::take(&mut is_lost) {
                        links.0.local.register().count_reconnect();
                    }
                    self.link.replace(Some(Rc::clone(&link)));
                    let since = Clock::monotonic();
                    // A link that was refused right after its handshake does not count as lost.
                    is_lost = !matches!(links.carry(link).await, End::Refused(_));
                    self.link.take();
                    if Clock::monotonic().since(since) >= limits::LINK_SOUND_AFTER {
                        backoff.reset();
                    }
                }
                Err(Unreached::Refused(Failed::RefusedByPeer(Reason::Myself))) => {
                    tracing::info!(
                        target: "rollcall_io::links::dial",
                        address = &*self.address,
                        "not connecting to a peer address that is this node"
                    );
                    return;
                }
                Err(unreached) => {
                    if was_up && matches!(unreached, Unreached::Closed(_)) {
                        let listeners = &links.0.listeners;
                        listeners.iter().for_each(|each| each.gone(&self.address));
                    }
                    let is_about_tls = unreached.is_about_tls();
                    self.tell(&links, unreached);
                    let may_do_without = links.0.local.tls().is_some_and(|tls| !tls.is_required);
                    if is_about_tls && may_do_without && !self.is_in_clear.replace(true) {
                        continue;
                    }
                }
            }
            self.is_in_clear.set(false);
            if self.is_wanted.get() {
                self.pause.wait(backoff.pause(random())).await;
            }
        }
    }

    fn tell(&self, links: &Links, unreached: Unreached) {
        let local = &links.0.local;
        let why = match &unreached {
            Unreached::NoWay(why) | Unreached::Network(why) | Unreached::Closed(why) => why.clone(),
            Unreached::Refused(failed) => failed.to_string(),
        };
        if let Unreached::Refused(failed) = &unreached {
            local.count(failed);
        }
        if *self.told.borrow() == why {
            return;
        }
        let address = &*self.address;
        match unreached {
            Unreached::Refused(_) => {
                tracing::warn!(target: "rollcall_io::links::dial", address, why, "peer link refused; retrying")
            }
            _ => {
                tracing::info!(target: "rollcall_io::links::dial", address, why, "peer unreachable; retrying")
            }
        }
        self.told.replace(why);
    }

    /// Connects directly, or else through a relay. Tries the relay first if other links to the node
    /// are already relayed.
    async fn reach(self: &Rc<Self>, links: &Links) -> Result<Rc<Link>, Unreached> {
        let meant = match self.found.get() {
            Some(node) => Meant::Node {
                node,
                incarnation: None,
            },
            None => self.meant.clone(),
        };
        if links.0.local.register().is_relayed(&meant)
            && let Some(link) = self.reach_through_another(links, &meant).await
        {
            return Ok(link);
        }
        match self.reach_itself(links).await {
            Err(Unreached::NoWay(why)) => {
                let relayed = self.reach_through_another(links, &meant).await;
                relayed.ok_or(Unreached::NoWay(why))
            }
            reached => reached,
        }
    }

    async fn reach_through_another(
        self: &Rc<Self>,
        links: &Links,
        meant: &Meant,
    ) -> Option<Rc<Link>> {
        let way = relay::find_way(&links.0.local, meant).await?;
        let relay = way.relay.clone();
        let link = self.meet(links, way).await.ok()?;
        let peer = &*link.peer().hello.identity.name;
        tracing::warn!(
            target: "rollcall_io::links::dial",
            peer,
            relay,
            "peer reachable only through a relay; check the network between the two nodes"
        );
        rt::spawn(Rc::clone(self).look_for_its_way(Rc::clone(&link)));
        Some(link)
    }

    async fn reach_itself(&self, links: &Links) -> Result<Rc<Link>, Unreached> {
        let mut last = Unreached::Network("the host name has no address".to_owned());
        for address in resolve(&self.address).await? {
            let met = match connect(address).await {
                Ok(way) => self.meet(links, way).await,
                Err(unreached) => Err(unreached),
            };
            match met {
                Ok(_) | Err(Unreached::Refused(_)) => return met,
                Err(unreached) => last = unreached,
            }
        }
        Err(last)
    }

    /// Closes a relayed link once a direct connection succeeds. The new handshake follows only
    /// then, so the peer learns of the new link after the last message on this one.
    async fn look_for_its_way(self: Rc<Self>, relayed: Rc<Link>) {
        while !relayed.has_ended() {
            rt::sleep(limits::LINK_RELAYED_RETRY).await;
            let addresses = resolve(&self.address).await.unwrap_or_default();
            for address in addresses {
                let way = connect(address).await;
                if relayed.has_ended() {
                    return;
                }
                if let Ok(way) = way {
                    self.way.replace(Some(way));
                    return relayed.end(End::Direct);
                }
            }
        }
    }

    /// Performs the handshake on a connection.
    async fn meet(&self, links: &Links, way: Way) -> Result<Rc<Link>, Unreached> {
        let local = &links.0.local;
        let (meant, purpose) = (self.meant.clone(), links.0.purpose);
        let met = introduce(local, &way.wire, meant, purpose, self.is_in_clear.get());
        let met = rt::within(limits::LINK_HANDSHAKE_MAX, met).await;
        let why = match met.unwrap_or(Err(Unmet::Silent)) {
            Ok((peer, unread)) => {
                local.met(&peer, way.address);
                self.found.set(Some(peer.hello.identity.node));
                return Link::dialled(way, peer, unread, &links.0).map_err(Unreached::Refused);
            }
            Err(Unmet::Failed(failed)) => Unreached::Refused(failed),
            Err(Unmet::Gone) => Unreached::Network("the peer closed the connection".to_owned()),
            Err(Unmet::Silent) => Unreached::Network("the handshake timed out".to_owned()),
        };
        way.wire.end();
        Err(why)
    }
}

/// Resolves `address`, without caching.
pub(super) async fn resolve(address: &str) -> Result<Vec<SocketAddr>, Unreached> {
    let resolved = reach::resolve(address).await;
    resolved.map_err(|error| Unreached::Network(error.to_string()))
}

/// Opens a connection with the socket options for peer links.
pub(super) async fn connect(address: SocketAddr) -> Result<Way, Unreached> {
    let stream = TcpStream::connect_timeout(address, limits::LINK_CONNECT_MAX);
    let stream = stream.await.map_err(unreached)?;
    let wire = Wire::new(stream);
    wire.tune();
    Ok(Way {
        wire,
        address,
        relay: None,
    })
}

fn unreached(error: std::io::Error) -> Unreached {
    match error.kind() {
        ErrorKind::ConnectionRefused => Unreached::Closed(error.to_string()),
        _ => Unreached::NoWay(error.to_string()),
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
