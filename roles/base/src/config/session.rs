//! `[session]`: the role that holds client connections.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::str::FromStr;
use std::time::Duration;

use rollcall_core::limits;
use serde::{Serialize, Serializer};

use super::listen::Listen;
use super::settings::RawSettings;
use super::{ADDRESS, as_millis, items};

/// The default Bolt port.
pub const CLIENT_PORT: u16 = 9600;
/// The default session HTTP port, which serves discovery.
pub(super) const DISCOVERY_PORT: u16 = 9603;

/// The keys of `[session]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SessionConfig {
    /// The address for Bolt clients.
    pub listen: Listen,
    /// The HTTP address for discovery, the `/v1` API, health checks, metrics and the admin API.
    pub http: Listen,
    /// The idle time after which a connection is closed.
    #[serde(rename = "idle_close_ms", serialize_with = "as_millis")]
    pub idle_close: Duration,
    /// The maximum number of client connections on this node.
    pub connections_max: u32,
    /// How many client sockets and links the limit of open files allows, once the host has been checked.
    #[serde(skip)]
    pub sockets_max: u32,
    /// The maximum number of connections from one non-loopback address; 0 means no limit.
    pub connections_per_ip_max: u32,
    /// The maximum number of Nacos connections of one application; 0 means no limit.
    pub connections_per_app_max: u32,
    /// Limits for individual addresses and applications, which override the two limits above.
    #[serde(rename = "connections_max_of")]
    pub connection_limits: ConnectionLimitOverrides,
    /// The time over which a stopping node disconnects its clients.
    #[serde(rename = "drain_ms", serialize_with = "as_millis")]
    pub drain: Duration,
    /// How long this node must have more clients than its peers before it asks some to move; zero disables balancing.
    #[serde(rename = "balance_after_ms", serialize_with = "as_millis")]
    pub balance_after: Duration,
    /// How long publishers stay listed after this node itself closed their connection, or after their
    /// session node left the cluster.
    #[serde(rename = "grace_ms", serialize_with = "as_millis")]
    pub grace: Duration,
    /// The memory budget for registrations and lists; 0 derives it from the available memory.
    pub published_bytes_max: u64,
    /// The minimum time between two pushes of one service.
    #[serde(rename = "push_floor_ms", serialize_with = "as_millis")]
    pub push_floor: Duration,
    /// The minimum time between two pushes of a long list.
    #[serde(rename = "push_pacing_ms", serialize_with = "as_millis")]
    pub push_pacing: Duration,
    /// The maximum size of one service's list in a push.
    pub list_bytes_max: u32,
}

impl SessionConfig {
    pub(super) fn read(settings: &mut RawSettings, bind: Option<IpAddr>) -> Self {
        let section = "session";
        Self {
            listen: settings.parsed(
                section,
                "listen",
                Listen::default_at(bind, CLIENT_PORT),
                ADDRESS,
            ),
            http: settings.parsed(
                section,
                "http",
                Listen::default_at(bind, DISCOVERY_PORT),
                ADDRESS,
            ),
            idle_close: settings.millis(
                section,
                "idle_close_ms",
                limits::IDLE_CLOSE,
                1_000..=86_400_000,
            ),
            connections_max: settings.number(section, "connections_max", 100_000, 1..=10_000_000),
            sockets_max: u32::MAX,
            connections_per_ip_max: settings.number(
                section,
                "connections_per_ip_max",
                0,
                0..=10_000_000,
            ),
            connections_per_app_max: settings.number(
                section,
                "connections_per_app_max",
                0,
                0..=10_000_000,
            ),
            connection_limits: settings.parsed(
                section,
                "connection_limits",
                ConnectionLimitOverrides::default(),
                "must be a list of name=limit entries, such as [\"10.0.0.7=100\", \"shop=20\"]",
            ),
            drain: settings.millis(section, "drain_ms", Duration::from_secs(5), 0..=600_000),
            balance_after: settings.millis(
                section,
                "balance_after_ms",
                Duration::from_secs(30),
                0..=3_600_000,
            ),
            grace: settings.millis(section, "grace_ms", Duration::from_secs(15), 0..=600_000),
            published_bytes_max: settings.number(section, "published_bytes_max", 0, 0..=1 << 50),
            push_floor: settings.millis(section, "push_floor_ms", Duration::ZERO, 0..=60_000),
            push_pacing: settings.millis(
                section,
                "push_pacing_ms",
                limits::PUSH_PACING,
                0..=60_000,
            ),
            list_bytes_max: settings.number(
                section,
                "list_bytes_max",
                limits::LIST_BYTES_DEFAULT as u32,
                1 << 16..=limits::LIST_BYTES_CONFIGURABLE_MAX as u32,
            ),
        }
    }
}

/// Connection limits for individual addresses and applications.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConnectionLimitOverrides(pub BTreeMap<Box<str>, usize>);

impl FromStr for ConnectionLimitOverrides {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let entries = items(text).map(|entry| {
            let (name, limit) = entry.rsplit_once('=')?;
            Some((name.trim().into(), limit.trim().parse().ok()?))
        });
        entries.collect::<Option<_>>().map(Self).ok_or(())
    }
}

impl Serialize for ConnectionLimitOverrides {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let entries = self.0.iter();
        serializer.collect_seq(entries.map(|(name, limit)| format!("{name}={limit}")))
    }
}
