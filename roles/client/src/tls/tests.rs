//! A TLS session with a server in memory.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::UnixTime;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{DigitallySignedStruct, ServerConfig, ServerConnection, SignatureScheme};

use super::*;

/// The PKCS #8 encoding of an Ed25519 key, without the 32 bytes of the key.
const KEY_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

type Verified<T> = Result<T, rustls::Error>;

/// Accepts every server, so that the test needs no certificate.
#[derive(Debug)]
struct AnyServer;

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Verified<ServerCertVerified> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Verified<HandshakeSignatureValid> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Verified<HandshakeSignatureValid> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }
}

fn pair() -> Verified<(ClientTlsSession, ServerConnection)> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let key = PrivateKeyDer::Pkcs8([KEY_PREFIX, &[7; 32]].concat().into());
    let key = provider.key_provider.load_private_key(key)?;
    let certified = CertifiedKey::new(vec![vec![1].into()], key);
    let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
    let client = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyServer))
        .with_no_client_auth();
    let host = ServerName::try_from("localhost").expect("a valid name");
    let client = ClientConnection::new(Arc::new(client), host)?;
    Ok((ClientTlsSession(client), ServerConnection::new(Arc::new(server))?))
}

/// Passes all pending records from the client to the server, then back.
fn exchange(client: &mut ClientTlsSession, server: &mut ServerConnection) -> io::Result<()> {
    let (mut to_server, mut to_client) = (Vec::new(), Vec::new());
    client.encrypt(&[], &mut to_server)?;
    let mut rest = &to_server[..];
    while !rest.is_empty() {
        server.read_tls(&mut rest)?;
        server.process_new_packets().map_err(io::Error::other)?;
    }
    while server.wants_write() {
        server.write_tls(&mut to_client)?;
    }
    client.decrypt(&to_client, &mut Vec::new())
}

#[test]
fn bytes_after_the_end_of_a_session_are_an_error() {
    let (mut client, mut server) = pair().expect("valid settings");
    while server.is_handshaking() {
        exchange(&mut client, &mut server).expect("a handshake");
    }
    server.send_close_notify();
    exchange(&mut client, &mut server).expect("an orderly end");

    let decrypted = client.decrypt(b"more", &mut Vec::new());

    assert_eq!(
        decrypted.expect_err("no session").to_string(),
        "the server sent data after closing the TLS session"
    );
}
