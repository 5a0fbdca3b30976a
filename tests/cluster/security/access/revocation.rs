//! A change of the keys ends exactly what it no longer allows.

use std::io::{Read, Write};
use std::net::{TcpStream, UdpSocket};

use rollcall_core::limits;
use rollcall_tests::access::{Key, run_access, run_access_ok};
use rollcall_tests::cluster::leader;
use rollcall_tests::program::{freeze, signal};
use rollcall_tests::{
    CLOSE_TIMEOUT, Cli, Cluster, Options, Registration, Rollcall, WAIT_TIMEOUT, eventually, http,
};
use serde_json::json;

use super::{ALL, grpc_client, listed, publish, send};

/// Starts an event stream and reads its first list.
fn stream(node: &Rollcall, key: &Key, service: &str) -> TcpStream {
    let mut socket = TcpStream::connect(node.nacos()).expect("an open port");
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a socket");
    let head = format!(
        "GET /v1/services/{service} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nAccept: text/event-stream\r\n{}\r\n",
        key.bearer()
    );
    socket.write_all(head.as_bytes()).expect("a write");
    let mut received = Vec::new();
    while !received.ends_with(b"data: ") {
        let mut byte = [0];
        socket.read_exact(&mut byte).expect("a first list");
        received.extend(byte);
    }
    socket
}

#[test]
fn a_restore_and_its_dry_run_name_the_provider_that_it_cuts_off() {
    let node = Rollcall::start(1);
    let folder = tempfile::tempdir().expect("a temporary directory");
    let file = folder.path().join("backup.json");
    let run = |line: &str| {
        let output = Cli::line(line).arg(&file).at(node.addresses.meta).output();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stderr).expect("text")
    };
    run_access_ok(&node, &["add-key", "orders", "--publish", "pay"]);
    run("backup");
    let key = Key::add(&node, "orders", ALL);
    let mut client = node.client();
    publish(&mut client, &key, "shop", "10.0.0.1:1");

    for line in ["restore --dry-run", "restore"] {
        let warnings = run(line);

        assert_eq!(warnings.matches("loses its registration of shop").count(), 1, "{warnings}");
    }
}

