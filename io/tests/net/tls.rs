//! Tests of the connection table with TLS: data arrives whole in both directions, and unauthorized
//! clients are refused.

use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair,
};
use rollcall_io::net::{NetOptions, TransportKind};
use rollcall_io::tls::{AlpnProtocol, ClientFiles, PortTls, TlsCredentials, TlsFiles};
use rollcall_protocol::model::closing::{CloseReason, SocketEndedBy};
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::{self, kx_group};
use rustls::pki_types::{PrivateKeyDer, ServerName};
use rustls::{
    ClientConfig, ClientConnection, HandshakeKind, RootCertStore, StreamOwned,
    SupportedProtocolVersion, version,
};
use tempfile::TempDir;

use crate::over_both_transports;
use crate::server::{ScriptedReply, Seen, TestNetServer, frame};

over_both_transports!(
    frames_come_back_whole_in_either_version_however_they_are_cut,
    a_long_list_arrives_whole_and_its_marks_are_reported,
    a_port_may_allow_or_refuse_plaintext,
    a_client_without_a_valid_certificate_gets_an_alert,
    many_newcomers_at_once_are_all_served,
    a_close_sends_close_notify,
    a_close_notify_ends_the_connection,
    an_unfinished_handshake_times_out,
    rubbish_within_tls_ends_one_connection_only,
);

type TlsTestClient = StreamOwned<ClientConnection, TcpStream>;

/// A certificate authority, with a directory for the files it signs.
struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    folder: TempDir,
}

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).expect("no names");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        Self {
            issuer: CertifiedIssuer::self_signed(params, key).expect("a certificate"),
            folder: tempfile::tempdir().expect("a folder"),
        }
    }

    fn sign(&self, name: &str, usage: ExtendedKeyUsagePurpose) -> (rcgen::Certificate, KeyPair) {
        let mut params = CertificateParams::new([name.to_owned()]).expect("a name");
        params.insert_extended_key_usage(usage);
        let key = KeyPair::generate().expect("a key");
        let signed = params.signed_by(&key, &self.issuer);
        (signed.expect("a certificate"), key)
    }

    fn write(&self, name: &str, text: &str) -> std::path::PathBuf {
        let file = self.folder.path().join(name);
        fs::write(&file, text).expect("room on the disk");
        file
    }

    /// A port that requires client certificates signed by `clients`, if given.
    fn port(&self, is_required: bool, clients: Option<&Self>) -> PortTls {
        let (certificate, key) = self.sign("localhost", ExtendedKeyUsagePurpose::ServerAuth);
        let files = TlsFiles {
            nodes: None,
            certificate: self.write("node.pem", &certificate.pem()),
            key: self.write("node.key", &key.serialize_pem()),
            clients: clients.map(|clients| ClientFiles {
                authority: self.write("clients.pem", &clients.issuer.pem()),
                allows_anonymous: false,
            }),
        };
        PortTls {
            credentials: TlsCredentials::read(files).expect("good files"),
            protocol: AlpnProtocol::Bolt,
            is_required,
        }
    }

    /// A client that trusts this authority, and optionally presents a certificate signed by
    /// another.
    fn client(
        &self,
        stream: TcpStream,
        version: &'static SupportedProtocolVersion,
        certificate_issuer: Option<&Self>,
    ) -> TlsTestClient {
        let mut roots = RootCertStore::empty();
        let authority = self.issuer.der().clone();
        roots.add(authority).expect("a certificate");
        // In the order of OpenSSL, and so of most clients.
        let provider = Arc::new(CryptoProvider {
            kx_groups: vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1],
            ..aws_lc_rs::default_provider()
        });
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[version])
            .expect("a version")
            .with_root_certificates(roots);
        let config = match certificate_issuer {
            None => builder.with_no_client_auth(),
            Some(other) => {
                let (certificate, key) = other.sign("client", ExtendedKeyUsagePurpose::ClientAuth);
                let key = PrivateKeyDer::try_from(key.serialize_der()).expect("a key");
                let chain = vec![certificate.der().clone()];
                builder.with_client_auth_cert(chain, key).expect("a pair")
            }
        };
        let name = ServerName::try_from("localhost").expect("a name");
        let connection = ClientConnection::new(Arc::new(config), name).expect("a client");
        StreamOwned::new(connection, stream)
    }
}

fn settings(port: PortTls) -> NetOptions {
    NetOptions { tls: Some(port), ..NetOptions::default() }
}

fn receive(client: &mut TlsTestClient, len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    client.read_exact(&mut bytes).expect("an answer in time");
    bytes
}

