//! Failover to another data center, as consumers, providers and operators see it.

use std::net::{Ipv4Addr, UdpSocket};

use rollcall_tests::access::Key;
use rollcall_tests::addresses::free_port;
use rollcall_tests::dns::RecordType::{A, AAAA, SRV};
use rollcall_tests::dns::{DnsPort, ResponseCode, encode_query};
use rollcall_tests::events::{SseStream, values};
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{
    Certificates, Cli, Cluster, Options, Rollcall, WAIT_TIMEOUT, eventually, http,
};
use serde_json::{Value, json};

use super::data_centers::bundle;

const LOCAL: &str = "10.0.0.1";
const REMOTE: &str = "10.1.0.1";
const OTHER_REMOTE: &str = "10.1.0.2";

fn site(name: &str, cores: usize) -> (Rollcall, DnsPort) {
    DnsPort::start(Options::cores(cores).with_nacos().set("node.data_center", name))
}

/// The east with its DNS port, and the west, to which the services `pattern` may fail over.
fn sites(cores: usize, pattern: &str) -> (Rollcall, DnsPort, Rollcall) {
    let ((east, dns), (west, _)) = (site("east", cores), site("west", 1));
    follow(&east, "west", &west, pattern);
    (east, dns, west)
}

fn follow(node: &Rollcall, name: &str, other: &Rollcall, pattern: &str) {
    let address = other.addresses.session;
    run(node, &format!("center add {name} http://{address} --failover {pattern}"));
}

#[track_caller]
fn run(node: &Rollcall, line: &str) -> String {
    Cli::line(line).at(node.addresses.session).ok()
}

fn run_json(node: &Rollcall, line: &str) -> Value {
    serde_json::from_str(&run(node, &format!("{line} --json"))).expect("JSON")
}

/// Registers an instance over `/v1`.
fn provide(node: &Rollcall, service: &str, host: &str) {
    let path = format!("/v1/services/{service}/{host}:80?ttl=600");
    let reply = http::request(node.addresses.session, "PUT", &path, None);
    assert_eq!(reply.status, 200, "{reply:?}");
}

fn withdraw(node: &Rollcall, service: &str, host: &str) {
    let path = format!("/v1/services/{service}/{host}:80");
    let reply = http::request(node.addresses.session, "DELETE", &path, None);
    assert_eq!(reply.status, 200, "{reply:?}");
}

fn hosts(list: &Value) -> Vec<&str> {
    let hosts = list["hosts"].as_array().expect("a list").iter();
    let mut hosts = Vec::from_iter(hosts.map(|it| it["ip"].as_str().expect("a host")));
    hosts.sort_unstable();
    hosts
}

fn hosts_of_values(values: Vec<&str>) -> Vec<&str> {
    values.into_iter().map(|it| it.split_once(':').expect("an address").0).collect()
}

fn nacos_list(node: &Rollcall, service: &str) -> Value {
    http::get(node.nacos(), &format!("/nacos/v1/ns/instance/list?serviceName={service}")).json()
}

fn nacos_names(node: &Rollcall) -> Value {
    http::get(node.nacos(), "/nacos/v1/ns/service/list?pageNo=1&pageSize=9").json()["doms"].take()
}

fn page(node: &Rollcall, path: &str) -> String {
    let reply = http::get(node.addresses.session, path);
    assert_eq!(reply.status, 200, "{reply:?}");
    reply.body
}

/// The failovers in the history of `Shop`, as the cause, the address and the node of each.
fn switches(node: &Rollcall) -> Vec<[String; 3]> {
    let history = run_json(node, "history Shop");
    let entries = history["entries"].as_array().expect("a list").iter();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let rows = entries.map(|it| ["cause", "address", "node"].map(|field| text(&it[field])));
    rows.filter(|[cause, ..]| cause.starts_with("failover")).collect()
}

/// A consumer of the service `Shop` on each protocol. None may ever get an empty list.
struct Consumers<'a> {
    node: &'a Rollcall,
    dns: DnsPort,
    grpc: NacosGrpcClient,
    events: SseStream,
    ref_time: u64,
}

