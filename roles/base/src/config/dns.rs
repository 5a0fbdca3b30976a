//! `[dns]`: service discovery over DNS.

use std::net::IpAddr;
use std::str::FromStr;

use rollcall_protocol::dns::{Name, names};
use serde::{Serialize, Serializer};

use super::items;
use super::listen::{Listen, ListenOrOff};
use super::settings::RawSettings;

/// The keys of `[dns]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DnsConfig {
    /// The address for queries over UDP and TCP. It follows `[node] bind` only to a loopback address, because DNS has no authentication.
    pub listen: ListenOrOff,
    /// The domain of all service names.
    pub domain: Domain,
    /// The TTL of answers, in seconds.
    pub ttl_s: u32,
    /// The zones of DNS clients by network.
    pub zones: ZoneSetting,
    /// Whether a client gets only the providers in its own zone, as long as that zone has one.
    pub own_zone_only: bool,
    /// The maximum number of full UDP answers per second to one address from each core; 0 means no limit.
    pub answers_per_address_max: u32,
}

/// The DNS domain of service names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Domain(pub Name);

/// Networks and their zones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ZoneSetting(pub rollcall_protocol::dns::NetworkZones);

impl FromStr for Domain {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let mut name = Name::from_ascii(text).map_err(drop)?;
        name.set_fqdn(true);
        names::is_valid_domain(&name).then_some(Self(name)).ok_or(())
    }
}

impl Serialize for Domain {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let name = self.0.to_ascii();
        serializer.serialize_str(name.trim_end_matches('.'))
    }
}

impl FromStr for ZoneSetting {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let zones = rollcall_protocol::dns::NetworkZones::parse(items(text));
        zones.map(Self).ok_or(())
    }
}

impl Serialize for ZoneSetting {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.texts().map(|text| text.to_string()))
    }
}

impl DnsConfig {
    pub(super) fn read(settings: &mut RawSettings, bind: Option<IpAddr>) -> Self {
        // Nodes on one host each bind their own loopback address.
        let bind = bind.filter(|ip| ip.is_loopback());
        let at = ListenOrOff::At(Listen::default_at(bind, 9653));
        let must = "must be \"off\", or an address with a port, such as 127.0.0.1:9653";
        let domain = "must be a domain name, such as \"rollcall\"";
        let zones = "must be a list of network=zone entries, such as [\"10.1.0.0/16=east\"]";
        let yes_or_no = "must be true or false";
        Self {
            listen: settings.parsed("dns", "listen", at, must),
            domain: settings.parsed_if_set("dns", "domain", domain).unwrap_or_default(),
            ttl_s: settings.number("dns", "ttl_s", 0, 0..=60),
            zones: settings.parsed("dns", "zones", ZoneSetting::default(), zones),
            own_zone_only: settings.parsed("dns", "own_zone_only", false, yes_or_no),
            answers_per_address_max: settings.number(
                "dns",
                "answers_per_address_max",
                1_000,
                0..=1_000_000,
            ),
        }
    }
}

impl Default for Domain {
    fn default() -> Self {
        "rollcall".parse().expect("the constant is a valid DNS name")
    }
}
