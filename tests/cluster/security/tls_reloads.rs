//! What a change of the TLS files does to open connections. `ended_credentials` has the holders of a revoked client certificate.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rollcall_tests::frame::Frame;
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{
    CLOSE_TIMEOUT, Certificates, Cli, Cluster, Options, RawClient, Registration, Rollcall,
    eventually, http, timing,
};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{
    ClientConfig, ClientConnection, HandshakeKind, RootCertStore, StreamOwned,
    SupportedProtocolVersion, version,
};
use serde_json::{Value as Json, json};

use super::guards::tunnel;

const END_LIMIT: Duration = Duration::from_secs(2);
const RELOADED: &str = "TLS files reloaded";
const NOT_RELOADED: &str = "cannot reload the TLS files";

type TlsStream = StreamOwned<ClientConnection, TcpStream>;

/// A client that resumes its sessions.
fn client(
    certificates: &Certificates,
    name: &str,
    version: &'static SupportedProtocolVersion,
) -> Arc<ClientConfig> {
    let file = |name: &str, extension: &str| certificates.file(&format!("{name}.{extension}"));
    let certificate = |name| CertificateDer::from_pem_file(file(name, "pem")).expect("a file");
    let key = PrivateKeyDer::from_pem_file(file(name, "key")).expect("a key");
    let mut roots = RootCertStore::empty();
    roots.add(certificate("nodes-ca")).expect("an authority");
    let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_protocol_versions(&[version])
        .expect("a version")
        .with_root_certificates(roots)
        .with_client_auth_cert(vec![certificate(name)], key);
    Arc::new(config.expect("a matching key"))
}

fn connect(config: &Arc<ClientConfig>, port: SocketAddr) -> TlsStream {
    let name = ServerName::try_from("localhost").expect("a host name");
    let session = ClientConnection::new(Arc::clone(config), name).expect("a session");
    StreamOwned::new(session, http::begin(port, &[]))
}

/// Whether a request gets the first byte of a response.
fn is_served(stream: &mut TlsStream, request: &[u8]) -> bool {
    stream.write_all(request).is_ok() && matches!(stream.read(&mut [0]), Ok(1))
}

/// Each client port, with a request after which the connection stays open.
fn ports(node: &Rollcall) -> [(SocketAddr, Vec<u8>); 6] {
    let get = |path: &str| format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").into_bytes();
    [
        (node.addresses.bolt, Frame::heartbeat(1).encode()),
        (node.nacos_grpc(), rollcall_tests::grpc::preface_with_open_windows()),
        (node.nacos(), get("/nacos/v1/ns/operator/metrics")),
        (node.addresses.meta, get("/livez")),
        (node.addresses.data, get("/livez")),
        // This connection moves to a data core.
        (node.addresses.session, get("/v1/services")),
    ]
}

/// Makes a change, and waits until the node has logged its reaction.
fn change(node: &Rollcall, reaction: &str, change: impl FnOnce()) {
    let count = || node.log().iter().filter(|line| line.contains(reaction)).count();
    let before = count();
    change();
    eventually(reaction, || count() > before);
}

fn read(certificates: &Certificates, name: &str) -> String {
    fs::read_to_string(certificates.file(name)).expect("a file")
}

fn write(certificates: &Certificates, name: &str, text: &str) {
    fs::write(certificates.file(name), text).expect("a writable file");
}

#[test]
fn a_revoked_client_keeps_no_connection_session_or_handshake_on_any_port() {
    let certificates = Certificates::new();
    let node = Rollcall::with(certificates.with_client_tls(Options::cores(2).with_nacos()));
    let (mut open, mut halfway, mut resumable) = (Vec::new(), Vec::new(), Vec::new());
    for version in [&version::TLS12, &version::TLS13] {
        for (port, request) in ports(&node) {
            let new_client = || client(&certificates, "client", version);
            let config = new_client();
            for kind in [HandshakeKind::Full, HandshakeKind::Resumed] {
                let mut stream = connect(&config, port);
                assert!(is_served(&mut stream, &request), "{port}");
                assert_eq!(stream.conn.handshake_kind(), Some(kind), "{port}");
                open.push(stream);
            }
            // The node has answered the hello, and has not seen the certificate.
            let mut stream = connect(&new_client(), port);
            stream.conn.write_tls(&mut stream.sock).expect("an open port");
            stream.sock.peek(&mut [0]).expect("a response");
            halfway.push((stream, request.clone()));
            resumable.push((config, port, request));
        }
    }

    certificates.run_tls("revoke", &["client"]);

    let revoked_at = Instant::now();
    for mut stream in open {
        stream.sock.set_read_timeout(Some(CLOSE_TIMEOUT)).expect("a socket");
        let error = stream.read_to_end(&mut Vec::new()).expect_err("no close_notify");
        assert_ne!(error.kind(), std::io::ErrorKind::WouldBlock, "{:?}", stream.sock);
    }
    timing::report("a revocation closes idle connections", revoked_at.elapsed(), END_LIMIT);
    for (mut stream, request) in halfway {
        assert!(!is_served(&mut stream, &request), "{:?}", stream.sock);
    }
    for (config, port, request) in resumable {
        assert!(!is_served(&mut connect(&config, port), &request), "{port}");
    }
}

