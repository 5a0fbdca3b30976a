//! `[tls]`: certificates, certificate authorities and the TLS mode of each port.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use rollcall_io::tls::{ClientFiles, IssuedCertificate, TlsClientFiles, TlsFiles};
use serde::{Serialize, Serializer};

use super::settings::RawSettings;

const MODE: &str = "must be \"off\", \"accept\" or \"require\"";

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
    #[serde(rename = "lets_strangers_in")]
    pub client_certificate_optional: bool,
    /// The TLS mode of the Bolt port.
    pub bolt: TlsMode,
    /// The TLS mode of the session, meta and data HTTP ports.
    pub http: TlsMode,
    /// The TLS mode of the Nacos ports.
    pub nacos: TlsMode,
    /// The TLS mode between nodes.
    pub links: TlsMode,
}

/// The TLS mode of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsMode {
    /// Plaintext only.
    Off,
    /// TLS or plaintext.
    Accept,
    /// TLS only.
    Require,
}

impl TlsConfig {
    pub(super) fn read(settings: &mut RawSettings) -> Self {
        let section = "tls";
        let files = ["certificate", "key", "authority", "client_authority"];
        let [certificate, key, authority, client_authority] =
            files.map(|key| settings.path(section, key).map(|(_, path)| path));
        let usual = |has_all| {
            if has_all { TlsMode::Accept } else { TlsMode::Off }
        };
        let has_certificate = certificate.is_some();
        let has_authority = has_certificate && authority.is_some();
        let mut mode = |key, has_all| settings.parsed(section, key, usual(has_all), MODE);
        let [bolt, http, nacos] = ["bolt", "http", "nacos"].map(|key| mode(key, has_certificate));
        let links = mode("links", has_authority);
        let tls = Self {
            certificate,
            key,
            authority,
            client_authority,
            client_certificate_optional: settings.parsed(
                section,
                "client_certificate_optional",
                false,
                "must be true or false",
            ),
            bolt,
            http,
            nacos,
            links,
        };
        // The file of a node may lack the key, which a command does not need.
        if !settings.is_for_command {
            tls.check(settings);
        }
        tls
    }

    fn check(&self, settings: &mut RawSettings) {
        let wants = [self.bolt, self.http, self.nacos, self.links];
        let lacks = match (&self.certificate, &self.key) {
            (Some(_), None) => {
                Some("[tls] certificate is set without [tls] key: set the private key file")
            }
            (None, Some(_)) => {
                Some("[tls] key is set without [tls] certificate: set the certificate file")
            }
            (None, None) if wants.iter().any(|mode| *mode != TlsMode::Off) => Some(
                "TLS is enabled for a port without a certificate: set [tls] certificate and key (`rollcall tls init` creates both)",
            ),
            _ if self.links != TlsMode::Off && self.authority.is_none() => Some(
                "[tls] links is enabled without [tls] authority: set the CA file that verifies node certificates",
            ),
            _ => None,
        };
        if let Some(lacks) = lacks {
            settings.conflict(lacks.to_owned());
        }
    }

    /// The files for TLS listeners, if a certificate and key are set.
    pub fn files(&self) -> Option<TlsFiles> {
        Some(TlsFiles {
            certificate: self.certificate.clone()?,
            key: self.key.clone()?,
            clients: self.client_authority.clone().map(|authority| ClientFiles {
                authority,
                allows_anonymous: self.client_certificate_optional,
            }),
            nodes: self.authority.clone().filter(|_| self.links != TlsMode::Off),
        })
    }

    /// The TLS client settings: the authority that verifies nodes, and the certificate to present
    /// to them.
    pub fn trust(&self) -> Option<TlsClientFiles> {
        let identity = self.certificate.clone().zip(self.key.clone());
        let authority = self.authority.clone()?;
        Some(TlsClientFiles { authority, identity })
    }

    /// Like [`Self::trust`], for a command. The HTTP ports refuse a node's certificate, so with a
    /// node's settings it presents `client.pem` from the directory of `client_authority`.
    pub(crate) fn trust_of_command(&self) -> Option<TlsClientFiles> {
        let mut trust = self.trust()?;
        let certificate =
            self.certificate.as_deref().and_then(|it| IssuedCertificate::read(it).ok());
        let is_node = certificate.is_some_and(|it| &*it.subject.role == "node");
        if let Some(authority) = &self.client_authority
            && (is_node || trust.identity.is_none())
        {
            let [certificate, key] =
                ["client.pem", "client.key"].map(|it| authority.with_file_name(it));
            if self.client_certificate_optional {
                trust.identity = None;
            } else if certificate.exists() {
                trust.identity = Some((certificate, key));
            }
        }
        Some(trust)
    }

    /// Whether a port in this mode requires a verified client certificate.
    pub(super) fn requires_client_certificate(&self, mode: TlsMode) -> bool {
        let verifies_clients = self.client_authority.is_some() && !self.client_certificate_optional;
        mode == TlsMode::Require && verifies_clients
    }

    /// Describes who may connect to a port in this mode.
    pub(super) fn describe_access(&self, mode: TlsMode) -> &'static str {
        match mode {
            _ if self.requires_client_certificate(mode) => {
                "TLS with a client certificate signed by [tls] client_authority"
            }
            TlsMode::Off => "any client, plaintext",
            TlsMode::Accept => "any client, TLS or plaintext",
            TlsMode::Require => "any client, TLS only",
        }
    }
}

impl FromStr for TlsMode {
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

impl fmt::Display for TlsMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Off => "off",
            Self::Accept => "accept",
            Self::Require => "require",
        })
    }
}

impl Serialize for TlsMode {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
