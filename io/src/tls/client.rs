//! Client-side TLS for connections to a node, from commands and from other data centers.

use std::io;
use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::authority::{Authority, Distrust, TlsSide};
use super::file_watch::{FileStamp, poll_files};
use super::{TlsFileError, certificates, file_error, private_key, provider};
use crate::executor::rt;

/// How a client verifies nodes, and the certificate that it presents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsClientFiles {
    /// A PEM file with the certificate authorities for nodes.
    pub authority: PathBuf,
    /// PEM files with the client's certificate and its private key.
    pub identity: Option<(PathBuf, PathBuf)>,
}

/// A blocking TLS connection to a node.
pub type BlockingTlsStream = StreamOwned<ClientConnection, TcpStream>;

impl TlsClientFiles {
    /// Wraps a connection to `host`, a name or an address, in TLS. The server is verified on the
    /// first read or write.
    pub fn wrap(&self, host: &str, stream: TcpStream) -> io::Result<BlockingTlsStream> {
        Ok(StreamOwned::new(self.connection(host)?, stream))
    }

    pub(crate) fn connection(&self, host: &str) -> io::Result<ClientConnection> {
        let config = self.config().map_err(io::Error::other)?;
        let host = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        ClientConnection::new(Arc::new(config), host).map_err(io::Error::other)
    }

    fn config(&self) -> Result<ClientConfig, TlsFileError> {
        let mut roots = RootCertStore::empty();
        for certificate in certificates(&self.authority)? {
            let added = roots.add(certificate);
            added.map_err(|error| file_error(&self.authority, error))?;
        }
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("the crypto provider supports the default TLS versions")
            .with_root_certificates(roots);
        let Some((certificate, key)) = &self.identity else {
            return Ok(builder.with_no_client_auth());
        };
        let chain = certificates(certificate)?;
        let read = private_key(key, certificate, &chain)?;
        builder.with_client_auth_cert(chain, read).map_err(|error| file_error(key, error))
    }
}

/// Follows the authority's file for a lasting connection to a server. The node may have no certificate of
/// its own, and then nothing else reads that file.
#[derive(Debug)]
pub(crate) struct ServerTrust {
    authority: PathBuf,
    /// The file's stamp before it was last read.
    stamp: Option<FileStamp>,
    chain: Arc<[CertificateDer<'static>]>,
}

impl ServerTrust {
    /// For a server that has presented `chain`.
    pub(crate) fn new(files: &TlsClientFiles, chain: Vec<CertificateDer<'static>>) -> Self {
        let authority = files.authority.clone();
        Self { stamp: FileStamp::of(&authority), authority, chain: chain.into() }
    }

    /// Reads the file, and returns why the connection must end. An invalid file ends nothing.
    pub(crate) async fn check(&self) -> Option<Distrust> {
        let (file, chain) = (self.authority.clone(), Arc::clone(&self.chain));
        let check = move || Authority::read(&file, false).ok()?.check(&chain, TlsSide::Server);
        rt::on_thread(check).await.flatten()
    }

    /// Sleeps until the next poll of the file, and checks it if it has changed.
    pub(crate) async fn poll(&mut self) -> Option<Distrust> {
        let has_changed = poll_files(&mut self.stamp, || FileStamp::of(&self.authority)).await;
        if has_changed { self.check().await } else { None }
    }
}