impl<'a> Consumers<'a> {
    /// Subscribes, and expects these hosts in the first lists.
    fn of(node: &'a Rollcall, dns: DnsPort, expected: &[&str]) -> Self {
        let mut grpc = NacosGrpcClient::connect(node.nacos_grpc());
        let first = grpc.subscribe("Shop")["serviceInfo"].take();
        assert_eq!(hosts(&first), expected);
        let mut events = SseStream::subscribe(node.addresses.session, "/v1/services/Shop");
        assert_eq!(hosts_of_values(events.next()), expected);
        assert_eq!(dns.records("shop.rollcall", A), expected);
        let ref_time = first["lastRefTime"].as_u64().expect("a time");
        Self { node, dns, grpc, events, ref_time }
    }

    /// Waits until all have these hosts, which differ from their previous ones. Returns the last push.
    fn receive(&mut self, expected: &[&str]) -> Value {
        let is_expected = |hosts: &[&str]| {
            assert!(!hosts.is_empty(), "an empty list before {expected:?}");
            hosts == expected
        };
        let before = self.ref_time;
        let push = loop {
            let push = self.grpc.next_push().expect("a push");
            let ref_time = push["lastRefTime"].as_u64().expect("a time");
            assert!(ref_time >= std::mem::replace(&mut self.ref_time, ref_time), "{push}");
            if is_expected(&hosts(&push)) {
                break push;
            }
        };
        assert!(self.ref_time > before, "{push}");
        while !is_expected(&hosts_of_values(self.events.next())) {}
        eventually("Nacos lists them", || is_expected(&hosts(&nacos_list(self.node, "Shop"))));
        eventually("DNS lists them", || {
            let records = self.dns.records("shop.rollcall", A);
            is_expected(&Vec::from_iter(records.iter().map(String::as_str)))
        });
        assert_eq!(nacos_names(self.node), json!(["Shop"]));
        push
    }
}

fn consumers_get_the_remote_list_while_no_local_instance_is_left(cores: usize) {
    let (east, dns, west) = sites(cores, "Shop");
    provide(&west, "Shop", REMOTE);
    provide(&east, "Shop", LOCAL);
    let mut consumers = Consumers::of(&east, dns, &[LOCAL]);

    withdraw(&east, "Shop", LOCAL);
    let push = consumers.receive(&[REMOTE]);
    assert_eq!(push["hosts"][0]["metadata"]["rollcall.center"], "west");

    let list = http::get(east.addresses.session, "/v1/services/Shop").json();
    provide(&west, "Shop", OTHER_REMOTE);
    let after = list["version"].as_str().expect("a version");
    let polled =
        http::get(east.nacos(), &format!("/v1/services/Shop?wait=60&after={after}")).json();
    assert_eq!(hosts_of_values(values(&polled["providers"])), [REMOTE, OTHER_REMOTE]);
    consumers.receive(&[REMOTE, OTHER_REMOTE]);

    provide(&east, "Shop", LOCAL);
    consumers.receive(&[LOCAL]);

    eventually("the history has both switches", || switches(&east).len() >= 2);
    let recorded = Vec::from_iter(switches(&east).into_iter().map(|[cause, to, _]| [cause, to]));
    assert_eq!(recorded, [["failover", "data center west"], ["failover ended", ""]]);
    assert!(page(&east, "/console/history").contains("data center west"));
    let logged = || east.logged("service failed over to a remote data center");
    eventually("the failover is logged", || logged().len() == 1);
}
on_one_and_two_cores!(consumers_get_the_remote_list_while_no_local_instance_is_left);

