//! Every emergency control against every kind of client. The affected clients are those at 127.0.0.1.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};

use rollcall_tests::addresses::free_port;
use rollcall_tests::dns::{DnsPort, RecordType, ResponseCode, sorted_answers};
use rollcall_tests::events::{SseStream, values};
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{
    CLOSE_TIMEOUT, Cli, Cluster, Options, RawClient, Registration, Rollcall, WAIT_TIMEOUT,
    eventually, http,
};
use serde_json::{Value as Json, json};

/// A service with subscribers, and one that nobody asks for until pushes are stopped.
const SERVICES: [&str; 2] = ["followed", "cold"];
const BYSTANDER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 9);
const FIRST: &str = "10.0.0.1";
const SECOND: &str = "10.0.0.2";
const THIRD: &str = "10.0.0.3";
/// The hosts of an empty list.
const NONE: &str = "";

/// The hosts of a list of addresses, separated by commas.
fn hosts<T: ToString>(addresses: impl IntoIterator<Item = T>) -> String {
    let hosts = addresses.into_iter().map(|it| it.to_string().replace(":80", ""));
    hosts.collect::<Vec<_>>().join(",")
}

fn nacos_hosts(list: &Json) -> String {
    let listed = list["hosts"].as_array().unwrap_or_else(|| panic!("not a list: {list}"));
    hosts(listed.iter().filter_map(|it| it["ip"].as_str()))
}

fn udp_socket() -> UdpSocket {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a socket");
    socket
}

struct Node {
    server: Rollcall,
    dns: DnsPort,
    /// Receives the pushes that follow the lookups of an SDK.
    unread: UdpSocket,
}

impl Node {
    fn start(options: Options) -> Self {
        let dns = DnsPort(free_port(Ipv4Addr::LOCALHOST));
        let server = Rollcall::with(options.with_cores(2).with_nacos().set("dns.listen", dns.0));
        Self { server, dns, unread: udp_socket() }
    }

    fn poll(&self, service: &str, udp: Option<&UdpSocket>) -> String {
        let port = udp.map_or(0, |it| it.local_addr().expect("a bound socket").port());
        let path = format!("/nacos/v1/ns/instance/list?serviceName={service}&udpPort={port}");
        nacos_hosts(&http::get(self.server.nacos(), &path).json())
    }

    fn v1(&self, path: &str) -> http::Reply {
        http::get(self.server.addresses.session, &format!("/v1/services/{path}"))
    }

    fn stream(&self, service: &str) -> SseStream {
        SseStream::subscribe(self.server.addresses.session, &format!("/v1/services/{service}"))
    }

    /// What each kind of lookup returns. None may fail.
    fn lookups(&self, service: &str) -> [(&'static str, String); 9] {
        let mut grpc = NacosGrpcClient::connect(self.server.nacos_grpc());
        let query = json!({"serviceName": service, "groupName": "DEFAULT_GROUP", "cluster": ""});
        let v1 = |path: &str| hosts(values(&self.v1(path).json()["providers"]));
        let name = format!("{service}.rollcall");
        let answers =
            [self.dns.ask(&name, RecordType::A), self.dns.ask_over_tcp(&name, RecordType::A)];
        assert!(answers.iter().all(|it| it.metadata.response_code != ResponseCode::ServFail));
        [
            ("DNS", hosts(sorted_answers(&answers[0]))),
            ("DNS over TCP", hosts(sorted_answers(&answers[1]))),
            ("gRPC query", nacos_hosts(&grpc.call("ServiceQueryRequest", &query)["serviceInfo"])),
            ("gRPC subscription", nacos_hosts(&grpc.subscribe(service)["serviceInfo"])),
            ("poll of an SDK", self.poll(service, Some(&self.unread))),
            ("poll of a gateway", self.poll(service, None)),
            ("/v1", v1(service)),
            ("long poll", v1(&format!("{service}?after=7&wait=1"))),
            ("new stream", hosts(self.stream(service).next())),
        ]
    }
}

/// One subscriber of each kind that gets pushes.
struct Subscribers {
    bolt: RawClient,
    grpc: NacosGrpcClient,
    udp: UdpSocket,
    stream: SseStream,
    /// The version of the Bolt client's list.
    version: i64,
}

impl Subscribers {
    /// `version` is that of the list which the Bolt client has already.
    fn connect(node: &Node, expected: &str, version: i64) -> Self {
        let service = SERVICES[0];
        let mut bolt = node.server.client();
        bolt.register_ok(&Registration::new(service, "subscriber").subscribe("global"));
        let list = bolt.list_until(|it| it.version > version);
        let mut grpc = NacosGrpcClient::connect(node.server.nacos_grpc());
        let (udp, mut stream) = (udp_socket(), node.stream(service));
        let first_lists = [
            hosts(list.strings()),
            nacos_hosts(&grpc.subscribe(service)["serviceInfo"]),
            node.poll(service, Some(&udp)),
            hosts(stream.next()),
        ];
        assert_eq!(first_lists, [expected; 4]);
        Self { bolt, grpc, udp, stream, version: list.version }
    }

