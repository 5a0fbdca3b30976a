//! The Nacos HTTP APIs and the gRPC port, with raw clients.

mod ai_registry;
mod client;
mod fields;
mod forms;
mod fuzzy_watch;
mod grpc_port;
mod heartbeats;
mod operators;
mod persistent;
mod probes;
mod queries;
mod raw_grpc;
mod ref_time;
mod requests;
mod round_trips;
mod sdks;
mod unsupported;
mod updates;

use std::cell::Cell;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use rollcall_tests::addresses::free_port;
use rollcall_tests::{Cluster, Options, Rollcall, WAIT_TIMEOUT, cpu, eventually, http};
use serde_json::json;

/// The response codes of a heartbeat for a known and an unknown instance.
const BEAT_OK: u32 = 10_200;
const UNKNOWN: u32 = 20_404;
/// The error codes of the v2 and v3 HTTP APIs for a missing instance, an invalid parameter and a
/// denied request.
const NO_INSTANCE: u32 = 21_003;
const INVALID: u32 = 20_002;
const DENIED: u32 = 10_001;

fn node(cores: usize) -> Rollcall {
    Rollcall::with(Options::cores(cores).with_nacos())
}

fn heartbeats_keep_an_instance_healthy_and_an_operator_can_disable_it(cores: usize) {
    let node = node(cores);
    let ask = |method: &str, what: &str| {
        let path = format!(
            "/nacos/v1/ns/instance{what}serviceName=DEFAULT_GROUP%40%40shop&ip=10.0.0.1&port=80"
        );
        http::request(node.nacos(), method, &path, None)
    };
    let healthy = |word: &str| {
        let hosts = ask("GET", &format!("/list?healthyOnly={word}&")).json()["hosts"].take();
        hosts.as_array().expect("a list").len()
    };
    let beat = || ask("PUT", "/beat?").json()["code"].take();
    let timeouts =
        "metadata=preserved.heart.beat.timeout%3D2000%2Cpreserved.ip.delete.timeout%3D8000";
    assert_eq!(beat(), UNKNOWN);

    // A delayed test can miss the two seconds of health that each request gives.
    eventually("the instance is registered as healthy", || {
        assert_eq!(ask("POST", &format!("?{timeouts}&")).body, "ok");
        (healthy("true"), healthy("false")) == (1, 1)
    });

    cpu::release();
    eventually("the instance is unhealthy", || healthy("true") == 0);
    assert_eq!(healthy("false"), 1);
    eventually("the instance is healthy again", || {
        assert_eq!(beat(), BEAT_OK);
        healthy("true") == 1
    });
    assert_eq!(ask("PUT", "?enabled=false&").body, "ok");
    eventually("the instance is disabled", || healthy("false") == 0);
    assert_eq!((beat(), healthy("false")), (BEAT_OK.into(), 0));
    assert_eq!(ask("PUT", "?enabled=true&").body, "ok");
    eventually("the instance is enabled", || healthy("false") == 1);
    eventually("the instance is gone", || healthy("false") == 0);
    assert_eq!(beat(), UNKNOWN);
    assert_eq!(ask("PUT", "?weight=2&").body, "ok");
    assert_eq!(beat(), UNKNOWN, "an update registers nothing");
}
on_one_and_two_cores!(heartbeats_keep_an_instance_healthy_and_an_operator_can_disable_it);

fn the_v2_and_v3_apis_manage_instances_and_wrap_their_responses(cores: usize) {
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
    eventually("the instance is listed", || ask("GET", &list, "")["data"][0]["port"] == 80);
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
    eventually("the instance is gone", || ask("GET", &list, "")["data"] == json!([]));
}
on_one_and_two_cores!(the_v2_and_v3_apis_manage_instances_and_wrap_their_responses);