#[test]
fn a_service_that_runs_only_elsewhere_is_found_by_the_first_request() {
    let (east, dns, west) = sites(1, "Far*");
    let names = ["FarA", "FarB", "FarC", "FarD", "FarE", "FarF", "FarG", "FarH.In"];
    names.iter().chain(&["Unselected"]).for_each(|name| provide(&west, name, REMOTE));
    provide(&west, "FarG", "[fd00::1]");

    assert_eq!(dns.records("fara.rollcall", A), [REMOTE]);
    let mut grpc = NacosGrpcClient::connect(east.nacos_grpc());
    assert_eq!(hosts(&grpc.subscribe("FarB")["serviceInfo"]), [REMOTE]);
    let queried = grpc.call("ServiceQueryRequest", &json!({"serviceName": "FarC"}));
    assert_eq!(hosts(&queried["serviceInfo"]), [REMOTE]);
    assert_eq!(hosts(&nacos_list(&east, "FarD")), [REMOTE]);
    let v2 = http::get(east.nacos(), "/nacos/v2/ns/instance/list?serviceName=FarD").json();
    assert_eq!(hosts(&v2["data"]), [REMOTE]);
    let v3 = http::get(east.nacos(), "/nacos/v3/client/ns/instance/list?serviceName=FarD").json();
    assert_eq!(v3["data"][0]["ip"], REMOTE);
    let listed = http::get(east.nacos(), "/v1/services/FarE").json();
    assert_eq!(hosts_of_values(values(&listed["providers"])), [REMOTE]);
    // The hash of `FarF#@#DEFAULT_INSTANCE_ID#@#DEFAULT_GROUP`.
    assert_eq!(dns.records("2ef2202f29022d87c1fe2441c1df6baa--hash.rollcall", A), [REMOTE]);
    assert_eq!(dns.records("FarG.rollcall", AAAA), ["fd00::1"]);
    assert_eq!(dns.code("in.rollcall"), ResponseCode::NoError);
    assert_eq!(dns.records("_farh.in._tcp.rollcall", SRV), ["0 10 80 10-1-0-1--ip.rollcall."]);
    assert_eq!(dns.records("10-1-0-1--ip.rollcall", A), [REMOTE]);

    assert_eq!(nacos_names(&east), json!(names));
    assert_eq!(http::get(east.nacos(), "/v1/services").json(), json!(names));
    assert_eq!(dns.code("unselected.rollcall"), ResponseCode::NXDomain);
    assert_eq!(dns.code("FarAway.rollcall"), ResponseCode::NXDomain);
    assert!(hosts(&nacos_list(&east, "Unselected")).is_empty());
}

#[test]
fn a_poller_gets_the_remote_list_by_udp() {
    let (east, _, west) = sites(1, "Shop");
    provide(&west, "Shop", REMOTE);
    provide(&east, "Shop", LOCAL);
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a timeout");
    let port = socket.local_addr().expect("an address").port();
    assert_eq!(hosts(&nacos_list(&east, &format!("Shop&udpPort={port}"))), [LOCAL]);

    withdraw(&east, "Shop", LOCAL);

    let mut datagram = [0; 2_048];
    let length = socket.recv(&mut datagram).expect("a push");
    let push: Value = serde_json::from_slice(&datagram[..length]).expect("JSON");
    let list = serde_json::from_str(push["data"].as_str().expect("a text")).expect("JSON");
    assert_eq!(hosts(&list), [REMOTE]);
}

#[test]
fn a_center_without_a_discovery_address_serves_the_names_that_are_known_here() {
    let ((east, dns), (west, _)) = (site("east", 1), site("west", 1));
    run(&east, &format!("center add west {} --failover *", west.addresses.bolt));
    provide(&west, "Shop", REMOTE);
    provide(&west, "Far", OTHER_REMOTE);
    provide(&east, "Shop", LOCAL);

    withdraw(&east, "Shop", LOCAL);

    assert_eq!(dns.records("shop.rollcall", A), [REMOTE]);
    assert_eq!(dns.records("Far.rollcall", A), [OTHER_REMOTE]);
    assert_eq!(nacos_names(&east), json!(["Far", "Shop"]));
}

