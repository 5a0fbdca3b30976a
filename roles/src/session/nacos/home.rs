//! The home node of a connectionless client.
//!
//! An HTTP client may send each request to a different server. Requests about a heartbeat instance
//! are therefore forwarded to one node, its home, which sees all of them. An isolated node chooses
//! homes among the nodes that it can reach.
//!
//! ```text
//! request ──► any node ──► control executor ──link──► control executor ──► home's first core
//!                └── no response: handled locally, until a heartbeat reaches the new home
//! ```

use std::net::SocketAddr;
use std::rc::Rc;

use rollcall_core::model::names::NodeId;
use rollcall_core::protocol::nacos::Instance;
use rollcall_io::executor::rt;
use serde::{Deserialize, Serialize};

use crate::runtime::messages::{
    ClusterTopology, ControlRequest, ControlResponse, ForwardedRequest, NodeReadiness, Ticket,
    ToControl,
};
use crate::session::gateway::Endpoints;

use super::Nacos;

/// The port that Nacos clients assume for a server address without one.
const DEFAULT_PORT: u16 = 8848;

/// The response to a request that may have been forwarded.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ForwardedResponse {
    pub(super) status: u16,
    pub(super) is_json: bool,
    pub(super) text: String,
}

impl Nacos {
    /// The home node of an instance, or `None` if it is this node. A stopping node is a home only
    /// if all nodes are stopping.
    pub(super) fn home_of(&self, instance: &Instance) -> Option<NodeId> {
        let peers = self.peers.borrow();
        let peers = peers.as_ref()?;
        let is_preferred = |node| !peers.stopping.contains(&node);
        remote_home(peers, &self.unreachable.borrow(), instance, is_preferred)
    }

    /// Whether this node publishes a persistent instance. A stopping node keeps its own, so that
    /// they stay listed until their next home publishes them.
    pub(super) fn publishes_persistent(&self, instance: &Instance) -> bool {
        self.peers.borrow().as_ref().is_none_or(|peers| {
            let is_preferred = |node| !peers.stopping.contains(&node) || !is_peer(peers, node);
            remote_home(peers, &self.unreachable.borrow(), instance, is_preferred).is_none()
        })
    }

    /// The server list for Nacos clients, with this node first, or last if it is not ready. The
    /// default port is omitted.
    pub(super) fn server_list(&self, local: SocketAddr, readiness: &NodeReadiness) -> Vec<String> {
        let peers = self.peers.borrow();
        let sessions = peers.iter().flat_map(|peers| {
            let sessions = peers.table.sessions();
            let others = peers.peers.iter();
            let others =
                others.filter(|(node, ..)| sessions.iter().any(|session| session.node == *node));
            let others = others.filter(|(node, ..)| !peers.stopping.contains(node));
            let others = others.filter(|(node, ..)| !readiness.unready_peers.contains(node));
            others.map(|(_, address, _)| address.rsplit_once(':').map_or(&**address, |it| it.0))
        });
        let own = local.ip().to_string();
        let mut hosts: Vec<_> = std::iter::once(own.as_str()).chain(sessions).collect();
        if readiness.unready_reason.is_some() {
            hosts.rotate_left(1);
        }
        let port = match local.port() {
            DEFAULT_PORT => String::new(),
            port => format!(":{port}"),
        };
        hosts.iter().map(|host| format!("{host}{port}")).collect()
    }

    /// Forwards a request to its home node. Returns `None` if that node does not respond.
    pub(super) async fn forward(
        &self,
        home: NodeId,
        request: &ForwardedRequest,
    ) -> Option<ForwardedResponse> {
        match self
            .gateway
            .control
            .request(ControlRequest::Forward(home, request.clone()))
            .await?
        {
            ControlResponse::Forward(reply) => serde_json::from_slice(&reply).ok(),
            _ => None,
        }
    }

    /// Handles a request that another node forwarded.
    pub(crate) fn on_forwarded(self: &Rc<Self>, ticket: Ticket, request: ForwardedRequest) {
        let nacos = Rc::clone(self);
        rt::spawn(async move {
            let reply = nacos
                .write_instance(&request, Endpoints::both(request.peer))
                .await;
            let reply =
                serde_json::to_vec(&reply).expect("strings and numbers always serialize to JSON");
            nacos
                .gateway
                .control
                .send(ToControl::ForwardedResponse(ticket, reply));
        });
    }
}

/// Chooses the home of an instance, among the preferred session nodes if there are any. Returns
/// `None` if it is this node.
fn remote_home(
    topology: &ClusterTopology,
    unreachable: &[NodeId],
    instance: &Instance,
    is_preferred: impl Fn(NodeId) -> bool,
) -> Option<NodeId> {
    let Instance { ip, port, .. } = instance;
    let sessions = topology.table.sessions().iter();
    let sessions = sessions.filter(|session| !unreachable.contains(&session.node));
    // Rendezvous hashing: every node computes the same home, and most clients keep theirs when
    // nodes join or leave.
    let home = sessions.map(|session| session.node).max_by_key(|&node| {
        let key = format!("{ip}:{port} {}", node.0);
        (is_preferred(node), crc32fast::hash(key.as_bytes()), node.0)
    })?;
    is_peer(topology, home).then_some(home)
}

fn is_peer(topology: &ClusterTopology, node: NodeId) -> bool {
    topology.peers.iter().any(|(other, ..)| *other == node)
}
