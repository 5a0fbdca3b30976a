//! Maps the address of a DNS client to its zone.

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;

use crate::model::names::Name;

/// Networks and their zones, the most specific first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NetworkZones(Vec<(IpNet, Name)>);

impl NetworkZones {
    /// Parses entries such as `10.1.0.0/16=east`. Returns `None` if one is invalid.
    pub fn parse<'a>(texts: impl Iterator<Item = &'a str>) -> Option<Self> {
        let zones = texts.map(|text| {
            let (network, zone) = text.split_once('=')?;
            let network: IpNet = network.trim().parse().ok()?;
            let zone = Some(zone.trim()).filter(|zone| !zone.is_empty())?;
            Some((network.trunc(), Name::from(zone)))
        });
        let mut zones: Vec<_> = zones.collect::<Option<_>>()?;
        zones.sort_by_key(|(network, _)| std::cmp::Reverse(network.prefix_len()));
        Some(Self(zones))
    }

    /// The zone of an address, if a network contains it.
    pub fn zone_of(&self, address: IpAddr) -> Option<&Name> {
        let mut zones = self.0.iter();
        let own = zones.find(|(network, _)| network.contains(&address));
        own.map(|(_, zone)| zone)
    }

    /// The entries in their text form.
    pub fn texts(&self) -> impl Iterator<Item = impl fmt::Display> {
        let zones = self.0.iter();
        zones.map(|(network, zone)| format!("{network}={zone}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_network_decides_the_zone() {
        let texts = ["10.0.0.0/8=east", "10.1.2.3/16 = west", "fd00::/8=east"];
        let zones = NetworkZones::parse(texts.into_iter()).expect("networks");
        let zone = |ip: &str| zones.zone_of(ip.parse().expect("an address")).map(|zone| &**zone);

        assert_eq!(zone("10.1.9.9"), Some("west"));
        assert_eq!(zone("10.2.0.1"), Some("east"));
        assert_eq!(zone("fd00::1"), Some("east"));
        assert_eq!(zone("192.0.2.1"), None);
        for wrong in ["10.0.0.0/8", "10.0.0.0/33=a", "x=a", "10.0.0.0/8= "] {
            assert_eq!(NetworkZones::parse([wrong].into_iter()), None, "{wrong}");
        }
    }
}
