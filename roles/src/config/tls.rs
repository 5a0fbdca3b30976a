//! `[tls]`: certificates, certificate authorities and the TLS mode of each port.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use rollcall_io::tls::{ClientFiles, Files, Trust};
use serde::{Serialize, Serializer};

use super::settings::Settings;

const FILE: &str = "must be the path of a file";
const DEMAND: &str = "must be \"off\", \"accept\" or \"require\"";

/// The keys of `[tls]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TlsConfig {
    /// The PEM file with this node's certificate chain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate: Option<PathBuf>,
    /// The PEM file with the private key of that certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<PathBuf>,
    /// The PEM file with the certificate authorities and revocation lists for node certificates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authority: Option<PathBuf>,
    /// The PEM file with the certificate authorities and revocation lists for client and operator certificates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_authority: Option<PathBuf>,
    /// Whether TLS clients may connect without a certificate although `client_authority` is set.
    pub lets_strangers_in: bool,
    /// The TLS mode of the Bolt port.
    pub bolt: Demand,
    /// The TLS mode of the session, meta and data HTTP ports.
    pub http: Demand,
    /// The TLS mode of the Nacos ports.
    pub nacos: Demand,
    /// The TLS mode between nodes.
    pub links: Demand,
}

/// The TLS mode of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Demand {
    /// Plaintext only.
    Off,
    /// TLS or plaintext.
    Accept,
    /// TLS only.
    Require,
}

impl TlsConfig {
    pub(super) fn read(settings: &mut Settings) -> Self {
        let section = "tls";
        let certificate: Option<PathBuf> = settings.parsed_if_said(section, "certificate", FILE);
        let authority: Option<PathBuf> = settings.parsed_if_said(section, "authority", FILE);
        let usual = |has_all| if has_all { Demand::Accept } else { Demand::Off };
        let is_shown = certificate.is_some();
        let is_known = is_shown && authority.is_some();
        let mut demand = |key, has_all| settings.parsed(section, key, usual(has_all), DEMAND);
        let [bolt, http, nacos] = ["bolt", "http", "nacos"].map(|key| demand(key, is_shown));
        let links = demand("links", is_known);
        let tls = Self {
            certificate,
            key: settings.parsed_if_said(section, "key", FILE),
            authority,
            client_authority: settings.parsed_if_said(section, "client_authority", FILE),
            lets_strangers_in: settings.parsed(
                section,
                "lets_strangers_in",
                false,
                "must be true or false",
            ),
            bolt,
            http,
            nacos,
            links,
        };
        tls.check(settings);
        tls
    }

    fn check(&self, settings: &mut Settings) {
        let wants = [self.bolt, self.http, self.nacos, self.links];
        let lacks = match (&self.certificate, &self.key) {
            (Some(_), None) => {
                Some("[tls] certificate is set without [tls] key: set the private key file")
            }
            (None, Some(_)) => {
                Some("[tls] key is set without [tls] certificate: set the certificate file")
            }
            (None, None) if wants.iter().any(|demand| *demand != Demand::Off) => Some(
                "TLS is enabled for a port without a certificate: set [tls] certificate and key (`rollcall tls init` creates both)",
            ),
            _ if self.links != Demand::Off && self.authority.is_none() => Some(
                "[tls] links is enabled without [tls] authority: set the CA file that verifies node certificates",
            ),
            _ => None,
        };
        if let Some(lacks) = lacks {
            settings.clash(lacks.to_owned());
        }
    }

    /// The files for TLS listeners, if a certificate and key are set.
    pub fn files(&self) -> Option<Files> {
        Some(Files {
            certificate: self.certificate.clone()?,
            key: self.key.clone()?,
            clients: self.client_authority.clone().map(|authority| ClientFiles {
                authority,
                lets_strangers_in: self.lets_strangers_in,
            }),
            nodes: self.authority.clone().filter(|_| self.links != Demand::Off),
        })
    }

    /// The TLS client settings: the authority that verifies nodes, and the certificate to present
    /// to them.
    pub fn trust(&self) -> Option<Trust> {
        let shown = self.certificate.clone().zip(self.key.clone());
        let authority = self.authority.clone()?;
        Some(Trust { authority, shown })
    }

    /// Whether a port in this mode requires a verified client certificate.
    pub(super) fn knows_who_comes(&self, demand: Demand) -> bool {
        let is_known = self.client_authority.is_some() && !self.lets_strangers_in;
        demand == Demand::Require && is_known
    }

    /// Describes who may connect to a port in this mode.
    pub(super) fn who(&self, demand: Demand) -> &'static str {
        match demand {
            _ if self.knows_who_comes(demand) => {
                "TLS with a client certificate signed by [tls] client_authority"
            }
            Demand::Off => "any client, plaintext",
            Demand::Accept => "any client, TLS or plaintext",
            Demand::Require => "any client, TLS only",
        }
    }
}

impl FromStr for Demand {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "off" => Ok(Self::Off),
            "accept" => Ok(Self::Accept),
            "require" => Ok(Self::Require),
            _ => Err(()),
        }
    }
}

impl fmt::Display for Demand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Off => "off",
            Self::Accept => "accept",
            Self::Require => "require",
        })
    }
}

impl Serialize for Demand {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
