//! The providers of a service in the form that DNS answers need, decoded from the shared JSON list.

use std::net::IpAddr;

use hickory_proto::rr::Name;

use crate::protocol::json;
use crate::protocol::nacos::Instance;

/// The SRV weight of a provider with weight 1.
const SRV_WEIGHT_SCALE: f64 = 10.0;

/// The providers of one service.
#[derive(Debug, Default)]
pub struct DnsProviders(Vec<DnsProvider>);

/// One provider.
#[derive(Debug)]
pub struct DnsProvider {
    /// The host, or `None` if the published value has no host and port.
    pub(super) host: Option<ProviderHost>,
    pub(super) port: u16,
    pub(super) weight: u16,
    zone: Box<str>,
    /// The published value, for TXT records.
    pub(super) text: Box<str>,
}

#[derive(Debug)]
pub(super) enum ProviderHost {
    Address(IpAddr),
    /// A host name in another domain.
    Name(Name),
}

impl DnsProviders {
    /// The providers in a push body ([`crate::protocol::json`]) that accept calls. `None` if the
    /// body is not a list.
    pub fn decode(json: &[u8]) -> Option<Self> {
        let list = json::JsonList::decode(json)?;
        Some(Self(
            list.providers.iter().filter_map(DnsProvider::of).collect(),
        ))
    }

    /// Splits the providers into those in `zone` and the others.
    pub fn by_distance(&self, zone: Option<&str>) -> [Vec<&DnsProvider>; 2] {
        let Some(zone) = zone else {
            return [self.0.iter().collect(), Vec::new()];
        };
        let (near, far) = self.0.iter().partition(|provider| &*provider.zone == zone);
        [near, far]
    }
}

impl DnsProvider {
    /// Returns `None` for a provider that is unhealthy, disabled or has weight 0.
    fn of(entry: &json::JsonProvider<'_>) -> Option<Self> {
        let text = &*entry.value;
        let instance = Instance::parse(text);
        let is_available = |it: &Instance| it.healthy && it.enabled && it.weight > 0.0;
        if !instance.as_ref().is_none_or(is_available) {
            return None;
        }
        let (port, weight) = instance
            .as_ref()
            .map_or((0, 1.0), |it| (it.port, it.weight));
        Some(Self {
            host: instance.and_then(|instance| ProviderHost::of(&instance.ip)),
            port,
            weight: (weight * SRV_WEIGHT_SCALE).clamp(1.0, f64::from(u16::MAX)) as u16,
            zone: (*entry.zone).into(),
            text: text.into(),
        })
    }

    /// A provider that consists only of an address.
    pub(super) fn at(address: IpAddr) -> Self {
        Self {
            host: Some(ProviderHost::Address(address)),
            port: 0,
            weight: 0,
            zone: "".into(),
            text: "".into(),
        }
    }
}

impl ProviderHost {
    fn of(text: &str) -> Option<Self> {
        let address = text.parse().map(|address: IpAddr| address.to_canonical());
        let by_name = || {
            let mut name = Name::from_ascii(text).ok()?;
            name.set_fqdn(true);
            Some(Self::Name(name))
        };
        address.map(Self::Address).ok().or_else(by_name)
    }
}
