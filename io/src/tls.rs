//! TLS where clients connect: what a node proves itself with, whom it lets in, and what each port demands.
//!
//! The files are read again while the node runs. Whoever is connected stays as it is; whoever comes next meets what they say now.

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

/// The first byte of whoever speaks TLS; no other protocol here begins with it.
pub(crate) const FIRST_BYTE: u8 = 0x16;

/// Tickets a client gets to come back with; each costs a record.
const TICKETS: usize = 1;

/// The files of a node, each of PEM text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Files {
    /// Its certificate, and those between it and the authority.
    pub certificate: PathBuf,
    /// The key of its certificate.
    pub key: PathBuf,
    /// Who clients must be, if it matters.
    pub clients: Option<ClientFiles>,
    /// Certificates of the authorities that sign for nodes, and lists of those that these have revoked.
    pub nodes: Option<PathBuf>,
}

/// By what clients are known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientFiles {
    /// Certificates of the authorities that sign theirs, and lists of those that these have revoked.
    pub authority: PathBuf,
    /// Whether one without a certificate is let in, too.
    pub lets_strangers_in: bool,
}

/// What a file lacks.
#[derive(Debug, thiserror::Error)]
#[error("{file}: {why}")]
pub struct Unusable {
    file: PathBuf,
    why: String,
}

/// What a node proves itself with and whom it lets in, as its files said when they were last read.
#[derive(Debug)]
pub struct Credentials {
    files: Files,
    current: RwLock<Current>,
}

#[derive(Clone, Debug)]
struct Current {
    /// One for each [`Protocol`].
    configs: [Arc<ServerConfig>; 3],
    /// For links to other nodes, if those are known by an authority.
    between: Option<BothSides>,
    ends_ms: u64,
}

/// What is spoken inside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// Bolt, of which TLS knows nothing.
    Bolt,
    /// HTTP/2, as gRPC needs it.
    Grpc,
    /// HTTP/1.1.
    Http,
}

impl Protocol {
    /// What clients may ask for by name. Who names nothing is served, too.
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

    /// Reads them again. If one of them is not as it must be, all stays as it is.
    pub fn read_again(&self) -> Result<(), Unusable> {
        let current = Current::read(&self.files)?;
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = current;
        Ok(())
    }

    /// When each of the files was last written, as far as that can be known. One that was replaced may be older than it was.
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

    /// When the node's certificate ends, in milliseconds since 1970.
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
        // Its keys are new with each reading: who was let in by what the files said before has to show its certificate again.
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

/// Agrees on keys by what clients offer first. P-384 is left out, which they all know and none offers: it would be preferred, whatever the order here,
/// for a round trip more and ten times the work.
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

/// Who signs, and whom they have revoked.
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
        // An authority that has revoked nobody needs no list.
        .allow_unknown_revocation_status();
    let builder = if lets_strangers_in {
        builder.allow_unauthenticated()
    } else {
        builder
    };
    builder.build().map_err(|error| unusable(file, error))
}

/// When it ends, in milliseconds since 1970.
fn end_of(file: &Path, certificate: &CertificateDer<'_>) -> Result<u64, Unusable> {
    let parsed = x509_parser::parse_x509_certificate(certificate);
    let (_, parsed) = parsed.map_err(|error| unusable(file, error))?;
    let seconds = parsed.validity().not_after.timestamp();
    Ok(u64::try_from(seconds).unwrap_or_default() * 1000)
}

/// Whose certificate a client has shown; its authority is one that the node trusts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shown {
    /// The common name.
    pub name: Box<str>,
    /// The organizational unit, which `rollcall tls` makes `client` or `operator`.
    pub role: Box<str>,
}

impl Shown {
    /// What there is to know of the first of these.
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

/// Who is behind the first certificate of a file.
pub fn organization(file: &Path) -> Result<String, Unusable> {
    let certificates = certificates(file)?;
    let parsed = x509_parser::parse_x509_certificate(&certificates[0]);
    let (_, parsed) = parsed.map_err(|error| unusable(file, error))?;
    let mut named = parsed.subject().iter_organization();
    let name = named.next().and_then(|name| name.as_str().ok());
    let name = name.ok_or_else(|| unusable(file, "names no organization"))?;
    Ok(name.to_owned())
}

/// The number that its authority gave to the first certificate of a file: by it a list of revoked ones names it.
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

/// What a port demands of those who connect.
#[derive(Clone, Debug)]
pub struct PortTls {
    /// What is shown to them, and by what they are known.
    pub credentials: Arc<Credentials>,
    /// What is spoken there.
    pub protocol: Protocol,
    /// Whether nobody is served who speaks in the clear.
    pub is_required: bool,
}

impl PortTls {
    /// A conversation with whoever has just begun one.
    pub(crate) fn converse(&self) -> Option<Conversation> {
        Conversation::new(self.config())
    }

    /// The same for a stream.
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