#[test]
fn unhealthy_and_offline_local_instances_do_not_prevent_a_failover() {
    let (east, dns, west) = sites(1, "*");
    let nacos = |method, path: &str| {
        let path = format!("/nacos/v1/ns/{path}&serviceName=Shop&ip={LOCAL}&port=80");
        let reply = http::request(east.nacos(), method, &path, None);
        assert_eq!(reply.status, 200, "{reply:?}");
    };
    provide(&west, "Shop", REMOTE);
    // The node must not probe the instance.
    nacos("POST", "service?protectThreshold=0");
    nacos(
        "PUT",
        "cluster?clusterName=DEFAULT&checkPort=80&useInstancePort4Check=true&healthChecker=%7B%22type%22:%22NONE%22%7D",
    );
    nacos("POST", "instance?ephemeral=false");
    eventually("the local instance is listed", || hosts(&nacos_list(&east, "Shop")) == [LOCAL]);
    let mut consumers = Consumers::of(&east, dns, &[LOCAL]);

    run(&east, &format!("instance offline Shop {LOCAL}:80"));
    consumers.receive(&[REMOTE]);
    run(&east, &format!("instance online Shop {LOCAL}:80"));
    consumers.receive(&[LOCAL]);

    nacos("PUT", "health/instance?healthy=false");
    consumers.receive(&[REMOTE]);
    nacos("PUT", "health/instance?healthy=true");
    consumers.receive(&[LOCAL]);
}

#[test]
fn an_override_of_a_remote_instance_is_pinned_and_lasts_between_failovers() {
    let (east, dns, west) = sites(1, "Shop");
    provide(&west, "Shop", REMOTE);
    provide(&west, "Shop", OTHER_REMOTE);
    provide(&east, "Shop", LOCAL);
    let mut consumers = Consumers::of(&east, dns, &[LOCAL]);

    // The address may be that of a local instance that has just died.
    let unlisted =
        Cli::line(&format!("instance offline Shop {REMOTE}:80")).at(east.addresses.session);
    assert!(unlisted.result().is_err_and(|it| it.contains("no instance is registered")));
    run(&east, &format!("instance offline Shop {REMOTE}:80 --pin"));

    assert_eq!(run_json(&east, "instance overrides")["overrides"][0]["pinned"], true);
    withdraw(&east, "Shop", LOCAL);
    consumers.receive(&[OTHER_REMOTE]);
    let update =
        format!("/nacos/v1/ns/instance?serviceName=Shop&ip={OTHER_REMOTE}&port=80&weight=3");
    assert_eq!(http::request(east.nacos(), "PUT", &update, None).status, 200);
    assert_eq!(run_json(&east, "instance overrides")["overrides"][1]["pinned"], true);
    provide(&east, "Shop", LOCAL);
    consumers.receive(&[LOCAL]);
    withdraw(&east, "Shop", LOCAL);
    assert_eq!(consumers.receive(&[OTHER_REMOTE])["hosts"][0]["weight"], 3.0);
    assert_eq!(hosts(&nacos_list(&west, "Shop")), [REMOTE, OTHER_REMOTE]);

    run(&east, &format!("instance online Shop {REMOTE}:80"));

    consumers.receive(&[REMOTE, OTHER_REMOTE]);
    let left = run_json(&east, "instance overrides")["overrides"].take();
    assert_eq!(left.as_array().map(Vec::len), Some(1), "{left}");
    let unselected = Cli::line("instance offline Other 10.1.0.1:80").at(east.addresses.session);
    assert!(unselected.result().is_err_and(|it| it.contains("no instance is registered")));
}

