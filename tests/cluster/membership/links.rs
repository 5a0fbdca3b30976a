//! Peer links: connecting, detecting failures and refusing unauthenticated peers. Each node has its
//! own address in 127.0.0.0/8.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use rollcall_tests::addresses::own_ip;
use rollcall_tests::cluster::form;
use rollcall_tests::cluster_checks::wait_until_settled;
use rollcall_tests::program::{freeze, signal};
use rollcall_tests::{Certificates, Cluster, Relay, Rollcall, eventually, http, timing};
use serde_json::Value as Json;

fn link_status(node: &Rollcall) -> Json {
    http::get(node.addresses.session, "/api/links").json()
}

/// The presence links, which track the liveness of peers. Meta nodes also have separate links for
/// Raft.
fn links(node: &Rollcall) -> Vec<Json> {
    let mut links = link_status(node)["links"].as_array().expect("a list").clone();
    links.retain(|link| link["purpose"] == "presence");
    links
}

/// The peer name and direction of each presence link.
fn ends(node: &Rollcall) -> Vec<String> {
    let end = |link: &Json| {
        let text = |value: &Json| value.as_str().expect("a text").to_owned();
        format!("{} {}", text(&link["peer"]["name"]), text(&link["direction"]))
    };
    links(node).iter().map(end).collect()
}

fn is_linked_to(node: &Rollcall, others: &[&str]) -> bool {
    let both = others.iter().flat_map(|other| [format!("{other} in"), format!("{other} out")]);
    ends(node) == both.collect::<Vec<_>>()
}

/// Starts all three nodes and waits until they are linked to each other.
fn all(cluster: &Cluster) -> Vec<Rollcall> {
    let nodes = cluster.start_all();
    wait_until_linked(&nodes);
    nodes
}

fn wait_until_linked(nodes: &[Rollcall]) {
    let names: Vec<_> = (0..nodes.len()).map(|index| format!("n{index}")).collect();
    for (index, node) in nodes.iter().enumerate() {
        let others = names.iter().enumerate().filter(|(other, _)| *other != index);
        let others: Vec<_> = others.map(|(_, name)| name.as_str()).collect();
        eventually("all links are up", || is_linked_to(node, &others));
    }
}

fn refused(node: &Rollcall, by: &str, reason: &str) -> u64 {
    let labels = format!("{{by=\"{by}\",reason=\"{reason}\"}}");
    node.metric(&format!("rollcall_link_refusals_total{labels}"))
}

/// Whether a log line with this message contains `why`.
fn has_logged(node: &Rollcall, message: &str, why: &str) -> bool {
    let lines = node.logged(message);
    lines.iter().any(|line| line.to_string().contains(why))
}

#[test]
fn three_nodes_connect_and_reconnect_after_a_kill() {
    let cluster = Cluster::new();
    let mut nodes = all(&cluster);
    let before = link_status(&nodes[1])["node"].clone();
    // Only a link that was up counts as a reconnect.
    eventually("the links for Raft and data are up", || dialed(&nodes[0], "n1") == 3);

    nodes[1].kill();
    for node in [&nodes[0], &nodes[2]] {
        eventually("the killed node's links are down", || links(node).len() == 2);
        eventually("the link state is logged", || has_logged(node, "link down", "n1"));
    }
    nodes[1].restart();

    wait_until_linked(&nodes);
    let after = link_status(&nodes[1])["node"].clone();
    assert_eq!(after["id"], before["id"]);
    assert_ne!(after["incarnation"], before["incarnation"]);
    assert_eq!(after["roles"], "session,data,meta");
    let count = |name| nodes[0].metric(name);
    eventually("the links for Raft and data are up, too", || {
        count("rollcall_link_reconnects_total") >= 2
            && count("rollcall_links{direction=\"out\"}") == 6
    });
    eventually("the link state is logged", || has_logged(&nodes[0], "link up", "n1"));
}

#[test]
fn a_frozen_node_times_out_and_reconnects_without_timing_out_its_peers() {
    let cluster = Cluster::new();
    let nodes = all(&cluster);

    freeze(nodes[2].pid());
    for node in &nodes[..2] {
        eventually("the frozen node's links are down", || links(node).len() == 2);
        eventually("the link state is logged", || has_logged(node, "link down", "no heartbeat"));
    }
    signal(nodes[2].pid(), "CONT");

    wait_until_linked(&nodes);
    assert!(!has_logged(&nodes[2], "link down", "no heartbeat"));
    let lost = |node: &Rollcall| node.metric("rollcall_link_reconnects_total");
    // The Raft and data links may have been lost too.
    let lost = [lost(&nodes[0]), lost(&nodes[1])];
    assert!(
        lost.iter().all(|lost| (1..=3).contains(lost)),
        "{lost:?} links were lost in one stall"
    );
}