#[test]
fn removing_a_key_ends_its_registrations_and_subscriptions_on_every_protocol() {
    let node = Rollcall::with(Options::cores(2).with_nacos());
    let [stays, goes] = ["stays", "goes"].map(|name| Key::add(&node, name, ALL));
    let _bolt = [(&stays, "10.0.0.1:1"), (&goes, "10.0.0.1:2")].map(|(key, address)| {
        let mut client = node.client();
        publish(&mut client, key, "shop", address);
        client
    });
    let mut grpc = grpc_client(&node, &goes);
    let registered = grpc.register("shop", &json!({"ip": "10.0.0.1", "port": 3}));
    assert_eq!(registered["resultCode"], 200);
    assert_eq!(grpc.subscribe("shop")["resultCode"], 200);
    let instance = "/nacos/v1/ns/instance?serviceName=shop&ip=mock.invalid";
    for (method, path) in [
        ("POST", format!("{instance}&port=4")),
        ("POST", format!("{instance}&port=5&ephemeral=false")),
        ("PUT", "/v1/services/shop/10.0.0.1:6?ttl=3600".to_owned()),
    ] {
        assert_eq!(send(&node, &goes, method, &path).status, 200, "{path}");
    }
    let mut subscriber = node.client();
    subscriber.register_ok(&Registration::new("shop", "s").signed(&goes).subscribe("global"));
    let mut events = stream(&node, &goes, "shop");
    eventually("all instances are listed", || listed(&node, &stays, "shop").len() == 6);
    let clients = http::get(node.addresses.session, "/api/clients").body;
    assert!(clients.contains(r#"["goes"]"#) && clients.contains(r#"["stays"]"#), "{clients}");

    let foreseen = run_access_ok(&node, &["remove-key", "goes", "--dry-run"]);
    let removal = run_access(&node, &["remove-key", "goes"]);

    assert!(removal.status.success(), "{removal:?}");
    for text in [foreseen, String::from_utf8(removal.stderr).expect("text")] {
        assert_eq!(text.matches("loses its registration of shop").count(), 5, "{text}");
        assert_eq!(text.matches("loses its subscription to shop").count(), 2, "{text}");
        assert!(!text.contains("key stays"), "{text}");
    }

    eventually("only the other key's instance is listed", || {
        listed(&node, &stays, "shop") == ["10.0.0.1:1"]
    });
    subscriber.until_closed(CLOSE_TIMEOUT);
    while grpc.next_push().is_some() {}
    events.read_to_end(&mut Vec::new()).expect("the stream ends");
}

#[test]
fn narrowing_a_key_leaves_its_other_registrations_alone_and_widening_it_causes_a_reconnect() {
    let node = Rollcall::with(Options::cores(2).with_nacos());
    let [reader, key] = ["reader", "orders"].map(|name| Key::add(&node, name, ALL));
    let (mut bolt, mut grpc) = (node.client(), grpc_client(&node, &key));
    let instance = json!({"ip": "10.0.0.1", "port": 2});
    for service in ["kept", "lost"] {
        publish(&mut bolt, &key, service, "10.0.0.1:1");
        assert_eq!(grpc.register(service, &instance)["resultCode"], 200);
        let path = format!("/v1/services/{service}/10.0.0.1:3?ttl=3600");
        assert_eq!(send(&node, &key, "PUT", &path).status, 200);
    }
    eventually("all instances are listed", || listed(&node, &reader, "kept").len() == 3);
    let version = || send(&node, &reader, "GET", "/v1/services/kept").json()["version"].take();
    let before = version();

    Key::add(&node, "orders", &["--publish", "kept"]);

    eventually("the lost service is empty", || listed(&node, &reader, "lost").is_empty());
    bolt.heartbeat();
    assert_eq!(grpc.call("HealthCheckRequest", &json!({}))["resultCode"], 200);
    assert_eq!(version(), before);

    Key::add(&node, "orders", ALL);

    bolt.until_closed(CLOSE_TIMEOUT);
    assert_eq!(grpc.next_push(), None);
}

#[test]
fn a_udp_poller_is_subscribed_again_when_its_permission_returns() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let key = Key::add(&node, "orders", ALL);
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    let port = socket.local_addr().expect("an address").port();
    let poll = |service: &str| {
        let path = format!("/nacos/v1/ns/instance/list?serviceName={service}&udpPort={port}");
        assert_eq!(send(&node, &key, "GET", &path).status, 200);
    };
    // The other subscription must not expire meanwhile.
    let has_subscribers = |count| {
        poll("kept");
        node.metric("rollcall_subscribers") == count
    };
    poll("lost");
    eventually("both subscriptions exist", || has_subscribers(2));

    Key::add(&node, "orders", &["--subscribe", "kept"]);
    eventually("one registration is left", || has_subscribers(1));
    Key::add(&node, "orders", ALL);

    poll("lost");
    eventually("both subscriptions exist again", || has_subscribers(2));
}

#[test]
fn the_first_key_ends_what_was_registered_without_one() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let mut bolt = node.client();
    for service in ["kept", "lost"] {
        bolt.publish_all(&[service.to_owned()], "p", 1, "10.0.0.1:1");
        let path = format!("/v1/services/{service}/10.0.0.1:2?ttl=3600");
        assert_eq!(http::request(node.nacos(), "PUT", &path, None).status, 200);
    }

    let key = Key::add(&node, "anonymous", &["--publish", "kept", "--subscribe", "*"]);

    eventually("the lost service is empty", || listed(&node, &key, "lost").is_empty());
    assert_eq!(listed(&node, &key, "kept").len(), 2);
}

