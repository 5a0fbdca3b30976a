//! A node's certificate and trusted authorities, and their reload.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ServerConfig, version};

use super::authority::{Authority, Distrust, TlsSide};
use super::file_watch::FileStamp;
use super::peer::PeerTlsConfigs;
use super::revoked_names::RevocationHistory;
use super::trust::{PeerRole, TrustListener};
use super::{
    AlpnProtocol, TlsFileError, TlsFiles, certificates, expiry_of, file_error, private_key,
    provider,
};

/// Session tickets issued per handshake. Each costs a record.
const TICKETS: usize = 1;

/// A node's certificate and trusted authorities, as last read from its files.
#[derive(Debug)]
pub struct TlsCredentials {
    files: TlsFiles,
    current: RwLock<Arc<LoadedTls>>,
    /// Raised after a reload that has changed a revocation list or removed an authority.
    trust_version: AtomicU64,
}

#[derive(Debug)]
pub(super) struct LoadedTls {
    content: FileContent,
    /// One for each [`AlpnProtocol`].
    pub(super) configs: [Arc<ServerConfig>; 3],
    /// The configuration for peer links, if there is an authority for nodes.
    pub(super) peer: Option<PeerTlsConfigs>,
    /// The latest trust version that has removed an authority.
    removal_version: u64,
    pub(super) revoked_clients: Arc<RevocationHistory>,
}

#[derive(Debug)]
struct FileContent {
    identity: Arc<Identity>,
    clients: Option<Arc<Authority>>,
    nodes: Option<Arc<Authority>>,
}

#[derive(Debug)]
struct Identity {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    expires_ms: u64,
}

impl TlsCredentials {
    /// Reads the files.
    pub fn read(files: TlsFiles) -> Result<Arc<Self>, TlsFileError> {
        let content = FileContent {
            identity: read_identity(&files)?,
            clients: read_clients(&files)?,
            nodes: read_nodes(&files)?,
        };
        let loaded = LoadedTls::new(&files, content, &RevocationHistory::default(), 0)?;
        let current = RwLock::new(Arc::new(loaded));
        Ok(Arc::new(Self { files, current, trust_version: AtomicU64::new(0) }))
    }

    /// Reloads the files, on one thread at a time. An invalid file keeps its previous content and is
    /// the error. The others still apply, so that an unfinished renewal does not delay a revocation.
    pub fn reload(&self) -> Result<(), TlsFileError> {
        let (files, previous, mut outcome) = (&self.files, self.current(), Ok(()));
        let before = &previous.content;
        let content = FileContent {
            nodes: or_previous(read_nodes(files), &before.nodes, &mut outcome),
            clients: or_previous(read_clients(files), &before.clients, &mut outcome),
            identity: or_previous(read_identity(files), &before.identity, &mut outcome),
        };
        let pairs = || content.authorities().zip(before.authorities());
        let has_removal = pairs().any(|(now, before)| now.lacks_root_of(before));
        let has_change = has_removal || pairs().any(|(now, before)| now.lists != before.lists);
        let version = self.trust_version() + u64::from(has_change);
        let mut loaded = LoadedTls::new(files, content, &previous.revoked_clients, version)?;
        loaded.removal_version = if has_removal { version } else { previous.removal_version };
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(loaded);
        if has_change {
            self.trust_version.store(version, Ordering::Release);
            TrustListener::notify_all();
        }
        outcome
    }

    /// The stamp of each file, if available.
    pub fn modified_at(&self) -> Vec<Option<FileStamp>> {
        self.files.stamps()
    }

    /// When the node's certificate expires, in Unix milliseconds.
    pub fn expires_ms(&self) -> u64 {
        self.current().content.identity.expires_ms
    }

    #[inline]
    pub(crate) fn trust_version(&self) -> u64 {
        self.trust_version.load(Ordering::Acquire)
    }

    /// Checks a chain that was accepted under the trust version `checked`. Signatures are verified
    /// again only if an authority was removed since.
    #[cold]
    pub(super) fn recheck(
        &self,
        role: PeerRole,
        chain: &[CertificateDer<'_>],
        checked: u64,
    ) -> Option<Distrust> {
        let current = self.current();
        let (authority, side) = match role {
            PeerRole::Client => (current.content.clients.as_ref()?, TlsSide::Client),
            PeerRole::Node(side) => (current.content.nodes.as_ref()?, side),
        };
        if current.removal_version > checked {
            authority.check(chain, side)
        } else {
            authority.check_revocation(chain)
        }
    }

    pub(super) fn current(&self) -> Arc<LoadedTls> {
        Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }
}

impl LoadedTls {
    fn new(
        files: &TlsFiles,
        content: FileContent,
        revoked_clients: &RevocationHistory,
        trust_version: u64,
    ) -> Result<Self, TlsFileError> {
        let Identity { chain, key, .. } = &*content.identity;
        let nodes = files.nodes.as_deref().zip(content.nodes.as_deref());
        let peer = nodes.map(|(file, nodes)| PeerTlsConfigs::new(file, nodes, chain, key));
        let peer = peer.transpose()?;
        let mut revoked_clients = revoked_clients.clone();
        let verifier = match &content.clients {
            Some(clients) => {
                revoked_clients.record(&clients.revocations, trust_version);
                Arc::clone(&clients.client_verifier)
            }
            None => WebPkiClientVerifier::no_client_auth(),
        };
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&version::TLS13, &version::TLS12])
            .expect("the crypto provider supports TLS 1.2 and 1.3")
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain.clone(), key.clone_key())
            .map_err(|error| file_error(&files.key, error))?;
        config.send_tls13_tickets = TICKETS;
        // Each reload creates new ticket keys and an empty session cache, so a client accepted under
        // the old files must present its certificate again.
        let ticketer = aws_lc_rs::Ticketer::new();
        config.ticketer = ticketer.map_err(|error| file_error(&files.key, error))?;
        let configs =
            [AlpnProtocol::Bolt, AlpnProtocol::Grpc, AlpnProtocol::Http].map(|protocol| {
                let mut config = config.clone();
                config.alpn_protocols = protocol.names();
                Arc::new(config)
            });
        let revoked_clients = Arc::new(revoked_clients);
        Ok(Self { content, configs, peer, removal_version: 0, revoked_clients })
    }
}

impl FileContent {
    fn authorities(&self) -> impl Iterator<Item = &Arc<Authority>> {
        self.clients.iter().chain(&self.nodes)
    }
}

fn read_identity(files: &TlsFiles) -> Result<Arc<Identity>, TlsFileError> {
    let chain = certificates(&files.certificate)?;
    let expires_ms = expiry_of(&files.certificate, &chain[0])?;
    let key = private_key(&files.key, &files.certificate, &chain)?;
    Ok(Arc::new(Identity { chain, key, expires_ms }))
}

fn read_clients(files: &TlsFiles) -> Result<Option<Arc<Authority>>, TlsFileError> {
    let clients = files.clients.as_ref();
    clients.map(|it| Authority::read(&it.authority, it.allows_anonymous)).transpose()
}

fn read_nodes(files: &TlsFiles) -> Result<Option<Arc<Authority>>, TlsFileError> {
    files.nodes.as_deref().map(|file| Authority::read(file, false)).transpose()
}

/// What was read, or else `previous`, with the error in `outcome`.
fn or_previous<T: Clone>(
    read: Result<T, TlsFileError>,
    previous: &T,
    outcome: &mut Result<(), TlsFileError>,
) -> T {
    read.unwrap_or_else(|error| {
        *outcome = Err(error);
        previous.clone()
    })
}
