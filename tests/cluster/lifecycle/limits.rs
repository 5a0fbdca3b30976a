//! Load and limits: a client that sends a long burst is slowed down instead of refused, and a request
//! over a limit gets an explicit error.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::io::{ErrorKind, Write};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use rollcall_tests::frame::Frame;
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::hessian::Value;
use rollcall_tests::messages::RegisterResult;
use rollcall_tests::{
    CLOSE_TIMEOUT, Cluster, Options, RawClient, Registration, Rollcall, Text, eventually, health,
    http, timing,
};
use serde_json::{Value as Json, json};

const CONNECTIONS: usize = 64;
const BURST: usize = 1_000;

/// The request ids and the bytes of one client's burst.
fn encode_burst(client: &mut RawClient, place: usize) -> (Vec<u32>, Vec<u8>) {
    let requests: Vec<_> = (0..BURST)
        .map(|number| {
            let registration = Registration::new(
                &format!("service {}", number % 100),
                &format!("p {place} {number}"),
            );
            client.request(&registration.publish(Some(&[format!("value {number}").into()])))
        })
        .collect();
    let ids = requests.iter().map(|request| request.id).collect();
    (ids, requests.iter().flat_map(Frame::encode).collect())
}

/// Writes a burst of requests at once and reads all responses. Returns the time until the last
/// response.
fn burst(mut client: RawClient, (ids, bytes): (Vec<u32>, Vec<u8>)) -> Duration {
    let mut writer = client.writer();
    let started = Instant::now();
    let writing =
        std::thread::spawn(move || writer.write_all(&bytes).expect("the node keeps reading"));
    let answers: Vec<_> = ids.into_iter().map(|id| client.response(id)).collect();
    let took = started.elapsed();
    for (number, answer) in answers.iter().enumerate() {
        let answer = RegisterResult::of(&Value::decode(&answer.content));
        assert!(answer.success && !answer.refused, "request {number}: {answer:?}");
    }
    writing.join().expect("all was written");
    took
}

fn a_burst_of_registrations_is_answered_within_a_second_and_none_is_refused(cores: usize) {
    let node = Rollcall::start(cores);
    let mut clients: Vec<_> = (0..CONNECTIONS).map(|_| node.client()).collect();
    // Threads that are still encoding would take the node's CPU.
    let encoded: Vec<_> =
        clients.iter_mut().enumerate().map(|(place, client)| encode_burst(client, place)).collect();

    let bursts: Vec<_> = clients
        .into_iter()
        .zip(encoded)
        .map(|(client, encoded)| std::thread::spawn(move || burst(client, encoded)))
        .collect();
    let times: Vec<_> =
        bursts.into_iter().map(|burst| burst.join().expect("none was refused")).collect();

    let worst = times.into_iter().max().expect("a close time");
    // The one-second target applies to an optimized build.
    let limit = if cfg!(debug_assertions) { CLOSE_TIMEOUT } else { Duration::from_secs(1) };
    timing::report(
        &format!("{CONNECTIONS} bursts of {BURST} are answered, {cores} cores"),
        worst,
        limit,
    );
}
on_one_and_two_cores!(a_burst_of_registrations_is_answered_within_a_second_and_none_is_refused);

fn every_subscriber_gets_the_newest_list_after_a_burst_of_changes(cores: usize) {
    let node = Rollcall::start(cores);
    let mut subscribers: Vec<_> = (0..20).map(|_| node.client()).collect();
    for (number, subscriber) in subscribers.iter_mut().enumerate() {
        subscriber
            .register_ok(&Registration::new("storm", &format!("s{number}")).subscribe("zone"));
        subscriber.list();
    }
    let publishers: Vec<_> = (0..8)
        .map(|place| {
            let mut publisher = node.client();
            std::thread::spawn(move || {
                let service = Registration::new("storm", &format!("p{place}"));
                for round in 1..=50 {
                    let value = Text::from(format!("publisher {place} round {round:02}"));
                    publisher.register_ok(&service.clone().version(round).publish(Some(&[value])));
                }
                publisher
            })
        })
        .collect();
    let _publishers: Vec<_> =
        publishers.into_iter().map(|publisher| publisher.join().expect("all answered")).collect();

    let newest: Vec<_> =
        (0..8).map(|place| Text::from(format!("publisher {place} round 50"))).collect();
    for subscriber in &mut subscribers {
        let mut version = 1;
        loop {
            let list = subscriber.list();
            assert!(list.version > version, "{} after {version}", list.version);
            version = list.version;
            if list.strings() == newest {
                break;
            }
        }
    }
}
on_one_and_two_cores!(every_subscriber_gets_the_newest_list_after_a_burst_of_changes);

