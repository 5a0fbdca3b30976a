//! The providers of a service in the form that DNS answers need, decoded from the shared JSON list.
//!
//! The list is read one entry at a time, and only a sample of bounded size is kept. The list is
//! already filtered: overrides, health and the protect threshold are applied where it is encoded.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::Hash;
use std::net::IpAddr;

use ahash::RandomState;
use hickory_proto::rr::Name;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};

use super::names::encode_name;
use crate::json::JsonProvider;
use crate::limits;
use crate::nacos::Instance;
use crate::support::tables::Seed;

/// The SRV weight of a provider with weight 1.
const SRV_WEIGHT_SCALE: f64 = 10.0;
/// The memory of a sampled item, apart from its text.
const ITEM_BYTES: usize = 64;

/// The providers of one service.
#[derive(Debug)]
pub struct DnsProviders {
    hasher: RandomState,
    /// The providers that have a host and a port.
    pub(super) endpoints: Sample<DnsEndpoint>,
    /// The published values, for TXT records.
    pub(super) texts: Sample<DnsText>,
    /// Whether the list has any entry, even one without records.
    pub has_entries: bool,
}

/// The host and port of a provider.
#[derive(Debug, Hash)]
pub(super) struct DnsEndpoint {
    pub(super) host: ProviderHost,
    pub(super) port: u16,
    pub(super) weight: u16,
    pub(super) zone: ZoneKey,
}

/// A published value.
#[derive(Debug, Hash)]
pub(super) struct DnsText {
    pub(super) text: Box<str>,
    pub(super) zone: ZoneKey,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ProviderHost {
    Address(IpAddr),
    /// An encoded host name, in lower case.
    Name(Box<[u8]>),
}

/// The seeded hash of a zone's name. It stands for the name, which may be long.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ZoneKey(u64);

/// The distinct items with the lowest seeded hashes that fit in a number of bytes. An item's
/// position in the list has no influence, so no publisher can push others out by sorting first.
#[derive(Debug)]
pub(super) struct Sample<T> {
    /// The items and their sizes, by hash.
    items: BTreeMap<u64, (T, usize)>,
    bytes: usize,
    bytes_max: usize,
}

impl DnsProviders {
    /// Decodes a push body ([`crate::json`]). Returns `None` if it is not a list.
    pub fn decode(json: &[u8], seed: Seed) -> Option<Self> {
        let mut providers = Self {
            hasher: seed.hasher(),
            endpoints: Sample::new(limits::DNS_ENDPOINTS_BYTES_MAX),
            texts: Sample::new(limits::DNS_TEXTS_BYTES_MAX),
            has_entries: false,
        };
        let mut json = serde_json::Deserializer::from_slice(json);
        ListReader(&mut providers).deserialize(&mut json).ok()?;
        Some(providers)
    }

    /// The memory that the providers hold.
    pub fn heap_bytes(&self) -> usize {
        self.endpoints.bytes + self.texts.bytes
    }

    /// The key of the zone with this name.
    pub fn zone_key(&self, zone: &str) -> ZoneKey {
        ZoneKey(self.hasher.hash_one(zone))
    }

    /// Whether a provider is in this zone.
    pub fn has_zone(&self, zone: ZoneKey) -> bool {
        self.endpoints.iter().any(|it| it.zone == zone)
            || self.texts.iter().any(|it| it.zone == zone)
    }

    fn add(&mut self, entry: &JsonProvider<'_>) {
        self.has_entries = true;
        let instance = parse_without_metadata(&entry.value);
        // Address records have no weight, so this is the only way to send a provider no calls.
        if instance.as_ref().is_some_and(|it| it.weight <= 0.0) {
            return;
        }
        let zone = self.zone_key(&entry.zone);
        if let Some(instance) = instance
            && let Some(host) = ProviderHost::of(&instance.ip)
        {
            let name_bytes = match &host {
                ProviderHost::Address(_) => 0,
                ProviderHost::Name(name) => name.len(),
            };
            let weight = (instance.weight * SRV_WEIGHT_SCALE).clamp(1.0, f64::from(u16::MAX));
            let endpoint = DnsEndpoint { host, port: instance.port, weight: weight as u16, zone };
            self.endpoints.offer(&self.hasher, endpoint, name_bytes);
        }
        let length = entry.value.len();
        if (1..=limits::DNS_TEXT_BYTES_MAX).contains(&length) {
            let text = (*entry.value).into();
            self.texts.offer(&self.hasher, DnsText { text, zone }, length);
        }
    }
}

/// Parses the address and the weight of a published value. Its metadata may be large.
fn parse_without_metadata(value: &str) -> Option<Instance> {
    let Some((address, query)) = value.split_once('?') else {
        return Instance::parse(value);
    };
    let mut short = format!("{address}?");
    let weights = query.split('&').filter(|pair| pair.starts_with("weight="));
    short.extend(weights.flat_map(|pair| [pair, "&"]));
    Instance::parse(&short)
}

impl ProviderHost {
    fn of(text: &str) -> Option<Self> {
        if let Ok(address) = text.parse::<IpAddr>() {
            return Some(Self::Address(address.to_canonical()));
        }
        // The root as an SRV target would declare the whole service unavailable.
        let name = Name::from_ascii(text).ok().filter(|name| !name.is_root())?;
        Some(Self::Name(encode_name(&name.to_lowercase()).into()))
    }
}

impl<T: Hash> Sample<T> {
    fn new(bytes_max: usize) -> Self {
        Self { items: BTreeMap::new(), bytes: 0, bytes_max }
    }

    /// The items, in an order that is random for each seed.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.items.values().map(|(item, _)| item)
    }

    fn offer(&mut self, hasher: &RandomState, item: T, text_bytes: usize) {
        let bytes = ITEM_BYTES + text_bytes;
        self.bytes += bytes;
        if let Some((_, replaced)) = self.items.insert(hasher.hash_one(&item), (item, bytes)) {
            self.bytes -= replaced;
        }
        while self.bytes > self.bytes_max
            && let Some((_, (_, dropped))) = self.items.pop_last()
        {
            self.bytes -= dropped;
        }
    }
}

/// Visits a JSON list and its array of providers, and adds each of them.
struct ListReader<'a>(&'a mut DnsProviders);

impl<'de> DeserializeSeed<'de> for ListReader<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ListReader<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of providers")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        while let Some(key) = list.next_key::<&str>()? {
            if key == "providers" {
                list.next_value_seed(ListReader(&mut *self.0))?;
            } else {
                list.next_value::<IgnoredAny>()?;
            }
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        while let Some(entry) = entries.next_element::<JsonProvider<'de>>()? {
            self.0.add(&entry);
        }
        Ok(())
    }
}