#[test]
fn providers_and_tools_do_not_take_a_remote_instance_for_a_local_one() {
    let (east, dns, west) = sites(1, "*");
    provide(&west, "Shop", REMOTE);
    let _consumers = Consumers::of(&east, dns, &[REMOTE]);
    let nacos = |method, path: &str| {
        let path = format!("/nacos/v1/ns/{path}serviceName=Shop&ip={REMOTE}&port=80");
        http::request(east.nacos(), method, &path, None)
    };

    assert_eq!(nacos("PUT", "instance/beat?").json()["code"], 20_404);
    assert_eq!(nacos("GET", "instance?").status, 404);
    assert_ne!(nacos("PUT", "health/instance?healthy=false&").status, 200);
    assert_eq!(nacos("DELETE", "instance?").status, 200);

    assert_eq!(hosts(&nacos_list(&east, "Shop")), [REMOTE]);
    assert_eq!(run_json(&east, "instance list Shop")["instances"], json!([]));
    assert_eq!(http::get(east.nacos(), "/nacos/prometheus").json(), json!([]));
    let counts = http::get(east.nacos(), "/nacos/v1/ns/operator/metrics?onlyStatus=false").json();
    assert_eq!(counts["instanceCount"], 0);
}

#[test]
fn local_permissions_apply_to_remote_instances() {
    let (east, dns, west) = sites(1, "*");
    provide(&west, "Shop", REMOTE);
    let team = Key::add(&east, "team", &["--subscribe", "Shop", "--publish", "Shop"]);
    let other = Key::add(&east, "other", &["--subscribe", "Other"]);
    let request = |key: &Key, method, path: &str| {
        http::request_with(east.nacos(), method, path, &key.bearer())
    };

    let _subscription = http::begin(
        east.nacos(),
        format!("GET /v1/services/Shop HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\n{}\r\n", team.bearer()).as_bytes(),
    );
    assert!(request(&team, "GET", "/v1/services/Shop").body.contains(REMOTE));
    assert_eq!(request(&team, "GET", "/v1/services").json(), json!(["Shop"]));

    assert_eq!(request(&other, "GET", "/v1/services/Shop").status, 403);
    assert_eq!(request(&other, "GET", "/v1/services").json(), json!([]));
    let admin =
        |key: &Key, path| http::request_with(east.addresses.session, "GET", path, &key.bearer());
    assert!(admin(&team, "/api/instances/remote?service=Shop").body.contains(REMOTE));
    assert_eq!(admin(&other, "/api/instances/remote?service=Shop").status, 403);
    assert_eq!(admin(&other, "/api/services").json()["services"], json!([]));
    assert_eq!(dns.code("shop.rollcall"), ResponseCode::Refused);
    let update =
        format!("/nacos/v1/ns/instance?serviceName=Shop&ip={REMOTE}&port=80&enabled=false");
    assert_eq!(request(&team, "PUT", &update).status, 403);
}

#[test]
fn a_paused_center_serves_no_instances_and_no_names() {
    let (east, dns, west) = sites(1, "*");
    provide(&west, "Shop", REMOTE);
    let consumers = Consumers::of(&east, dns, &[REMOTE]);

    run(&east, "center pause west");

    consumers.grpc.wait_for_ports(&[]);
    eventually("DNS has no records", || dns.records("shop.rollcall", A).is_empty());
    eventually("the name is gone", || nacos_names(&east) == json!([]));

    run(&east, "center resume west");

    consumers.grpc.wait_for_ports(&[80]);
    eventually("DNS has the record", || dns.records("shop.rollcall", A) == [REMOTE]);
}

#[test]
fn nothing_is_passed_on_to_a_third_center() {
    let (east, dns, west) = sites(1, "*");
    let (south, _) = site("south", 1);
    follow(&west, "south", &south, "*");
    provide(&south, "Shop", REMOTE);
    provide(&west, "Near", OTHER_REMOTE);
    let mut in_west = NacosGrpcClient::connect(west.nacos_grpc());
    assert_eq!(hosts(&in_west.subscribe("Shop")["serviceInfo"]), [REMOTE]);

    assert!(hosts(&nacos_list(&east, "Shop")).is_empty());

    assert!(dns.records("shop.rollcall", A).is_empty());
    assert_eq!(nacos_names(&east), json!(["Near"]));
    assert_eq!(nacos_names(&west), json!(["Near", "Shop"]));
}

