//! `[access]`: the listeners that allow unauthenticated access from other hosts.

use std::fmt;
use std::str::FromStr;

use hyper::header::HeaderName;
use serde::{Serialize, Serializer};

use super::first_user::FirstUser;
use super::items;
use super::network_list::NetworkList;
use super::settings::RawSettings;

/// The keys of `[access]`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct AccessConfig {
    /// The listeners that allow unauthenticated remote access. A list without Bolt and Nacos requires a key from every client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub open: Option<OpenPorts>,
    /// The proxies that may name the address of their clients.
    pub trusted_proxies: NetworkList,
    /// The header in which those proxies name the console's user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub console_user_header: Option<UserHeader>,
    /// The user to create. It also requires a key from every client.
    #[serde(flatten)]
    pub first_user: Option<FirstUser>,
}

/// A kind of listener that `[access] open` can name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// The port for SOFARegistry clients.
    Bolt,
    /// The ports for Nacos clients.
    Nacos,
    /// The admin ports of all roles.
    Http,
    /// The port for other nodes.
    Links,
    Dns,
}

/// The value of `[access] open`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpenPorts(Vec<Port>);

/// The value of `[access] console_user_header`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserHeader(pub HeaderName);

impl AccessConfig {
    pub(super) fn read(settings: &mut RawSettings) -> Self {
        let must = "must be a list of \"bolt\", \"nacos\", \"http\", \"links\" and \"dns\", or an empty list";
        let networks =
            "must be a list of IP addresses and networks, such as [\"10.0.0.7\", \"10.1.0.0/24\"]";
        let open = settings.parsed_if_set("access", "open", must);
        let first_user = FirstUser::read(settings);
        let trusted_proxies =
            settings.parsed("access", "trusted_proxies", NetworkList::default(), networks);
        let header = "must be the name of an HTTP header, such as \"X-Remote-User\"";
        let console_user_header = settings.parsed_if_set("access", "console_user_header", header);
        if console_user_header.is_some() && trusted_proxies.0.is_empty() {
            let problem = "[access] console_user_header needs the address of its proxy in [access] trusted_proxies";
            settings.conflict(problem.to_owned());
        }
        Self {
            open: open.or_else(|| first_user.is_some().then(OpenPorts::default)),
            first_user,
            trusted_proxies,
            console_user_header,
        }
    }

    /// Whether `open` includes this port.
    pub fn is_open(&self, port: Port) -> bool {
        self.open.as_ref().is_some_and(|open| open.0.contains(&port))
    }

    /// Whether clients need an access key even while none exists.
    pub fn requires_keys(&self) -> bool {
        let is_open = [Port::Bolt, Port::Nacos].map(|port| self.is_open(port));
        self.first_user.is_some() || self.open.is_some() && is_open == [false; 2]
    }
}

impl Port {
    const ALL: [Self; 5] = [Self::Bolt, Self::Nacos, Self::Http, Self::Links, Self::Dns];

    fn as_str(self) -> &'static str {
        match self {
            Self::Bolt => "bolt",
            Self::Nacos => "nacos",
            Self::Http => "http",
            Self::Links => "links",
            Self::Dns => "dns",
        }
    }
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for OpenPorts {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let port = |item: &str| Port::ALL.into_iter().find(|port| port.as_str() == item);
        let ports = items(text).map(|item| port(item).ok_or(()));
        ports.collect::<Result<_, _>>().map(Self)
    }
}

impl FromStr for UserHeader {
    type Err = hyper::header::InvalidHeaderName;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self)
    }
}

impl Serialize for UserHeader {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.0.as_str())
    }
}

impl Serialize for OpenPorts {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(|port| port.as_str()))
    }
}
