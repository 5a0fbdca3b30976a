//! The sockets on which nodes listen, at every address that leads to them.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use serde::{Deserialize, Serialize};

/// The listening sockets of one or more nodes. Nodes send this to each other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodePorts {
    /// Ports with canonical addresses. `0.0.0.0` stands for all loopback addresses.
    sockets: BTreeSet<(u16, IpAddr)>,
}

const ALL_LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

impl NodePorts {
    /// The sockets of a node with these listeners, on a host with these interface addresses.
    pub fn of_node(listeners: &[SocketAddr], interfaces: &[IpAddr]) -> Self {
        let mut ports = Self::default();
        for listener in listeners {
            if listener.ip().to_canonical().is_unspecified() {
                ports.add(ALL_LOOPBACK, [listener.port()]);
                for &ip in interfaces {
                    ports.add(ip, [listener.port()]);
                }
            } else {
                ports.add(listener.ip(), [listener.port()]);
            }
        }
        ports
    }

    /// Adds ports at one address.
    pub fn add(&mut self, ip: IpAddr, ports: impl IntoIterator<Item = u16>) {
        let sockets = ports.into_iter().map(|port| (port, ip.to_canonical()));
        self.sockets.extend(sockets);
    }

    /// Adds the sockets of other nodes.
    pub fn merge(&mut self, other: &Self) {
        self.sockets.extend(&other.sockets);
    }

    /// The port numbers, whatever their addresses.
    pub fn numbers(&self) -> BTreeSet<u16> {
        self.sockets.iter().map(|&(port, _)| port).collect()
    }

    /// Whether a connection to this canonical address and port may reach one of the sockets.
    pub(super) fn contains(&self, ip: IpAddr, port: u16) -> bool {
        if ip.is_unspecified() {
            // The kernel replaces it with an address of this host.
            let first = self.sockets.range((port, ALL_LOOPBACK)..).next();
            return first.is_some_and(|&(other, _)| other == port);
        }
        self.sockets.contains(&(port, ip))
            || ip.is_loopback() && self.sockets.contains(&(port, ALL_LOOPBACK))
    }
}
