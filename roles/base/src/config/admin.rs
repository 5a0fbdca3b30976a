//! `[admin]`: access to the admin API.

use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;

use serde::Serialize;

use super::advertise::is_host_name;
use super::items;
use super::masked::MaskedString;
use super::secret::read_token;
use super::settings::RawSettings;

/// The keys of `[admin]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AdminConfig {
    /// The bearer token for admin changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<MaskedString>,
    /// The file from which the token was read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_file: Option<PathBuf>,
    /// Deprecated. If true, admin changes from any host and under any host name need no token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow_unauthenticated_admin: Option<bool>,
    /// Whether loopback connections may make admin changes without credentials, over HTTP and Bolt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trust_loopback: Option<bool>,
    /// The names accepted in the `Host` header, in addition to IP addresses, `localhost` and the advertised host.
    pub host_names: Vec<String>,
    /// The addresses that may send a Bolt `CancelAddressRequest`, in addition to trusted loopback.
    pub cancel_address_from: Vec<IpAddr>,
    /// Whose responses the admin API gives where those of the two SOFARegistry versions collide.
    pub sofaregistry_format: SofaFormat,
}

/// A version of SOFARegistry's operator API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum SofaFormat {
    /// SOFARegistry 5.4.2.
    #[serde(rename = "5.4.2")]
    V5,
    /// SOFARegistry 6.x.
    #[serde(rename = "6.x")]
    V6,
}

impl FromStr for SofaFormat {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "5.4.2" | "5" => Ok(Self::V5),
            "6.x" | "6" => Ok(Self::V6),
            _ => Err(()),
        }
    }
}

impl AdminConfig {
    /// Whether loopback is trusted while the registry has had no access key.
    pub fn trusts_loopback_without_keys(&self) -> bool {
        self.trust_loopback.unwrap_or(self.token.is_none())
    }

    pub(super) fn read(settings: &mut RawSettings) -> Self {
        let section = "admin";
        let addresses = "must be addresses without ports, such as [\"10.0.0.7\", \"2001:db8::7\"]";
        let (token, token_file) = read_token(settings);
        let names = "must be host names without ports, such as [\"registry.example\"]";
        Self {
            trust_loopback: settings.parsed_if_set(
                section,
                "trust_loopback",
                "must be true or false",
            ),
            token,
            token_file,
            allow_unauthenticated_admin: settings.parsed_if_set(
                section,
                "allow_unauthenticated_admin",
                "must be true or false",
            ),
            host_names: settings.parsed(section, "host_names", HostNames(Vec::new()), names).0,
            cancel_address_from: settings
                .parsed(section, "cancel_address_from", CancelAddresses(Vec::new()), addresses)
                .0,
            sofaregistry_format: settings.parsed(
                section,
                "sofaregistry_format",
                SofaFormat::V5,
                "must be \"5.4.2\" or \"6.x\"",
            ),
        }
    }
}

struct CancelAddresses(Vec<IpAddr>);

impl FromStr for CancelAddresses {
    type Err = std::net::AddrParseError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        items(text).map(str::parse).collect::<Result<_, _>>().map(Self)
    }
}

struct HostNames(Vec<String>);

impl FromStr for HostNames {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let name = |item: &str| is_host_name(item).then(|| item.to_ascii_lowercase());
        let names = items(text).map(|item| name(item).ok_or(()));
        names.collect::<Result<_, _>>().map(Self)
    }
}
