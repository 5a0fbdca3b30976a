//! Draining on SIGTERM: the node closes its connections gradually and pushes no removals. A cluster
//! node hands over its slots before that, and leaves the cluster afterwards.

use std::net::TcpStream;
use std::time::{Duration, Instant};

use rollcall_core::limits;
use rollcall_tests::cluster::leader;
use rollcall_tests::cluster_checks::{
    assert_all_receive, publisher, services, subscribers, wait_until_settled,
};
use rollcall_tests::frame::FrameKind;
use rollcall_tests::{
    CLOSE_TIMEOUT, Cluster, Options, RawClient, Registration, Rollcall, cpu, eventually, http,
    timing,
};
use serde_json::Value as Json;

const PAIRS: usize = 100;

fn a_drain_pushes_nothing_and_exits_with_code_0(cores: usize) {
    let mut node = Rollcall::with(Options::cores(cores).set("session.drain_ms", 2_000));
    let mut publishers: Vec<_> = (0..PAIRS).map(|_| node.client()).collect();
    let mut subscribers: Vec<_> = (0..PAIRS).map(|_| node.client()).collect();
    for (number, publisher) in publishers.iter_mut().enumerate() {
        let service = Registration::new(&format!("service {}", number % 10), &format!("p{number}"));
        publisher.register_ok(&service.publish(Some(&[format!("value {number}").into()])));
    }
    for (number, subscriber) in subscribers.iter_mut().enumerate() {
        let service = Registration::new(&format!("service {}", number % 10), &format!("s{number}"));
        subscriber.register_ok(&service.subscribe("global"));
        subscriber.list_until(|list| list.strings().len() == PAIRS / 10);
    }

    let started = Instant::now();
    let ends: Vec<_> =
        subscribers.into_iter().chain(publishers).map(closed_without_a_push).collect();

    node.terminate();

    let ends: Vec<_> =
        ends.into_iter().map(|end| end.join().expect("no push, and a close in time")).collect();
    let first = ends.iter().min().expect("a close time").duration_since(started);
    let last = ends.iter().max().expect("a close time").duration_since(started);
    assert!(
        last - first > Duration::from_millis(500),
        "the closes are spread: {first:?} to {last:?}"
    );
    assert_eq!(node.wait_for_exit(CLOSE_TIMEOUT).code(), Some(0));
}
on_one_and_two_cores!(a_drain_pushes_nothing_and_exits_with_code_0);

fn a_node_without_clients_exits_immediately(cores: usize) {
    // The drain outlasts the test, so the node must not wait for it.
    let mut node = Rollcall::with(Options::cores(cores).set("session.drain_ms", 600_000));
    let started = Instant::now();

    assert_eq!(node.stop().code(), Some(0));

    timing::report("a node without clients stops", started.elapsed(), Duration::from_secs(2));
}
on_one_and_two_cores!(a_node_without_clients_exits_immediately);

fn a_second_signal_stops_the_node_immediately(cores: usize) {
    let mut node = Rollcall::with(Options::cores(cores).set("session.drain_ms", 600_000));
    let mut clients: Vec<_> = (0..10).map(|_| node.client()).collect();
    clients.iter_mut().for_each(|client| drop(client.heartbeat()));
    node.terminate();
    wait_until_unlisted(&node);

    let started = Instant::now();
    node.terminate();

    node.wait_for_exit(CLOSE_TIMEOUT);
    timing::report(
        "a second signal stops a draining node",
        started.elapsed(),
        Duration::from_secs(5),
    );
}
on_one_and_two_cores!(a_second_signal_stops_the_node_immediately);

fn a_draining_node_leaves_the_server_list_and_refuses_connections(cores: usize) {
    let node = Rollcall::with(Options::cores(cores).set("session.drain_ms", 10_000));
    let mut clients: Vec<_> = (0..20).map(|_| node.client()).collect();
    clients.iter_mut().for_each(|client| drop(client.heartbeat()));

    node.terminate();
    cpu::release();

    wait_until_unlisted(&node);
    eventually("the draining node refuses connections", || {
        TcpStream::connect(node.addresses.bolt).is_err()
    });
    clients.iter_mut().for_each(|client| drop(client.until_closed(CLOSE_TIMEOUT)));
}
on_one_and_two_cores!(a_draining_node_leaves_the_server_list_and_refuses_connections);

fn wait_until_unlisted(node: &Rollcall) {
    eventually("the draining node is unlisted", || {
        http::get(node.addresses.session, "/api/servers/query").body.is_empty()
    });
}

/// Spawns a thread that reads until the connection closes and returns the time of the close. Any
/// push fails the test.
fn closed_without_a_push(mut client: RawClient) -> std::thread::JoinHandle<Instant> {
    std::thread::spawn(move || {
        let heard = client.until_closed(CLOSE_TIMEOUT);
        let end = Instant::now();
        let pushes: Vec<_> =
            heard.iter().filter(|frame| frame.kind == FrameKind::Request).collect();
        assert!(pushes.is_empty(), "pushed while draining: {pushes:?}");
        end
    })
}

/// A drain that outlasts every test. A node's only client is closed at its very end.
const ENDLESS_DRAIN: (&str, u32) = ("session.drain_ms", 600_000);

fn cluster_of(node: &Rollcall) -> Json {
    http::get(node.addresses.session, "/api/cluster").json()
}

