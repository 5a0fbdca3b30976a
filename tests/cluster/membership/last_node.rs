//! The last node of a cluster keeps serving after the others have died, and a registration is
//! accepted only if somebody can see it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::thread;

use rollcall_tests::addresses::free_port;
use rollcall_tests::cluster::leader;
use rollcall_tests::cluster_checks::{assert_all_receive, publisher, services};
use rollcall_tests::dns::{DnsPort, RecordType};
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::health::{is_ready, named_servers};
use rollcall_tests::heartbeats::Heartbeats;
use rollcall_tests::program::freeze;
use rollcall_tests::{
    Cluster, List, RawClient, Registration, Rollcall, Text, config_store, eventually, http,
};
use serde_json::json;

const DEGRADED: &str = "rollcall_services_degraded";

fn subscriber(node: &Rollcall, services: &[String]) -> RawClient {
    let mut client = node.client();
    client.subscribe_all(services);
    client
}

/// Sends a registration for each service without waiting, and returns the request ids.
fn send_all(client: &mut RawClient, name: &str) -> Vec<u32> {
    let send = |service: String| {
        let registration = Registration::new(&service, &format!("{name} of {service}"));
        client.send(&registration.publish(Some(&[name.into()])))
    };
    services().into_iter().map(send).collect()
}

/// Whether a one-off query of the `/v1` API shows this text.
fn shows(node: &Rollcall, service: &str, text: &str) -> bool {
    let reply = http::get(node.addresses.session, &format!("/v1/services/{service}"));
    reply.status == 200 && reply.body.contains(text)
}

fn assert_versions_grow(lists: &[List]) {
    let mut versions = BTreeMap::new();
    for list in lists {
        let previous = versions.insert(&list.data_id, list.version);
        assert!(previous < Some(list.version), "{list:?} after {previous:?}");
    }
}

#[test]
fn the_last_of_three_nodes_serves_its_clients_until_the_others_return() {
    let cluster = Cluster::new().set("session.grace_ms", 1_000);
    let mut nodes = cluster.start_all();
    let (stays, leaves) = (publisher(&nodes[0], "stays"), publisher(&nodes[0], "leaves"));
    let _remote = [publisher(&nodes[1], "dies"), publisher(&nodes[2], "moves")];
    let _heartbeats = Heartbeats::start(&stays);
    let all = services();
    // Nobody on the last node subscribes to the other half.
    let watched = &all[..all.len() / 2];
    let mut early = subscriber(&nodes[0], watched);
    let mut seen = early.lists_until(watched, &["stays", "leaves", "dies", "moves"]);
    let (degraded, living) = (["stays", "dies", "moves", "new"], ["stays", "moves", "new"]);
    // A raw client acknowledges only while it reads, and an unacknowledged push is sent again.
    let (healing, _local) = thread::scope(|scope| {
        let reader = scope.spawn(|| {
            seen.extend(early.lists_until(watched, &degraded));
            early.lists_until(watched, &living)
        });
        eventually("the last node has every publisher", || {
            nodes[0].metric("rollcall_stored_publishers") == 4 * all.len() as u64
        });

        // Both stop together. Otherwise the second could still vote for the removal of the first.
        for node in &nodes[1..] {
            freeze(node.pid());
        }
        nodes[1..].iter_mut().for_each(Rollcall::kill_now);
        eventually("the last node is degraded", || nodes[0].metric(DEGRADED) > 0);
        leaves.close();
        let local = [publisher(&nodes[0], "moves"), publisher(&nodes[0], "new")];
        subscriber(&nodes[0], &all).lists_until(&all, &degraded);

        nodes[1..].iter_mut().for_each(Rollcall::restart);
        (reader.join().expect("the lists arrive"), local)
    });

    for list in &healing {
        let strings = list.strings();
        assert!(living.iter().all(|&it| strings.contains(&Text::from(it))), "{list:?}");
    }
    seen.extend(healing);
    assert_versions_grow(&seen);
    subscriber(&nodes[1], &all).lists_until(&all, &living);
    eventually("no service is degraded", || nodes[0].metric(DEGRADED) == 0);
}