#[test]
fn unauthenticated_peers_are_refused_counted_and_logged_while_other_links_stay_up() {
    let cluster = Cluster::new();
    let nodes = all(&cluster);
    let node = &nodes[0];

    let other_name =
        Rollcall::start_unjoined(cluster.non_meta_options("elsewhere").set("cluster.name", "test"));
    let other_secret = cluster.secret("another-secret-altogether").display().to_string();
    let other_secret = cluster.non_meta_options("spy").set("cluster.secret_file", other_secret);
    let other_secret = Rollcall::start_unjoined(other_secret);
    let mut silent = TcpStream::connect(cluster.peer_addresses[0]).expect("an open port");
    let mut oversize = vec![0xff; 4];
    oversize.extend([1; 60]);
    for bytes in [b"GET / HTTP/1.1\r\nHost: n0\r\n\r\n".to_vec(), oversize] {
        let mut stranger = TcpStream::connect(cluster.peer_addresses[0]).expect("an open port");
        stranger.write_all(&bytes).expect("a fresh socket");
        let mut heard = Vec::new();
        // The node closes with unread bytes, so the close may arrive as a reset.
        let _ = stranger.read_to_end(&mut heard);
        assert!(heard.is_empty(), "an invalid peer got a response");
    }
    assert_eq!(silent.read(&mut [0; 8]).ok(), Some(0), "handshake timeout");

    for reason in ["cluster", "secret", "silence"] {
        eventually(reason, || refused(node, "us", reason) >= 1);
    }
    assert_eq!(refused(node, "us", "rubbish"), 2);
    for why in
        ["cluster \\\"test\\\"", "the cluster secrets differ", "frame of", "handshake timed out"]
    {
        eventually(why, || has_logged(node, "peer link refused", why));
    }
    eventually("both refused nodes log the reason", || {
        let on = "peer link refused; retrying";
        has_logged(&other_name, on, "the peer belongs to another cluster")
            && has_logged(&other_secret, on, "the cluster secrets differ")
    });
    assert!(refused(&other_secret, "us", "secret") >= 1);
    wait_until_linked(&nodes);
    for node in &nodes {
        assert_eq!(node.metric("rollcall_cluster_nodes"), 3);
        assert!(node.logged("link down").is_empty());
    }
}

#[test]
fn a_non_meta_node_is_accepted_and_one_with_a_copied_data_directory_is_refused() {
    let cluster = Cluster::new();
    let mut nodes = all(&cluster);
    let guest = Rollcall::with(cluster.non_meta_options("guest"));
    eventually("the non-meta node connects", || links(&guest).len() == 3);
    assert_eq!(ends(&guest), ["n0 out", "n1 out", "n2 out"]);

    let copy = tempfile::tempdir().expect("a temporary folder");
    let id = nodes[2].data_dir().join("node");
    std::fs::copy(id, copy.path().join("node")).expect("a small file");
    let twin = Rollcall::start_unjoined_on(cluster.non_meta_options("twin"), copy.path());

    eventually("the duplicate node is refused", || {
        (0..3).all(|node| refused(&nodes[node], "us", "twin") >= 1)
    });
    eventually("the reason is logged", || {
        let why = "a copy of the other's data directory";
        has_logged(&nodes[2], "peer link refused", why)
    });
    // Each time the duplicate node connects, it briefly has a link until the peer's refusal
    // arrives.
    eventually("the duplicate has no link", || links(&twin).is_empty());
    let status = nodes[1].stop();
    assert!(status.success(), "{status}");
    eventually("the stopped node's links are down", || links(&guest).len() == 2);
}

