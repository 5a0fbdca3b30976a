//! Instance overrides: every consumer obeys them, and they last as long as they should.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use rollcall_tests::access::{Key, add_key, run_access_ok};
use rollcall_tests::addresses::free_port;
use rollcall_tests::events::{SseStream, values};
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{
    Cluster, List, Options, RawClient, Registration, Rollcall, Text, WAIT_TIMEOUT, eventually, http,
};
use serde_json::{Value, json};

const A: &str = "10.0.0.1:80";
const B: &str = "10.0.0.2:80";
const C: &str = "10.0.0.3:80";
const D: &str = "10.0.0.4:80";
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);

fn publish(client: &mut RawClient, service: &str, value: &str) {
    client.register_ok(&Registration::new(service, value).publish(Some(&[Text::from(value)])));
}

fn subscribe(node: &Rollcall, service: &str, scope: &str) -> RawClient {
    let mut client = node.client();
    client.register_ok(&Registration::new(service, "sub").subscribe(scope));
    client
}

/// Calls the Nacos instance API, and returns the status.
fn nacos(node: &Rollcall, method: &str, service: &str, address: &str, more: &str) -> u16 {
    let (ip, port) = address.rsplit_once(':').expect("an address");
    let path = format!("/nacos/v1/ns/instance?serviceName={service}&ip={ip}&port={port}&{more}");
    http::request(node.nacos(), method, &path, None).status
}

#[track_caller]
fn change(node: &Rollcall, service: &str, address: &str, change: &str) {
    assert_eq!(nacos(node, "PUT", service, address, change), 200);
}

fn instance(address: &str) -> Value {
    let address: SocketAddr = address.parse().expect("an address");
    json!({"ip": address.ip(), "port": address.port()})
}

fn hosts(list: &Value) -> Vec<String> {
    let hosts = list["hosts"].as_array().expect("a list").iter();
    let address = |it: &Value| format!("{}:{}", it["ip"].as_str().expect("a host"), it["port"]);
    hosts.map(address).collect()
}

/// The sorted values in the `/v1` list of a service, if the node answers with one.
fn listed(node: &Rollcall, service: &str) -> Option<Vec<String>> {
    let reply = http::get(node.addresses.session, &format!("/v1/services/{service}"));
    let list = (reply.status == 200).then(|| reply.json())?;
    Some(values(&list["providers"]).into_iter().map(str::to_owned).collect())
}

#[track_caller]
fn wait_for_list(node: &Rollcall, service: &str, expected: &[&str]) {
    eventually(&format!("{service} lists {expected:?}"), || {
        listed(node, service).is_some_and(|list| list == expected)
    });
}

fn stored_overrides(node: &Rollcall) -> usize {
    let backup = http::get(node.addresses.meta, "/api/operators").json();
    let values = backup["values"].as_array().expect("a list").iter();
    values.filter(|it| it["group"] == "INSTANCE_OVERRIDE").count()
}

/// The parameters of the audited changes of overrides.
fn audited(node: &Rollcall) -> Vec<String> {
    let lines = node.logged("admin change").into_iter();
    let lines = lines.filter(|line| line["path"] == "instance override");
    lines.map(|line| line["asked"].to_string()).collect()
}

/// A subscriber of the service `shop` on every protocol.
struct Consumers<'a> {
    node: &'a Rollcall,
    dns: SocketAddr,
    bolt: [RawClient; 2],
    grpc: NacosGrpcClient,
    events: SseStream,
}

impl<'a> Consumers<'a> {
    fn of(node: &'a Rollcall, dns: SocketAddr) -> Self {
        let mut grpc = NacosGrpcClient::connect(node.nacos_grpc());
        assert_eq!(grpc.subscribe("shop")["resultCode"], 200);
        Self {
            node,
            dns,
            bolt: ["zone", "global"].map(|scope| subscribe(node, "shop", scope)),
            grpc,
            events: SseStream::subscribe(node.addresses.session, "/v1/services/shop"),
        }
    }