fn a_connection_beyond_the_limit_is_refused_and_the_others_stay(cores: usize) {
    let node = Rollcall::with(Options::cores(cores).set("session.connections_max", 4));
    let mut clients: Vec<_> = (0..4).map(|_| node.client()).collect();
    clients.iter_mut().for_each(|client| drop(client.heartbeat()));

    match RawClient::try_connect(node.addresses.bolt) {
        Ok(mut fifth) => assert!(fifth.until_closed(CLOSE_TIMEOUT).is_empty()),
        Err(error) => assert_eq!(error.kind(), ErrorKind::ConnectionReset),
    }

    clients.iter_mut().for_each(|client| drop(client.heartbeat()));
    let status = health::status(&node);
    let notice = "Overload: this node has reached its connection limit of 4";
    assert!(status.code == Some(0) && status.text.contains(notice), "{status:?}");
    assert!(health::is_ready(&node));
    assert_eq!(node.metric("rollcall_connection_limit_reached"), 1);
    clients.pop().expect("a client").close();
    eventually("the closed connection is released", || {
        RawClient::try_connect(node.addresses.bolt).is_ok_and(|mut next| {
            let _ = next.try_send_bytes(&Frame::heartbeat(1).encode());
            next.next_frame().is_some()
        })
    });
}
on_one_and_two_cores!(a_connection_beyond_the_limit_is_refused_and_the_others_stay);

#[test]
fn every_node_of_a_cluster_names_the_one_that_is_at_its_connection_limit() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all_with(|_, options| options.set("session.connections_max", 1));
    let mut client = nodes[2].client();
    client.heartbeat();

    let notice = format!("({}) has reached its connection limit of 1", cluster.peer_addresses[2]);
    for node in &nodes {
        eventually("status names the node and succeeds", || {
            let status = health::status(node);
            status.code == Some(0) && status.text.contains(&notice)
        });
    }
}

fn a_client_that_has_sent_nothing_gets_time_to_set_up_before_it_is_refused(cores: usize) {
    let node = Rollcall::with(Options::cores(cores).set("session.connections_max", 1));
    let mut admitted = node.client();
    admitted.heartbeat();

    for _ in 0..2 {
        let started = Instant::now();
        if let Ok(mut silent) = RawClient::try_connect(node.addresses.bolt) {
            assert!(silent.until_closed(CLOSE_TIMEOUT).is_empty());
        }
        // A busy host can only make this longer.
        assert!(started.elapsed() > Duration::from_millis(500), "{:?}", started.elapsed());
    }
}
on_one_and_two_cores!(a_client_that_has_sent_nothing_gets_time_to_set_up_before_it_is_refused);

fn a_name_beyond_the_limit_is_refused_with_the_limit(cores: usize) {
    let node = Rollcall::start(cores);
    let mut client = node.client();
    let long = "x".repeat(5_000);

    let answer = client.register(&Registration::new(&long, "p").publish(Some(&["value".into()])));

    assert!(answer.success && answer.refused, "{answer:?}");
    let message = answer.message.expect("a message").to_string();
    assert!(message.contains("1024"), "{message}");
    client.heartbeat();
}
on_one_and_two_cores!(a_name_beyond_the_limit_is_refused_with_the_limit);

fn connections_spread_over_the_cores(cores: usize) {
    let node = Rollcall::start(cores);
    let mut clients: Vec<_> = (0..300).map(|_| node.client()).collect();
    clients.iter_mut().for_each(|client| drop(client.heartbeat()));

    let connections = node.addresses.connections("");

    assert!(connections.len() >= clients.len());
    for core in 0..cores {
        let share = connections.iter().filter(|facts| facts["core"] == core).count() * 100
            / connections.len();
        let fair = if cores == 1 { 100..=100 } else { 35..=65 };
        assert!(fair.contains(&share), "core {core} has {share} %");
    }
}
on_one_and_two_cores!(connections_spread_over_the_cores);

