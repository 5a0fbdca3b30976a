//! The cluster under test: its nodes, and how clients are admitted.

use std::net::SocketAddr;
use std::sync::Arc;

use rustls::ClientConfig;

use super::workload::Protocol;
use crate::harness::clients::Address;
use crate::harness::endpoint::{BOLT_PORT, Endpoint, GRPC_PORT, NACOS_HTTP_PORT};
use crate::harness::target::Target;
use crate::harness::tls;

/// The default ports, in the order of [`Protocol`].
pub(crate) const DEFAULT_PORTS: [u16; 3] = [BOLT_PORT, GRPC_PORT, NACOS_HTTP_PORT];

#[derive(Clone, Debug)]
pub(crate) struct Node {
    /// The name in its certificate.
    pub(crate) host: String,
    /// Its address for each protocol, in the order of [`Protocol`].
    pub(crate) addresses: [SocketAddr; 3],
}

impl Node {
    /// One node for each address of a host, with the ports of Bolt, gRPC and HTTP.
    pub(crate) fn all_of(endpoint: &Endpoint, ports: [u16; 3]) -> impl Iterator<Item = Self> {
        endpoint.ips.iter().map(move |&ip| Self {
            host: endpoint.host.clone(),
            addresses: ports.map(|it| SocketAddr::new(ip, it)),
        })
    }

    pub(super) fn address(&self, protocol: Protocol) -> SocketAddr {
        self.addresses[protocol as usize]
    }
}

/// An access key of Rollcall, or a user of Nacos.
#[derive(Clone)]
pub(crate) struct Key {
    pub(crate) name: String,
    pub(crate) secret: String,
}

#[derive(Clone, Default)]
pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    pub(crate) tls: Option<Arc<ClientConfig>>,
    pub(crate) key: Option<Key>,
    /// Replaces the run's own namespace.
    pub(crate) namespace: Option<String>,
    /// The server processes, if they run on this host.
    pub(crate) pids: Vec<u32>,
    /// Where the nodes may serve Rollcall's metrics.
    pub(crate) metrics_port: Option<u16>,
    /// A process in whose network namespace the nodes are.
    pub(crate) netns_pid: Option<u32>,
    /// The server may refuse a registration on a fresh connection, as SOFARegistry does.
    pub(crate) may_refuse_at_first: bool,
}

impl Cluster {
    /// The nodes on the hosts of these addresses.
    pub(crate) fn with_default_ports(addresses: impl IntoIterator<Item = Address>) -> Self {
        let mut cluster = Self::default();
        for address in addresses {
            cluster.nodes.extend(Node::all_of(&address.socket.into(), DEFAULT_PORTS));
        }
        cluster
    }
}

impl From<&Target> for Cluster {
    fn from(target: &Target) -> Self {
        let main = target.address.socket;
        let http = target.address_of_nacos_http().map_or(main, |it| it.socket);
        Self {
            nodes: vec![Node { host: main.ip().to_string(), addresses: [main, main, http] }],
            tls: target.address.is_tls.then(tls::unverified_config),
            pids: Vec::from_iter(target.pid()),
            netns_pid: target.address.netns_pid,
            may_refuse_at_first: target.kind.has_weaker_guarantees(),
            ..Self::default()
        }
    }
}