    /// Waits for the next list of each, which proves that none has got another one in between.
    fn expect_change(&mut self, from: &str, to: &str) {
        let expect = |kind: &str, next: &mut dyn FnMut() -> String| {
            let changed = std::iter::repeat_with(next).find(|it| it != from);
            assert_eq!(changed.as_deref(), Some(to), "{kind}");
        };
        expect("Bolt", &mut || {
            let list = self.bolt.list_until(|it| it.version > self.version);
            self.version = list.version;
            hosts(list.strings())
        });
        expect("gRPC", &mut || nacos_hosts(&self.grpc.next_push().expect("an open connection")));
        expect("UDP", &mut || receive_datagram(&self.udp));
        expect("stream", &mut || hosts(self.stream.next()));
    }
}

fn receive_datagram(socket: &UdpSocket) -> String {
    let mut buffer = [0; 1_024];
    let (length, server) = socket.recv_from(&mut buffer).expect("a push");
    let push: Json = serde_json::from_slice(&buffer[..length]).expect("a short list");
    let acknowledgement = json!({"type": "push-ack", "lastRefTime": push["lastRefTime"]});
    socket.send_to(acknowledgement.to_string().as_bytes(), server).expect("an open socket");
    nacos_hosts(&serde_json::from_str(push["data"].as_str().expect("a text")).expect("JSON"))
}

struct Site {
    nodes: Vec<Node>,
    /// Provides the services from another address, and subscribes to `own`.
    bystander: RawClient,
    version: i64,
}

impl Site {
    fn new(nodes: Vec<Node>) -> Self {
        let bystander = RawClient::connect_from(BYSTANDER.into(), nodes[0].server.addresses.bolt);
        Self { nodes, bystander, version: 0 }
    }

    fn meta(&self) -> SocketAddr {
        self.nodes[0].server.addresses.meta
    }

    fn provide(&mut self, host: &str) {
        self.version += 1;
        let value = [format!("{host}:80").as_str().into()];
        for service in SERVICES {
            let registration = Registration::new(service, "provider").version(self.version);
            self.bystander.register_ok(&registration.publish((host != NONE).then_some(&value[..])));
        }
    }

    /// Runs a command, and waits until every node has the switches of the first.
    fn run(&self, line: &str) {
        Cli::line(&format!("emergency {line}")).at(self.meta()).ok();
        let switches = |port| http::get(port, "/digest/pushSwitch").json()["pushSwitch"].clone();
        for node in &self.nodes {
            eventually("the node has the switch", || {
                switches(node.server.addresses.session) == switches(self.meta())
            });
            // The cores answer after they have applied it.
            node.server.counts();
        }
    }

    fn set_blacklist(&self, ips: &[&str]) {
        let ips = json!({ "IP_FULL": ips });
        let blacklist = json!({"FORBIDDEN_PUB": ips, "FORBIDDEN_SUB_BY_PREFIX": ips});
        let reply = http::post(self.meta(), "/blacklist/update", &blacklist.to_string());
        assert_eq!(reply.json()["success"], true, "{reply:?}");
    }

    fn other_lookups(&self, expected: &str) -> Vec<(&'static str, String)> {
        let all = self.nodes.iter().flat_map(|node| SERVICES.map(|service| node.lookups(service)));
        all.flatten().filter(|(_, hosts)| hosts != expected).collect()
    }

    #[track_caller]
    fn assert_lookups(&self, expected: &str) {
        assert_eq!(self.other_lookups(expected), [], "expected {expected}");
    }

    #[track_caller]
    fn wait_for_lookups(&self, expected: &str) {
        eventually(&format!("all lookups return [{expected}]"), || {
            self.other_lookups(expected).is_empty()
        });
    }