    /// Waits until all have received these values, which must differ from their previous ones.
    fn receive(&mut self, expected: &[&str]) {
        let addresses = expected.iter().filter_map(|it| it.split('?').next());
        let addresses: Vec<_> = addresses.collect();
        for client in &mut self.bolt {
            client.list_of(expected);
        }
        while hosts(&self.grpc.next_push().expect("a push")) != addresses {}
        while self.events.next() != expected {}
        wait_for_list(self.node, "shop", expected);
        eventually("Nacos lists the expected instances", || {
            let path = "/nacos/v1/ns/instance/list?serviceName=shop";
            hosts(&http::get(self.node.nacos(), path).json()) == addresses
        });
        eventually("DNS lists the expected instances", || self.resolve() == addresses);
    }

    /// The A records of the service, as addresses with port 80.
    fn resolve(&self) -> Vec<String> {
        let head = [0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        let question = [&head[..], b"\x04shop\x08rollcall\0", &[0, 1, 0, 1]].concat();
        let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
        socket.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a time");
        socket.send_to(&question, self.dns).expect("a write");
        let mut answer = [0; 512];
        let length = socket.recv(&mut answer).expect("an answer");
        let records = answer[..length].windows(6);
        let records = records.filter(|data| data.starts_with(&[0, 4, 10, 0, 0]));
        let mut addresses: Vec<_> = records.map(|it| format!("10.0.0.{}:80", it[5])).collect();
        addresses.sort();
        addresses
    }
}

fn node_with_dns(cores: usize) -> (Rollcall, SocketAddr) {
    let dns = free_port(Ipv4Addr::LOCALHOST);
    let options = Options::cores(cores).with_nacos().set("dns.listen", dns);
    (Rollcall::with(options), dns)
}

/// The providers of `A` over Bolt, `B` over gRPC, `C` over Nacos HTTP and `D` over `/v1`.
struct Providers {
    bolt: RawClient,
    registration: Registration,
    grpc: NacosGrpcClient,
    /// Heartbeats for `C` are sent until this is dropped.
    _heartbeats: mpsc::Sender<()>,
}

impl Providers {
    fn register(node: &Rollcall) -> Self {
        let (mut bolt, mut grpc) = (node.client(), NacosGrpcClient::connect(node.nacos_grpc()));
        // Like a restarted process, each connection has another id.
        let registration = Registration::new("shop", &bolt.address().to_string());
        bolt.register_ok(&registration.publish(Some(&[A.into()])));
        assert_eq!(grpc.register("shop", &instance(B))["resultCode"], 200);
        assert_eq!(nacos(node, "POST", "shop", C, ""), 200);
        let path = format!("/v1/services/shop/{D}?ttl=600");
        let reply = http::request(node.addresses.session, "PUT", &path, None);
        assert!(reply.status < 300, "{reply:?}");
        let ((_heartbeats, stopped), server) = (mpsc::channel(), node.nacos());
        thread::spawn(move || {
            let path = "/nacos/v1/ns/instance/beat?serviceName=shop&ip=10.0.0.3&port=80";
            while stopped.recv_timeout(HEARTBEAT_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                http::request(server, "PUT", path, None);
            }
        });
        Self { _heartbeats, bolt, registration, grpc }
    }

