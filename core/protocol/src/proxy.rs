//! The two ways in which a trusted proxy names its client: a PROXY protocol header at the start of a
//! connection, and `X-Forwarded-For` in a request.

mod forwarded_for;
mod header;
#[cfg(test)]
mod tests;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

pub use forwarded_for::{FORWARDED_FOR, forwarded_client, forwarded_grpc_client};
pub use header::{HeaderProgress, ProxyHeaderError, ProxyHeaderReader};

/// The canonical form of a forwarded address, if a connection can come from it.
fn client_address(ip: IpAddr, port: u16) -> Option<SocketAddr> {
    let ip = ip.to_canonical();
    let is_host = !ip.is_unspecified() && !ip.is_multicast() && ip != Ipv4Addr::BROADCAST;
    is_host.then_some(SocketAddr::new(ip, port))
}