#[test]
fn a_standalone_node_opens_no_peer_port_and_reports_no_links() {
    let node = Rollcall::start(1);

    let told = link_status(&node);

    assert_eq!(told.to_string(), r#"{"cluster":null,"node":null,"links":[]}"#);
    let metrics = http::get(node.addresses.data, "/metrics").body;
    assert!(!metrics.contains("rollcall_link"), "{metrics}");
    for file in ["node", "raft.redb", "raft-owner"] {
        assert!(!node.data_dir().join(file).exists(), "{file}");
    }
    let threads = std::fs::read_dir(format!("/proc/{}/task", node.pid())).expect("it runs");
    let names =
        threads.map(|task| std::fs::read_to_string(task.expect("a thread").path().join("comm")));
    assert!(names.flatten().all(|name| !name.starts_with("raft")));
    let listening = node.logged("listening");
    assert!(listening.iter().all(|line| !line.to_string().contains("links")));
}

fn all_links_use_tls(nodes: &[Rollcall]) -> bool {
    let in_clear = |node: &Rollcall| node.metric("rollcall_links_in_clear");
    nodes.iter().all(|node| in_clear(node) == 0)
}

#[test]
fn a_cluster_switches_to_certificates_node_by_node_and_then_refuses_peers_without_one() {
    let certificates = Certificates::of("prod");
    let cluster = Cluster::new();
    let mut nodes = all(&cluster);
    assert!(all_links_use_tls(&nodes));
    for index in 0..3 {
        // Each node gets its own certificate.
        let name = format!("n{index}");
        let host = cluster.peer_addresses[index].ip().to_string();
        certificates.run_tls("sign", &[&name, "--for", "node", "--hosts", &host]);
        nodes[index].kill();
        let options = certificates.with_peer_tls(&name, cluster.options(index));
        nodes[index] = Rollcall::on(options, &cluster.data_dir(index));
        wait_until_linked(&nodes);
    }
    eventually("all links use TLS", || all_links_use_tls(&nodes));

    for index in 0..3 {
        nodes[index].kill();
        let options = certificates.with_peer_tls(&format!("n{index}"), cluster.options(index));
        let options = options.set("tls.links", "require");
        nodes[index] = Rollcall::on(options, &cluster.data_dir(index));
        wait_until_linked(&nodes);
    }
    // This node has the shared secret but no certificate.
    let stranger = Rollcall::start_unjoined(cluster.non_meta_options("n9"));
    eventually("the peer is refused", || refused(&nodes[0], "us", "tls") > 0);
    assert!(links(&stranger).is_empty());
    assert!(all_links_use_tls(&nodes));
}

const EXITED: &str = "peer has exited: its links are closed and its port refuses connections";

/// Starts three nodes, of which `n0` advertises the address of a proxy.
fn first_behind_proxy(cluster: &mut Cluster) -> (Vec<Rollcall>, Relay) {
    let listen = cluster.peer_addresses[0];
    let proxy = Relay::on(own_ip(6).into(), listen);
    cluster.peer_addresses[0] = proxy.address;
    let first = cluster.options(0).set("cluster.listen", listen);
    let first = first.set("cluster.advertise", proxy.address);
    let options = [first, cluster.options(1), cluster.options(2)];
    let nodes = form(options, Rollcall::with);
    wait_until_linked(&nodes);
    (nodes, proxy)
}

/// The number of links, of all purposes, that a node has dialed to `peer`.
fn dialed(node: &Rollcall, peer: &str) -> usize {
    let told = link_status(node);
    let links = told["links"].as_array().expect("a list").iter();
    links.filter(|link| link["direction"] == "out" && link["peer"]["name"] == peer).count()
}

#[test]
fn an_address_that_led_to_the_dialer_or_to_another_node_is_dialed_again() {
    let mut cluster = Cluster::new();
    let right = cluster.peer_addresses[0];
    let (nodes, proxy) = first_behind_proxy(&mut cluster);

    proxy.lead_to(cluster.peer_addresses[1]);
    proxy.close_connections();
    eventually("n1 reaches itself", || refused(&nodes[1], "peer", "myself") >= 3);
    eventually("n2 reaches n1 in place of n0", || dialed(&nodes[2], "n1") == 5);
    proxy.lead_to(right);

    for node in &nodes[1..] {
        eventually("the presence, Raft and data links lead to n0", || dialed(node, "n0") == 3);
    }
    wait_until_linked(&nodes);
}

#[test]
fn a_killed_node_without_the_meta_role_is_removed_at_once() {
    let cluster = Cluster::new();
    let mut nodes = all(&cluster);
    nodes.push(Rollcall::with(cluster.non_meta_options("guest")));
    wait_until_settled(&nodes);

    nodes[3].kill();
    let killed_at = Instant::now();

    let any_logs = |message| nodes.iter().any(|node| has_logged(node, message, "guest"));
    eventually("the exit is detected", || any_logs(EXITED));
    eventually("the node is removed", || any_logs("node left the cluster"));
    let limit = Duration::from_millis(300);
    timing::report("removing a killed node", killed_at.elapsed(), limit);
}

#[test]
fn a_live_node_whose_proxy_stops_is_not_taken_for_dead() {
    let mut cluster = Cluster::new();
    let (mut nodes, proxy) = first_behind_proxy(&mut cluster);

    proxy.stop();
    eventually("the links through the proxy are down", || dialed(&nodes[1], "n0") == 0);
    // This exit is noticed after the proxy's would have been.
    nodes[2].kill();
    eventually("n2's exit is noticed", || has_logged(&nodes[1], EXITED, "n2"));

    assert!(nodes.iter().all(|node| !has_logged(node, EXITED, "\"n0\"")));
}
