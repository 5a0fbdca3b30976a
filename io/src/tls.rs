//! Server-side TLS: the node's certificate, the verification of clients, and each port's
//! requirements.
//!
//! The files can be reloaded while the node runs. A reload affects only new connections.

mod client;
mod peer;
mod revoked_names;
mod session;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::SystemTime;

use futures_rustls::TlsAcceptor;
use peer::PeerTlsConfigs;
use revoked_names::{RevokedNames, RevokingVerifier};
use rollcall_protocol::encoding::pem;
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::{self, kx_group};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::CertifiedKey;
use rustls::{RootCertStore, ServerConfig, version};

pub use client::{BlockingTlsStream, TlsClientFiles};
pub(crate) use peer::CertificateNames;
pub use peer::LinkTls;
pub use revoked_names::RevokedName;
pub(crate) use session::{TlsBuffers, TlsSession, TlsSessionError};

/// The first byte of a TLS handshake. No other supported protocol starts with it.
pub(crate) const FIRST_BYTE: u8 = 0x16;

/// Session tickets issued per handshake. Each costs a record.
const TICKETS: usize = 1;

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

/// A node's certificate and trusted authorities, as last read from its files.
#[derive(Debug)]
pub struct TlsCredentials {
    files: TlsFiles,
    current: RwLock<LoadedTls>,
}

#[derive(Clone, Debug)]
struct LoadedTls {
    /// One for each [`AlpnProtocol`].
    configs: [Arc<ServerConfig>; 3],
    /// The configuration for peer links, if there is an authority for nodes.
    peer: Option<PeerTlsConfigs>,
    expires_ms: u64,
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

impl TlsCredentials {
    /// Reads the files.
    pub fn read(files: TlsFiles) -> Result<Arc<Self>, TlsFileError> {
        let current = RwLock::new(LoadedTls::read(&files)?);
        Ok(Arc::new(Self { files, current }))
    }

    /// Reloads the files. If any is invalid, the current configuration stays.
    pub fn reload(&self) -> Result<(), TlsFileError> {
        let current = LoadedTls::read(&self.files)?;
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = current;
        Ok(())
    }

    /// The modification time of each file, if available. A replaced file may have an earlier time
    /// than before.
    pub fn modified_at(&self) -> Vec<Option<SystemTime>> {
        let TlsFiles { certificate, key, clients, nodes } = &self.files;
        let authority = clients.as_ref().map(|clients| &clients.authority);
        let files = [certificate, key].into_iter().chain(authority).chain(nodes);
        let written = files.map(|file| std::fs::metadata(file).ok()?.modified().ok());
        written.collect()
    }

    /// When the node's certificate expires, in Unix milliseconds.
    pub fn expires_ms(&self) -> u64 {
        self.current().expires_ms
    }

    fn current(&self) -> LoadedTls {
        let current = self.current.read();
        current.unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl LoadedTls {
    fn read(files: &TlsFiles) -> Result<Self, TlsFileError> {
        let provider = provider();
        let chain = certificates(&files.certificate)?;
        let expires_ms = expiry_of(&files.certificate, &chain[0])?;
        let key = private_key(&files.key, &files.certificate, &chain)?;
        let verifier = match &files.clients {
            Some(clients) => verifier(&clients.authority, clients.allows_anonymous, &provider)?,
            None => WebPkiClientVerifier::no_client_auth(),
        };
        let nodes = files.nodes.as_deref();
        let peer =
            nodes.map(|authority| PeerTlsConfigs::read(authority, &chain, &key)).transpose()?;
        let builder = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&version::TLS13, &version::TLS12])
            .expect("the crypto provider supports TLS 1.2 and 1.3");
        let config = builder.with_client_cert_verifier(verifier);
        let mut config =
            config.with_single_cert(chain, key).map_err(|error| file_error(&files.key, error))?;
        config.send_tls13_tickets = TICKETS;
        // Each reload creates new ticket keys, so a client accepted under the old files must
        // present its certificate again.
        let ticketer = aws_lc_rs::Ticketer::new();
        config.ticketer = ticketer.map_err(|error| file_error(&files.key, error))?;
        let configs =
            [AlpnProtocol::Bolt, AlpnProtocol::Grpc, AlpnProtocol::Http].map(|protocol| {
                let mut config = config.clone();
                config.alpn_protocols = protocol.names();
                Arc::new(config)
            });
        Ok(Self { configs, peer, expires_ms })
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
    let text = pem::normalize(&read(file)?).map_err(|why| file_error(file, why))?;
    let found: Result<_, _> = T::pem_slice_iter(text.as_bytes()).collect();
    found.map_err(|error| file_error(file, error))
}

/// Reads the private key of `chain`, which is the content of the file `certificate`.
fn private_key(
    file: &Path,
    certificate: &Path,
    chain: &[CertificateDer<'static>],
) -> Result<PrivateKeyDer<'static>, TlsFileError> {
    let text = pem::normalize_key(&read(file)?).map_err(|why| file_error(file, why))?;
    let key =
        PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| file_error(file, error))?;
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
    if found.is_empty() { Err(file_error(file, "holds no certificate")) } else { Ok(found) }
}

/// Certificate authorities and their revocation lists.
type Authorities = (Arc<RootCertStore>, Vec<CertificateRevocationListDer<'static>>);

fn authorities(file: &Path) -> Result<Authorities, TlsFileError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(file)? {
        let added = roots.add(certificate);
        added.map_err(|error| file_error(file, error))?;
    }
    Ok((Arc::new(roots), sections(file)?))
}

fn verifier(
    file: &Path,
    allows_anonymous: bool,
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<dyn ClientCertVerifier>, TlsFileError> {
    let (roots, revoked) = authorities(file)?;
    let names = RevokedNames::read(file, &revoked)?;
    let builder = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(provider))
        .with_crls(revoked)
        .only_check_end_entity_revocation()
        // An authority that has revoked nothing needs no list.
        .allow_unknown_revocation_status();
    let builder = if allows_anonymous { builder.allow_unauthenticated() } else { builder };
    let signed = builder.build().map_err(|error| file_error(file, error))?;
    Ok(Arc::new(RevokingVerifier { signed, names }))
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
        TlsSession::new(self.config())
    }

    /// An acceptor for async streams.
    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        TlsAcceptor::from(self.config())
    }

    fn config(&self) -> Arc<ServerConfig> {
        let [bolt, grpc, http] = self.credentials.current().configs;
        match self.protocol {
            AlpnProtocol::Bolt => bolt,
            AlpnProtocol::Grpc => grpc,
            AlpnProtocol::Http => http,
        }
    }
}