fn frames_come_back_whole_in_either_version_however_they_are_cut(kind: TransportKind) {
    let authority = Authority::new();
    let port = authority.port(true, None);
    let server = TestNetServer::start(kind, 1, &ScriptedReply::Echo, &settings(port));
    for version in [&version::TLS12, &version::TLS13] {
        let mut client = authority.client(server.connect(), version, None);
        let frames = [frame(b"first"), frame(b""), frame(&[b'x'; 300])].concat();
        for cut in (0..=frames.len()).step_by(7) {
            client.write_all(&frames[..cut]).expect("room");
            client.flush().expect("room");
            server.query(0, |net, _| net.connections());
            client.write_all(&frames[cut..]).expect("room");
            assert_eq!(receive(&mut client, frames.len()), frames, "cut={cut}");
        }
        // The handshake took no extra round trip.
        assert_eq!(client.conn.handshake_kind(), Some(HandshakeKind::Full));
        let payload: Vec<u8> = (0..1_u32 << 20).map(|index| ((index * 31) >> 3) as u8).collect();
        let large = frame(&payload);
        client.write_all(&large).expect("room");
        assert!(receive(&mut client, large.len()) == large);
    }
    server.wait_until(0, |net| net.partial_bytes() == 0);
}

fn a_long_list_arrives_whole_and_its_marks_are_reported(kind: TransportKind) {
    let authority = Authority::new();
    let port = authority.port(true, None);
    let list: Vec<u8> = (0..3_u32 << 20).map(|index| (index % 251) as u8).collect();
    let reply = ScriptedReply::WithBody(list.clone());
    let server = TestNetServer::start(kind, 1, &reply, &settings(port));
    let mut clients: Vec<_> =
        (0..3).map(|_| authority.client(server.connect(), &version::TLS13, None)).collect();
    for client in &mut clients {
        client.write_all(&frame(b"ask")).expect("room");
    }

    for client in &mut clients {
        let received = receive(client, 7 + list.len());
        assert!(received[..7] == frame(b"ask") && received[7..] == list);
        server.wait_for(|seen| matches!(seen, Seen::Sent(7)).then_some(()));
    }
    server.wait_until(0, |net| net.unsent_bytes() == 0);
}

fn a_port_may_allow_or_refuse_plaintext(kind: TransportKind) {
    let authority = Authority::new();
    let open = authority.port(false, None);
    let server = TestNetServer::start(kind, 1, &ScriptedReply::Echo, &settings(open));
    let mut plain = server.connect();
    let mut encrypted = authority.client(server.connect(), &version::TLS13, None);

    plain.write_all(&frame(b"plain")).expect("room");
    encrypted.write_all(&frame(b"sealed")).expect("room");

    assert_eq!(crate::server::receive(&mut plain, 9), frame(b"plain"));
    assert_eq!(receive(&mut encrypted, 10), frame(b"sealed"));

    let closed = authority.port(true, None);
    let server = TestNetServer::start(kind, 1, &ScriptedReply::Echo, &settings(closed));
    let mut plain = server.connect();
    plain.write_all(&frame(b"plain")).expect("room");

    let ended = plain.read(&mut [0; 1]);
    assert!(matches!(ended, Ok(0)) || ended.is_err(), "{ended:?}");
    assert_eq!(server.closed().1, SocketEndedBy::Us(CloseReason::BadFrame));
    assert_eq!(server.query(0, |net, _| net.traffic().refused_plain), 1);
}

fn a_client_without_a_valid_certificate_gets_an_alert(kind: TransportKind) {
    let (authority, clients, others) = (Authority::new(), Authority::new(), Authority::new());
    let port = authority.port(true, Some(&clients));
    let credentials = Arc::clone(&port.credentials);
    let server = TestNetServer::start(kind, 1, &ScriptedReply::Echo, &settings(port));
    let come = |certificate_issuer| {
        let mut client = authority.client(server.connect(), &version::TLS13, certificate_issuer);
        // The client sends the frame with its last handshake message, and only then receives the
        // alert.
        client.write_all(&frame(b"hello"))?;
        let mut answer = [0; 9];
        client.read_exact(&mut answer).map(|()| answer)
    };

    assert!(come(Some(&clients)).is_ok());
    for certificate_issuer in [None, Some(&others)] {
        let refused = come(certificate_issuer).expect_err("no way in").to_string();
        assert!(refused.contains("received fatal alert"), "{refused}");
    }
    assert_eq!(server.query(0, |net, _| net.traffic().tls_faults), 2);

    // After a reload, the other authority is the trusted one.
    authority.write("clients.pem", &others.issuer.pem());
    credentials.reload().expect("good files");
    assert!(come(Some(&clients)).is_err() && come(Some(&others)).is_ok());
    authority.write("clients.pem", "rubbish");
    let unusable = credentials.reload().expect_err("rubbish").to_string();
    assert!(unusable.contains("clients.pem"), "{unusable}");
    assert!(come(Some(&others)).is_ok());
}

