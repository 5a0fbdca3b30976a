//! Every port that requires client certificates rejects peers with no certificate, an invalid one,
//! or a corrupted handshake.
//!
//! `ROLLCALL_STRANGERS=10000 cargo test --workspace --features process --test cluster client_certificates` sets the number of
//! attempts per port.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, Issuer, KeyPair, date_time_ymd};
use rollcall_cluster::link::{
    Advertised, DialTarget, Handshake, Hello, LinkPurpose, NodeIdentity, ProtocolRange, Roles,
};
use rollcall_protocol::model::names::NodeId;
use rollcall_tests::addresses::free_port;
use rollcall_tests::frame::Frame;
use rollcall_tests::program::signal;
use rollcall_tests::{Certificates, Options, Rollcall};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, version};

/// The default number of attempts per port.
const ATTEMPTS: u64 = 200;

/// A TLS client identity.
struct TlsIdentity {
    what: &'static str,
    /// The configurations for TLS 1.2 and TLS 1.3.
    configs: [Arc<ClientConfig>; 2],
}

impl TlsIdentity {
    fn new(
        what: &'static str,
        certificates: &Certificates,
        presented: Option<CertifiedKey>,
    ) -> Self {
        let mut roots = RootCertStore::empty();
        for authority in read(certificates, "nodes-ca") {
            roots.add(authority).expect("a certificate");
        }
        let provider = Arc::new(aws_lc_rs::default_provider());
        let config = |version| {
            let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
                .with_protocol_versions(&[version])
                .expect("a version");
            let builder = builder.with_root_certificates(roots.clone());
            Arc::new(match &presented {
                None => builder.with_no_client_auth(),
                Some((certificate, key)) => builder
                    .with_client_auth_cert(certificate.clone(), key.clone_key())
                    .expect("a key pair"),
            })
        };
        Self { what, configs: [config(&version::TLS12), config(&version::TLS13)] }
    }

    /// Whether the port responds to its request when it comes from this identity.
    fn is_served(&self, version: usize, port: &Port, bit_flip: Option<(usize, u8)>) -> bool {
        let name = ServerName::try_from("localhost").expect("a name");
        let tls = ClientConnection::new(Arc::clone(&self.configs[version]), name);
        let mut tls = tls.expect("a client");
        let socket = TcpStream::connect(port.address).expect("an open port");
        // A flipped bit in a length makes both sides wait for more, so use a short timeout.
        let timeout = bit_flip.map_or(10_000, |_| 100);
        socket.set_read_timeout(Some(Duration::from_millis(timeout))).expect("a time");
        let mut wire = CorruptingSocket { socket, bit_flip };
        let mut stream = rustls::Stream::new(&mut tls, &mut wire);
        let said = stream.write_all(&port.request);
        let heard = said.and_then(|()| stream.read(&mut [0; 1]));
        let _ = wire.socket.shutdown(Shutdown::Both);
        matches!(heard, Ok(1..))
    }
}

type CertifiedKey = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

fn read(certificates: &Certificates, name: &str) -> Vec<CertificateDer<'static>> {
    let file = certificates.file(&format!("{name}.pem"));
    let found = CertificateDer::pem_file_iter(file).expect("a file");
    found.map(|found| found.expect("a certificate")).collect()
}

/// Loads a certificate and key that `rollcall tls` generated.
fn load(certificates: &Certificates, name: &str) -> CertifiedKey {
    let key = PrivateKeyDer::from_pem_file(certificates.file(&format!("{name}.key")));
    (read(certificates, name), key.expect("a key"))
}

/// Signs a certificate with the real authority after `change` has made it invalid.
fn signed(
    certificates: &Certificates,
    authority: &str,
    change: impl FnOnce(&mut CertificateParams),
) -> CertifiedKey {
    let text = |end| std::fs::read_to_string(certificates.file(&format!("{authority}.{end}")));
    let key = KeyPair::from_pem(&text("key").expect("a file")).expect("a key");
    let issuer = Issuer::from_ca_cert_pem(&text("pem").expect("a file"), key).expect("a key pair");
    let names = ["localhost".to_owned(), "*.tests".to_owned()];
    let mut params = CertificateParams::new(names).expect("names");
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    change(&mut params);
    let key = KeyPair::generate().expect("a key");
    let certificate = params.signed_by(&key, &issuer).expect("a certificate");
    let key = PrivateKeyDer::try_from(key.serialize_der()).expect("a key");
    (vec![certificate.der().clone()], key)
}

/// A socket that can flip one bit of the data that it sends.
struct CorruptingSocket {
    socket: TcpStream,
    bit_flip: Option<(usize, u8)>,
}

impl Read for CorruptingSocket {
    fn read(&mut self, room: &mut [u8]) -> std::io::Result<usize> {
        self.socket.read(room)
    }
}

impl Write for CorruptingSocket {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        let mut bytes = bytes.to_vec();
        if let Some((at, bit)) = &mut self.bit_flip {
            match bytes.get_mut(*at) {
                Some(byte) => {
                    *byte ^= 1 << *bit;
                    self.bit_flip = None;
                }
                None => *at -= bytes.len(),
            }
        }
        self.socket.write_all(&bytes)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        self.socket.flush()
    }
}

