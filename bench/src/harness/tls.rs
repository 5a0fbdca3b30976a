//! The load generator's TLS. It verifies the certificates of a target, but not those of a server that it has started.

use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::{Arc, OnceLock};

use rollcall_protocol::encoding::pem;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{
    ClientConfig, ClientConnection, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

/// The configuration for the servers that this program starts.
pub(crate) fn unverified_config() -> Arc<ClientConfig> {
    static CONFIG: OnceLock<Arc<ClientConfig>> = OnceLock::new();
    let config = CONFIG.get_or_init(|| {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let config = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .expect("the provider knows them")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AcceptAnyCertificate(provider)))
            .with_no_client_auth();
        Arc::new(config)
    });
    Arc::clone(config)
}

/// Trusts the certificate authorities in a PEM file, and presents a certificate with its key if there is one.
pub(crate) fn verified_config(
    authority: &Path,
    identity: Option<(&Path, &Path)>,
) -> io::Result<ClientConfig> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(authority)? {
        roots.add(certificate).map_err(in_file(authority))?;
    }
    let builder = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_root_certificates(roots);
    let Some((certificate, key)) = identity else {
        return Ok(builder.with_no_client_auth());
    };
    let text = pem::text(&std::fs::read(key).map_err(in_file(key))?).map_err(in_file(key))?;
    let secret = PrivateKeyDer::from_pem_slice(text.as_bytes())
        .map_err(|error| in_file(key)(format!("{} ({error})", pem::NO_KEY)))?;
    builder.with_client_auth_cert(certificates(certificate)?, secret).map_err(in_file(key))
}

fn certificates(file: &Path) -> io::Result<Vec<CertificateDer<'static>>> {
    let text = pem::text(&std::fs::read(file).map_err(in_file(file))?).map_err(in_file(file))?;
    let all: Vec<_> = CertificateDer::pem_slice_iter(text.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(in_file(file))?;
    if all.is_empty() { Err(in_file(file)(pem::NO_CERTIFICATE)) } else { Ok(all) }
}

fn in_file<E: std::fmt::Display>(file: &Path) -> impl Fn(E) -> io::Error {
    move |why| io::Error::other(format!("TLS file {}: {why}", file.display()))
}

/// The client side of a TLS connection.
pub(crate) struct TlsClient(Box<ClientConnection>);

impl TlsClient {
    /// Creates a connection. All connections share a session cache and resume sessions, like the
    /// clients of one application.
    pub(crate) fn new() -> io::Result<Self> {
        let name = ServerName::try_from("localhost").expect("a name");
        let connection = ClientConnection::new(unverified_config(), name);
        Ok(Self(Box::new(connection.map_err(io::Error::other)?)))
    }

    /// Encrypts plaintext and returns all records that are ready to send.
    pub(crate) fn encrypt(&mut self, text: &[u8]) -> io::Result<Vec<u8>> {
        self.0.writer().write_all(text)?;
        self.take_records()
    }

    fn take_records(&mut self) -> io::Result<Vec<u8>> {
        let mut records = Vec::new();
        while self.0.wants_write() {
            self.0.write_tls(&mut records)?;
        }
        Ok(records)
    }

    /// Decrypts `records` and appends the plaintext to `text`. Returns the records to send in
    /// response.
    pub(crate) fn decrypt(
        &mut self,
        mut records: &[u8],
        text: &mut Vec<u8>,
    ) -> io::Result<Vec<u8>> {
        while !records.is_empty() {
            self.0.read_tls(&mut records)?;
            self.0.process_new_packets().map_err(io::Error::other)?;
            match self.0.reader().read_to_end(text) {
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                _ => {}
            }
        }
        self.take_records()
    }
}

/// A verifier that accepts any server certificate.
#[derive(Debug)]
struct AcceptAnyCertificate(Arc<CryptoProvider>);

impl ServerCertVerifier for AcceptAnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}