    fn deregister(mut self, node: &Rollcall) {
        let removal = self.registration.version(2).publish(None);
        self.bolt.register_ok(&removal);
        assert_eq!(self.grpc.deregister("shop", &instance(B))["resultCode"], 200);
        assert_eq!(nacos(node, "DELETE", "shop", C, ""), 200);
        let path = format!("/v1/services/shop/{D}");
        let reply = http::request(node.addresses.session, "DELETE", &path, None);
        assert!(reply.status < 300, "{reply:?}");
    }
}

fn every_consumer_obeys_an_override_of_every_protocols_instance(cores: usize) {
    let (node, dns) = node_with_dns(cores);
    let mut consumers = Consumers::of(&node, dns);
    let _providers = Providers::register(&node);
    let all = [A, B, C, D];
    consumers.receive(&all);

    for (index, address) in all.into_iter().enumerate() {
        change(&node, "shop", address, "enabled=false");
        if index > 0 {
            change(&node, "shop", all[index - 1], "enabled=true");
        }

        let others: Vec<_> = all.into_iter().filter(|&it| it != address).collect();
        consumers.receive(&others);
    }

    change(&node, "shop", D, "enabled=true&weight=3&metadata=track%3Dcanary");
    consumers.receive(&[A, B, C, "10.0.0.4:80?weight=3&track=canary"]);
    eventually("each change is audited", || audited(&node).len() == 8);
}
on_one_and_two_cores!(every_consumer_obeys_an_override_of_every_protocols_instance);

fn a_deregistration_on_any_protocol_ends_the_override_and_a_reconnect_does_not(cores: usize) {
    let node = Rollcall::with(Options::cores(cores).with_nacos());
    let providers = Providers::register(&node);
    for address in [A, B, C, D] {
        change(&node, "shop", address, "weight=2");
    }
    let reweighted = [A, B, C, D].map(|it| format!("{it}?weight=2"));
    let reweighted = reweighted.each_ref().map(String::as_str);

    drop((providers.bolt, providers.grpc));
    wait_for_list(&node, "shop", &reweighted[2..]);
    let providers = Providers::register(&node);
    wait_for_list(&node, "shop", &reweighted);

    providers.deregister(&node);
    eventually("the overrides have ended", || stored_overrides(&node) == 0);
    eventually("each end is audited", || {
        audited(&node).iter().filter(|it| it.contains("deregistered")).count() == 4
    });
    let _providers = Providers::register(&node);
    wait_for_list(&node, "shop", &[A, B, C, D]);
}
on_one_and_two_cores!(a_deregistration_on_any_protocol_ends_the_override_and_a_reconnect_does_not);

#[test]
fn text_consumers_get_unhealthy_instances_only_at_the_protect_threshold() {
    let (node, dns) = node_with_dns(1);
    let mut bolt = subscribe(&node, "shop", "zone");
    let states = [(B, false, true), (C, true, false), (A, true, true)];
    let _providers = states.map(|(address, is_healthy, is_enabled)| {
        let (mut client, mut instance) =
            (NacosGrpcClient::connect(node.nacos_grpc()), instance(address));
        instance["healthy"] = is_healthy.into();
        instance["enabled"] = is_enabled.into();
        assert_eq!(client.register("shop", &instance)["resultCode"], 200);
        client
    });
    bolt.list_of(&[A]);
    wait_for_list(&node, "shop", &[A]);
    let mut consumers = Consumers::of(&node, dns);

    let path = "/nacos/v1/ns/service?serviceName=shop&protectThreshold=0.5";
    assert_eq!(http::request(node.nacos(), "POST", path, None).status, 200);

    consumers.receive(&[A, B]);
}

#[test]
fn an_override_changes_only_its_parameters_and_is_written_once() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let mut provider = node.client();
    publish(&mut provider, "shop", "bolt://[FE80:0::1]:80/p?a=%41+é&weight=100&&b");
    let mut subscriber = subscribe(&node, "shop", "zone");

    for _ in 0..3 {
        change(&node, "shop", "fe80::1:80", "weight=7");
    }

    subscriber.list_of(&["bolt://[FE80:0::1]:80/p?a=%41+é&weight=7&&b"]);
    assert_eq!(nacos(&node, "PUT", "unknown", B, "weight=7"), 404);
    change(&node, "shop", "fe80::1:80", "weight=8");
    eventually("the last change is audited", || {
        audited(&node).iter().any(|it| it.contains("weight=8"))
    });
    assert_eq!(audited(&node).len(), 2);
}