/// A port, and a request that it answers for an authenticated peer.
struct Port {
    what: &'static str,
    address: SocketAddr,
    request: Vec<u8>,
    /// The authority whose certificates the port accepts.
    authority: &'static str,
}

fn ports(node: &Rollcall, links: SocketAddr) -> Vec<Port> {
    let get = |path: &str| format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").into_bytes();
    let settings = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec();
    let nacos = node.nacos();
    let grpc = SocketAddr::new(nacos.ip(), nacos.port() + 1_000);
    let port = |what, address, request, authority| Port { what, address, request, authority };
    vec![
        port("bolt", node.addresses.bolt, Frame::heartbeat(1).encode(), "clients-ca"),
        port("http", node.addresses.meta, get("/livez"), "clients-ca"),
        port("nacos http", nacos, get("/nacos/v1/ns/operator/metrics"), "clients-ca"),
        port("nacos grpc", grpc, settings, "clients-ca"),
        port("links", links, hello(), "nodes-ca"),
    ]
}

/// The first message of the peer handshake.
fn hello() -> Vec<u8> {
    let identity = NodeIdentity {
        cluster: "tests".into(),
        cluster_id: None,
        generation: 0,
        node: NodeId(9),
        name: "n9".into(),
        incarnation: 9,
        roles: Roles::ALL,
        protocols: ProtocolRange::SUPPORTED,
        advertised: Advertised::default(),
    };
    let hello = Hello {
        identity,
        target: DialTarget::Address("".into()),
        purpose: LinkPurpose::PRESENCE,
        highest_stamp: 0,
        wall_ms: 0,
    };
    let mut request = Vec::new();
    Handshake::dial(hello, None, [9; 32], &mut request);
    request
}

/// The identities that a port which trusts `authority` must reject.
fn invalid_peers(certificates: &Certificates, authority: &str) -> Vec<TlsIdentity> {
    let invalid = |what, presented| TlsIdentity::new(what, certificates, Some(presented));
    let another = Certificates::new();
    let of_the_others = match authority {
        "nodes-ca" => "client",
        _ => "node",
    };
    let long_ago = |params: &mut CertificateParams| params.not_after = date_time_ymd(2020, 1, 1);
    let far_ahead = |params: &mut CertificateParams| params.not_before = date_time_ymd(2090, 1, 1);
    let to_serve = |params: &mut CertificateParams| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    };
    let mut invalid_peers = vec![
        TlsIdentity::new("nobody", certificates, None),
        invalid("another authority", load(&another, "operator")),
        invalid("other side", load(certificates, of_the_others)),
        invalid("over", signed(certificates, authority, long_ago)),
        invalid("not yet", signed(certificates, authority, far_ahead)),
        invalid("for a server", signed(certificates, authority, to_serve)),
    ];
    if authority == "clients-ca" {
        invalid_peers.push(invalid("revoked", load(certificates, "lost")));
    }
    invalid_peers
}

#[test]
fn every_port_rejects_peers_without_a_valid_certificate() {
    let certificates = Certificates::new();
    let links = free_port(Ipv4Addr::new(127, 0, 0, 2));
    let options = Options::cores(1).with_nacos();
    let options = certificates.with_peer_tls("node", certificates.with_client_tls(options));
    let options = options
        .set("tls.bolt", "require")
        .set("tls.nacos", "require")
        .set("tls.links", "require")
        .set("cluster.name", "tests")
        .set("cluster.meta", links)
        .set("cluster.listen", links);
    let node = Rollcall::with(options);
    certificates.run_tls("sign", &["lost"]);
    let lost = TlsIdentity::new("lost", &certificates, Some(load(&certificates, "lost")));
    let ports = ports(&node, links);
    assert!(lost.is_served(1, &ports[0], None));
    certificates.run_tls("revoke", &["lost"]);
    signal(node.pid(), "HUP");
    rollcall_tests::eventually("the revocation applies", || !lost.is_served(1, &ports[0], None));

    let asked = std::env::var("ROLLCALL_STRANGERS").ok();
    let count = asked.and_then(|count| count.parse().ok()).unwrap_or(ATTEMPTS);
    std::thread::scope(|scope| {
        for port in &ports {
            scope.spawn(|| assert_rejects(port, &certificates, count));
        }
    });
}

fn assert_rejects(port: &Port, certificates: &Certificates, count: u64) {
    let known = match port.authority {
        "nodes-ca" => "node",
        _ => "client",
    };
    let known = TlsIdentity::new(known, certificates, Some(load(certificates, known)));
    let invalid_peers = invalid_peers(certificates, port.authority);
    for seed in 0..count {
        let mut random = SmallRng::seed_from_u64(seed);
        let peer = &invalid_peers[random.gen_range(0..invalid_peers.len())];
        let is_corrupted = random.gen_bool(0.3);
        let bit_flip = is_corrupted.then(|| (random.gen_range(0..1_500), random.gen_range(0..8)));
        let version = random.gen_range(0..2);
        let is_served = peer.is_served(version, port, bit_flip);
        let (what, who) = (port.what, peer.what);
        assert!(!is_served, "{what} accepted {who}: seed {seed}");
    }
    assert!(known.is_served(1, port, None), "{}", port.what);
}