#[test]
fn the_last_node_serves_its_saved_lists_and_entries_after_a_restart() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all_with_nacos();
    let all = services();
    let _remote = publisher(&nodes[1], "saved");
    config_store::publish(&nodes[0], "entry", "saved content");
    eventually("the last node has every publisher", || {
        nodes[0].metric("rollcall_stored_publishers") == all.len() as u64
    });
    for node in &nodes[1..] {
        freeze(node.pid());
    }
    nodes[1..].iter_mut().for_each(Rollcall::kill_now);
    eventually("the node is isolated", || !is_ready(&nodes[0]));

    nodes[0].kill_now();
    nodes[0].restart();

    assert!(!is_ready(&nodes[0]));
    assert_eq!(config_store::get(&nodes[0], "entry").body, "saved content");
    let local = publisher(&nodes[0], "local");
    let _heartbeats = Heartbeats::start(&local);
    let lease = "/v1/services/leased/10.0.0.7:80?ttl=600";
    assert_eq!(http::request(nodes[0].addresses.session, "PUT", lease, None).status, 200);
    subscriber(&nodes[0], &all).lists_until(&all, &["saved", "local"]);
    eventually("the lease is listed", || shows(&nodes[0], "leased", "10.0.0.7:80"));

    nodes[1..].iter_mut().for_each(Rollcall::restart);
    let _returned = publisher(&nodes[1], "saved");
    subscriber(&nodes[1], &all).lists_until(&all, &["saved", "local"]);
    eventually("the node has healed, and kept its lease", || {
        is_ready(&nodes[0])
            && nodes[0].metric(DEGRADED) == 0
            && shows(&nodes[1], "leased", "10.0.0.7:80")
    });
}

#[test]
fn a_node_that_returns_alone_reports_no_entry_of_its_log_absent() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all_with_nacos();
    let mut last = nodes.remove(leader(&nodes));
    let committed = ["a", "b", "c", "d"];
    for data_id in committed {
        config_store::publish(&last, data_id, data_id);
    }
    config_store::publish(&last, "large", &"x".repeat(100_000));
    last.kill_now();
    nodes.iter_mut().for_each(Rollcall::kill_now);

    last.restart();

    for data_id in committed {
        assert_eq!(config_store::get(&last, data_id).body, data_id);
    }
    let answers = |data_id| {
        let path = format!("/api/config?dataId={data_id}&group={}", config_store::GROUP);
        let mut grpc = NacosGrpcClient::connect(last.nacos_grpc());
        let queried = grpc.call("ConfigQueryRequest", &config_store::name(data_id));
        let admin = http::get(last.addresses.meta, &path);
        (config_store::get(&last, data_id).status, admin.status, queried["errorCode"].as_u64())
    };
    // The commit of the last write is known only if the node has saved something after it.
    let large = answers("large");
    assert!(matches!(large, (503, 503, Some(500)) | (200, 200, _)), "{large:?}");
    assert_eq!(answers("absent"), (404, 404, Some(300)));

    nodes[0].restart();
    eventually("the last write is served", || config_store::get(&last, "large").status == 200);
}