#[test]
fn an_override_survives_a_crash_and_a_backup_restores_it() {
    let mut node = Rollcall::with(Options::cores(2).with_nacos());
    let mut provider = node.client();
    [A, B].iter().for_each(|it| publish(&mut provider, "shop", it));
    change(&node, "shop", A, "enabled=false");
    let backup = http::get(node.addresses.meta, "/api/operators").body;

    node.kill_now();
    node.restart_on(1);
    let other = Rollcall::start(1);
    let restored = http::post(other.addresses.meta, "/api/operators", &backup);
    assert_eq!(restored.json()["success"], true);

    for node in [&node, &other] {
        let (mut provider, mut subscriber) = (node.client(), subscribe(node, "shop", "zone"));
        [A, B, C].iter().for_each(|it| publish(&mut provider, "shop", it));
        subscriber.list_until(|list| {
            assert!(!list.strings().contains(&Text::from(A)));
            list.strings() == [B, C].map(Text::from)
        });
    }
}

#[test]
fn a_key_overrides_only_its_own_registration_and_only_while_it_may_publish() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    add_key(&node, "anonymous", &["--publish", "open", "--subscribe", "*"]);
    let [one, two, three] =
        ["one", "two", "three"].map(|it| Key::add(&node, it, &["--publish", "*"]));
    let as_key = |key: &Key, address, change: &str| {
        let more = format!("{change}&username={}&password={}", key.name, key.secret);
        nacos(&node, "PUT", "shop", address, &more)
    };
    let _providers = [&one, &two].map(|key| {
        let (mut client, value) = (node.client(), format!("{A}?of={}", key.name));
        let registration = Registration::new("shop", "same").signed(key);
        client.register_ok(&registration.publish(Some(&[value.as_str().into()])));
        client
    });

    assert_eq!(as_key(&three, A, "enabled=false"), 403);
    assert_eq!(nacos(&node, "PUT", "shop", A, "enabled=false"), 403);
    assert_eq!(as_key(&one, A, "enabled=false"), 200);
    assert_eq!(as_key(&two, A, "enabled=true&weight=2"), 200);
    wait_for_list(&node, "shop", &["10.0.0.1:80?of=two&weight=2"]);

    let mut keyless = node.client();
    publish(&mut keyless, "open", B);
    let more = format!("enabled=false&username=three&password={}", three.secret);
    change(&node, "open", B, &more);
    wait_for_list(&node, "open", &[]);

    run_access_ok(&node, &["remove-key", "one"]);
    eventually("the end is audited", || {
        audited(&node).iter().any(|it| it.contains("may not publish"))
    });
    assert_eq!(listed(&node, "shop"), Some(vec![format!("{A}?of=two&weight=2")]));
    assert_eq!(listed(&node, "open"), Some(Vec::new()));
}

#[test]
fn overrides_hold_on_every_node_through_concurrent_changes_and_a_failover() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all_with_nacos();
    let services: Vec<_> = (0..6).map(|number| format!("service-{number}")).collect();
    let mut provider = nodes[0].client();
    let mut subscribers: Vec<_> = nodes.iter().map(Rollcall::client).collect();
    for service in &services {
        [A, B].iter().for_each(|it| publish(&mut provider, service, it));
    }
    subscribers.iter_mut().for_each(|it| it.subscribe_all(&services));

    for (index, service) in services.iter().enumerate() {
        // Each change goes to a node that may not have applied the one before.
        for (step, state) in ["false", "true", "false"].into_iter().enumerate() {
            change(&nodes[(index + step) % 3], service, A, &format!("enabled={state}"));
        }
        thread::scope(|scope| {
            for (node, patch) in nodes[1..].iter().zip(["weight=2", "metadata=k%3Dv"]) {
                scope.spawn(move || assert_eq!(nacos(node, "PATCH", service, B, patch), 200));
            }
        });
    }

    let changed = "10.0.0.2:80?weight=2&k=v";
    for subscriber in &mut subscribers {
        subscriber.lists_until(&services, &[changed]);
    }
    nodes[2].kill_now();
    eventually("a change commits without the node", || {
        nacos(&nodes[1], "PATCH", &services[0], B, "weight=3") == 200
    });
    nodes[2].restart();
    let is_current = |list: &List| {
        assert!(list.strings().iter().all(|it| *it != changed));
        list.strings() == [Text::from("10.0.0.2:80?weight=3&k=v")]
    };
    subscribe(&nodes[2], &services[0], "zone").list_until(is_current);
    for (node, service) in nodes.iter().cycle().zip(&services[1..]) {
        wait_for_list(node, service, &[changed]);
    }
}

