//! The key under which a per-address limit counts a client.
//!
//! An IPv6 /64 network can be one host that chooses its addresses freely, or all hosts of a site. Each
//! limit therefore states which of the two keys it uses. Both treat an IPv4-mapped address as IPv4.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

/// One IP address, or an IPv6 /64 network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AddressKey {
    first: IpAddr,
    is_network: bool,
}

impl AddressKey {
    /// The key of this address alone.
    pub fn exact(address: IpAddr) -> Self {
        Self { first: address.to_canonical(), is_network: false }
    }

    /// The key that an IPv6 address shares with its /64 network. IPv4 addresses are not grouped.
    pub fn grouped(address: IpAddr) -> Self {
        match address.to_canonical() {
            IpAddr::V6(ip) => Self {
                first: Ipv6Addr::from_bits(ip.to_bits() & (u128::MAX << 64)).into(),
                is_network: true,
            },
            ip @ IpAddr::V4(_) => Self::exact(ip),
        }
    }

    /// Whether the key stands for an IPv6 network.
    pub fn is_network(self) -> bool {
        self.is_network
    }

    /// Whether the key is that of one loopback address.
    pub fn is_loopback(self) -> bool {
        self.first.is_loopback()
    }
}

impl fmt::Display for AddressKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let suffix = if self.is_network { "/64" } else { "" };
        write!(f, "{}{suffix}", self.first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ipv6_is_grouped_and_a_mapped_address_is_ipv4() {
        for (address, exact, grouped) in [
            ("10.0.0.7", "10.0.0.7", "10.0.0.7"),
            ("::ffff:10.0.0.7", "10.0.0.7", "10.0.0.7"),
            ("2001:db8::", "2001:db8::", "2001:db8::/64"),
            ("2001:db8:0:1:8000::7", "2001:db8:0:1:8000::7", "2001:db8:0:1::/64"),
        ] {
            let address = address.parse().expect("an address");
            let keys = [AddressKey::exact(address), AddressKey::grouped(address)];

            assert_eq!(keys.map(|it| it.to_string()), [exact, grouped]);
            assert_eq!(keys[0] == keys[1], exact == grouped);
        }
    }
}
