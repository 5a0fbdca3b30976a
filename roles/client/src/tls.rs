//! TLS settings and sessions.

use std::fmt;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rollcall_protocol::encoding::pem;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::Error;

/// TLS settings: the certificate authorities to trust, and an optional client certificate.
///
/// The files are read for each connection, so they can be replaced while the client runs.
///
/// ```
/// use rollcall_client::{Settings, Tls};
///
/// let tls = Tls::trusting("nodes-ca.pem").showing("client.pem", "client.key");
/// let settings = Settings::from("registry.example:9603").tls(tls);
/// ```
#[derive(Clone, Debug)]
pub struct Tls {
    authority: PathBuf,
    shown: Option<(PathBuf, PathBuf)>,
}

impl Tls {
    /// Trusts the certificate authorities in this PEM file. A server's certificate must be signed by one of them and be valid for the host
    /// that the client connects to.
    pub fn trusting(authority: impl Into<PathBuf>) -> Self {
        Self { authority: authority.into(), shown: None }
    }

    /// Presents this client certificate, for mutual TLS. The certificate and its private key are PEM files.
    #[must_use]
    pub fn showing(mut self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.shown = Some((certificate.into(), key.into()));
        self
    }

    /// Builds the configuration from the files.
    pub(crate) fn config(&self) -> Result<ClientConfig, Error> {
        let mut roots = RootCertStore::empty();
        for certificate in certificates(&self.authority)? {
            let added = roots.add(certificate);
            added.map_err(|error| file_error(&self.authority, error))?;
        }
        let provider = Arc::new(aws_lc_rs::default_provider());
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("the crypto provider supports the default TLS versions")
            .with_root_certificates(roots);
        let Some((certificate, key)) = &self.shown else {
            return Ok(builder.with_no_client_auth());
        };
        let text = pem::text(&read(key)?).map_err(|why| file_error(key, why))?;
        let held = PrivateKeyDer::from_pem_slice(text.as_bytes())
            .map_err(|error| file_error(key, format!("{} ({error})", pem::NO_KEY)))?;
        let config = builder.with_client_auth_cert(certificates(certificate)?, held);
        config.map_err(|error| file_error(key, error))
    }

    fn connection(&self, host: &str) -> io::Result<ClientConnection> {
        let config = self.config().map_err(io::Error::other)?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let host = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        ClientConnection::new(Arc::new(config), host).map_err(io::Error::other)
    }

    /// Wraps a blocking socket in TLS.
    pub(crate) fn wrap(
        &self,
        host: &str,
        stream: TcpStream,
    ) -> io::Result<StreamOwned<ClientConnection, TcpStream>> {
        Ok(StreamOwned::new(self.connection(host)?, stream))
    }

    /// Creates a session with `host` that does no I/O itself.
    pub(crate) fn session(&self, host: &str) -> io::Result<ClientTlsSession> {
        let mut connection = self.connection(host)?;
        // The state machine limits the size of the output.
        connection.set_buffer_limit(None);
        Ok(ClientTlsSession(connection))
    }
}

fn read(file: &Path) -> Result<Vec<u8>, Error> {
    std::fs::read(file).map_err(|error| file_error(file, error))
}

fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let text = pem::text(&read(file)?).map_err(|why| file_error(file, why))?;
    let found = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    let found = found.map_err(|error| file_error(file, error))?;
    if found.is_empty() { Err(file_error(file, pem::NO_CERTIFICATE)) } else { Ok(found) }
}

fn file_error(file: &Path, why: impl fmt::Display) -> Error {
    Error::Settings(format!("TLS file {}: {why}", file.display()))
}

/// A TLS session without I/O.
pub(crate) struct ClientTlsSession(ClientConnection);

impl ClientTlsSession {
    pub(crate) fn is_handshaking(&self) -> bool {
        self.0.is_handshaking()
    }

    pub(crate) fn encrypt(&mut self, text: &[u8], records: &mut Vec<u8>) -> io::Result<()> {
        self.0.writer().write_all(text)?;
        while self.0.wants_write() {
            self.0.write_tls(records)?;
        }
        Ok(())
    }

    pub(crate) fn decrypt(&mut self, mut records: &[u8], text: &mut Vec<u8>) -> io::Result<()> {
        while !records.is_empty() {
            // After `close_notify`, rustls consumes no more input.
            if self.0.read_tls(&mut records)? == 0 {
                return Err(io::Error::other("the server sent data after closing the TLS session"));
            }
            self.0.process_new_packets().map_err(io::Error::other)?;
            match self.0.reader().read_to_end(text) {
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
