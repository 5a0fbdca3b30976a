//! A TLS tunnel with a client certificate, so that the plaintext clients can present one.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use rollcall_tests::Certificates;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

/// How long one direction waits for input before the other has its turn.
const TURN: Duration = Duration::from_millis(5);

/// Forwards connections to `server` with the certificate `name`, and returns the address to connect to.
pub(super) fn open(server: SocketAddr, certificates: &Certificates, name: &str) -> SocketAddr {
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
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let config = Arc::clone(&config);
            thread::spawn(move || forward(client, server, config));
        }
    });
    address
}

fn forward(mut client: TcpStream, server: SocketAddr, config: Arc<ClientConfig>) -> io::Result<()> {
    let name = ServerName::try_from("localhost").expect("a host name");
    let session = ClientConnection::new(config, name).expect("a session");
    let mut server = StreamOwned::new(session, TcpStream::connect(server)?);
    server.conn.complete_io(&mut server.sock)?;
    client.set_read_timeout(Some(TURN))?;
    server.sock.set_read_timeout(Some(TURN))?;
    while copy_available(&mut client, &mut server)? && copy_available(&mut server, &mut client)? {}
    Ok(())
}

/// Returns false at the end of the input.
fn copy_available(from: &mut impl Read, to: &mut impl Write) -> io::Result<bool> {
    let mut bytes = [0; 16_384];
    match from.read(&mut bytes) {
        Ok(length) => to.write_all(&bytes[..length]).map(|()| length > 0),
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
            Ok(true)
        }
        Err(error) => Err(error),
    }
}
