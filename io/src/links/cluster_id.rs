//! Keeps the nodes of different clusters apart for as long as a link lives.
//!
//! The handshake compares the cluster ids, but a node has none until it founds or joins a cluster.
//! So a link compares them again whenever it learns either id. A node announces its id before it
//! sends anything else.

use std::cell::Cell;
use std::net::SocketAddr;

use rollcall_cluster::link::{HandshakeError, LinkRefusal, LinkRefusalReason, NodeIdentity};

use super::acceptor::identity_handshake;
use super::dial::{DialError, connect, resolve};
use super::local::LinkEndpoint;
use super::security::LinkSecurity;

/// The cluster ids at the two ends of a link, as far as the link knows them.
pub(super) struct ClusterIds {
    /// The value of [`LinkEndpoint::cluster_changes`] that `ours` reflects.
    changes: Cell<u64>,
    ours: Cell<Option<u64>>,
    theirs: Cell<Option<u64>>,
}

impl ClusterIds {
    /// Our id is read at the link's first use, because it may have changed during the handshake.
    pub(super) fn new(peer: &NodeIdentity) -> Self {
        Self { changes: Cell::default(), ours: Cell::default(), theirs: Cell::new(peer.cluster_id) }
    }

    /// Returns this node's id if it has changed since the last call.
    pub(super) fn refresh(&self, local: &LinkEndpoint) -> Option<u64> {
        let changes = local.cluster_changes();
        if self.changes.replace(changes) == changes {
            return None;
        }
        self.ours.set(local.identity().cluster_id);
        self.ours.get()
    }

    pub(super) fn set_theirs(&self, id: u64) {
        self.theirs.set(Some(id));
    }

    /// Whether this node is in a cluster, and the peer is not known to be in any.
    pub(super) fn is_peer_outside(&self) -> bool {
        self.ours.get().is_some() && self.theirs.get().is_none()
    }

    /// The refusal, if the ids differ.
    pub(super) fn conflict(&self) -> Option<LinkRefusal> {
        let (ours, theirs) = (self.ours.get()?, self.theirs.get()?);
        (ours != theirs).then_some(LinkRefusal::ClusterId { theirs, ours })
    }
}

/// The id of the other cluster, if that is why dialing `address` failed. A peer's refusal has only
/// a category, so the peer is asked. If it does not answer, the `previous` result stands.
pub(super) async fn find_foreign(
    local: &LinkEndpoint,
    address: &str,
    security: LinkSecurity,
    failure: &DialError,
    previous: Option<u64>,
) -> Option<u64> {
    match failure {
        DialError::Refused(HandshakeError::Refused(LinkRefusal::ClusterId { theirs, .. })) => {
            return Some(*theirs);
        }
        DialError::Refused(HandshakeError::RefusedByPeer(LinkRefusalReason::Cluster)) => {}
        _ => return None,
    }
    let ours = local.identity().cluster_id?;
    let mut result = previous;
    for address in resolve(address).await.unwrap_or_default() {
        match identify_any(local, address, security).await {
            Ok(found) if found.cluster_id.is_some_and(|id| id != ours) => return found.cluster_id,
            Ok(found) => {
                check_generation(local, &found);
                result = None;
            }
            Err(DialError::Refused(_)) => result = None,
            Err(_) => {}
        }
    }
    result
}

/// Refuses a peer of a later generation, as its own dialing would have made this node do. The
/// recovered cluster does not dial the meta nodes that it has excluded.
fn check_generation(local: &LinkEndpoint, peer: &NodeIdentity) {
    let mine = local.identity();
    let (theirs, ours) = (peer.generation, mine.generation);
    if mine.roles.meta && peer.cluster_id == mine.cluster_id && theirs > ours {
        local.count(&LinkRefusal::LaterGeneration { theirs, ours }.into());
    }
}

/// Returns the authenticated node at `address`, whatever its cluster id.
async fn identify_any(
    local: &LinkEndpoint,
    address: SocketAddr,
    security: LinkSecurity,
) -> Result<NodeIdentity, DialError> {
    let route = connect(address).await?;
    Ok(identity_handshake(local, &route, security, None).await?)
}
