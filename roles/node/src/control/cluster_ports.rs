//! Finds the ports of all nodes, which health probes must avoid.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use rollcall_cluster::link::Advertised;
use rollcall_core::limits;
use rollcall_core::persistent::probes::{ClusterPorts, NodePorts};
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_io::host::interfaces;
use rollcall_io::sockets::tcp_client;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::NodeId;

use super::Control;

/// The id that a standalone node has in its sessions and its stored values.
pub(crate) const STANDALONE_NODE: NodeId = NodeId(1);

/// What is known of the other nodes. A node that has left is remembered, because it may still run.
pub(super) type PeerPorts = BTreeMap<NodeId, KnownPorts>;

pub(super) struct KnownPorts {
    ports: NodePorts,
    /// The links to it go over loopback.
    is_on_this_host: bool,
    /// When it was last a member.
    seen_at: Instant,
}

impl Control {
    pub(super) fn node_id(&self) -> NodeId {
        self.member.get().map_or(STANDALONE_NODE, |it| it.me().id)
    }

    pub(super) async fn cluster_ports(&self) -> ClusterPorts {
        let mut cluster = ClusterPorts {
            ports: NodePorts::of_node(&self.listeners, &interfaces::all_addresses()),
            on_this_host: vec![self.node_id()],
        };
        let Some(member) = self.member.get() else {
            return cluster;
        };
        let nodes: Vec<_> = member.machine().state().nodes().cloned().collect();
        let asked: Vec<_> = nodes.iter().map(|node| member.ports_of(node.id)).collect();
        for (node, reported) in nodes.iter().zip(asked) {
            let (reported, [links, clients]) = (reported.await, resolve(&node.advertised).await);
            let mut peers = self.peer_ports.borrow_mut();
            let previous = peers.remove(&node.id).map(|known| known.ports);
            // If a node does not respond, assume our port numbers: most nodes have the same ones.
            let numbers = reported.as_ref().unwrap_or(&cluster.ports).numbers();
            let is_reported = reported.is_some();
            let mut ports = reported.or(previous).unwrap_or_default();
            for address in links.iter().chain(&clients) {
                ports.add(address.ip(), [address.port()]);
                // Address translation can lead an advertised host to any of the node's ports.
                if !is_reported || !address.ip().is_loopback() {
                    ports.add(address.ip(), numbers.iter().copied());
                }
            }
            let known = KnownPorts {
                ports,
                is_on_this_host: !links.is_empty() && links.iter().all(|it| it.ip().is_loopback()),
                seen_at: Clock::monotonic(),
            };
            peers.insert(node.id, known);
        }
        let (mut peers, now) = (self.peer_ports.borrow_mut(), Clock::monotonic());
        peers.retain(|_, known| now.since(known.seen_at) < limits::DEPARTED_NODE_PORTS_TTL);
        for (&node, known) in &*peers {
            cluster.ports.merge(&known.ports);
            cluster.on_this_host.extend(known.is_on_this_host.then_some(node));
        }
        cluster
    }
}

/// The addresses of a node for other nodes, and for clients.
async fn resolve(advertised: &Advertised) -> [Vec<SocketAddr>; 2] {
    let resolve = async |address: Option<&str>| {
        let resolved = rt::timeout(limits::NODE_PORTS_TIMEOUT, tcp_client::resolve(address?));
        resolved.await?.ok()
    };
    let links = resolve(Some(&*advertised.links)).await;
    let clients = resolve(advertised.clients.as_deref()).await;
    [links, clients].map(Option::unwrap_or_default)
}
