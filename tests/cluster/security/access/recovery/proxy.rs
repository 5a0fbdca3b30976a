//! Adds TLS and a client certificate to the connections of the raw clients, which have neither.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use rollcall_tests::Certificates;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore};

const CHUNK_BYTES: usize = 8 << 10;

/// Starts a proxy that runs until the process ends, and returns its address.
pub(super) fn start(server: SocketAddr, certificates: &Certificates) -> SocketAddr {
    let read =
        |name: &str| CertificateDer::from_pem_file(certificates.file(name)).expect("a certificate");
    let mut roots = RootCertStore::empty();
    roots.add(read("nodes-ca.pem")).expect("an authority");
    let key = PrivateKeyDer::from_pem_file(certificates.file("client.key")).expect("a key");
    let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("a version")
        .with_root_certificates(roots)
        .with_client_auth_cert(vec![read("client.pem")], key);
    let config = Arc::new(config.expect("a key pair"));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
    let address = listener.local_addr().expect("an address");
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let name = ServerName::try_from("localhost").expect("a name");
            let tls = ClientConnection::new(Arc::clone(&config), name).expect("a client");
            thread::spawn(move || serve(&client, server, tls));
        }
    });
    address
}

fn serve(mut client: &TcpStream, server: SocketAddr, mut tls: ClientConnection) -> io::Result<()> {
    let mut server = &TcpStream::connect(server)?;
    tls.complete_io(&mut server)?;
    let tls = &Mutex::new(tls);
    let encrypt = move |bytes: &[u8]| -> io::Result<()> {
        let mut tls = tls.lock().expect("no thread panics");
        tls.writer().write_all(bytes)?;
        while tls.wants_write() {
            tls.write_tls(&mut server)?;
        }
        Ok(())
    };
    let decrypt = move |mut bytes: &[u8]| -> io::Result<()> {
        let mut tls = tls.lock().expect("no thread panics");
        while !bytes.is_empty() && tls.read_tls(&mut bytes)? > 0 {
            let state = tls.process_new_packets().map_err(io::Error::other)?;
            let mut plain = vec![0; state.plaintext_bytes_to_read()];
            tls.reader().read_exact(&mut plain)?;
            client.write_all(&plain)?;
        }
        Ok(())
    };
    thread::scope(|scope| {
        scope.spawn(move || pump(client, server, encrypt));
        pump(server, client, decrypt)
    })
}

/// Passes on what `from` receives. When that ends, it closes `to`.
fn pump(
    mut from: &TcpStream,
    to: &TcpStream,
    mut pass_on: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut chunk = [0; CHUNK_BYTES];
    while let Ok(count @ 1..) = from.read(&mut chunk)
        && pass_on(&chunk[..count]).is_ok()
    {}
    to.shutdown(Shutdown::Both)
}