    /// Registers one provider of each kind for the service `own`.
    fn register_own_providers(&mut self, node: usize) -> (RawClient, NacosGrpcClient) {
        let server = &self.nodes[node].server;
        let (mut bolt, mut grpc) = (server.client(), NacosGrpcClient::connect(server.nacos_grpc()));
        self.version += 1;
        let registration = Registration::new("own", "bolt").version(self.version);
        bolt.register_ok(&registration.publish(Some(&["10.0.1.1:80".into()])));
        grpc.register("own", &json!({"ip": "10.0.1.2", "port": 80}));
        let form = "serviceName=own&ip=10.0.1.3&port=80";
        assert_eq!(http::post_form(server.nacos(), "/nacos/v1/ns/instance", form).status, 200);
        let path = "/v1/services/own/10.0.1.4:80";
        assert!(http::send(server.addresses.session, "PUT", path, "", "").status < 300);
        self.bystander.list_until(|it| it.strings().len() == 4);
        (bolt, grpc)
    }
}

fn stop_and_resume_pushes(site: &mut Site, subscribers: &mut [Subscribers]) {
    site.run("stop-pushes");
    site.provide(NONE);
    site.assert_lookups(FIRST);
    for node in &site.nodes {
        let names = http::get(node.server.nacos(), "/nacos/v1/ns/service/list?pageNo=1&pageSize=9");
        assert_eq!(names.json(), json!({"count": 2, "doms": ["cold", "followed"]}));
        assert_eq!(node.dns.records("COLD.rollcall", RecordType::A), [FIRST]);
    }

    site.provide(SECOND);
    site.run(&format!("resume-pushes --only {BYSTANDER}"));
    site.assert_lookups(FIRST);

    site.run("resume-pushes --only 127.0.0.1");
    subscribers.iter_mut().for_each(|it| it.expect_change(FIRST, SECOND));
    site.wait_for_lookups(SECOND);

    site.run("resume-pushes");
    site.wait_for_lookups(SECOND);
    site.run("stop-pushes");
    site.provide(THIRD);
    site.assert_lookups(SECOND);

    site.run("resume-pushes");
    subscribers.iter_mut().for_each(|it| it.expect_change(SECOND, THIRD));
    site.wait_for_lookups(THIRD);
}

/// Returns the subscribers, each of which has reconnected to the next node.
fn block_and_unblock(
    site: &mut Site,
    mut subscribers: Vec<Subscribers>,
    [block, unblock]: [fn(&Site); 2],
) -> Vec<Subscribers> {
    let last = site.nodes.len() - 1;
    let _providers = site.register_own_providers(last);

    block(site);
    subscribers.iter_mut().for_each(|it| it.expect_change(THIRD, NONE));
    site.bystander.list_of(&[]);
    site.wait_for_lookups(NONE);

    unblock(site);
    for it in &mut subscribers {
        it.bolt.until_closed(CLOSE_TIMEOUT);
        while it.grpc.next_push().is_some() {}
    }
    site.wait_for_lookups(THIRD);
    subscribers.rotate_left(1);
    let moved = site.nodes.iter().zip(subscribers);
    moved.map(|(node, previous)| Subscribers::connect(node, THIRD, previous.version)).collect()
}

fn run_every_control(nodes: Vec<Node>) {
    let mut site = Site::new(nodes);
    site.provide(FIRST);
    site.bystander.register_ok(&Registration::new("own", "subscriber").subscribe("global"));
    let connect = |node| Subscribers::connect(node, FIRST, 0);
    let mut subscribers: Vec<_> = site.nodes.iter().map(connect).collect();

    stop_and_resume_pushes(&mut site, &mut subscribers);

    let disable: [fn(&Site); 2] =
        [|it| it.run("disable-client 127.0.0.1"), |it| it.run("enable-client 127.0.0.1")];
    let blacklist: [fn(&Site); 2] =
        [|it| it.set_blacklist(&["127.0.0.1"]), |it| it.set_blacklist(&[])];
    for controls in [disable, blacklist] {
        subscribers = block_and_unblock(&mut site, subscribers, controls);
    }
    site.register_own_providers(0);
}

#[test]
fn every_control_applies_to_every_kind_of_client_on_one_node() {
    run_every_control(vec![Node::start(Options::cores(2))]);
}

/// The second node stores no list.
#[test]
fn every_control_applies_to_every_kind_of_client_in_a_cluster() {
    let cluster = Cluster::new();
    let options =
        [cluster.options(0), cluster.non_meta_options("second").set("node.roles", "session")];
    let nodes = options.map(|it| Node::start(it.set("cluster.meta", cluster.peer_addresses[0])));
    for node in &nodes {
        Cli::line("status --wait 60").at(node.server.addresses.session).ok();
    }
    run_every_control(nodes.into());
}

#[test]
fn a_client_that_is_not_connected_is_disabled_only_on_request() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let mut client = NacosGrpcClient::connect_as(node.nacos_grpc(), "pay");
    client.subscribe("orders");
    let run = |line: &str| Cli::line(&format!("emergency {line}")).at(node.addresses.session);
    eventually("the node knows the application", || {
        Cli::line("clients").at(node.addresses.session).ok().contains("pay")
    });

    for selection in ["127.0.0.9", "127.0.0.1,127.0.0.9", "127.0.0.1 --app shop"] {
        let output = run(&format!("disable-client {selection}")).output();

        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("nothing was disabled"));
    }
    assert_eq!(run("disabled-clients").ok(), "No client is disabled\n");
    for selection in ["127.0.0.1 --app pay", "127.0.0.9 --anyway", "127.0.0.9"] {
        assert!(run(&format!("disable-client {selection}")).ok().starts_with("Disabled"));
    }
}