#[test]
fn publishers_restored_from_the_journal_end_with_their_key() {
    let options = Options::cores(2).with_nacos().set("data.return_grace_ms", 300_000);
    let mut node = Rollcall::with(options);
    let [stays, goes] = ["stays", "goes"].map(|name| Key::add(&node, name, ALL));
    let [mut one, mut other] = [node.client(), node.client()];
    publish(&mut one, &stays, "shop", "10.0.0.1:1");
    publish(&mut other, &goes, "shop", "10.0.0.1:2");
    eventually("both instances are listed", || listed(&node, &stays, "shop").len() == 2);
    node.stop();
    node.restart();
    assert_eq!(listed(&node, &stays, "shop").len(), 2);

    run_access_ok(&node, &["remove-key", "goes"]);

    eventually("one registration is left", || listed(&node, &stays, "shop") == ["10.0.0.1:1"]);
}

/// The node sees only that the key has another creation time.
#[test]
fn a_node_that_learns_of_a_recreated_key_from_a_snapshot_ends_the_old_one() {
    const VALUE_BYTES: usize = 1_000_000;
    let cluster = Cluster::new();
    let with_one_meta = |options: Options| options.set("cluster.meta", cluster.peer_addresses[0]);
    let meta = Rollcall::with(with_one_meta(cluster.options(0)));
    let key = Key::add(&meta, "orders", ALL);
    let follower = cluster.non_meta_options("late").set("node.roles", "session");
    let follower = Rollcall::with(with_one_meta(follower));
    let mut subscriber = follower.client();
    let subscription = Registration::new("shop", "s").signed(&key).subscribe("global");
    subscriber.register_ok(&subscription);

    freeze(follower.pid());
    let value = "v".repeat(VALUE_BYTES);
    // The first change answers the pending poll, and the others overflow the backlog.
    for version in 1..=(limits::META_BACKLOG_BYTES_MAX / VALUE_BYTES + 2) as u64 {
        meta.put_config("large", version, &value);
    }
    run_access_ok(&meta, &["remove-key", "orders"]);
    Key::add(&meta, "orders", ALL);
    signal(follower.pid(), "CONT");

    subscriber.until_closed(CLOSE_TIMEOUT);
}

#[test]
fn the_providers_of_a_node_that_has_missed_a_rotation_get_no_grace_period() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all_with_nacos();
    let slow = Rollcall::with(cluster.non_meta_options("slow").set("node.roles", "session"));
    // An election would delay the rotation until the cluster has removed the silent node.
    let leader = leader(&nodes);
    let (first, silent) = (&nodes[leader], &nodes[(leader + 1) % nodes.len()]);
    let [leaked, other] = ["leaked", "other"].map(|name| Key::add(first, name, ALL));
    let services = Vec::from_iter((0..12).map(|it| format!("shop{it}")));
    eventually("the node has the keys", || other.log_in(silent).is_some());
    let _clients = [&leaked, &other].map(|key| {
        let mut client = silent.client();
        for service in &services {
            publish(&mut client, key, service, &format!("{}:1", key.name));
            let lease = format!("/v1/services/{service}/{}:2?ttl=3600", key.name);
            assert_eq!(send(silent, key, "PUT", &lease).status, 200);
        }
        client
    });

    // The preview waits for another node, so the rotation comes before the cluster has removed the silent one.
    freeze(slow.pid());
    std::thread::scope(|scope| {
        scope.spawn(|| run_access_ok(first, &["rotate-key", "leaked", "--overlap", "0"]));
        std::thread::sleep(limits::CUT_OFFS_TIMEOUT / 2);
        freeze(silent.pid());
    });

    for service in &services {
        eventually("only the other key's providers wait for their node", || {
            let reply = send(first, &other, "GET", &format!("/v1/services/{service}"));
            reply.body.contains("other:1")
                && reply.body.contains("other:2")
                && !reply.body.contains("leaked")
        });
    }
}
