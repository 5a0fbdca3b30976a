//! TLS with third-party clients, `curl` and a scanner.

use std::io::{Read, Write};
use std::net::TcpStream;

use rollcall_tests::{Certificates, ClientKind, Options, Rollcall, SimClient, Tunnel};

/// The clients with native TLS support.
const OF_NACOS: [ClientKind; 5] = [
    ClientKind::Nacos("2.2.4"),
    ClientKind::Nacos("2.5.1"),
    ClientKind::Nacos("3.2.1"),
    ClientKind::NacosPython,
    ClientKind::NacosGo,
];
const OF_SOFAREGISTRY: [ClientKind; 2] = [ClientKind::Java("6.5.6"), ClientKind::Node];

fn node(cores: usize, certificates: &Certificates) -> Rollcall {
    let options = Options::cores(cores).with_nacos();
    let options = options.set("tls.bolt", "require").set("tls.nacos", "require");
    Rollcall::with(certificates.with_client_tls(options))
}

fn third_party_clients_discover_each_other_when_tls_is_required(cores: usize) {
    let certificates = Certificates::new();
    let node = node(cores, &certificates);
    let tunnel = Tunnel::to(&node.addresses, &certificates);
    let mut clients = Vec::new();
    for kind in OF_NACOS {
        clients.push(certificates.client(kind, &node));
    }
    for kind in OF_SOFAREGISTRY {
        let mut client = SimClient::start(kind);
        client.connect(tunnel.endpoint, "DEFAULT_ZONE", None);
        clients.push(client);
    }
    let (of_nacos, of_sofaregistry) = clients.split_at_mut(OF_NACOS.len());
    of_nacos.iter_mut().for_each(|client| client.subscribe("sees", "shop", ""));
    of_sofaregistry.iter_mut().for_each(|client| client.subscribe("sees", "shop", "dataCenter"));

    for (number, client) in (1..).zip(&mut clients) {
        client.publish("serves", "shop", &[format!("10.0.0.{number}:80?version=1").into()]);
    }

    let all: Vec<_> =
        (1..=clients.len()).map(|number| format!("10.0.0.{number}:80?version=1")).collect();
    for client in &mut clients {
        client.lists_until_strings("sees", &all);
    }
    assert_eq!(node.metric("rollcall_connections_refused_total{reason=\"without_tls\"}"), 0);
    assert!(
        node.metric("rollcall_tls_connections_total{outcome=\"opened\"}") >= clients.len() as u64
    );
    clients.pop().expect("a client").kill();
    clients[0].lists_until_strings("sees", &all[..all.len() - 1]);
}
on_one_and_two_cores!(third_party_clients_discover_each_other_when_tls_is_required);

fn clients_without_tls_or_without_a_certificate_are_refused(cores: usize) {
    let certificates = Certificates::new();
    let node = node(cores, &certificates);

    let mut plain = TcpStream::connect(node.addresses.bolt).expect("an open port");
    plain.write_all(&[1, 0, 1, 0]).expect("a write");
    assert!(!matches!(plain.read(&mut [0; 1]), Ok(1..)));
    assert_eq!(node.metric("rollcall_connections_refused_total{reason=\"without_tls\"}"), 1);

    // This client trusts the node but presents no certificate.
    let mut curl = std::process::Command::new("curl");
    curl.args(["--silent", "--show-error", "--cacert"]).arg(certificates.file("nodes-ca.pem"));
    let asked = curl.arg(format!("https://{}/livez", node.addresses.session)).output();
    let said = String::from_utf8_lossy(&asked.expect("curl runs").stderr).into_owned();
    assert!(said.contains("certificate required"), "{said}");
}
on_one_and_two_cores!(clients_without_tls_or_without_a_certificate_are_refused);

/// The Rust client can verify the node's certificate but cannot present one.
#[test]
fn the_nacos_rust_client_uses_tls_if_client_certificates_are_optional() {
    let certificates = Certificates::new();
    let options = Options::cores(1).with_nacos().set("tls.nacos", "require");
    let options =
        certificates.with_client_tls(options).set("tls.client_certificate_optional", true);
    let node = Rollcall::with(options);
    let authority = certificates.file("nodes-ca.pem").display().to_string();
    let known_by = [("NACOS_CLIENT_TLS_CA_CERT".to_owned(), authority)];
    let mut client = SimClient::start_with_env(ClientKind::NacosRustTls, known_by);
    client.connect(node.nacos(), "DEFAULT_ZONE", None);
    client.subscribe("sees", "shop", "");

    client.publish("serves", "shop", &["10.0.0.1:80".into()]);

    client.lists_until_strings("sees", &["10.0.0.1:80"]);
}

#[test]
fn a_scanner_finds_no_fault_in_the_tls_of_any_port() {
    let certificates = Certificates::new();
    let node = node(1, &certificates);
    let ports = &node.addresses;
    let ports = [ports.bolt, ports.session, ports.meta, node.nacos()];

    let said = certificates.scan(&ports);

    let text = String::from_utf8_lossy(&said.stdout);
    assert!(said.status.success(), "{text}");
    assert_eq!(text.matches("Compliant.").count(), ports.len(), "{text}");
}
