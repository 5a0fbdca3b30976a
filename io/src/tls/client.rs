//! Client-side TLS for connections to a node, from commands and from other data centers.

use std::io;
use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::{TlsFileError, certificates, file_error, private_key, provider};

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
