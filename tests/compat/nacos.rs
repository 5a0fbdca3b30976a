//! Third-party Nacos clients, among themselves and together with SOFARegistry clients.

mod applications;
mod config_store_clients;
mod connections;
mod lookups;
mod migration;
mod operators;
mod unsupported;
mod updates;

use std::cell::Cell;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::{Duration, Instant};

use rollcall_tests::addresses::free_port;
use rollcall_tests::{
    ClientKind, Cluster, EVERY_NACOS_CLIENT, Options, Rollcall, SimClient, Text, cpu, eventually,
    http, timing,
};

const NEWEST: ClientKind = ClientKind::Nacos("3.2.1");
const OTHERS: ClientKind = ClientKind::Java("6.5.6");

fn node(cores: usize) -> Rollcall {
    Rollcall::with(Options::cores(cores).with_nacos())
}

/// The addresses of all nodes, as clients are configured with them.
fn server_list(nodes: &[Rollcall]) -> String {
    let addresses: Vec<_> = nodes.iter().map(|it| it.nacos().to_string()).collect();
    addresses.join(",")
}

/// Redirects all Java clients to the first node.
fn gather_clients(nodes: &[Rollcall]) {
    let to = nodes[0].nacos();
    let path = format!("/nacos/v2/core/loader/reloadCurrent?count=0&redirectAddress={to}");
    let due = Cell::new(Instant::now());
    eventually("the other nodes have no clients", || {
        // A client tries the target only once.
        if due.get() <= Instant::now() {
            due.set(Instant::now() + Duration::from_secs(10));
            for node in &nodes[1..] {
                assert_eq!(http::get(node.addresses.session, &path).body, "success");
            }
        }
        let mut others = nodes[1..].iter();
        others.all(|node| node.metric("rollcall_connections") == 0)
    });
}

fn all_see<T: Clone + Into<Text>>(clients: &mut [SimClient], instances: &[T]) {
    for client in clients {
        client.lists_until_strings("sees", instances);
    }
}

fn every_nacos_client_sees_every_other_register_change_and_leave(cores: usize) {
    let node = node(cores);
    let clients = EVERY_NACOS_CLIENT.map(|kind| SimClient::connected_to(kind, &node));
    let mut clients: Vec<_> = clients.into();
    clients.iter_mut().for_each(|client| client.subscribe("sees", "shop", ""));

    for (number, client) in (1..).zip(&mut clients) {
        client.publish("serves", "shop", &[format!("10.0.0.{number}:80?version=1").into()]);
    }
    let all = 1..=clients.len();
    let first: Vec<_> = all.clone().map(|number| format!("10.0.0.{number}:80?version=1")).collect();
    all_see(&mut clients, &first);

    for (number, client) in (1..).zip(&mut clients) {
        let instances = [format!("10.0.0.{number}:80?version=2"), format!("10.0.0.{number}:81")];
        client.republish("serves", &instances.map(Into::into));
    }
    let of =
        |number: usize| [format!("10.0.0.{number}:80?version=2"), format!("10.0.0.{number}:81")];
    let second: Vec<_> = all.clone().flat_map(of).collect();
    all_see(&mut clients, &second);
    for client in &mut clients {
        assert_eq!(client.peek("sees")["DEFAULT"].len(), second.len());
        // The older Python client cannot list services.
        if client.kind != ClientKind::NacosPythonHttp {
            assert_eq!(client.services(), ["shop"]);
        }
    }

    for client in &mut clients[2..] {
        client.unregister("serves");
    }
    all_see(&mut clients, &[1, 2].map(of).concat());
    clients.remove(1).kill();
    all_see(&mut clients, &of(1));
    clients[0].unregister("serves");
    clients[0].lists_until("sees", |seen| seen.strings().is_empty());
    // The drivers report an error of the library's `unsubscribe`.
    clients.iter_mut().for_each(|client| client.unregister("sees"));
}
on_one_and_two_cores!(every_nacos_client_sees_every_other_register_change_and_leave);

fn nacos_and_sofaregistry_clients_discover_each_other(cores: usize) {
    let node = node(cores);
    let mut nacos = SimClient::connected_to(NEWEST, &node);
    let mut provider = SimClient::connected_to(NEWEST, &node);
    let mut other = SimClient::connected_to(OTHERS, &node);
    nacos.subscribe("sees", "shop", "");
    other.subscribe("sees", "shop", "dataCenter");

    provider.publish("serves", "shop", &["10.0.0.1:80?version=1".into()]);
    other.publish(
        "serves",
        "shop",
        &["bolt://10.0.0.2:12200?app=shop".into(), "no address".into()],
    );

    nacos.lists_until_strings("sees", &["10.0.0.1:80?version=1", "10.0.0.2:12200?app=shop"]);
    let all = ["10.0.0.1:80?version=1", "bolt://10.0.0.2:12200?app=shop", "no address"];
    other.lists_until_strings("sees", &all);

    provider.kill();
    nacos.lists_until_strings("sees", &["10.0.0.2:12200?app=shop"]);
    other.lists_until_strings("sees", &all[1..]);
}
on_one_and_two_cores!(nacos_and_sofaregistry_clients_discover_each_other);

