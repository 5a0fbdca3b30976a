//! `[node]`: the identity and resources of this node.

use std::fmt;
use std::net::IpAddr;
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::str::FromStr;

use rollcall_cluster::link::Roles;
use rollcall_core::limits;
use rollcall_protocol::model::names::{DEFAULT_DATA_CENTER, DEFAULT_ZONE};
use serde::{Serialize, Serializer};

use super::advertise::Advertise;
use super::data_dir;
use super::settings::RawSettings;

/// The keys of `[node]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NodeConfig {
    /// The number of data-plane cores. More cores than CPUs are allowed, which is useful only in tests.
    pub cores: Cores,
    /// The I/O runtime of all threads.
    pub runtime: RuntimeSetting,
    /// The socket transport for client connections.
    pub transport: TransportSetting,
    /// The name of this node's data center, which every push carries.
    pub data_center: String,
    /// The zone of this node, and of registrations that name no zone.
    pub zone: String,
    /// The group of nodes that may fail together with this one. If it is empty, that is the zone.
    pub failure_domain: String,
    /// The address at which clients reach this node, if it differs from the address of their discovery request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advertise: Option<Advertise>,
    /// The default IP address for all listeners.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bind: Option<IpAddr>,
    /// The name of this node, if it differs from the host name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The roles of this node. A standalone node runs all three.
    #[serde(serialize_with = "as_text")]
    pub roles: Roles,
    /// Whether the node gives up the meta role unless `[cluster] meta` lists it.
    #[serde(skip)]
    pub has_auto_roles: bool,
    /// The directory for the journal and metadata.
    pub data_dir: PathBuf,
}

impl NodeConfig {
    pub(super) fn read(settings: &mut RawSettings) -> Self {
        let must = "must be a list of session, data and meta, or auto";
        let RolesSetting(roles) =
            settings.parsed("node", "roles", RolesSetting(Some(Roles::ALL)), must);
        let directory =
            settings.parsed_if_set::<NonEmptyPath>("node", "data_dir", "must be a path");
        let node = Self {
            cores: settings.parsed("node", "cores", Cores::All, "must be \"all\" or a number from 1 to 256"),
            runtime: settings.parsed("node", "runtime", RuntimeSetting::Auto, "must be auto, io_uring or epoll"),
            transport: settings.parsed("node", "transport", TransportSetting::Auto, "must be auto, ring or plain"),
            data_center: name(settings, "data_center", DEFAULT_DATA_CENTER),
            zone: name(settings, "zone", DEFAULT_ZONE),
            failure_domain: failure_domain(settings),
            advertise: settings.parsed_if_set(
                "node",
                "advertise",
                "must be a host or address that clients can reach, with or without a port, such as 10.0.0.5 or [2001:db8::5]:9600",
            ),
            bind: settings.parsed_if_set("node", "bind", "must be an IP address without a port, such as 10.0.0.5"),
            name: settings
                .parsed_if_set::<WireName>("node", "name", "must be a name of 1 to 1024 bytes without whitespace")
                .map(|name| name.0),
            roles: roles.unwrap_or(Roles::ALL),
            has_auto_roles: roles.is_none(),
            data_dir: data_dir::choose(settings, directory.map(|it| it.0)),
        };
        if node.runtime == RuntimeSetting::Epoll && node.transport == TransportSetting::Ring {
            let conflict = "[node] transport = ring needs io_uring, but [node] runtime = epoll: set one of them to auto";
            settings.conflict(conflict.to_owned());
        }
        node
    }
}

impl NodeConfig {
    /// The node's name, which defaults to the host name.
    pub fn name(&self) -> String {
        let host = || {
            let host = rustix::system::uname();
            host.nodename().to_string_lossy().into_owned()
        };
        self.name.clone().unwrap_or_else(host)
    }
}

/// A list of roles, or `None` for `auto`.
struct RolesSetting(Option<Roles>);

impl FromStr for RolesSetting {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "auto" => Ok(Self(None)),
            _ => text.parse().map(|roles| Self(Some(roles))).map_err(drop),
        }
    }
}

fn as_text<S: Serializer>(roles: &Roles, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(roles)
}

/// How many data-plane cores a node has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cores {
    /// One per CPU this process may use.
    All,
    /// A fixed number.
    Count(NonZeroU16),
}

impl FromStr for Cores {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "all" => Ok(Self::All),
            number => match number.parse::<NonZeroU16>() {
                Ok(count) if usize::from(count.get()) <= limits::CORES_MAX => {
                    Ok(Self::Count(count))
                }
                _ => Err(()),
            },
        }
    }
}

impl fmt::Display for Cores {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => f.write_str("all"),
            Self::Count(count) => fmt::Display::fmt(count, f),
        }
    }
}

impl Serialize for Cores {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::All => serializer.serialize_str("all"),
            Self::Count(count) => serializer.serialize_u16(count.get()),
        }
    }
}

/// The I/O runtime that a node uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RuntimeSetting {
    /// `io_uring` if the kernel allows it and the locked-memory limit is high enough, otherwise epoll.
    Auto,
    /// `io_uring`; the node refuses to start without it.
    IoUring,
    /// epoll; the node never uses `io_uring`.
    Epoll,
}

impl FromStr for RuntimeSetting {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "auto" => Ok(Self::Auto),
            "io_uring" => Ok(Self::IoUring),
            "epoll" => Ok(Self::Epoll),
            _ => Err(()),
        }
    }
}

/// The socket transport for client connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum TransportSetting {
    /// `Ring` if the kernel supports it, otherwise `Plain`.
    Auto,
    /// A private ring per core.
    Ring,
    /// The runtime's own streams.
    Plain,
}

impl FromStr for TransportSetting {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "auto" => Ok(Self::Auto),
            "ring" => Ok(Self::Ring),
            "plain" => Ok(Self::Plain),
            _ => Err(()),
        }
    }
}

/// A name that is valid in protocol messages.
pub(super) struct WireName(pub(super) String);

impl FromStr for WireName {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let fits = !text.is_empty() && text.len() <= rollcall_core::limits::NAME_BYTES_MAX;
        let plain = !text.contains(|c: char| c.is_whitespace() || c.is_control());
        if fits && plain { Ok(Self(text.to_owned())) } else { Err(()) }
    }
}

struct NonEmptyPath(PathBuf);

impl FromStr for NonEmptyPath {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        if text.is_empty() { Err(()) } else { Ok(Self(text.into())) }
    }
}

/// A name, or nothing.
struct DomainName(String);

impl FromStr for DomainName {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text.len() {
            0 => Ok(Self(String::new())),
            1..=255 => text.parse().map(|WireName(name)| Self(name)),
            _ => Err(()),
        }
    }
}

fn failure_domain(settings: &mut RawSettings) -> String {
    let must = "must be a name of at most 255 bytes without whitespace";
    let name = settings.parsed_if_set::<DomainName>("node", "failure_domain", must);
    name.map(|name| name.0).unwrap_or_default()
}

fn name(settings: &mut RawSettings, key: &'static str, default: &str) -> String {
    let must = "must be a name of 1 to 1024 bytes without whitespace";
    settings.parsed("node", key, WireName(default.to_owned()), must).0
}
