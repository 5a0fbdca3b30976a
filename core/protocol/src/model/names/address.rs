//! A compact socket address, because a node stores millions of them.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

/// An IP address and a port. A `SocketAddr` is 50 % larger.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "SocketAddr", into = "SocketAddr")]
#[serde(rename = "Address")]
pub struct CompactAddress {
    ip: IpAddr,
    port: u16,
}

impl CompactAddress {
    /// Returns the IP address.
    pub fn ip(self) -> IpAddr {
        self.ip
    }
}

impl From<SocketAddr> for CompactAddress {
    fn from(address: SocketAddr) -> Self {
        Self { ip: address.ip(), port: address.port() }
    }
}

impl From<CompactAddress> for SocketAddr {
    fn from(CompactAddress { ip, port }: CompactAddress) -> Self {
        Self::new(ip, port)
    }
}

impl fmt::Debug for CompactAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        SocketAddr::from(*self).fmt(f)
    }
}
