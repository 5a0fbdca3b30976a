//! Server-side TLS: the node's certificate, the verification of clients, and each port's
//! requirements.
//!
//! The files can be reloaded while the node runs. A reload ends the open connections whose certificate it
//! revokes or no longer trusts, and affects no others.

mod authority;
mod client;
mod client_revocations;
mod credentials;
mod file_watch;
mod peer;
mod revoked_names;
mod session;
mod shared_secret;
mod trust;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_rustls::TlsAcceptor;
use rollcall_protocol::encoding::pem;
use rustls::ServerConfig;
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::{self, kx_group};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use trust::PeerRole;

pub(crate) use authority::Distrust;
pub(crate) use client::ServerTrust;
pub use client::{BlockingTlsStream, TlsClientFiles};
pub use client_revocations::{ClientRevocations, RevokedClients};
pub use credentials::TlsCredentials;
pub use file_watch::{FileStamp, poll_files};
pub(crate) use peer::CertificateNames;
pub use peer::LinkTls;
pub use revoked_names::RevokedName;
pub(crate) use session::{TlsBuffers, TlsSession, TlsSessionError};
pub(crate) use shared_secret::SecretTls;
pub(crate) use trust::{PeerTrust, TrustCheck, TrustListener, TrustWatch};

/// The first byte of a TLS handshake. No other supported protocol starts with it.
pub(crate) const FIRST_BYTE: u8 = 0x16;

/// The TLS files of a node, in PEM format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The node's certificate, followed by any intermediates.
    pub certificate: PathBuf,
    /// The certificate's private key.
    pub key: PathBuf,
    /// How to verify clients, if at all.
    pub clients: Option<ClientFiles>,
    /// The certificate authorities for nodes, and their revocation lists.
    pub nodes: Option<PathBuf>,
}

impl TlsFiles {
    /// The stamp of each file, if available.
    pub fn stamps(&self) -> Vec<Option<FileStamp>> {
        let Self { certificate, key, clients, nodes } = self;
        let authority = clients.as_ref().map(|clients| &clients.authority);
        let files = [certificate, key].into_iter().chain(authority).chain(nodes);
        files.map(|file| FileStamp::of(file)).collect()
    }
}

/// How client certificates are verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientFiles {
    /// The certificate authorities for clients, and their revocation lists.
    pub authority: PathBuf,
    /// Whether a client without a certificate is accepted.
    pub allows_anonymous: bool,
}

/// Why a TLS file cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{file}: {why}")]
pub struct TlsFileError {
    file: PathBuf,
    why: String,
}

/// The protocol inside TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlpnProtocol {
    /// Bolt, which has no ALPN name.
    Bolt,
    /// HTTP/2, as gRPC needs it.
    Grpc,
    /// HTTP/1.1.
    Http,
}

impl AlpnProtocol {
    /// The ALPN names offered. A client that sends none is served too.
    fn names(self) -> Vec<Vec<u8>> {
        match self {
            Self::Bolt => Vec::new(),
            Self::Grpc => vec![b"h2".to_vec()],
            Self::Http => vec![b"http/1.1".to_vec()],
        }
    }
}

/// The key exchanges that clients offer first. P-384 is omitted: all clients support it but none
/// sends a key share for it. It would be preferred regardless of the order here, at the cost of an
/// extra round trip and ten times the work.
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider {
        kx_groups: vec![kx_group::X25519MLKEM768, kx_group::X25519, kx_group::SECP256R1],
        ..aws_lc_rs::default_provider()
    })
}

fn read(file: &Path) -> Result<Vec<u8>, TlsFileError> {
    std::fs::read(file).map_err(|error| file_error(file, format!("cannot be read: {error}")))
}

/// All sections of one kind in a PEM file.
fn sections<T: PemObject>(file: &Path) -> Result<Vec<T>, TlsFileError> {
    let text = pem::text(&read(file)?).map_err(|why| file_error(file, why))?;
    let found: Result<_, _> = T::pem_slice_iter(text.as_bytes()).collect();
    found.map_err(|error| file_error(file, error))
}

/// Reads the private key of `chain`, which is the content of the file `certificate`.
fn private_key(
    file: &Path,
    certificate: &Path,
    chain: &[CertificateDer<'static>],
) -> Result<PrivateKeyDer<'static>, TlsFileError> {
    let text = pem::text(&read(file)?).map_err(|why| file_error(file, why))?;
    let key = PrivateKeyDer::from_pem_slice(text.as_bytes())
        .map_err(|error| file_error(file, format!("{} ({error})", pem::NO_KEY)))?;
    match CertifiedKey::from_der(chain.to_vec(), key.clone_key(), &provider()) {
        Ok(_) => Ok(key),
        Err(rustls::Error::InconsistentKeys(_)) => {
            let why =
                format!("is not the key of the first certificate in {}", certificate.display());
            Err(file_error(file, why))
        }
        Err(error) => Err(file_error(file, error)),
    }
}

fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, TlsFileError> {
    let found = sections(file)?;
    if found.is_empty() { Err(file_error(file, pem::NO_CERTIFICATE)) } else { Ok(found) }
}

/// When a certificate expires, in Unix milliseconds.
fn expiry_of(file: &Path, certificate: &CertificateDer<'_>) -> Result<u64, TlsFileError> {
    let parsed = x509_parser::parse_x509_certificate(certificate);
    let (_, parsed) = parsed.map_err(|error| file_error(file, error))?;
    let seconds = parsed.validity().not_after.timestamp();
    Ok(u64::try_from(seconds).unwrap_or_default() * 1000)
}

/// The subject of a verified client certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerCertificate {
    /// The common name.
    pub name: Box<str>,
    /// The organizational unit, which `rollcall tls` makes `client` or `operator`.
    pub role: Box<str>,
}

impl PeerCertificate {
    /// Parses the subject of the first certificate.
    pub(crate) fn of(certificates: Option<&[CertificateDer<'_>]>) -> Option<Self> {
        let (_, parsed) = x509_parser::parse_x509_certificate(certificates?.first()?).ok()?;
        let subject = parsed.subject();
        let text = |it: Option<&x509_parser::x509::AttributeTypeAndValue<'_>>| {
            Box::from(it.and_then(|it| it.as_str().ok()).unwrap_or_default())
        };
        Some(Self {
            name: text(subject.iter_common_name().next()),
            role: text(subject.iter_organizational_unit().next()),
        })
    }
}

/// The organization in the subject of a file's first certificate.
pub fn organization(file: &Path) -> Result<String, TlsFileError> {
    let certificates = certificates(file)?;
    let parsed = x509_parser::parse_x509_certificate(&certificates[0]);
    let (_, parsed) = parsed.map_err(|error| file_error(file, error))?;
    let mut named = parsed.subject().iter_organization();
    let name = named
        .next()
        .and_then(|name| name.as_str().ok())
        .ok_or_else(|| file_error(file, "has no organization (O) in its subject"))?;
    Ok(name.to_owned())
}

/// What a revocation needs to know about a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuedCertificate {
    /// The serial number, by which a revocation list names the certificate.
    pub serial: Vec<u8>,
    /// The start of its validity, in Unix seconds.
    pub not_before_s: i64,
    pub subject: PeerCertificate,
}

impl IssuedCertificate {
    /// Reads a file's first certificate.
    pub fn read(file: &Path) -> Result<Self, TlsFileError> {
        let certificates = certificates(file)?;
        let parsed = x509_parser::parse_x509_certificate(&certificates[0]);
        let (_, parsed) = parsed.map_err(|error| file_error(file, error))?;
        let subject = PeerCertificate::of(Some(&certificates));
        Ok(Self {
            serial: parsed.raw_serial().to_vec(),
            not_before_s: parsed.validity().not_before.timestamp(),
            subject: subject.ok_or_else(|| file_error(file, "has no subject"))?,
        })
    }
}

fn file_error(file: &Path, why: impl fmt::Display) -> TlsFileError {
    TlsFileError { file: file.to_owned(), why: why.to_string() }
}

/// The TLS settings of a client port.
#[derive(Clone, Debug)]
pub struct PortTls {
    /// The node's certificate, and how clients are verified.
    pub credentials: Arc<TlsCredentials>,
    pub protocol: AlpnProtocol,
    /// Whether plaintext clients are refused.
    pub is_required: bool,
}

impl PortTls {
    /// Creates the session for a new client.
    pub(crate) fn new_session(&self) -> Option<TlsSession> {
        let trust = self.trust_check();
        Some(TlsSession::new(self.config())?.with_trust(trust))
    }

    /// Starts following the trust in a client. Call it before [`Self::acceptor`].
    pub(crate) fn trust_check(&self) -> TrustCheck {
        TrustCheck::new(&self.credentials, PeerRole::Client)
    }

    /// An acceptor for async streams.
    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        TlsAcceptor::from(self.config())
    }

    fn config(&self) -> Arc<ServerConfig> {
        let current = self.credentials.current();
        let [bolt, grpc, http] = &current.configs;
        Arc::clone(match self.protocol {
            AlpnProtocol::Bolt => bolt,
            AlpnProtocol::Grpc => grpc,
            AlpnProtocol::Http => http,
        })
    }
}