fn registration(port: u16) -> Json {
    let instance = json!({"ip": "10.0.0.1", "port": port});
    json!({"serviceName": "shop", "type": "registerInstance", "instance": instance})
}

/// Whether the server closes a new gRPC connection without a response to its first call.
fn resets_grpc_client(server: SocketAddr) -> bool {
    NacosGrpcClient::try_connect(server).is_none_or(|mut client| {
        client.open_stream();
        client.set_up("other");
        client.call("InstanceRequest", &registration(99)).is_null()
    })
}

#[test]
fn no_call_succeeds_on_a_nacos_connection_that_a_limit_refuses() {
    let options = Options::cores(2).with_nacos();
    let options = options.set("session.connections_per_app_max", 3);
    let node = Rollcall::with(options.set("session.connections_max", 5));
    let admitted = |app, port| {
        let mut client = NacosGrpcClient::try_connect(node.nacos_grpc())?;
        client.open_stream();
        client.set_up(app);
        let response = client.call("InstanceRequest", &registration(port));
        (response["success"] == true).then_some(client)
    };
    let mut clients = [1, 2, 3].map(|port| admitted("shop", port).expect("there is room"));
    let wait_for_closes =
        || eventually("3 connections remain", || node.metric("rollcall_connections") == 3);

    for is_call_first in [false, true] {
        let mut client = NacosGrpcClient::connect_without_stream(node.nacos_grpc());
        client.open_stream();
        if is_call_first {
            assert_eq!(client.call("InstanceRequest", &registration(4))["errorCode"], 301);
            client.start_call("InstanceRequest", &registration(4));
        }
        client.set_up("shop");
        if !is_call_first {
            client.start_call("InstanceRequest", &registration(4));
        }
        assert_ne!(client.response()["success"], true);
        // The close can overtake the reset request only if a call is unread.
        let resets = std::iter::from_fn(|| client.next_reset()).count();
        assert!(resets == 1 || !is_call_first);
        wait_for_closes();
    }
    // A repeated setup is no further connection.
    clients[0].set_up("shop");
    assert_eq!(clients[0].call("HealthCheckRequest", &json!({}))["success"], true);

    // A refused connection counts toward the total until its core has released the socket.
    let _others = [5, 6].map(|port| {
        let kept = OnceCell::new();
        eventually("there is room", || {
            admitted("pay", port).is_some_and(|client| kept.set(client).is_ok())
        });
        kept
    });
    assert!([node.nacos_grpc(), node.nacos()].into_iter().all(resets_grpc_client));
    let mut list = clients[0].subscribe("shop")["serviceInfo"].take();
    let ports = |list: &Json| -> BTreeSet<_> {
        let hosts = list["hosts"].as_array().into_iter().flatten();
        hosts.filter_map(|host| host["port"].as_u64()).collect()
    };
    while !ports(&list).contains(&6) {
        list = clients[0].next_push().expect("a push");
    }
    assert_eq!(ports(&list), [1, 2, 3, 5, 6].into());
}

#[test]
fn a_starting_node_refuses_nacos_clients_instead_of_making_them_wait() {
    let cluster = Cluster::new();
    // It cannot finish starting without the other meta nodes.
    let node = Rollcall::launch(cluster.options(0).with_nacos());
    eventually("the ports are bound", || !node.logged("listening").is_empty());

    assert!(resets_grpc_client(node.nacos_grpc()));
    assert!(resets_grpc_client(node.nacos()));
    let reply = http::get(node.nacos(), "/nacos/v1/ns/instance/list?serviceName=shop");
    assert!(reply.status == 503 && reply.body.contains("starting"), "{reply:?}");

    let _others = [1, 2].map(|index| Rollcall::launch(cluster.options(index)));
    eventually("the node is ready", || !node.logged("ready").is_empty());
    assert!(node.counts().contains("Publisher count: 0"));
    assert!(!resets_grpc_client(node.nacos_grpc()));
}