#[test]
fn a_file_that_was_replaced_is_seen_to_be_even_by_an_older_one() {
    let clients = Authority::new();
    let authority = Authority::new();
    let credentials = authority.port(true, Some(&clients)).credentials;
    let before = credentials.modified_at();
    assert_eq!(credentials.modified_at(), before);

    // Like a copy that preserves timestamps.
    let file = fs::File::options().write(true).open(authority.folder.path().join("clients.pem"));
    let yesterday = SystemTime::now() - Duration::from_hours(24);
    file.expect("it is there").set_modified(yesterday).expect("it is ours");
    assert_ne!(credentials.modified_at(), before);
}

fn many_newcomers_at_once_are_all_served(kind: TransportKind) {
    let authority = Authority::new();
    let port = authority.port(true, None);
    let server = TestNetServer::start(kind, 1, &ScriptedReply::Echo, &settings(port));
    let streams: Vec<_> = (0..100).map(|_| server.connect()).collect();
    let mut clients: Vec<_> =
        streams.into_iter().map(|stream| authority.client(stream, &version::TLS13, None)).collect();
    for client in &mut clients {
        // Send every ClientHello before any response is read.
        client.conn.write_tls(&mut client.sock).expect("room");
    }
    for client in &mut clients {
        client.write_all(&frame(b"hello")).expect("room");
    }

    for client in &mut clients {
        assert_eq!(receive(client, 9), frame(b"hello"));
    }
    assert_eq!(server.query(0, |net, _| net.traffic().tls_opened), 100);
}

fn a_close_sends_close_notify(kind: TransportKind) {
    let authority = Authority::new();
    let port = authority.port(true, None);
    let last = ScriptedReply::EchoAndClose(SocketEndedBy::Operator);
    let server = TestNetServer::start(kind, 1, &last, &settings(port));
    let mut client = authority.client(server.connect(), &version::TLS13, None);
    client.write_all(&frame(b"last")).expect("room");

    let mut all = Vec::new();
    let ended = client.read_to_end(&mut all);

    // Without `close_notify` this would be an error.
    assert_eq!((ended.ok(), all), (Some(8), frame(b"last")));
}

/// Tunnels keep the socket open for a minute after `close_notify`.
fn a_close_notify_ends_the_connection(kind: TransportKind) {
    let authority = Authority::new();
    let port = authority.port(true, None);
    let server = TestNetServer::start(kind, 1, &ScriptedReply::Echo, &settings(port));
    let mut client = authority.client(server.connect(), &version::TLS13, None);
    client.write_all(&frame(b"last")).expect("room");
    assert_eq!(receive(&mut client, 8), frame(b"last"));

    client.conn.send_close_notify();
    client.flush().expect("room");

    assert_eq!(server.closed().1, SocketEndedBy::Peer);
    assert_eq!(client.read(&mut [0; 1]).ok(), Some(0));
}

fn an_unfinished_handshake_times_out(kind: TransportKind) {
    let authority = Authority::new();
    let settings = NetOptions {
        frame_deadline: Duration::from_millis(200),
        ..settings(authority.port(true, None))
    };
    let server = TestNetServer::start(kind, 1, &ScriptedReply::Echo, &settings);
    let mut client = server.connect();

    client.write_all(&[0x16, 3, 1, 0, 200, 1]).expect("room");

    assert_eq!(server.closed().1, SocketEndedBy::Us(CloseReason::FrameDeadline));
    let ended = client.read(&mut [0; 1]);
    assert!(!matches!(&ended, Err(error) if error.kind() == ErrorKind::WouldBlock), "{ended:?}");
}

fn rubbish_within_tls_ends_one_connection_only(kind: TransportKind) {
    let authority = Authority::new();
    let port = authority.port(false, None);
    let server = TestNetServer::start(kind, 1, &ScriptedReply::Echo, &settings(port));
    let mut other = authority.client(server.connect(), &version::TLS13, None);
    other.write_all(&frame(b"before")).expect("room");
    assert_eq!(receive(&mut other, 10), frame(b"before"));

    let mut broken = authority.client(server.connect(), &version::TLS12, None);
    broken.write_all(&frame(b"well")).expect("room");
    assert_eq!(receive(&mut broken, 8), frame(b"well"));
    // A record that was not encrypted with this session's keys.
    broken.sock.write_all(&[23, 3, 3, 0, 32]).expect("room");
    broken.sock.write_all(&[7; 32]).expect("room");

    assert_eq!(server.closed().1, SocketEndedBy::Us(CloseReason::BadFrame));
    for first in [[0x16, 3, 1, 0, 5, 9, 9, 9, 9, 9], [0x16; 10]] {
        let mut rubbish = server.connect();
        rubbish.write_all(&first).expect("room");
        assert_eq!(server.closed().1, SocketEndedBy::Us(CloseReason::BadFrame));
    }
    other.write_all(&frame(b"after")).expect("room");
    assert_eq!(receive(&mut other, 9), frame(b"after"));
}
