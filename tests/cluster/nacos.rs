//! Nacos clients at work, among themselves and on one list with those of SOFARegistry.

mod operators;

use std::cell::Cell;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use rollcall_tests::program::free_port;
use rollcall_tests::{
    Client, Cluster, EVERY_NACOS_CLIENT, Options, Published, Rollcall, Text, eventually, http,
};
use serde_json::json;

const NEWEST: Published = Published::Nacos("3.2.1");
const OTHERS: Published = Published::Java("6.5.6");
/// How a beat is answered.
const HEARD: u32 = 10_200;
const UNKNOWN: u32 = 20_404;
/// How the later HTTP APIs say that an instance is not there, and that a parameter is wrong.
const NO_INSTANCE: u32 = 21_003;
const INVALID: u32 = 20_002;
const DENIED: u32 = 10_001;

fn node(cores: usize) -> Rollcall {
    Rollcall::with(Options::cores(cores).with_nacos())
}

fn all_see<T: Clone + Into<Text>>(clients: &mut [Client], instances: &[T]) {
    for client in clients {
        client.lists_until_strings("sees", instances);
    }
}

on_one_and_two_cores! {
    fn every_nacos_client_sees_every_other_register_change_and_leave(cores: usize) {
        let node = node(cores);
        let clients = EVERY_NACOS_CLIENT.map(|kind| Client::of(kind, &node));
        let mut clients: Vec<_> = or_skip!(clients.into_iter().collect());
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
        let of = |number: usize| [format!("10.0.0.{number}:80?version=2"), format!("10.0.0.{number}:81")];
        let second: Vec<_> = all.clone().flat_map(of).collect();
        all_see(&mut clients, &second);
        for client in &mut clients {
            assert_eq!(client.peek("sees")["DEFAULT"].len(), second.len());
            // The older client for Python lists none.
            if client.kind != Published::NacosPythonHttp {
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
    }

    fn an_instance_lives_by_its_beats_and_is_off_when_an_operator_says_so(cores: usize) {
        let node = node(cores);
        let ask = |method: &str, what: &str| {
            let path = format!("/nacos/v1/ns/instance{what}serviceName=DEFAULT_GROUP%40%40shop&ip=10.0.0.1&port=80");
            http::request(node.nacos(), method, &path, None)
        };
        let healthy = |word: &str| {
            let hosts = ask("GET", &format!("/list?healthyOnly={word}&")).json()["hosts"].take();
            hosts.as_array().expect("a list").len()
        };
        let beat = || ask("PUT", "/beat?").json()["code"].take();
        let timeouts = "metadata=preserved.heart.beat.timeout%3D2000%2Cpreserved.ip.delete.timeout%3D8000";
        assert_eq!(beat(), UNKNOWN);

        assert_eq!(ask("POST", &format!("?{timeouts}&")).body, "ok");

        assert_eq!((healthy("true"), healthy("false")), (1, 1));
        eventually("it is unhealthy", || healthy("true") == 0);
        assert_eq!(healthy("false"), 1);
        assert_eq!(beat(), HEARD);
        eventually("it is healthy again", || healthy("true") == 1);
        assert_eq!(ask("PUT", "?enabled=false&").body, "ok");
        eventually("it is off", || healthy("false") == 0);
        assert_eq!((beat(), healthy("false")), (HEARD.into(), 0));
        assert_eq!(ask("PUT", "?enabled=true&").body, "ok");
        eventually("it is on", || healthy("false") == 1);
        eventually("it is gone", || healthy("false") == 0);
        assert_eq!(beat(), UNKNOWN);
        assert_eq!(ask("PUT", "?weight=2&").status, 404);
    }

    fn later_http_apis_do_the_same_and_wrap_their_answers(cores: usize) {
        let node = node(cores);
        let ask = |method: &str, path: &str, more: &str| {
            let path = format!("/nacos/{path}?serviceName=shop&groupName=G&{more}");
            http::request(node.nacos(), method, &path, None).json()
        };
        let (two, three) = ("v2/ns/instance", "v3/client/ns/instance");
        let list = format!("{three}/list");
        let instance = "ip=10.0.0.1&port=80";
        let beat = format!("{instance}&heartBeat=true");
        assert_eq!(ask("POST", three, &beat)["code"], NO_INSTANCE);
        assert_eq!(ask("GET", two, instance)["code"], NO_INSTANCE);

        let registered = ask("POST", two, &format!("{instance}&metadata=%7B%22a%22%3A%22b%22%7D"));

        assert_eq!(registered, json!({"code": 0, "message": "success", "data": "ok"}));
        eventually("it is there", || ask("GET", &list, "")["data"][0]["port"] == 80);
        assert_eq!(ask("POST", three, &beat)["data"], "ok");
        let found = ask("GET", two, instance)["data"].take();
        assert_eq!((&found["serviceName"], &found["metadata"]["a"]), (&json!("G@@shop"), &json!("b")));
        let of_two = ask("GET", &format!("{two}/list"), "clusterName=EAST")["data"].take();
        assert_eq!((&of_two["name"], &of_two["hosts"]), (&json!("G@@shop"), &json!([])));
        let services = ask("GET", "v2/ns/service/list", "")["data"].take();
        assert_eq!(services, json!({"count": 1, "services": ["shop"]}));
        let refused = || node.metric("rollcall_nacos_requests_refused_total");
        let before = refused();
        assert_eq!(ask("POST", two, "ip=10.0.0.1")["code"], INVALID);
        assert_eq!(refused(), before + 1);
        assert_eq!(ask("DELETE", three, instance)["code"], 0);
        eventually("it is gone", || ask("GET", &list, "")["data"] == json!([]));
    }

    fn a_persistent_instance_needs_no_client_and_is_unhealthy_when_nobody_listens(cores: usize) {
        let mut node = node(cores);
        let provider = TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = provider.local_addr().expect("it is bound").port();
        let ask = |node: &Rollcall, method: &str, what: &str| {
            let instance = format!("serviceName=shop&ip=127.0.0.1&port={port}&ephemeral=false");
            http::request(node.nacos(), method, &format!("/nacos/v1/ns/instance{what}&{instance}"), None)
        };
        let host = |node: &Rollcall| {
            let list = ask(node, "GET", "/list?").json();
            list.pointer("/hosts/0").cloned().unwrap_or_default()
        };
        assert_eq!(ask(&node, "PUT", "?weight=2").status, 404);

        assert_eq!(ask(&node, "POST", "?metadata=a%3Db").body, "ok");

        eventually("it is there", || host(&node)["metadata"]["a"] == "b");
        assert_eq!(ask(&node, "PUT", "?weight=2").body, "ok");
        eventually("it has changed", || host(&node)["weight"] == 2.0);
        node.kill();
        node.restart();
        let back = host(&node);
        assert_eq!((&back["ephemeral"], &back["healthy"], &back["weight"]), (&json!(false), &json!(true), &json!(2.0)));
        drop(provider);
        eventually("nobody answers", || host(&node)["healthy"] == false);
        assert_eq!(ask(&node, "DELETE", "?").body, "ok");
        eventually("it is gone", || host(&node).is_null());
    }

    fn clients_of_both_worlds_find_each_other(cores: usize) {
        let node = node(cores);
        let mut nacos = or_skip!(Client::of(NEWEST, &node));
        let mut provider = or_skip!(Client::of(NEWEST, &node));
        let mut other = or_skip!(Client::of(OTHERS, &node));
        nacos.subscribe("sees", "shop", "");
        other.subscribe("sees", "shop", "dataCenter");

        provider.publish("serves", "shop", &["10.0.0.1:80?version=1".into()]);
        other.publish("serves", "shop", &["bolt://10.0.0.2:12200?app=shop".into(), "no address".into()]);

        nacos.lists_until_strings("sees", &["10.0.0.1:80?version=1", "10.0.0.2:12200?app=shop"]);
        let all = ["10.0.0.1:80?version=1", "bolt://10.0.0.2:12200?app=shop", "no address"];
        other.lists_until_strings("sees", &all);

        provider.kill();
        nacos.lists_until_strings("sees", &["10.0.0.2:12200?app=shop"]);
        other.lists_until_strings("sees", &all[1..]);
    }

    fn a_node_that_was_killed_or_stopped_comes_back_and_no_nacos_client_sees_a_list_without_the_living(cores: usize) {
        let mut node = node(cores);
        let mut providers = Vec::new();
        for kind in EVERY_NACOS_CLIENT {
            providers.push(or_skip!(Client::of(kind, &node)));
        }
        let mut observer = or_skip!(Client::of(NEWEST, &node));
        observer.subscribe("sees", "shop", "");
        for (number, provider) in (1..).zip(&mut providers) {
            provider.publish("serves", "shop", &[format!("10.0.0.{number}:80").into()]);
        }
        let all: Vec<_> = (1..=providers.len()).map(|number| format!("10.0.0.{number}:80")).collect();
        observer.lists_until_strings("sees", &all);
        let others = &all[1..];

        for (port, is_orderly) in [(81, false), (82, true)] {
            match is_orderly {
                true => assert!(node.stop().success()),
                false => node.kill(),
            }
            node.restart();

            // A client that is on its way back takes no order. It publishes by itself what it had.
            let published = format!("Publisher count: {}", all.len());
            eventually("all are back", || node.counts().contains(&published));
            let newer = format!("10.0.0.1:{port}");
            providers[0].republish("serves", &[newer.as_str().into()]);
            let seen = observer.lists_until_strings("sees", &[&[newer], others].concat());
            let shrunk = seen.iter().find(|list| list.strings().len() < all.len());
            assert_eq!(shrunk, None);
        }
    }
}

/// The Node and older clients have no call for it, or the same one as these.
const PERSISTENT: [Published; 5] = [
    Published::Nacos("2.5.1"),
    Published::Nacos("3.2.1"),
    Published::NacosPython,
    Published::NacosGo,
    Published::NacosRust,
];

#[test]
fn what_clients_register_as_persistent_outlives_them_and_the_node_that_published_it() {
    let cluster = Cluster::new();
    let mut nodes = nodes_of(&cluster);
    let clients: Option<Vec<_>> = (PERSISTENT.iter().zip(nodes.iter().cycle()))
        .map(|(&kind, node)| Client::of(kind, node))
        .collect();
    let mut clients = or_skip!(clients);
    let mut observer = or_skip!(Client::of(NEWEST, &nodes[0]));
    observer.subscribe("sees", "shop", "");
    let instances: Vec<_> = (1..=clients.len())
        .map(|number| format!("provider-{number}:80?persistent=true"))
        .collect();

    for (client, instance) in clients.iter_mut().zip(&instances) {
        client.publish("serves", "shop", &[instance.as_str().into()]);
    }

    observer.lists_until_strings("sees", &instances);
    let last = clients.pop().expect("five");
    last.kill();
    clients.drain(..3).for_each(Client::kill);
    // Longer than anybody is awaited whose node is gone.
    nodes.remove(1).kill();
    let seen = observer.lists_during("sees", Duration::from_secs(20));
    assert!(
        seen.iter()
            .all(|list| list.strings().len() == instances.len()),
        "{seen:?}"
    );
    clients[0].unregister("serves");
    let rest = [&instances[..3], &instances[4..]].concat();
    observer.lists_until_strings("sees", &rest);
}

#[test]
fn dubbo_always_finds_a_provider_also_while_the_node_restarts() {
    always_finds_a_provider(Published::Dubbo);
}

#[test]
fn spring_cloud_always_finds_a_provider_also_while_the_node_restarts() {
    always_finds_a_provider(Published::Spring);
}

fn always_finds_a_provider(kind: Published) {
    let mut node = node(1);
    let provider = |node: &Rollcall| {
        let mut client = Client::of(kind, node)?;
        let address = free_port(Ipv4Addr::LOCALHOST).to_string();
        client.publish("echo", "echo", &[address.as_str().into()]);
        Some((client, address))
    };
    let (_first, first_at) = or_skip!(provider(&node));
    let mut consumer = or_skip!(Client::of(kind, &node));
    consumer.subscribe("echo", "echo", "");
    consumer.called("echo", &first_at);

    node.kill();
    node.restart();

    let (_second, second_at) = or_skip!(provider(&node));
    consumer.called("echo", &second_at);
    let calls = consumer.calls("echo");
    assert!(calls.answered > 0 && calls.failures.is_empty(), "{calls:?}");
}

#[test]
fn one_open_port_is_enough_for_clients_that_are_told_so() {
    let node = Rollcall::with(Options::cores(2).with_nacos().set("nacos.grpc", "off"));
    let clients = [Published::NacosOnePort, Published::NacosNode];
    let clients = clients.map(|kind| Client::of(kind, &node));
    let mut clients: Vec<_> = or_skip!(clients.into_iter().collect());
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
    let mut observer = or_skip!(Client::of(NEWEST, &node));
    let mut frozen = or_skip!(Client::of(NEWEST, &node));
    observer.subscribe("sees", "shop", "");
    frozen.publish("serves", "shop", &["10.0.0.1:80".into()]);
    observer.lists_until_strings("sees", &["10.0.0.1:80"]);

    let frozen_at = Instant::now();
    frozen.freeze();

    observer.lists_until("sees", |seen| seen.strings().is_empty());
    let took = frozen_at.elapsed();
    assert!(took < Duration::from_secs(30), "{took:?}");
    frozen.thaw();
    observer.lists_until_strings("sees", &["10.0.0.1:80"]);
}

/// Three nodes that serve Nacos clients.
fn nodes_of(cluster: &Cluster) -> Vec<Rollcall> {
    std::thread::scope(|scope| {
        let starting = (0..3).map(|index| {
            let options = cluster.options(index).with_nacos();
            let data_dir = cluster.data_dir(index);
            scope.spawn(move || Rollcall::on(options, &data_dir))
        });
        let starting: Vec<_> = starting.collect();
        let started = starting
            .into_iter()
            .map(|node| node.join().expect("a node"));
        started.collect()
    })
}

/// Asks one of these nodes after the other, as clients do that speak HTTP.
#[derive(Clone)]
struct Anyone {
    nodes: Vec<std::net::SocketAddr>,
    asked: Cell<usize>,
}

impl Anyone {
    fn of(nodes: &[Rollcall]) -> Self {
        let nodes = nodes.iter().map(Rollcall::nacos).collect();
        let asked = Cell::default();
        Self { nodes, asked }
    }

    fn ask(&self, method: &str, what: &str, port: u16) -> http::Reply {
        let node = self.nodes[self.asked.get() % self.nodes.len()];
        self.asked.set(self.asked.get() + 1);
        let timeouts = "preserved.heart.beat.timeout%3D3000%2Cpreserved.ip.delete.timeout%3D6000";
        let path = format!(
            "/nacos/v1/ns/instance{what}?serviceName=shop&ip=10.0.0.1&port={port}&metadata={timeouts}"
        );
        http::request(node, method, &path, None)
    }

    /// Has all instances beat for so long, and sees at every node that each of them is there.
    ///
    /// Each beats by itself, as clients do: while slots change hands an answer takes half a second, and a few in a row are a silence too long.
    fn beat(&self, during: Duration) {
        let began = Instant::now();
        std::thread::scope(|scope| {
            for port in PORTS {
                let client = self.clone();
                scope.spawn(move || {
                    while began.elapsed() < during {
                        if client.ask("PUT", "/beat", port).json()["code"] == UNKNOWN {
                            assert_eq!(client.ask("POST", "", port).body, "ok");
                        }
                        std::thread::park_timeout(Duration::from_millis(300));
                    }
                });
            }
            while began.elapsed() < during {
                let list = self.ask("GET", "/list", 80).json();
                let hosts = list["hosts"].as_array().expect("a list");
                assert_eq!(hosts.len(), PORTS.len(), "{:?}: {list}", began.elapsed());
                assert!(hosts.iter().all(|host| host["healthy"] == true), "{list}");
                std::thread::park_timeout(Duration::from_millis(25));
            }
        });
    }
}

/// Of enough instances that every node keeps some.
const PORTS: std::ops::Range<u16> = 80..92;

#[test]
fn clients_without_a_connection_may_ask_any_node_also_while_one_is_gone() {
    let cluster = Cluster::new();
    let mut nodes = nodes_of(&cluster);
    let anyone = Anyone::of(&nodes);
    for port in PORTS {
        assert_eq!(anyone.ask("POST", "", port).body, "ok");
    }
    for _ in &nodes {
        eventually("every node knows all", || {
            let list = anyone.ask("GET", "/list", 80).json();
            list["hosts"].as_array().map(Vec::len) == Some(PORTS.len())
        });
    }
    // Longer than an instance may be silent.
    anyone.beat(Duration::from_secs(8));

    nodes.remove(1).kill();
    let anyone = Anyone::of(&nodes);
    anyone.beat(Duration::from_secs(8));

    for port in PORTS {
        assert_eq!(anyone.ask("DELETE", "", port).body, "ok");
    }
    for _ in &nodes {
        eventually("nobody is left", || {
            anyone.ask("GET", "/list", 80).json()["hosts"] == serde_json::json!([])
        });
    }
}

#[test]
fn nacos_clients_of_a_cluster_share_their_lists_whichever_node_they_ask() {
    let cluster = Cluster::new();
    let nodes = nodes_of(&cluster);
    let clients: Option<Vec<_>> = (EVERY_NACOS_CLIENT.iter().zip(nodes.iter().cycle()))
        .map(|(&kind, node)| Client::of(kind, node))
        .collect();
    let mut clients = or_skip!(clients);

    clients
        .iter_mut()
        .for_each(|client| client.subscribe("sees", "shop", ""));
    let instances: Vec<_> = (1..=clients.len())
        .map(|number| format!("10.0.0.{number}:80"))
        .collect();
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
    // The older client for Python lists none.
    clients.retain(|client| client.kind != Published::NacosPythonHttp);
    for client in &mut clients {
        assert_eq!(client.services(), ["a", "b", "c", "d", "e", "shop"]);
    }
}

#[test]
fn whoever_names_many_ports_for_datagrams_takes_few_descriptors_and_gets_each_answer() {
    let node = node(1);
    let descriptors = || {
        let open = std::fs::read_dir(format!("/proc/{}/fd", node.pid()));
        open.expect("a process of ours").count()
    };
    let before = descriptors();

    for port in 20_000..20_300 {
        let path = format!("/nacos/v1/ns/instance/list?serviceName=shop&udpPort={port}");
        assert_eq!(http::get(node.nacos(), &path).status, 200);
    }

    let more = descriptors() - before;
    assert!(more < 200, "{more} more descriptors");
}

#[test]
fn a_web_page_registers_nobody() {
    let node = node(1);
    let request = format!(
        "POST /nacos/v2/ns/instance?serviceName=shop&ip=10.0.0.1&port=80 HTTP/1.1\r\nHost: {}\r\n\
         Origin: http://example.com\r\nContent-Length: 0\r\nConnection: close\r\n\r\n",
        node.nacos()
    );

    let reply = http::exchange(node.nacos(), &request);

    assert_eq!((reply.status, &reply.json()["code"]), (403, &json!(DENIED)));
    assert_eq!(node.metric("rollcall_nacos_requests_refused_total"), 1);
}

#[test]
fn whoever_speaks_no_http2_is_closed_and_others_notice_nothing() {
    let node = node(1);
    let mut address = node.nacos();
    address.set_port(address.port() + 1_000);
    let mut client = or_skip!(Client::of(NEWEST, &node));
    client.subscribe("sees", "shop", "");

    for garbage in [
        &b"GET / HTTP/1.1\r\n\r\n"[..],
        &[0xff; 100],
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\xff\xff\xff\xff\xff\xff\xff\xff\xff",
    ] {
        let mut stranger = TcpStream::connect(address).expect("it listens");
        stranger.write_all(garbage).expect("it reads");
        let timeout = Some(Duration::from_secs(10));
        stranger.set_read_timeout(timeout).expect("a socket");
        // A reset is an end, too.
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
