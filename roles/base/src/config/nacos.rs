//! `[nacos]`: listeners and options for Nacos clients.

use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use rollcall_core::limits;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::nacos::{ContextPath, Visibility};
use serde::Serialize;

use super::items;
use super::listen::{Listen, ListenOrOff};
use super::network_list::NetworkList;
use super::settings::RawSettings;

const YES_OR_NO: &str = "must be true or false";
/// What SDKs add to the port of their server address.
const GRPC_PORT_OFFSET: u16 = 1_000;

/// The keys of `[nacos]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NacosConfig {
    /// The address for Nacos HTTP clients.
    pub http: ListenOrOff,
    /// The address for Nacos gRPC clients, which expect the HTTP port plus 1000.
    pub grpc: ListenOrOff,
    /// The path under which the Nacos HTTP API is served.
    pub context_path: ContextPath,
    /// Whether registrations are refused for the names and timers that Nacos refuses.
    /// `None` leaves that to the registry: not while it is on the legacy scale of `lastRefTime`.
    pub check_names: Option<bool>,
    /// Whether long lists in pushes and subscribe responses are compressed for the gRPC clients that accept gzip.
    pub compress_pushes: bool,
    /// Whether Nacos and SOFARegistry clients see each other's providers.
    pub shares_services: bool,
    /// Whether config entries may be changed through this node.
    pub config_api: bool,
    /// How long earlier versions of config entries are kept.
    pub config_history_days: u64,
    /// The disk space for those versions; 0 keeps none.
    pub config_history_bytes_max: u64,
    /// Whether Nacos cluster names and SOFARegistry zones map to each other.
    pub clusters_are_zones: bool,
    /// The clients whose requests are all logged.
    pub traced: TracedAddresses,
    /// The networks to which health probes are restricted.
    pub probe_networks: NetworkList,
}

/// A list of IP addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct TracedAddresses(pub Vec<IpAddr>);

impl FromStr for TracedAddresses {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let addresses = items(text).map(|it| it.parse().map(|ip: IpAddr| ip.to_canonical()));
        addresses.collect::<Result<_, _>>().map(Self).map_err(drop)
    }
}

impl NacosConfig {
    /// Whether either port is on.
    pub fn is_enabled(&self) -> bool {
        [&self.http, &self.grpc].iter().any(|it| matches!(it, ListenOrOff::At(_)))
    }

    /// How Nacos and SOFARegistry clients see each other's providers.
    pub fn visibility(&self) -> Visibility {
        Visibility {
            is_isolated: !self.shares_services,
            clusters_are_zones: self.clusters_are_zones,
        }
    }

    /// Warns if SDKs that are given the HTTP address do not reach the gRPC port.
    pub(super) fn misplaced_grpc_warning(&self) -> Option<Message> {
        let (ListenOrOff::At(http), ListenOrOff::At(grpc)) = (self.http, self.grpc) else {
            return None;
        };
        if http.port() == 0 || grpc.port() == 0 {
            return None;
        }
        let expected = http.port().checked_add(GRPC_PORT_OFFSET).map(|port| match http {
            Listen::Localhost(_) => Listen::Localhost(port),
            Listen::At(address) => Listen::At(SocketAddr::new(address.ip(), port)),
        });
        let is_hidden = grpc.is_loopback() && !http.is_loopback();
        let advice = match expected {
            Some(expected) if expected.overlaps(grpc) && !is_hidden => return None,
            Some(expected) => {
                message!("grpc_advice", "set grpc to {address}", address = expected.to_string())
            }
            None => message!(
                "http_port_advice",
                "set http to a port up to {port}",
                port = u16::MAX - GRPC_PORT_OFFSET
            ),
        };
        Some(message!(
            "grpc_misplaced",
            "[nacos] grpc = {grpc} is not where Nacos SDKs look for it: they use the host of [nacos] http = {http} and its port plus {offset}; {advice}",
            advice,
            grpc = grpc.to_string(),
            http = http.to_string(),
            offset = GRPC_PORT_OFFSET
        ))
    }

    pub(super) fn read(settings: &mut RawSettings, bind: Option<IpAddr>) -> Self {
        let at = |port| ListenOrOff::At(Listen::default_at(bind, port));
        let must = "must be \"off\", or an address with a port, such as 127.0.0.1:9848";
        Self {
            http: settings.parsed("nacos", "http", at(8848), must),
            grpc: settings.parsed("nacos", "grpc", at(9848), must),
            context_path: settings.parsed(
                "nacos",
                "context_path",
                ContextPath::default(),
                "must be \"/\", or a path outside /v1 such as \"/nacos\"",
            ),
            check_names: settings.parsed_if_set("nacos", "check_names", YES_OR_NO),
            compress_pushes: settings.parsed("nacos", "compress_pushes", true, YES_OR_NO),
            shares_services: settings.parsed("nacos", "shares_services", true, YES_OR_NO),
            config_api: settings.parsed("nacos", "config_api", true, YES_OR_NO),
            config_history_days: settings.number(
                "nacos",
                "config_history_days",
                limits::CONFIG_HISTORY_DAYS_DEFAULT,
                1..=3_650,
            ),
            config_history_bytes_max: settings.number(
                "nacos",
                "config_history_bytes_max",
                limits::CONFIG_HISTORY_BYTES_DEFAULT,
                0..=4 << 30,
            ),
            clusters_are_zones: settings.parsed("nacos", "clusters_are_zones", false, YES_OR_NO),
            traced: settings.parsed(
                "nacos",
                "traced",
                TracedAddresses::default(),
                "must be a list of addresses, such as [\"10.0.0.7\"]",
            ),
            probe_networks: settings.parsed(
                "nacos",
                "probe_networks",
                NetworkList::default(),
                "must be a list of networks, such as [\"10.0.0.0/8\"]",
            ),
        }
    }
}