#[test]
fn every_node_of_a_cluster_shows_a_failover_that_another_node_serves() {
    let dns = [(); 3].map(|()| free_port(Ipv4Addr::LOCALHOST));
    let east = Cluster::new().set("node.data_center", "east");
    let nodes = east.start_all_with(|index, it| it.with_nacos().set("dns.listen", dns[index]));
    let (west, _) = site("west", 1);
    follow(&nodes[0], "west", &west, "Shop");
    provide(&west, "Shop", REMOTE);
    provide(&nodes[2], "Shop", LOCAL);
    let (serving, asked) = (&nodes[0], &nodes[1]);
    let mut consumers = Consumers::of(serving, DnsPort(dns[0]), &[LOCAL]);

    withdraw(&nodes[2], "Shop", LOCAL);
    consumers.receive(&[REMOTE]);

    let shown = run_json(asked, "show Shop")["failovers"][0].take();
    assert_eq!(shown["center"], "west");
    assert_eq!(shown["instances"][0]["address"], format!("{REMOTE}:80"));
    let text = run(asked, "show Shop");
    assert!(text.contains("Shop has failed over to data center west") && text.contains(REMOTE));
    assert_eq!(run_json(asked, "list")["services"][0]["failedOverTo"], json!(["west"]));
    assert!(page(asked, "/console/services").contains("failed over to west"));
    let service =
        page(asked, "/console/service?id=Shop%23@%23DEFAULT_INSTANCE_ID%23@%23DEFAULT_GROUP");
    assert!(service.contains("Failed over to data center <b>west</b>") && service.contains(REMOTE));
    let editor = page(asked, &format!("/console/instance?service=Shop&address={REMOTE}:80"));
    assert!(editor.contains("rollcall.center") && editor.contains("Set weight"));
    eventually("the history has the failover", || !switches(asked).is_empty());
    let [[cause, _, node]] = &switches(asked)[..] else { panic!("{:?}", switches(asked)) };
    assert!(cause == "failover" && !node.is_empty(), "{cause} on {node}");
    assert_eq!(DnsPort(dns[2]).records("shop.rollcall", A), [REMOTE]);

    provide(&nodes[2], "Shop", LOCAL);
    consumers.receive(&[LOCAL]);
    eventually("no failover is shown", || run_json(asked, "show Shop")["failovers"].is_null());
}

#[test]
fn the_console_says_when_the_center_of_a_failover_is_unreachable() {
    let ((east, dns), (mut west, _)) = (site("east", 1), site("west", 1));
    follow(&east, "west", &west, "Shop");
    provide(&west, "Shop", REMOTE);
    let _consumers = Consumers::of(&east, dns, &[REMOTE]);
    let warnings = || {
        let service =
            page(&east, "/console/service?id=Shop%23@%23DEFAULT_INSTANCE_ID%23@%23DEFAULT_GROUP");
        assert!(service.contains(REMOTE), "{service}");
        [service, page(&east, "/console/services")].map(|it| it.contains("last known list"))
    };
    eventually("the list is current", || warnings() == [false; 2]);

    west.kill();

    eventually("both pages warn", || warnings() == [true; 2]);
}

#[test]
fn a_secured_center_names_only_the_services_that_its_key_for_nodes_may_see() {
    let [of_east, of_west] = ["east", "west"].map(Certificates::of);
    let options = |name| Options::cores(1).with_nacos().set("node.data_center", name);
    let east = of_east.with_peer_tls("node", options("east"));
    let (east, dns) =
        DnsPort::start(east.set("tls.authority", bundle(&of_east, "nodes-ca.pem", &of_west)));
    let known = bundle(&of_west, "clients-ca.pem", &of_east);
    let west = of_west.with_client_tls(options("west")).set("tls.client_authority", known);
    let west = Rollcall::with(west.set("tls.bolt", "require"));
    Key::add(&west, "node", &["--subscribe", "Shop"]);
    let provider = Key::add(&west, "provider", &["--publish", "*"]).bearer();
    for service in ["Shop", "Secret"] {
        let path = format!("/v1/services/{service}/{REMOTE}:80");
        assert_eq!(http::request_with(west.nacos(), "PUT", &path, &provider).status, 200);
    }

    run(&east, &format!("center add west https://{} --failover *", west.addresses.session));

    assert_eq!(dns.records("shop.rollcall", A), [REMOTE]);
    assert_eq!(nacos_names(&east), json!(["Shop"]));
}

