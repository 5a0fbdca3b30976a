//! Detects that a peer's process has exited, without waiting for a timeout.
//!
//! A refused connection alone proves nothing: a name may be stale, a firewall may reject it, or a
//! proxy may have stopped. So only a socket address at which the peer has answered is probed, and
//! the refusal counts only if no link to the peer is left.

use std::net::SocketAddr;

use rollcall_cluster::limits;
use rollcall_protocol::model::names::NodeId;

use super::dial::{DialError, connect, identify, resolve};
use super::local::LinkEndpoint;
use super::table::{Direction, LinkInfo};
use crate::executor::rt;

/// Whether every socket address of `host:port` actively refuses a connection, within a second.
pub async fn refuses_connections(address: &str) -> bool {
    let all_refuse = async {
        let addresses = resolve(address).await.unwrap_or_default();
        for &address in &addresses {
            if !matches!(connect(address).await, Err(DialError::Closed(_))) {
                return false;
            }
        }
        !addresses.is_empty()
    };
    rt::timeout(limits::LINK_REFUSAL_TIMEOUT, all_refuse).await == Some(true)
}

/// A socket address at which a peer has completed a handshake.
#[derive(Clone, Copy, Debug)]
pub struct PeerPort {
    pub(super) node: NodeId,
    pub(super) address: SocketAddr,
    pub(super) is_tls: bool,
}

impl PeerPort {
    /// Finds the port of a link's peer. Returns `None` if the peer does not answer at the address
    /// that it advertises.
    pub async fn find(local: &LinkEndpoint, link: &LinkInfo) -> Option<Self> {
        let peer = &link.hello.identity;
        let at = |address| Self { node: peer.node, address, is_tls: link.is_tls };
        if link.direction == Direction::Out && link.relay.is_none() {
            return Some(at(link.address));
        }
        for address in resolve(&peer.advertised.links).await.ok()? {
            let found = identify(local, address, link.is_tls).await;
            if found.is_ok_and(|found| found.node == peer.node) {
                return Some(at(address));
            }
        }
        None
    }

    /// Whether the peer has exited. Call it when a link to the peer has dropped.
    pub async fn has_exited(self, local: &LinkEndpoint) -> bool {
        let is_linked = || local.link_table().has_link_to(self.node);
        for _ in 0..limits::LINK_EXIT_PROBES_MAX {
            rt::sleep(limits::LINK_EXIT_PROBE_DELAY).await;
            // A busy executor may not have noticed yet that its link is closed.
            if is_linked() {
                continue;
            }
            match identify(local, self.address, self.is_tls).await {
                Err(DialError::Closed(_)) => return !is_linked(),
                // The listener of an exiting process can outlive its links for a moment.
                Err(DialError::Network(_) | DialError::Refused(_)) => {}
                Ok(_) | Err(DialError::NoRoute(_)) => return false,
            }
        }
        false
    }
}