#[test]
fn no_offline_request_around_a_deregistration_hits_the_next_instance() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all_with_nacos();
    let services = Vec::from_iter((0..36).map(|it| format!("shop-{it}")));

    for (index, service) in services.iter().enumerate() {
        let (provider, operator) = (&nodes[index % 3], &nodes[index / 3 % 3]);
        assert_eq!(nacos(provider, "POST", service, A, ""), 200);
        if index % 2 == 0 {
            change(operator, service, A, "enabled=false");
        }
        assert_eq!(nacos(provider, "DELETE", service, A, ""), 200);
        if index % 2 == 1 {
            change(operator, service, A, "enabled=false");
        }
    }
    // A weight is meant for the next instance.
    assert_eq!(nacos(&nodes[0], "POST", "weighted", A, ""), 200);
    assert_eq!(nacos(&nodes[0], "DELETE", "weighted", A, ""), 200);
    change(&nodes[1], "weighted", A, "weight=2");

    for service in services.iter().map(String::as_str).chain(["weighted"]) {
        let long_lived = "metadata=%7B%22preserved.ip.delete.timeout%22:%223600000%22%7D";
        assert_eq!(nacos(&nodes[0], "POST", service, A, long_lived), 200);
    }
    let shown = |service: &str| listed(&nodes[0], service).unwrap_or_default();
    eventually("the next instances are listed", || services.iter().all(|it| shown(it).len() == 1));
    eventually("the weight applies", || shown("weighted").iter().any(|it| it.contains("weight=2")));
}

#[test]
fn a_new_override_right_after_a_deregistration_stays_on_a_cluster() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all_with_nacos();
    let mut provider = nodes[0].client();
    let registration = |round: usize| Registration::new("shop", &round.to_string());
    publish(&mut provider, "shop", B);

    for round in 0..10 {
        if round > 0 {
            provider.register_ok(&registration(round - 1).version(2).publish(None));
        }
        provider.register_ok(&registration(round).publish(Some(&[A.into()])));
        change(&nodes[round % 3], "shop", A, "enabled=false");
    }

    // This is committed after every end that the provider's node has requested.
    change(&nodes[0], "shop", B, "weight=2");
    for node in &nodes {
        wait_for_list(node, "shop", &["10.0.0.2:80?weight=2"]);
    }
}

#[test]
fn a_node_without_a_leader_does_not_confirm_that_an_override_is_in_place() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_single_role_nodes(1, 1);
    let mut provider = nodes[4].client();
    publish(&mut provider, "shop", A);
    let session = nodes[4].addresses.meta;
    let path = format!("/api/instances/override?service=shop&address={A}");
    let take_offline = || http::post(session, &path, r#"{"enabled": false}"#);
    for what in ["the change is confirmed", "its repetition is confirmed"] {
        eventually(what, || take_offline().json()["success"] == true);
    }

    nodes[..3].iter_mut().for_each(Rollcall::kill_now);

    // For all this node knows, the instance was put back through a node that it cannot reach.
    let reply = take_offline();
    assert_eq!(reply.status, 503, "{reply:?}");
}