/// Three nodes with their DNS ports, and the west. The first node serves the remote instance of `Shop` to the client.
fn failed_over_cluster(east: &Cluster) -> (Vec<Rollcall>, [DnsPort; 3], Rollcall, NacosGrpcClient) {
    let dns = [(); 3].map(|()| free_port(Ipv4Addr::LOCALHOST));
    let nodes = east.start_all_with(|index, it| it.with_nacos().set("dns.listen", dns[index]));
    let (west, _) = site("west", 1);
    provide(&west, "Shop", REMOTE);
    follow(&nodes[0], "west", &west, "*");
    let mut consumer = NacosGrpcClient::connect(nodes[0].nacos_grpc());
    assert_eq!(hosts(&consumer.subscribe("Shop")["serviceInfo"]), [REMOTE]);
    (nodes, dns.map(DnsPort), west, consumer)
}

#[test]
fn every_node_serves_the_last_known_list_of_an_unreachable_center() {
    let east = Cluster::new().set("node.data_center", "east");
    let (nodes, dns, mut west, _consumer) = failed_over_cluster(&east);
    provide(&nodes[0], "Near", LOCAL);

    west.kill_now();

    assert_eq!(hosts(&nacos_list(&nodes[1], "Shop")), [REMOTE]);
    Consumers::of(&nodes[2], dns[2], &[REMOTE]);
    assert_eq!(dns[1].records("near.rollcall", A), [LOCAL]);
    eventually("no name is denied", || dns[1].code("other.rollcall") == ResponseCode::ServFail);
}

#[test]
fn every_node_serves_the_remote_list_from_the_time_when_pushes_were_stopped() {
    let east = Cluster::new().set("node.data_center", "east");
    let (nodes, dns, west, _consumer) = failed_over_cluster(&east);
    run(&nodes[0], "emergency stop-pushes");
    eventually("all have stopped", || {
        nodes.iter().all(|it| it.metric("rollcall_push_stopped") == 1)
    });

    withdraw(&west, "Shop", REMOTE);

    for (node, dns) in nodes.iter().zip(dns) {
        assert_eq!(hosts(&nacos_list(node, "Shop")), [REMOTE]);
        Consumers::of(node, dns, &[REMOTE]);
    }
}

#[test]
fn a_node_that_has_lost_a_remote_list_fails_requests_until_the_center_is_paused() {
    let (mut east, dns, mut west) = sites(1, "S*");
    provide(&west, "Shop", REMOTE);
    assert_eq!(hosts(&nacos_list(&east, "Shop")), [REMOTE]);
    west.kill_now();
    assert!(east.stop().success());
    east.restart();

    let nacos = east.nacos();
    std::thread::scope(|scope| {
        for path in ["/nacos/v1/ns/instance/list?serviceName=Shop", "/v1/services/Shop"] {
            scope.spawn(move || assert_eq!(http::get(nacos, path).status, 503, "{path}"));
        }
        // `DnsPort` would repeat a query that fails so late.
        let (socket, mut response) =
            (UdpSocket::bind("127.0.0.1:0").expect("a free port"), [0; 512]);
        socket.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a timeout");
        socket.send_to(&encode_query("shop.rollcall", A), dns.0).expect("the query is sent");
        socket.recv(&mut response).expect("a response");
        assert_eq!(response[3] & 0xf, ResponseCode::ServFail.low());
    });
    provide(&east, "Near", LOCAL);
    assert_eq!(nacos_names(&east), json!(["Near"]));
    assert_eq!(dns.code("other.rollcall"), ResponseCode::NXDomain, "it cannot fail over");
    run(&east, "center pause west");

    assert!(hosts(&nacos_list(&east, "Shop")).is_empty());
}