fn live_nacos_instances_stay_listed_through_a_kill_or_stop_of_the_node(cores: usize) {
    let mut node = node(cores);
    let mut providers = Vec::new();
    for kind in EVERY_NACOS_CLIENT {
        providers.push(SimClient::connected_to(kind, &node));
    }
    let mut observer = SimClient::connected_to(NEWEST, &node);
    observer.subscribe("sees", "shop", "");
    for (number, provider) in (1..).zip(&mut providers) {
        provider.publish("serves", "shop", &[format!("10.0.0.{number}:80").into()]);
    }
    let all: Vec<_> = (1..=providers.len()).map(|number| format!("10.0.0.{number}:80")).collect();
    observer.lists_until_strings("sees", &all);
    let others = &all[1..];

    for (port, is_orderly) in [(81, false), (82, true)] {
        node.wait_for_journal();
        match is_orderly {
            true => assert!(node.stop().success()),
            false => node.kill_now(),
        }
        node.restart();

        // A reconnecting client rejects calls. It republishes its instances on its own.
        let published = format!("Publisher count: {}", all.len());
        eventually("all clients reregister", || node.counts().contains(&published));
        let newer = format!("10.0.0.1:{port}");
        providers[0].republish("serves", &[newer.as_str().into()]);
        let seen = observer.lists_until_strings("sees", &[&[newer], others].concat());
        let shrunk = seen.iter().find(|list| list.strings().len() < all.len());
        assert_eq!(shrunk, None);
    }
}
on_one_and_two_cores!(live_nacos_instances_stay_listed_through_a_kill_or_stop_of_the_node);

/// The Node client and the older clients either have no API for persistent instances or use the
/// same one as these.
const PERSISTENT: [ClientKind; 5] = [
    ClientKind::Nacos("2.5.1"),
    ClientKind::Nacos("3.2.1"),
    ClientKind::NacosPython,
    ClientKind::NacosGo,
    ClientKind::NacosRust,
];

#[test]
fn persistent_instances_outlive_their_clients_and_their_node() {
    let cluster = Cluster::new().default_timers();
    let mut nodes = cluster.start_all_with_nacos();
    let mut clients: Vec<_> = (PERSISTENT.iter().zip(nodes.iter().cycle()))
        .map(|(&kind, node)| SimClient::connected_to(kind, node))
        .collect();
    let mut observer = SimClient::connected_to(NEWEST, &nodes[0]);
    observer.subscribe("sees", "shop", "");
    let instances: Vec<_> =
        (1..=clients.len()).map(|number| format!("provider-{number}:80?persistent=true")).collect();

    for (client, instance) in clients.iter_mut().zip(&instances) {
        client.publish("serves", "shop", &[instance.as_str().into()]);
    }

    observer.lists_until_strings("sees", &instances);
    let last = clients.pop().expect("a client");
    last.kill();
    clients.drain(..3).for_each(SimClient::kill);
    // Wait longer than the grace period for the clients of a lost node.
    nodes.remove(1).kill_now();
    let seen = observer.lists_during("sees", Duration::from_secs(20));
    assert!(seen.iter().all(|list| list.strings().len() == instances.len()), "{seen:?}");
    clients[0].unregister("serves");
    let rest = [&instances[..3], &instances[4..]].concat();
    observer.lists_until_strings("sees", &rest);
}

#[test]
fn dubbo_always_finds_a_provider_also_while_the_node_restarts() {
    always_finds_a_provider(ClientKind::Dubbo);
}

#[test]
fn spring_cloud_always_finds_a_provider_also_while_the_node_restarts() {
    always_finds_a_provider(ClientKind::Spring);
}