/// The entry of `member` in the member list of `node`.
fn entry_of(node: &Rollcall, member: &Rollcall) -> Option<Json> {
    let address = member.addresses.bolt.to_string();
    let status = cluster_of(node);
    let mut entries = status["nodes"].as_array().into_iter().flatten();
    entries.find(|it| it["clientsAt"] == *address).cloned()
}

/// Waits for the slots to settle, then takes the leader or a follower out of `nodes`.
fn take_node(nodes: &mut Vec<Rollcall>, is_leader: bool) -> Rollcall {
    let leader = leader(nodes);
    let follower = usize::from(leader == 0);
    nodes.remove(if is_leader { leader } else { follower })
}

fn begin_drain(node: &Rollcall) {
    node.terminate();
    eventually("the node drains", || !node.logged("draining").is_empty());
}

#[test]
fn a_stopping_leader_hands_over_its_slots_and_stays_a_member_until_its_clients_are_gone() {
    let cluster = Cluster::new().set(ENDLESS_DRAIN.0, ENDLESS_DRAIN.1);
    let mut nodes = cluster.start_all();
    let mut stopping = take_node(&mut nodes, true);
    let mut client = publisher(&stopping, "staying");
    let mut other = publisher(&nodes[0], "other");
    client.subscribe_all(&services());
    let mut watching = subscribers(&nodes);
    watching.push(client);
    assert_all_receive(&mut watching, &["staying", "other"]);

    begin_drain(&stopping);

    eventually("the node owns no slot", || {
        let entry = entry_of(&nodes[0], &stopping).expect("a draining node is a member");
        entry["slots"]["owned"] == 0
    });
    other.publish_all(&services(), "other", 2, "changed");
    assert_all_receive(&mut watching, &["staying", "changed"]);
    watching.pop().expect("the draining node's client").close();
    assert_eq!(stopping.wait_for_exit(CLOSE_TIMEOUT).code(), Some(0));
    wait_until_settled(&nodes);
}

#[test]
fn a_stopping_node_is_not_offered_to_clients_and_the_others_list_all_nacos_instances() {
    let cluster = Cluster::new().set(ENDLESS_DRAIN.0, ENDLESS_DRAIN.1);
    let mut nodes = cluster.start_all_with_nacos();
    let stopping = take_node(&mut nodes, false);
    let _client = publisher(&stopping, "staying");

    begin_drain(&stopping);

    let servers = || http::get(nodes[0].addresses.session, "/digest/session/serverList/query");
    eventually("two servers are listed", || servers().json().as_array().map(Vec::len) == Some(2));
    let instances = "/nacos/v1/ns/instance";
    for port in 1..=16 {
        // This host name gets no health checks.
        let path =
            format!("{instances}?serviceName=shop&ip=host.invalid&port={port}&ephemeral=false");
        let response = http::request(nodes[0].nacos(), "POST", &path, None);
        assert_eq!(response.body, "ok");
    }
    let list = format!("{instances}/list?serviceName=shop");
    eventually("all instances are listed", || {
        let list = http::get(nodes[0].nacos(), &list).json();
        list["hosts"].as_array().map(Vec::len) == Some(16)
    });
}

#[test]
fn the_last_of_two_nodes_serves_every_slot() {
    for is_leader in [true, false] {
        let mut cluster = Cluster::new().set("session.drain_ms", 0);
        cluster.peer_addresses.truncate(2);
        let mut nodes = cluster.start_all();
        let mut stopping = take_node(&mut nodes, is_leader);
        let mut client = publisher(&nodes[0], "before");
        let mut watching = subscribers(&nodes);
        assert_all_receive(&mut watching, &["before"]);

        assert_eq!(stopping.stop().code(), Some(0));

        eventually("the node has left", || entry_of(&nodes[0], &stopping).is_none());
        client.publish_all(&services(), "before", 2, "after");
        watching.extend(subscribers(&nodes));
        assert_all_receive(&mut watching, &["after"]);
    }
}

#[test]
fn a_cluster_node_stops_on_a_second_signal_and_without_a_leader() {
    let cluster = Cluster::new().set(ENDLESS_DRAIN.0, ENDLESS_DRAIN.1);
    let mut nodes = cluster.start_all();
    let mut hurried = take_node(&mut nodes, false);
    let _client = publisher(&hurried, "staying");
    begin_drain(&hurried);

    assert_eq!(hurried.stop().code(), Some(0));
    nodes[0].kill_now();
    assert_eq!(nodes[1].stop().code(), Some(0));
}

#[test]
fn owners_keep_the_publishers_of_a_dead_node_for_the_configured_grace_period() {
    let grace = limits::GRACE + Duration::from_secs(3);
    let cluster = Cluster::new().set("session.grace_ms", grace.as_millis());
    let mut nodes = cluster.start_all();
    let mut dying = take_node(&mut nodes, false);
    let _client = publisher(&dying, "orphan");
    let mut watching = subscribers(&nodes[..1]);
    assert_all_receive(&mut watching, &["orphan"]);

    let killed_at = Instant::now();
    dying.kill_now();
    cpu::release();

    watching[0].list_of(&[]);
    assert!(killed_at.elapsed() >= grace, "{:?}", killed_at.elapsed());
}
