//! TLS and access control.

use std::io::{Read, Write};
use std::net::TcpStream;

use rollcall_client::{Client, Settings, Tls};
use rollcall_tests::access::add_key;
use rollcall_tests::{Certificates, Options, Rollcall, WAIT_TIMEOUT, eventually, http};

#[test]
fn a_client_with_a_certificate_publishes_over_tls() {
    let certificates = Certificates::new();
    let options = Options::cores(1).set("tls.bolt", "require");
    let node = Rollcall::with(certificates.with_client_tls(options));
    let file = |name| certificates.file(name);
    let tls = Tls::trusting(file("nodes-ca.pem")).showing(file("client.pem"), file("client.key"));
    let settings = Settings::servers([node.addresses.bolt.to_string()]).tls(tls);
    let client = Client::connect(settings.patience(WAIT_TIMEOUT)).expect("valid settings");

    let _publisher = client.publish("shop", ["10.0.0.1:80"]).expect("it is accepted");

    eventually("the publisher is counted", || node.counts().contains("Publisher count: 1"));
}

#[test]
fn a_port_that_requires_tls_closes_a_plaintext_connection() {
    let certificates = Certificates::new();
    let node =
        Rollcall::with(certificates.with_client_tls(Options::cores(1).set("tls.bolt", "require")));
    let mut plain = TcpStream::connect(node.addresses.bolt).expect("an open port");

    plain.write_all(&[1, 0, 1, 0]).expect("a write");

    assert!(!matches!(plain.read(&mut [0; 1]), Ok(1..)));
    let refused = r#"rollcall_connections_refused_total{reason="without_tls"}"#;
    eventually("the refusal is counted", || node.metric(refused) == 1);
}

#[test]
fn a_node_that_requires_keys_refuses_clients_before_the_first_key_exists() {
    let node = Rollcall::with(Options::cores(1).with_nacos().set("access.open", ""));
    let register = |shown: &str| {
        let path = "/nacos/v1/ns/instance?serviceName=orders&ip=10.0.0.1&port=80";
        http::request(node.nacos(), "POST", &format!("{path}{shown}"), None).status
    };
    assert_eq!(register(""), 403);

    let secret = add_key(&node, "orders", &["--publish", "orders"]);

    let shown = format!("&username=orders&password={secret}");
    eventually("the key is accepted", || register(&shown) == 200);
    assert_eq!(register(""), 403);
}
