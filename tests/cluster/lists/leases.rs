//! Nacos heartbeats, `/v1` TTLs and UDP pushes, when any node and any core may get a request.

mod listings;
mod writers;

use std::collections::BTreeSet;
use std::net::{SocketAddr, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use rollcall_tests::access::{Key, run_access_ok};
use rollcall_tests::cluster::restart_all;
use rollcall_tests::cluster_checks::wait_until_settled;
use rollcall_tests::heartbeats::Heartbeats;
use rollcall_tests::{
    Cluster, Options, RawClient, Registration, Rollcall, Text, WAIT_TIMEOUT, eventually, http,
};
use serde_json::{Value as Json, json};

/// The response codes of a heartbeat for a known and an unknown instance.
const KNOWN: u32 = 10_200;
const UNKNOWN: u32 = 20_404;
const PROVIDERS: Range<u16> = 1..121;
const INSTANCES: Range<u16> = 1..10;
/// Long enough for a busy machine to fail over, and for clients to register again.
const GRACE_MS: u32 = 8_000;

/// Sends each request to the next node, on a new connection.
struct Balancer {
    nodes: Vec<SocketAddr>,
    requests: AtomicUsize,
}

impl Balancer {
    fn of(nodes: &[Rollcall]) -> Self {
        Self {
            nodes: nodes.iter().map(Rollcall::nacos).collect(),
            requests: AtomicUsize::default(),
        }
    }

    /// Retries while the nodes are unavailable, as a client does.
    fn send(&self, method: &str, path: &str) -> http::Reply {
        let mut replies = (0..100).map(|_| {
            let turn = self.requests.fetch_add(1, Ordering::Relaxed);
            http::request(self.nodes[turn % self.nodes.len()], method, path, None)
        });
        let reply = replies.find(|it| it.status != 503);
        reply.unwrap_or_else(|| panic!("no node serves {method} {path}"))
    }

    /// Sends a request for each provider, and checks that it succeeds.
    fn send_for_providers(&self, method: &str) {
        let query = if method == "PUT" { "?ttl=3600" } else { "" };
        for port in PROVIDERS {
            let reply = self.send(method, &format!("/v1/services/shop/10.0.0.1:{port}{query}"));
            assert_eq!(reply.status, 200, "{method} of {port}: {reply:?}");
        }
        // The next round starts at another node.
        self.requests.fetch_add(1, Ordering::Relaxed);
    }

    fn send_for_instance(&self, method: &str, suffix: &str, port: u16) -> http::Reply {
        let query = format!("serviceName=shop&ip=10.0.0.2&port={port}");
        self.send(method, &format!("/nacos/v1/ns/instance{suffix}?{query}"))
    }

    /// Sends an instance's heartbeats as the Nacos SDKs do, until `is_done` is set.
    fn keep_alive(&self, port: u16, is_done: &AtomicBool) {
        while !is_done.load(Ordering::Relaxed) {
            if self.send_for_instance("PUT", "/beat", port).json()["code"] == UNKNOWN {
                assert_eq!(self.send_for_instance("POST", "", port).body, "ok");
            }
            thread::sleep(Duration::from_millis(200));
        }
    }
}

/// Sets a flag when it is dropped, also by a failed assertion.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Publishes a marker on a node, and returns a subscriber on another node that has a list of it and
/// of `count` leases.
fn watch(marked: &Rollcall, watching: &Rollcall, count: usize) -> (RawClient, RawClient) {
    let mut marker = marked.client();
    marker.register_ok(&Registration::new("shop", "marker").publish(Some(&["marker".into()])));
    let mut watcher = watching.client();
    watcher.register_ok(&Registration::new("shop", "watcher").subscribe("dataCenter"));
    watcher.list_until(|list| list.strings().len() == count + 1);
    (marker, watcher)
}

/// Reads lists until the marker has gone, which ends the grace period of its node. Each must have
/// every lease once, and as healthy.
fn assert_listed_throughout(watcher: &mut RawClient, leases: &BTreeSet<Text>) {
    let marker = Text::from("marker");
    loop {
        let mut strings = watcher.list().strings();
        let with_marker = strings.len();
        strings.retain(|it| *it != marker);
        strings.sort();
        assert_eq!(strings, Vec::from_iter(leases.iter().cloned()));
        if strings.len() == with_marker {
            return;
        }
    }
}

/// Makes the node that serves the providers the last one.
fn move_owner_last(nodes: &mut [Rollcall]) {
    let counts = Vec::from_iter(nodes.iter().map(|it| it.metric("rollcall_publishers")));
    assert_eq!(counts.iter().sum::<u64>(), PROVIDERS.len() as u64);
    let owner = counts.iter().position(|&it| it == PROVIDERS.len() as u64);
    nodes.swap(owner.expect("one node has them all"), nodes.len() - 1);
}

fn addresses(ip: &str, ports: Range<u16>) -> impl Iterator<Item = Text> {
    ports.map(move |port| Text::from(format!("{ip}:{port}").as_str()))
}

#[test]
fn clients_behind_a_balancer_stay_listed_while_a_node_dies() {
    // With few slots, a node with several cores cannot replay its journal.
    let cluster = Cluster::new().set("data.journal", "off");
    let cluster = cluster.set("session.grace_ms", GRACE_MS);
    let mut nodes = cluster.start_all_with(|_, options| options.with_cores(2).with_nacos());
    Balancer::of(&nodes).send_for_providers("PUT");
    move_owner_last(&mut nodes);
    let (all, survivors) = (Balancer::of(&nodes), Balancer::of(&nodes[..2]));
    all.send_for_providers("PUT");
    for port in INSTANCES {
        assert_eq!(all.send_for_instance("POST", "", port).body, "ok");
    }
    let leases = addresses("10.0.0.1", PROVIDERS).chain(addresses("10.0.0.2", INSTANCES));
    let leases = BTreeSet::from_iter(leases);

    let is_done = AtomicBool::new(false);
    let mut watcher = thread::scope(|scope| {
        let _done = SetOnDrop(&is_done);
        for port in INSTANCES {
            let (survivors, is_done) = (&survivors, &is_done);
            scope.spawn(move || survivors.keep_alive(port, is_done));
        }
        let (_marker, mut watcher) = watch(&nodes[2], &nodes[0], leases.len());
        let _heartbeats = Heartbeats::start(&watcher);
        nodes[2].kill_now();
        assert_listed_throughout(&mut watcher, &leases);
        watcher
    });

    survivors.send_for_providers("DELETE");
    for port in INSTANCES {
        assert_eq!(survivors.send_for_instance("DELETE", "", port).body, "ok");
    }
    watcher.list_of(&[]);
}

#[test]
fn providers_follow_a_node_that_stops_and_returns_and_are_deleted_at_any_node() {
    let cluster = Cluster::new().set("session.drain_ms", 200);
    let cluster = cluster.set("session.grace_ms", GRACE_MS / 2);
    let mut nodes = cluster.start_all_with_nacos();
    let balancer = Balancer::of(&nodes);
    balancer.send_for_providers("PUT");
    move_owner_last(&mut nodes);
    let leases = BTreeSet::from_iter(addresses("10.0.0.1", PROVIDERS));
    let (_marker, mut watcher) = watch(&nodes[2], &nodes[0], leases.len());

    assert!(nodes[2].stop().success());
    assert_listed_throughout(&mut watcher, &leases);
    nodes[2].restart();
    wait_until_settled(&nodes);
    balancer.send_for_providers("DELETE");

    watcher.list_of(&[]);
}

#[test]
fn providers_keep_their_latest_ttl_when_all_nodes_are_killed_and_can_be_renewed_and_deleted() {
    let single = Options::cores(2).with_nacos().set("data.return_grace_ms", 1_000);
    let cluster = Cluster::new().set("data.return_grace_ms", 1_000);
    for mut nodes in [vec![Rollcall::with(single)], cluster.start_all_with_nacos()] {
        let balancer = Balancer::of(&nodes);
        let send = |method, rest: &str| {
            balancer.send(method, &format!("/v1/services/shop/10.0.0.1:{rest}")).status
        };
        for port in 1..=6 {
            assert_eq!(send("PUT", &format!("{port}?ttl=3")), 200);
            assert_eq!(send("PUT", &format!("{port}?ttl=3600")), 200);
        }
        assert_eq!(send("PUT", "7?ttl=5"), 200);
        let count = || {
            balancer.send("GET", "/v1/services/shop").json()["providers"].as_array().map(Vec::len)
        };
        eventually("the list is in the journal", || count() == Some(7));

        nodes.iter_mut().for_each(Rollcall::kill_now);
        restart_all(&mut nodes);

        eventually("only the short lease expires", || count() == Some(6));
        assert_eq!(send("PUT", "1?ttl=3600"), 200);
        for port in 1..=6 {
            assert_eq!([(); 2].map(|()| send("DELETE", &port.to_string())), [200, 404]);
        }
        eventually("the list is empty", || count() == Some(0));
    }
}

#[test]
fn a_lease_belongs_to_its_key_and_ends_with_it() {
    let node = Rollcall::with(Options::cores(2).with_nacos());
    let permissions = ["--publish", "shop", "--subscribe", "shop"];
    let [own, other] = ["own", "other"].map(|name| Key::add(&node, name, &permissions));
    let send = |key: &Key, method, path: &str| {
        http::request_with(node.nacos(), method, path, &key.bearer())
    };
    let instance = |suffix, more| {
        format!("/nacos/v1/ns/instance{suffix}?serviceName=shop&ip=10.0.0.2&port=80{more}")
    };
    let listed = || send(&other, "GET", "/v1/services/shop").json()["providers"].take();
    let count = || listed().as_array().map(Vec::len);
    let provider = "/v1/services/shop/10.0.0.1:80";
    assert_eq!(send(&own, "PUT", &format!("{provider}?ttl=3600")).status, 200);
    let for_long =
        "&metadata=preserved.heart.beat.timeout%3D3600000,preserved.ip.delete.timeout%3D3600000";
    assert_eq!(send(&own, "POST", &instance("", for_long)).body, "ok");

    assert_eq!(send(&other, "DELETE", provider).status, 404);
    assert_eq!(send(&other, "PUT", &instance("/beat", "")).json()["code"], UNKNOWN);
    send(&other, "DELETE", &instance("", "&beat=x"));
    assert_eq!(send(&other, "POST", &instance("", for_long)).body, "ok");

    assert_eq!(send(&own, "PUT", &instance("/beat", "")).json()["code"], KNOWN);
    eventually("the keys have separate registrations", || count() == Some(3));
    run_access_ok(&node, &["remove-key", "own"]);
    eventually("only the other key's lease is left", || count() == Some(1));
    assert_eq!(send(&other, "PUT", &instance("/beat", "")).json()["code"], KNOWN);
}

#[test]
fn a_udp_subscriber_is_served_by_one_core_until_its_key_is_removed() {
    let node = Rollcall::with(Options::cores(2).with_nacos());
    let reader = Key::add(&node, "reader", &["--subscribe", "shop"]);
    let writer = Key::add(&node, "writer", &["--publish", "shop"]);
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a socket");
    let port = socket.local_addr().expect("it is bound").port();
    // Each poll has a new connection, so both cores get some.
    for _ in 0..32 {
        let path = format!("/nacos/v1/ns/instance/list?serviceName=shop&udpPort={port}");
        let reply = http::request_with(node.nacos(), "GET", &path, &reader.bearer());
        assert_eq!(reply.status, 200);
    }

    let (mut senders, mut datagram) = (BTreeSet::new(), [0; 2_048]);
    for version in 0..5 {
        let request = format!(
            "PUT /v1/services/shop/echo?ttl=3600 HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n{}\
             Content-Length: 13\r\n\r\n10.0.0.{version}:8080",
            node.nacos(),
            writer.bearer()
        );
        assert_eq!(http::exchange(node.nacos(), &request).status, 200);
        let mut pushed = String::new();
        while !pushed.contains(&format!("10.0.0.{version}")) {
            let (length, sender) = socket.recv_from(&mut datagram).expect("a push");
            let push: Json = serde_json::from_slice(&datagram[..length]).expect("JSON");
            let ack = json!({"type": "push-ack", "lastRefTime": push["lastRefTime"]});
            socket.send_to(ack.to_string().as_bytes(), sender).expect("loopback");
            senders.insert(sender);
            pushed = push["data"].to_string();
        }
    }

    assert_eq!(senders.len(), 1, "{senders:?}");
    eventually("there is one subscriber", || node.metric("rollcall_subscribers") == 1);
    run_access_ok(&node, &["remove-key", "reader"]);
    eventually("the subscription has ended", || node.metric("rollcall_subscribers") == 0);
}
