//! The protocols and byte counts of the clients, for operators.
//!
//! The requests of an HTTP client arrive on any socket of any node, so only their payload is counted.

use rollcall_cluster::stats::Stats;
use rollcall_protocol::model::names::ConnectId;
use rollcall_protocol::model::traffic::ClientTraffic;

use super::{TableHost, VirtualConnections};
use crate::access::Protocol;

impl<H: TableHost> VirtualConnections<H> {
    /// Adds to the traffic of a connection.
    pub fn count_traffic(&mut self, id: ConnectId, traffic: ClientTraffic) {
        if let Some(connection) = self.connections.get_mut(id) {
            connection.traffic = connection.traffic + traffic;
        }
    }

    /// The traffic of an HTTP client. The gRPC and DNS front ends count their own.
    pub fn traffic_of(&self, id: ConnectId) -> Option<ClientTraffic> {
        Some(self.connections.get(id)?.traffic)
    }

    /// The protocol of a connection's client.
    pub fn protocol_of(&self, id: ConnectId) -> Option<Protocol> {
        Some(self.connections.get(id)?.kind.protocol())
    }

    /// Adds the connections to the gauges of their protocols.
    pub fn count_connections(&self, stats: &mut Stats) {
        for connection in self.connections.iter() {
            *match connection.kind.protocol() {
                Protocol::V1 => &mut stats.connections_v1,
                Protocol::Dns => &mut stats.connections_dns,
                _ => &mut stats.connections_nacos,
            } += 1;
        }
    }
}