#[test]
fn the_last_node_serves_every_protocol_although_it_is_unready() {
    let cluster = Cluster::new();
    let dns = DnsPort(free_port(Ipv4Addr::LOCALHOST));
    let mut nodes = cluster.start_all_with(|index, options| match index {
        0 => options.with_nacos().set("dns.listen", dns.0),
        _ => options.with_nacos(),
    });
    nodes[1..].iter_mut().for_each(Rollcall::kill_now);
    let last = &nodes[0];

    for service in &services()[..8] {
        let provider = format!("/v1/services/{service}/10.0.0.7:80");
        let v1 = |method| http::request(last.addresses.session, method, &provider, None).status;
        eventually("the provider is accepted", || v1("PUT") == 200);
        assert!(shows(last, service, "10.0.0.7:80"));
        assert_eq!(v1("DELETE"), 200);
        eventually("the provider is gone", || !shows(last, service, "10.0.0.7:80"));

        let nacos = |method, suffix| {
            let query = format!("serviceName=nacos-{service}&ip=10.0.0.8&port=80");
            let path = format!("/nacos/v1/ns/instance{suffix}?{query}");
            http::request(last.nacos(), method, &path, None).body
        };
        eventually("the instance is accepted", || nacos("POST", "") == "ok");
        assert!(nacos("GET", "/list").contains("10.0.0.8"));
        assert_eq!(nacos("DELETE", ""), "ok");
        eventually("the instance is gone", || nacos("GET", "/list").contains(r#""hosts":[]"#));
    }

    eventually("the node is unready", || !is_ready(last));
    assert!(named_servers(last).contains(&last.addresses.bolt.to_string()));
    let for_nacos = http::get(last.nacos(), "/nacos/serverlist").body;
    assert!(for_nacos.contains(&last.nacos().to_string()), "{for_nacos}");
    let grpc = RefCell::new(NacosGrpcClient::connect(last.nacos_grpc()));
    eventually("the gRPC instance is accepted", || {
        let instance = json!({"ip": "10.0.0.9", "port": 80});
        grpc.borrow_mut().register("shop", &instance)["resultCode"] == 200
    });
    eventually("gRPC and DNS list the instance", || {
        let list = grpc.borrow_mut().subscribe("shop").to_string();
        list.contains("10.0.0.9") && dns.records("shop.rollcall", RecordType::A) == ["10.0.0.9"]
    });
}

#[test]
fn the_survivor_of_two_nodes_lists_every_registration_that_it_accepts() {
    let mut cluster = Cluster::new();
    cluster.peer_addresses.truncate(2);
    let mut nodes = cluster.start_all();
    let _remote = publisher(&nodes[1], "remote");
    let mut watcher = [subscriber(&nodes[0], &services())];
    watcher[0].lists_until(&services(), &["remote"]);

    nodes[1].kill_now();
    let mut local = nodes[0].client();
    let requests = send_all(&mut local, "local");

    for (service, request) in services().iter().zip(requests) {
        // On a slow machine, the response may time out before the node finds itself isolated.
        if local.registered(request).success {
            assert!(shows(&nodes[0], service, "local"), "{service}");
        }
    }
    assert_all_receive(&mut watcher, &["local", "remote"]);
}

#[test]
fn a_registration_without_a_reachable_owner_is_shown_at_once_and_delivered_later() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_single_role_nodes(3, 1);
    let session = nodes.pop().expect("a session node");
    eventually("the slot table is stable", || {
        let status = http::get(session.addresses.session, "/api/cluster").json();
        let listed = status["nodes"].as_array().map(Vec::len);
        let rest = ["moving", "incomplete", "notLevel", "short"];
        listed == Some(7) && rest.iter().all(|what| status["slots"][what] == 0)
    });
    let mut watcher = subscriber(&session, &services());
    watcher.lists_until(&services(), &[]);
    // No leader replaces the data node. Most owners are reachable.
    nodes[1..4].iter_mut().for_each(Rollcall::kill_now);
    eventually("the node is isolated", || session.metric(DEGRADED) > 0);

    let mut client = session.client();
    let requests = send_all(&mut client, "bolt");
    let put = |service: &String| {
        let path = format!("/v1/services/v1-{service}/plain?ttl=600");
        http::request(session.addresses.session, "PUT", &path, None).status
    };
    let some = &services()[..12];
    let statuses: Vec<_> = thread::scope(|scope| {
        let puts: Vec<_> = some.iter().map(|it| scope.spawn(|| put(it))).collect();
        puts.into_iter().map(|it| it.join().expect("a status")).collect()
    });

    let responses: Vec<_> = requests.iter().map(|&id| client.registered(id)).collect();
    assert!(responses.iter().all(|it| it.success && !it.refused));
    assert!(services().iter().all(|service| shows(&session, service, "bolt")));
    assert_eq!(statuses, [200; 12]);
    assert!(some.iter().all(|service| shows(&session, &format!("v1-{service}"), "plain")));
    assert_eq!(http::get(session.addresses.session, "/readyz").status, 503);

    nodes[1].restart();
    eventually("the owners serve again", || session.metric(DEGRADED) == 0);
    watcher.lists_until(&services(), &["bolt"]);
    for service in some {
        eventually("a retry succeeds", || put(service) == 200);
        assert!(shows(&session, &format!("v1-{service}"), "plain"));
    }
}

#[test]
fn a_failover_fails_no_registration() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    let mut watcher = subscriber(&nodes[0], &services());

    freeze(nodes[2].pid());
    let mut client = nodes[0].client();
    let requests = send_all(&mut client, "during");

    for (service, request) in services().iter().zip(requests) {
        assert!(client.registered(request).success, "{service}");
    }
    // Lists wait for the journal and responses do not, so a query could still get the previous list.
    watcher.lists_until(&services(), &["during"]);
    nodes[2].kill_now();
}
