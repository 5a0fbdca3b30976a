//! Detects that a peer's process has exited, without waiting for a timeout.
//!
//! A reset or a refused connection proves nothing, because a firewall sends both for a process that
//! lives. Only the peer's own kernel closes a connection in order. It does that at an exit, unless the
//! socket has unread input, which any link may have. So each node keeps one more connection to each peer,
//! the *exit watch*, on which neither sends anything.
//!
//! A proxy that stops also closes in order. The close therefore counts only if the port then refuses
//! connections, and no link to the peer is left.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;

use rollcall_cluster::limits;
use rollcall_cluster::link::{DialTarget, LinkPurpose};
use rollcall_protocol::model::names::NodeId;

use super::acceptor::dial_handshake;
use super::dial::{DialError, connect, identify, peer_addresses};
use super::local::LinkEndpoint;
use super::security::LinkSecurity;
use super::table::LinkInfo;
use crate::clock::Clock;
use crate::executor::rt;
use crate::sockets::peer_socket::PeerSocket;
use crate::tls::TrustWatch;

/// An open exit watch that this node has dialed.
#[derive(Debug)]
pub struct ExitWatch {
    pub(super) socket: PeerSocket,
    pub(super) port: PeerPort,
}

/// A socket address at which a peer has completed a handshake.
#[derive(Clone, Copy, Debug)]
pub struct PeerPort {
    pub(super) node: NodeId,
    pub(super) address: SocketAddr,
    pub(super) security: LinkSecurity,
}

/// The exit watches that other nodes have dialed, one for each node.
#[derive(Default)]
pub(super) struct AcceptedWatches(RefCell<BTreeMap<NodeId, Rc<PeerSocket>>>);

impl ExitWatch {
    /// A direct link to each selected peer.
    pub fn candidates(local: &LinkEndpoint, is_selected: impl Fn(NodeId) -> bool) -> Vec<LinkInfo> {
        local.link_table().direct_link_per_node(|link| is_selected(link.hello.identity.node))
    }

    /// Connects to the peer of a link. Returns `None` if the peer does not answer at its address.
    pub async fn open(local: &LinkEndpoint, link: &LinkInfo) -> Option<Self> {
        let node = link.hello.identity.node;
        for address in peer_addresses(link).await {
            let Ok(route) = connect(address).await else {
                continue;
            };
            let (socket, target) = (route.socket, DialTarget::Node { node, incarnation: None });
            let handshake =
                dial_handshake(local, &socket, target, LinkPurpose::EXIT_WATCH, link.security);
            if let Some(Ok((peer, _))) =
                rt::timeout(limits::LINK_HANDSHAKE_TIMEOUT, handshake).await
                && peer.hello.identity.node == node
            {
                socket.keep_alive(limits::EXIT_WATCH_KEEPALIVE);
                return Some(Self {
                    socket,
                    port: PeerPort { node, address, security: link.security },
                });
            }
            socket.end();
        }
        None
    }

    /// Waits for the end of the connection. Returns the port to probe if the peer has closed it in order.
    pub async fn closed(self) -> Option<PeerPort> {
        wait_for_end(&self.socket).await.then_some(self.port)
    }
}

impl PeerPort {
    /// Whether the peer that has closed its watch has exited.
    pub async fn has_exited(self, local: &LinkEndpoint) -> bool {
        let is_linked = || local.link_table().has_link_to(self.node);
        let deadline = Clock::monotonic() + limits::LINK_STALL_TIMEOUT;
        let mut probes = 0;
        while probes < limits::LINK_EXIT_PROBES_MAX && Clock::monotonic() < deadline {
            rt::sleep(limits::LINK_EXIT_PROBE_DELAY).await;
            // A busy executor may not have noticed yet that its link is closed.
            if is_linked() {
                continue;
            }
            probes += 1;
            match identify(local, self.address, self.security).await {
                Err(DialError::Closed(_)) => return !is_linked(),
                // The listener of an exiting process can outlive its links for a moment.
                Err(DialError::Network(_) | DialError::Refused(_)) => {}
                Ok(_) | Err(DialError::NoRoute(_)) => return false,
            }
        }
        false
    }
}

impl AcceptedWatches {
    /// Keeps a watch open until its peer closes or replaces it.
    pub(super) async fn hold(&self, node: NodeId, socket: Rc<PeerSocket>) {
        if self.0.borrow().len() >= 2 * limits::NODES_MAX {
            return socket.end();
        }
        socket.keep_alive(limits::EXIT_WATCH_KEEPALIVE);
        if let Some(replaced) = self.0.borrow_mut().insert(node, Rc::clone(&socket)) {
            replaced.end();
        }
        wait_for_end(&socket).await;
        self.0.borrow_mut().retain(|_, held| !Rc::ptr_eq(held, &socket));
    }
}

/// Holds a watch until anything arrives or the peer's certificate loses trust, and closes it. Returns whether
/// the peer has closed it in order.
async fn wait_for_end(socket: &PeerSocket) -> bool {
    let (trust, is_trusted, mut received) = (socket.trust(), Cell::new(true), Vec::new());
    let close = |_| {
        is_trusted.set(false);
        socket.end();
    };
    let read = TrustWatch::new(trust.as_ref()).during(socket.read(&mut received), close).await;
    socket.end();
    is_trusted.get() && matches!(read, Ok(0))
}