fn a_persistent_instance_needs_no_client_and_is_unhealthy_when_its_port_closes(cores: usize) {
    let mut node = node(cores);
    let provider = TcpListener::bind(free_port(Ipv4Addr::LOCALHOST)).expect("a port");
    let port = provider.local_addr().expect("it is bound").port();
    let ask = |node: &Rollcall, method: &str, what: &str| {
        let instance = format!("serviceName=shop&ip=127.0.0.1&port={port}&ephemeral=false");
        http::request(
            node.nacos(),
            method,
            &format!("/nacos/v1/ns/instance{what}&{instance}"),
            None,
        )
    };
    let host = |node: &Rollcall| {
        let list = ask(node, "GET", "/list?").json();
        list.pointer("/hosts/0").cloned().unwrap_or_default()
    };
    assert_eq!(ask(&node, "PUT", "?weight=2").status, 404);

    assert_eq!(ask(&node, "POST", "?metadata=a%3Db").body, "ok");

    eventually("the instance is listed", || host(&node)["metadata"]["a"] == "b");
    assert_eq!(ask(&node, "PUT", "?weight=2").body, "ok");
    eventually("the weight is updated", || host(&node)["weight"] == 2.0);
    node.kill();
    node.restart();
    let back = host(&node);
    assert_eq!(
        (&back["ephemeral"], &back["healthy"], &back["weight"]),
        (&json!(false), &json!(true), &json!(2.0))
    );
    drop(provider);
    cpu::release();
    eventually("the probe fails", || host(&node)["healthy"] == false);
    assert_eq!(ask(&node, "DELETE", "?").body, "ok");
    eventually("the instance is gone", || host(&node).is_null());
}
on_one_and_two_cores!(a_persistent_instance_needs_no_client_and_is_unhealthy_when_its_port_closes);

/// Sends requests to these nodes in turn, as HTTP clients do.
#[derive(Clone)]
struct RoundRobinClient {
    nodes: Vec<std::net::SocketAddr>,
    asked: Cell<usize>,
}

impl RoundRobinClient {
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

    /// Sends heartbeats for all instances for a while, and asserts that every node keeps listing
    /// them as healthy.
    ///
    /// Each instance has its own thread, as with real clients. While slots move, a response can
    /// take half a second, and a few of those in sequence would exceed the heartbeat timeout.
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
                        std::thread::sleep(Duration::from_millis(300));
                    }
                });
            }
            while began.elapsed() < during {
                let list = self.ask("GET", "/list", 80).json();
                let hosts = list["hosts"].as_array().expect("a list");
                assert_eq!(hosts.len(), PORTS.len(), "{:?}: {list}", began.elapsed());
                assert!(hosts.iter().all(|host| host["healthy"] == true), "{list}");
                std::thread::sleep(Duration::from_millis(25));
            }
        });
    }
}

/// Enough instances that every node holds some leases.
const PORTS: std::ops::Range<u16> = 80..92;

#[test]
fn http_clients_can_use_any_node_even_while_one_is_down() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all_with_nacos();
    let anyone = RoundRobinClient::of(&nodes);
    for port in PORTS {
        assert_eq!(anyone.ask("POST", "", port).body, "ok");
    }
    for _ in &nodes {
        eventually("every node lists all instances", || {
            let list = anyone.ask("GET", "/list", 80).json();
            list["hosts"].as_array().map(Vec::len) == Some(PORTS.len())
        });
    }
    // Longer than the instances' delete timeout.
    anyone.beat(Duration::from_secs(8));

    nodes.remove(1).kill_now();
    let anyone = RoundRobinClient::of(&nodes);
    anyone.beat(Duration::from_secs(8));

    for port in PORTS {
        assert_eq!(anyone.ask("DELETE", "", port).body, "ok");
    }
    for _ in &nodes {
        eventually("the list is empty", || {
            anyone.ask("GET", "/list", 80).json()["hosts"] == serde_json::json!([])
        });
    }
}

#[test]
fn queries_with_many_udp_ports_all_succeed_and_use_few_descriptors() {
    let node = node(1);
    let descriptors = || {
        let open = std::fs::read_dir(format!("/proc/{}/fd", node.pid()));
        open.expect("a child process").count()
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
fn a_web_page_cannot_register_an_instance() {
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
fn the_grpc_port_answers_the_http2_preface_with_its_settings() {
    const SETTINGS: u8 = 4;
    let node = node(1);
    let mut address = node.nacos();
    address.set_port(address.port() + 1_000);
    let mut client = TcpStream::connect(address).expect("an open port");
    client.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a socket");

    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    client.write_all(preface).expect("a write");

    let mut header = [0; 9];
    client.read_exact(&mut header).expect("a frame");
    assert_eq!(header[3], SETTINGS, "{header:?}");
}
