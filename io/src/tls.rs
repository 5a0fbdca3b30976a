//! Server-side TLS: the node's certificate, the verification of clients, and each port's
//! requirements.
//!
//! The files can be reloaded while the node runs. A reload affects only new connections.

mod asking;
mod between;
mod conversation;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::SystemTime;

use between::BothSides;
use futures_rustls::TlsAcceptor;
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::{self, kx_group};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{RootCertStore, ServerConfig, version};

pub use asking::{Sealed, Trust};
pub use between::LinkTls;
pub(crate) use between::Names;
pub(crate) use conversation::{Conversation, Fault, Room};

/// The first byte of a TLS handshake. No other supported protocol starts with it.
pub(crate) const FIRST_BYTE: u8 = 0x16;

/// Session tickets issued per handshake. Each costs a record.
const TICKETS: usize = 1;

/// The TLS files of a node, in PEM format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Files {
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
    pub lets_strangers_in: bool,
}

/// Why a TLS file cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{file}: {why}")]
pub struct Unusable {
    file: PathBuf,
    why: String,
}

/// A node's certificate and trusted authorities, as last read from its files.
#[derive(Debug)]
pub struct Credentials {
    files: Files,
    current: RwLock<Current>,
}

#[derive(Clone, Debug)]
struct Current {
    /// One for each [`Protocol`].
    configs: [Arc<ServerConfig>; 3],
    /// The configuration for peer links, if there is an authority for nodes.
    between: Option<BothSides>,
    ends_ms: u64,
}

/// The protocol inside TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// Bolt, which has no ALPN name.
    Bolt,
    /// HTTP/2, as gRPC needs it.
    Grpc,
    /// HTTP/1.1.
    Http,
}

impl Protocol {
    /// The ALPN names offered. A client that sends none is served too.
    fn names(self) -> Vec<Vec<u8>> {
        match self {
            Self::Bolt => Vec::new(),
            Self::Grpc => vec![b"h2".to_vec()],
            Self::Http => vec![b"http/1.1".to_vec()],
        }
    }
}

impl Credentials {
    /// Reads the files.
    pub fn read(files: Files) -> Result<Arc<Self>, Unusable> {
        let current = RwLock::new(Current::read(&files)?);
        Ok(Arc::new(Self { files, current }))
    }

    /// Reloads the files. If any is invalid, the current configuration stays.
    pub fn read_again(&self) -> Result<(), Unusable> {
        let current = Current::read(&self.files)?;
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = current;
        Ok(())
    }

    /// The modification time of each file, if available. A replaced file may have an earlier time
    /// than before.
    pub fn written_at(&self) -> Vec<Option<SystemTime>> {
        let Files {
            certificate,
            key,
            clients,
            nodes,
        } = &self.files;
        let authority = clients.as_ref().map(|clients| &clients.authority);
        let files = [certificate, key].into_iter().chain(authority).chain(nodes);
        let written = files.map(|file| std::fs::metadata(file).ok()?.modified().ok());
        written.collect()
    }

    /// When the node's certificate expires, in Unix milliseconds.
    pub fn ends_ms(&self) -> u64 {
        self.current().ends_ms
    }

    fn current(&self) -> Current {
        let current = self.current.read();
        current.unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Current {
    fn read(files: &Files) -> Result<Self, Unusable> {
        let provider = provider();
        let chain = certificates(&files.certificate)?;
        let ends_ms = end_of(&files.certificate, &chain[0])?;
        let key = PrivateKeyDer::from_pem_file(&files.key);
        let key = key.map_err(|error| unusable(&files.key, error))?;
        let verifier = match &files.clients {
            Some(clients) => verifier(&clients.authority, clients.lets_strangers_in, &provider)?,
            None => WebPkiClientVerifier::no_client_auth(),
        };
        let nodes = files.nodes.as_deref();
        let between = nodes.map(|authority| BothSides::read(authority, &chain, &key));
        let between = between.transpose()?;
        let builder = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&version::TLS13, &version::TLS12])
            .expect("the provider knows both versions");
        let config = builder.with_client_cert_verifier(verifier);
        let mut config = config
            .with_single_cert(chain, key)
            .map_err(|error| unusable(&files.key, error))?;
        config.send_tls13_tickets = TICKETS;
        // Each reload creates new ticket keys, so a client accepted under the old files must
        // present its certificate again.
        let ticketer = aws_lc_rs::Ticketer::new();
        config.ticketer = ticketer.map_err(|error| unusable(&files.key, error))?;
        let configs = [Protocol::Bolt, Protocol::Grpc, Protocol::Http].map(|protocol| {
            let mut config = config.clone();
            config.alpn_protocols = protocol.names();
            Arc::new(config)
        });
        Ok(Self {
            configs,
            between,
            ends_ms,
        })
    }
}

