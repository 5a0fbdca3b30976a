//! Health probes do not lend the node's trust. Every registered address is a mock or a node of the
//! test.

use std::fmt::Display;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};

use rollcall_tests::access::Key;
use rollcall_tests::{Cluster, Options, Rollcall, eventually};

use super::client::HttpClient;
use super::node;

const HTTP_CHECK: &str = r#"healthChecker={"type":"HTTP","path":"/chosen"}"#;

/// A provider that records what each connection sends.
struct Provider {
    address: SocketAddr,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Provider {
    fn start(ip: Ipv4Addr) -> Self {
        let listener = TcpListener::bind((ip, 0)).expect("a free port");
        let address = listener.local_addr().expect("a bound socket");
        let requests = Arc::<Mutex<Vec<String>>>::default();
        let recorded = Arc::clone(&requests);
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
                recorded.lock().expect("no panic").push(head.join("\n"));
                // A TCP probe has closed its connection already.
                let _ = stream.write_all(b"HTTP/1.0 200 OK\r\n\r\n");
            }
        });
        Self { address, requests }
    }

    fn requests(&self) -> Vec<String> {
        self.requests.lock().expect("no panic").clone()
    }

    /// Waits for the first probe. A TCP probe sends nothing.
    fn first_probe(&self) -> String {
        eventually("a probe arrives", || !self.requests().is_empty());
        self.requests().remove(0)
    }
}

fn register(client: &HttpClient, address: SocketAddr) {
    let (ip, port) = (address.ip(), address.port());
    client.ok("POST", "instance", &format!("ip={ip}&port={port}&ephemeral=false"));
}

/// Waits until one of the nodes has decided against a probe of `address` for this reason.
fn wait_until_skipped(nodes: &[Rollcall], address: impl Display, reason: &str) {
    eventually(&format!("{address} is skipped"), || {
        let logs = nodes.iter();
        let mut lines = logs.flat_map(|node| node.logged("persistent instance is not probed"));
        lines.any(|line| {
            let line = line.to_string();
            line.contains(&format!("\"{address}\"")) && line.contains(reason)
        })
    });
}

#[test]
fn loopback_is_probed_only_for_a_local_client() {
    let nodes = [node(2)];
    let local = HttpClient::new(&nodes[0]);
    let [hidden, probed] = [Ipv4Addr::LOCALHOST; 2].map(Provider::start);
    let port = hidden.address.port();
    let mapped = SocketAddr::from((Ipv4Addr::LOCALHOST.to_ipv6_mapped(), port));
    local.ok("PUT", "cluster", HTTP_CHECK);

    for address in [hidden.address, mapped, (Ipv4Addr::UNSPECIFIED, port).into()] {
        register(&local.clone().remote(), address);
        wait_until_skipped(&nodes, address, "loopback");
    }
    register(&local, probed.address);

    let probe = probed.first_probe();
    assert!(probe.starts_with("GET /chosen "), "{probe}");
    assert!(probe.contains("\nForwarded: "), "{probe}");
    assert_eq!(hidden.requests(), [""; 0]);
    eventually("an instance without probes is healthy", || {
        let hosts = local.hosts();
        hosts.iter().any(|it| it["port"] == port && it["healthy"] == true)
    });
}

#[test]
fn the_check_of_a_remote_client_does_not_reach_loopback() {
    let node = node(1);
    let (local, provider) = (HttpClient::new(&node), Provider::start(Ipv4Addr::LOCALHOST));

    local.clone().remote().ok("PUT", "cluster", HTTP_CHECK);
    register(&local, provider.address);

    assert_eq!(provider.first_probe(), "");
}

#[test]
fn the_check_of_one_key_does_not_apply_to_the_instances_of_another() {
    let node = node(1);
    let [author, other] = ["author", "other"].map(|name| {
        HttpClient::new(&node).with_key(&Key::add(&node, name, &["--publish", "shop"]))
    });
    let [of_author, of_other] = [Ipv4Addr::LOCALHOST; 2].map(Provider::start);

    author.ok("PUT", "cluster", HTTP_CHECK);
    register(&author, of_author.address);
    register(&other, of_other.address);

    assert!(of_author.first_probe().starts_with("GET /chosen "));
    assert_eq!(of_other.first_probe(), "");
}

#[test]
fn no_port_of_any_node_is_probed() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all_with_nacos();
    let client = HttpClient::new(&nodes[0]);
    let provider = Provider::start(Ipv4Addr::LOCALHOST);
    let ports = nodes.iter().zip(&cluster.peer_addresses).flat_map(|(node, &links)| {
        let at = &node.addresses;
        [at.bolt, at.session, at.meta, at.data, node.nacos(), links]
    });
    let ports: Vec<_> = ports.collect();

    for &address in ports.iter().chain([&provider.address]) {
        register(&client, address);
    }

    for address in ports {
        wait_until_skipped(&nodes, address, "a port of a registry node");
    }
    provider.first_probe();
}

#[test]
fn a_setting_restricts_probes_to_networks() {
    let options = Options::cores(1).with_nacos();
    let nodes = [Rollcall::with(options.set("nacos.probe_networks", "127.0.1.0/24"))];
    let client = HttpClient::new(&nodes[0]);
    let [outside, inside] = [Ipv4Addr::LOCALHOST, Ipv4Addr::new(127, 0, 1, 1)].map(Provider::start);

    register(&client, outside.address);
    register(&client, inside.address);

    wait_until_skipped(&nodes, outside.address, "probe_networks");
    inside.first_probe();
    assert_eq!(outside.requests(), [""; 0]);
}

#[test]
fn a_host_name_is_probed_at_the_port_of_its_check_under_the_rules_for_addresses() {
    let nodes = [node(1)];
    let (local, checked) = (HttpClient::new(&nodes[0]), Provider::start(Ipv4Addr::LOCALHOST));
    let port = checked.address.port();
    let check = format!("{HTTP_CHECK}&checkPort={port}&useInstancePort4Check=false");
    local.ok("PUT", "cluster", &check);

    local.clone().remote().ok("POST", "instance", "ip=localhost&port=1&ephemeral=false");
    local.ok("POST", "instance", "ip=localhost&port=2&ephemeral=false");

    let probe = checked.first_probe();
    assert!(
        probe.starts_with(&format!("GET /chosen HTTP/1.0\nHost: localhost:{port}\n")),
        "{probe}"
    );
    wait_until_skipped(&nodes, "localhost:1", "loopback");
}
