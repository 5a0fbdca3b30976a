//! A TLS tunnel with a client certificate, so that the plaintext clients can present one.

use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use rollcall_tests::relay::{Connection, Direction, Filter};
use rollcall_tests::{Certificates, Relay};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore};

/// Forwards connections to `server` with the certificate `name`, and returns the address to connect to.
pub(crate) fn open(server: SocketAddr, certificates: &Certificates, name: &str) -> SocketAddr {
    let certificate = |name: &str| {
        CertificateDer::from_pem_file(certificates.file(&format!("{name}.pem")))
            .expect("a certificate")
    };
    let key =
        PrivateKeyDer::from_pem_file(certificates.file(&format!("{name}.key"))).expect("a key");
    let mut roots = RootCertStore::empty();
    roots.add(certificate("nodes-ca")).expect("an authority");
    let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("the default versions")
        .with_root_certificates(roots)
        .with_client_auth_cert(vec![certificate(name)], key);
    let config = Arc::new(config.expect("a matching key"));
    let new_filter = move |connection| encrypt(connection, Arc::clone(&config));
    Relay::with_filter(server.ip(), server, new_filter).address
}

/// Completes the handshake with the server, and returns the filter that translates between plaintext and TLS.
fn encrypt(connection: Arc<Connection>, config: Arc<ClientConfig>) -> io::Result<Filter> {
    let name = ServerName::try_from("localhost").expect("a host name");
    let mut session = ClientConnection::new(config, name).expect("a session");
    session.complete_io(&mut &connection.server)?;
    let session = Mutex::new(session);
    Ok(Box::new(move |direction, mut bytes| {
        let mut session = session.lock().expect("an unpoisoned lock");
        if direction == Direction::ToServer {
            session.writer().write_all(bytes)?;
            while session.wants_write() {
                session.write_tls(&mut &connection.server)?;
            }
            return Ok(());
        }
        loop {
            let state = session.process_new_packets().map_err(io::Error::other)?;
            let mut plaintext = vec![0; state.plaintext_bytes_to_read()];
            session.reader().read_exact(&mut plaintext)?;
            connection.send(direction, &plaintext)?;
            if state.peer_has_closed() {
                return Err(ErrorKind::ConnectionAborted.into());
            }
            if bytes.is_empty() {
                return Ok(());
            }
            session.read_tls(&mut bytes)?;
        }
    }))
}