/// The key exchanges that clients offer first. P-384 is omitted: all clients support it but none
/// sends a key share for it. It would be preferred regardless of the order here, at the cost of an
/// extra round trip and ten times the work.
fn provider() -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider {
        kx_groups: vec![
            kx_group::X25519MLKEM768,
            kx_group::X25519,
            kx_group::SECP256R1,
        ],
        ..aws_lc_rs::default_provider()
    })
}

fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, Unusable> {
    let found = CertificateDer::pem_file_iter(file).map_err(|error| unusable(file, error))?;
    let found: Result<Vec<_>, _> = found.collect();
    let found = found.map_err(|error| unusable(file, error))?;
    if found.is_empty() {
        Err(unusable(file, "holds no certificate"))
    } else {
        Ok(found)
    }
}

/// Certificate authorities and their revocation lists.
type Authorities = (
    Arc<RootCertStore>,
    Vec<CertificateRevocationListDer<'static>>,
);

fn authorities(file: &Path) -> Result<Authorities, Unusable> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(file)? {
        let added = roots.add(certificate);
        added.map_err(|error| unusable(file, error))?;
    }
    let revoked = CertificateRevocationListDer::pem_file_iter(file);
    let revoked: Result<_, _> = revoked.map_err(|error| unusable(file, error))?.collect();
    let revoked = revoked.map_err(|error| unusable(file, error))?;
    Ok((Arc::new(roots), revoked))
}

fn verifier(
    file: &Path,
    lets_strangers_in: bool,
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<dyn ClientCertVerifier>, Unusable> {
    let (roots, revoked) = authorities(file)?;
    let builder = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(provider))
        .with_crls(revoked)
        .only_check_end_entity_revocation()
        // An authority that has revoked nothing needs no list.
        .allow_unknown_revocation_status();
    let builder = if lets_strangers_in {
        builder.allow_unauthenticated()
    } else {
        builder
    };
    builder.build().map_err(|error| unusable(file, error))
}

/// When a certificate expires, in Unix milliseconds.
fn end_of(file: &Path, certificate: &CertificateDer<'_>) -> Result<u64, Unusable> {
    let parsed = x509_parser::parse_x509_certificate(certificate);
    let (_, parsed) = parsed.map_err(|error| unusable(file, error))?;
    let seconds = parsed.validity().not_after.timestamp();
    Ok(u64::try_from(seconds).unwrap_or_default() * 1000)
}

/// The subject of a verified client certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shown {
    /// The common name.
    pub name: Box<str>,
    /// The organizational unit, which `rollcall tls` makes `client` or `operator`.
    pub role: Box<str>,
}

impl Shown {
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
pub fn organization(file: &Path) -> Result<String, Unusable> {
    let certificates = certificates(file)?;
    let parsed = x509_parser::parse_x509_certificate(&certificates[0]);
    let (_, parsed) = parsed.map_err(|error| unusable(file, error))?;
    let mut named = parsed.subject().iter_organization();
    let name = named.next().and_then(|name| name.as_str().ok());
    let name = name.ok_or_else(|| unusable(file, "names no organization"))?;
    Ok(name.to_owned())
}

/// The serial number of a file's first certificate, by which a revocation list names it.
pub fn serial_number(file: &Path) -> Result<Vec<u8>, Unusable> {
    let certificates = certificates(file)?;
    let parsed = x509_parser::parse_x509_certificate(&certificates[0]);
    let (_, parsed) = parsed.map_err(|error| unusable(file, error))?;
    Ok(parsed.raw_serial().to_vec())
}

fn unusable(file: &Path, why: impl fmt::Display) -> Unusable {
    Unusable {
        file: file.to_owned(),
        why: why.to_string(),
    }
}

/// The TLS settings of a client port.
#[derive(Clone, Debug)]
pub struct PortTls {
    /// The node's certificate, and how clients are verified.
    pub credentials: Arc<Credentials>,
    /// The port's protocol.
    pub protocol: Protocol,
    /// Whether plaintext clients are refused.
    pub is_required: bool,
}

impl PortTls {
    /// Creates the session for a new client.
    pub(crate) fn converse(&self) -> Option<Conversation> {
        Conversation::new(self.config())
    }

    /// An acceptor for async streams.
    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        TlsAcceptor::from(self.config())
    }

    fn config(&self) -> Arc<ServerConfig> {
        let [bolt, grpc, http] = self.credentials.current().configs;
        match self.protocol {
            Protocol::Bolt => bolt,
            Protocol::Grpc => grpc,
            Protocol::Http => http,
        }
    }
}