#[test]
fn only_a_revocation_ends_a_connection_and_an_unfinished_renewal_does_not_delay_it() {
    let certificates = Certificates::new();
    certificates.run_tls("sign", &["lost"]);
    let node = Rollcall::with(certificates.with_client_tls(Options::cores(1)));
    let [mut kept, mut lost] = ["client", "lost"]
        .map(|name| RawClient::connect(tunnel::open(node.addresses.bolt, &certificates, name)));
    kept.heartbeat();
    lost.heartbeat();
    let (authority, old_key) =
        (read(&certificates, "clients-ca.pem"), read(&certificates, "node.key"));

    for part in ["", &authority[..authority.len() / 2]] {
        change(&node, NOT_RELOADED, || write(&certificates, "clients-ca.pem", part));
    }
    change(&node, RELOADED, || write(&certificates, "clients-ca.pem", &authority));
    let renewal = ["node", "--for", "node", "--hosts", "localhost"];
    change(&node, RELOADED, || certificates.run_tls("sign", &renewal));
    change(&node, NOT_RELOADED, || write(&certificates, "node.key", &old_key));
    lost.heartbeat();
    certificates.run_tls("revoke", &["lost"]);

    lost.until_closed(CLOSE_TIMEOUT);
    kept.heartbeat();
}

#[test]
fn the_clients_of_a_removed_authority_are_closed_and_stay_listed_until_they_return() {
    let (old, next) = (Certificates::new(), Certificates::new());
    let node = Rollcall::with(old.with_client_tls(Options::cores(1).with_nacos()));
    write(&next, "nodes-ca.pem", &read(&old, "nodes-ca.pem"));
    let connect = |issuer| RawClient::connect(tunnel::open(node.addresses.bolt, issuer, "client"));
    let publish = |client: &mut RawClient, provider: &str| {
        client.register_ok(&Registration::new("shop", provider).publish(Some(&[provider.into()])))
    };
    let mut subscriber = node.client();
    subscriber.register_ok(&Registration::new("shop", "s").subscribe("global"));
    let mut bolt = connect(&old);
    publish(&mut bolt, "10.0.0.1:1");
    let mut grpc = NacosGrpcClient::connect(tunnel::open(node.nacos_grpc(), &old, "client"));
    assert_eq!(grpc.register("shop", &json!({"ip": "10.0.0.1", "port": 2}))["resultCode"], 200);
    let both = read(&old, "clients-ca.pem") + &read(&next, "clients-ca.pem");
    change(&node, RELOADED, || write(&old, "clients-ca.pem", &both));
    let mut moved = connect(&next);
    publish(&mut moved, "10.0.0.1:3");
    subscriber.list_until(|list| list.strings().len() == 3);
    bolt.heartbeat();

    write(&old, "clients-ca.pem", &read(&next, "clients-ca.pem"));

    bolt.until_closed(CLOSE_TIMEOUT);
    assert_eq!(grpc.next_push(), None);
    let mut returned = connect(&next);
    publish(&mut returned, "10.0.0.1:1");
    publish(&mut moved, "10.0.0.1:4");
    let last = subscriber.list_until(|list| {
        assert!(list.strings().len() >= 3, "{list:?}");
        list.strings().contains(&"10.0.0.1:4".into())
    });
    assert_eq!(last.strings().len(), 4, "{last:?}");
}

#[test]
fn a_revoked_node_loses_its_links_and_the_others_keep_theirs() {
    let certificates = Certificates::of("prod");
    for name in ["n0", "n1", "n2"] {
        certificates.run_tls("sign", &[name, "--for", "node", "--hosts", "localhost"]);
    }
    let cluster = Cluster::new().set("tls.links", "require");
    let nodes = cluster
        .start_all_with(|it, options| certificates.with_peer_tls(&format!("n{it}"), options));
    let links_to = |node: &Rollcall, peer: &str| {
        let mut status = http::get(node.addresses.session, "/api/links").json();
        let links = status["links"].as_array_mut().expect("a list");
        links.iter().filter(|it| it["peer"]["name"] == peer).count()
    };
    let lost_links_to = |peer: &str| {
        let lines = nodes[0].log().into_iter();
        lines.filter(|it| it.contains("certificate is revoked") && it.contains(peer)).count()
    };
    assert!(links_to(&nodes[0], "n2") > 0);

    certificates.run_tls("revoke", &["n2"]);

    let revoked_at = Instant::now();
    eventually("n2 has no link", || nodes[..2].iter().all(|it| links_to(it, "n2") == 0));
    timing::report("a revocation closes links", revoked_at.elapsed(), END_LIMIT);
    eventually("the cause is logged", || lost_links_to("\"n2\"") > 0);
    assert!(links_to(&nodes[0], "n1") > 0 && lost_links_to("\"n1\"") == 0);
}

#[test]
fn a_follower_leaves_a_data_center_whose_certificate_is_revoked() {
    let certificates = Certificates::of("west");
    let site = |name| Options::cores(1).on_localhost().set("node.data_center", name);
    let west = site("west").set("tls.certificate", certificates.file("node.pem").display());
    let west = Rollcall::with(west.set("tls.key", certificates.file("node.key").display()));
    // It has no certificate of its own.
    let east = site("east").set("tls.authority", certificates.file("nodes-ca.pem").display());
    let east = Rollcall::with(east);
    let center = |line: &str| Cli::line(&format!("center {line}")).at(east.addresses.meta).ok();
    center(&format!("add west https://{}", west.addresses.session));
    let mut subscriber = east.client();
    subscriber.register_ok(&Registration::new("shop", "s").subscribe("global"));
    let mut publisher = west.client();
    publisher.register_ok(&Registration::new("shop", "p").publish(Some(&["10.0.0.1:1".into()])));
    eventually("the center is followed", || {
        let list: Json = serde_json::from_str(&center("list --json")).expect("JSON");
        list["others"][0]["health"]["current"] == 1
    });

    certificates.run_tls("revoke", &["node"]);

    eventually("the follower refuses to reconnect", || {
        let list = center("list");
        list.contains("TLS with") && list.contains("certificate is revoked")
    });
}