fn always_finds_a_provider(kind: ClientKind) {
    let mut node = node(1);
    let provider = |node: &Rollcall| {
        let mut client = SimClient::connected_to(kind, node);
        let address = free_port(Ipv4Addr::LOCALHOST).to_string();
        client.publish("echo", "echo", &[address.as_str().into()]);
        (client, address)
    };
    let (_first, first_at) = provider(&node);
    let mut consumer = SimClient::connected_to(kind, &node);
    consumer.subscribe("echo", "echo", "");
    consumer.wait_for_call("echo", &first_at);
    node.kill();
    node.restart();

    let (_second, second_at) = provider(&node);
    consumer.wait_for_call("echo", &second_at);
    let calls = consumer.calls("echo");
    assert!(calls.answered > 0 && calls.failures.is_empty(), "{calls:?}");
}

#[test]
fn clients_configured_for_one_port_work_without_the_grpc_port() {
    let node = Rollcall::with(Options::cores(2).with_nacos().set("nacos.grpc", "off"));
    let clients = [ClientKind::NacosOnePort, ClientKind::NacosNode];
    let clients = clients.map(|kind| SimClient::connected_to(kind, &node));
    let mut clients: Vec<_> = clients.into();
    for (number, client) in (1..).zip(&mut clients) {
        client.subscribe("sees", "shop", "");
        client.publish("serves", "shop", &[format!("10.0.0.{number}:80").into()]);
    }

    all_see(&mut clients, &["10.0.0.1:80", "10.0.0.2:80"]);
    clients.remove(0).kill();
    all_see(&mut clients, &["10.0.0.2:80"]);
}

#[test]
fn a_frozen_nacos_client_leaves_the_lists() {
    let node = node(1);
    let mut observer = SimClient::connected_to(NEWEST, &node);
    let mut frozen = SimClient::connected_to(NEWEST, &node);
    observer.subscribe("sees", "shop", "");
    frozen.publish("serves", "shop", &["10.0.0.1:80".into()]);
    observer.lists_until_strings("sees", &["10.0.0.1:80"]);

    let frozen_at = Instant::now();
    frozen.freeze();
    cpu::release();

    observer.lists_until("sees", |seen| seen.strings().is_empty());
    timing::report(
        "a frozen Nacos client leaves the list",
        frozen_at.elapsed(),
        Duration::from_secs(30),
    );
    frozen.thaw();
    observer.lists_until_strings("sees", &["10.0.0.1:80"]);
}

#[test]
fn nacos_clients_of_a_cluster_share_their_lists_whichever_node_they_ask() {
    let cluster = Cluster::new().default_timers();
    let nodes = cluster.start_all_with_nacos();
    let mut clients: Vec<_> = (EVERY_NACOS_CLIENT.iter().zip(nodes.iter().cycle()))
        .map(|(&kind, node)| SimClient::connected_to(kind, node))
        .collect();

    clients.iter_mut().for_each(|client| client.subscribe("sees", "shop", ""));
    let instances: Vec<_> =
        (1..=clients.len()).map(|number| format!("10.0.0.{number}:80")).collect();
    for (client, instance) in clients.iter_mut().zip(&instances) {
        client.publish("serves", "shop", &[instance.as_str().into()]);
    }

    all_see(&mut clients, &instances);
    clients.remove(0).kill();
    all_see(&mut clients, &instances[1..]);
    let names = ["a", "b", "c", "d", "e"];
    for (name, place) in names.iter().zip((0..3).cycle()) {
        clients[place].publish(name, *name, &["10.0.0.3:80".into()]);
    }
    // The older Python client cannot list services.
    clients.retain(|client| client.kind != ClientKind::NacosPythonHttp);
    for client in &mut clients {
        assert_eq!(client.services(), ["a", "b", "c", "d", "e", "shop"]);
    }
}

#[test]
fn invalid_http2_closes_only_its_own_connection() {
    let node = node(1);
    let mut address = node.nacos();
    address.set_port(address.port() + 1_000);
    let mut client = SimClient::connected_to(NEWEST, &node);
    client.subscribe("sees", "shop", "");

    for garbage in [
        &b"GET / HTTP/1.1\r\n\r\n"[..],
        &[0xff; 100],
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\xff\xff\xff\xff\xff\xff\xff\xff\xff",
    ] {
        let mut stranger = TcpStream::connect(address).expect("an open port");
        stranger.write_all(garbage).expect("a write");
        let timeout = Some(Duration::from_secs(10));
        stranger.set_read_timeout(timeout).expect("a socket");
        // A reset also counts as a close.
        let ended = stranger.read_to_end(&mut Vec::new());
        assert!(
            !ended.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock),
            "{garbage:?}"
        );
    }

    client.publish("serves", "shop", &["10.0.0.1:80".into()]);
    client.lists_until_strings("sees", &["10.0.0.1:80"]);
    assert!(node.metric("rollcall_received_bytes_total") > 0);
}
