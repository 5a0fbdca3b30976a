//! Keeps the nodes of different clusters apart for as long as a link lives.
//!
//! The handshake compares the cluster ids, but a node has none until it founds or joins a cluster.
//! So a link compares them again whenever it learns either id. On protocol 2 a node announces its
//! id before it sends anything else. A peer on protocol 1 is asked on a separate connection.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;

use rollcall_core::cluster::link::{
    HandshakeError, LinkNotice, LinkRefusal, LinkRefusalReason, NodeIdentity,
};
use rollcall_core::limits;

use super::acceptor::identity_handshake;
use super::dial::{DialError, connect, peer_addresses, resolve};
use super::errors::LinkEnd;
use super::link::NodeLink;
use super::local::LinkEndpoint;
use crate::executor::rt;

/// The cluster ids at the two ends of a link, as far as the link knows them.
pub(super) struct ClusterIds {
    /// The value of [`LinkEndpoint::cluster_changes`] that `ours` reflects.
    changes: Cell<u64>,
    ours: Cell<Option<u64>>,
    theirs: Cell<Option<u64>>,
    is_asking: Cell<bool>,
}

impl ClusterIds {
    /// Our id is read at the link's first use, because it may have changed during the handshake.
    pub(super) fn new(peer: &NodeIdentity) -> Self {
        Self {
            changes: Cell::default(),
            ours: Cell::default(),
            theirs: Cell::new(peer.cluster_id),
            is_asking: Cell::default(),
        }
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

/// Compares the ids of a link, and starts to ask for the peer's if the peer will not announce it.
pub(super) fn verify(link: &Rc<NodeLink>) {
    link.verify_cluster();
    let ids = link.cluster_ids();
    if link.peer().protocol < LinkNotice::PROTOCOL
        && ids.is_peer_outside()
        && !ids.is_asking.replace(true)
    {
        rt::spawn(ask_until_known(Rc::clone(link)));
    }
}

/// Asks the peer until it has an id. If it does not answer, the link's own handshake is repeated.
async fn ask_until_known(link: Rc<NodeLink>) {
    while let Some(info) = link.info() {
        let mut answer = None;
        for address in peer_addresses(&info).await {
            let found = identify_any(link.local(), address, info.is_tls).await;
            let found = found.ok();
            answer = found.filter(|found| found.node == info.hello.identity.node);
            if answer.is_some() {
                break;
            }
        }
        if let Some(id) = answer.as_ref().and_then(|peer| peer.cluster_id) {
            return link.on_peer_cluster(id);
        }
        rt::sleep(limits::LINK_CLUSTER_ID_POLL_INTERVAL).await;
        if answer.is_none() {
            return link.end(LinkEnd::Unverified);
        }
    }
}

/// The id of the other cluster, if that is why dialing `address` failed. A peer's refusal has only
/// a category, so the peer is asked. If it does not answer, the `previous` result stands.
pub(super) async fn find_foreign(
    local: &LinkEndpoint,
    address: &str,
    is_tls: bool,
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
        match identify_any(local, address, is_tls).await {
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
    is_tls: bool,
) -> Result<NodeIdentity, DialError> {
    let route = connect(address).await?;
    Ok(identity_handshake(local, &route, is_tls, None).await?)
}
