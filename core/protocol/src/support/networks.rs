//! A configured list of IP networks.

use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;

/// IP networks. An IPv4-mapped address counts as IPv4.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Networks(Arc<[IpNet]>);

impl Networks {
    /// Parses networks such as `10.1.0.0/16`, and single addresses. Returns `None` if one is
    /// invalid.
    pub fn parse<'a>(texts: impl Iterator<Item = &'a str>) -> Option<Self> {
        texts.map(parse_network).collect::<Option<_>>().map(Self)
    }

    /// The networks in their text form.
    pub fn texts(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(IpNet::to_string)
    }

    /// Whether the list has no network.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether one of the networks has this address.
    pub fn contains(&self, ip: IpAddr) -> bool {
        self.0.iter().any(|it| it.contains(&ip.to_canonical()))
    }
}

fn parse_network(text: &str) -> Option<IpNet> {
    let single = text.parse::<IpAddr>().map(IpNet::from);
    let network = single.or_else(|_| text.parse::<IpNet>()).ok()?.trunc();
    let first = IpNet::from(network.addr().to_canonical());
    let host_bits = network.max_prefix_len() - network.prefix_len();
    IpNet::new(first.addr(), first.max_prefix_len().checked_sub(host_bits)?).ok()
}
