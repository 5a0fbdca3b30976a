//! Dubbo and Spring Cloud Alibaba applications that use Rollcall for discovery and configuration.

use std::net::{Ipv4Addr, SocketAddr};

use rollcall_tests::addresses::free_port;
use rollcall_tests::{ClientKind, Cluster, Rollcall, SimClient, eventually, http};
use serde_json::json;

use super::{gather_clients, node, server_list};

/// The values of `register-mode`. The default registers both ways.
const MODES: [Option<&str>; 3] = [Some("instance"), Some("interface"), None];

/// One process with the providers of all modes, and one with their consumers.
struct Dubbo {
    providers: SimClient,
    consumers: SimClient,
    servers: String,
}

impl Dubbo {
    fn start(nodes: &[Rollcall]) -> Self {
        let [providers, consumers] = [ClientKind::Dubbo; 2].map(SimClient::start);
        let mut dubbo = Self { providers, consumers, servers: server_list(nodes) };
        dubbo.connect();
        for mode in MODES {
            let address = dubbo.provide("first", mode, "local");
            let fields = json!({"name": consumer(mode), "dataId": "1", "registerMode": mode});
            dubbo.consumers.command("subscribe", fields);
            dubbo.consumers.wait_for_call(&consumer(mode), &address);
        }
        dubbo
    }

    fn connect(&mut self) {
        for process in [&mut self.providers, &mut self.consumers] {
            process.command("connect", json!({"servers": self.servers}));
        }
    }

    fn provide(&mut self, name: &str, mode: Option<&str>, metadata_type: &str) -> String {
        let address = free_port(Ipv4Addr::LOCALHOST).to_string();
        let fields = json!({
            "name": format!("{name}-{}", mode.unwrap_or("default")),
            "dataId": "1",
            "values": [address],
            "registerMode": mode,
            "metadataType": metadata_type,
        });
        self.providers.command("publish", fields);
        address
    }

    /// Starts a second application for each interface. In instance mode, a consumer finds it only
    /// through a push of the changed mapping, and reads its metadata from a config entry.
    fn assert_new_providers_are_called_and_no_call_has_failed(&mut self) {
        for mode in MODES {
            let address = self.provide("second", mode, "remote");
            self.consumers.wait_for_call(&consumer(mode), &address);
            let calls = self.consumers.calls(&consumer(mode));
            assert!(calls.failures.is_empty(), "{mode:?}: {calls:?}");
        }
    }

    /// The ERROR lines of Dubbo and its Nacos client since the last call.
    fn take_errors(&mut self) -> Vec<String> {
        // The response to any command follows all earlier lines.
        self.connect();
        let errors = [&mut self.providers, &mut self.consumers].map(SimClient::logged_errors);
        errors.concat()
    }
}

fn consumer(mode: Option<&str>) -> String {
    format!("consumer-{}", mode.unwrap_or("default"))
}

/// Whether the Nacos Java client logs this line because its server has died, whatever the others do.
fn reports_dead_server(line: &str, grpc: SocketAddr) -> bool {
    let dead_server = format!("server {} ,port {} is available", grpc.ip(), grpc.port());
    let lines = [
        // `GrpcClient`, when the stream breaks and when it tries that server again.
        ["Request stream error, switch server", "StatusRuntimeException"],
        ["Server check fail", &dead_server],
        // `RpcClient` and its callers, for a periodic request that is under way or due meanwhile.
        ["Send request fail", "StatusRuntimeException"],
        ["Send request fail", "Client not connected"],
        ["Execute listen config change error", "Client not connected"],
        ["Redo subscriber operation", "Client not connected"],
        ["Redo instance operation", "Client not connected"],
    ];
    let is_match = |parts: &[&str; 2]| parts.iter().all(|part| line.contains(part));
    line.starts_with("com.alibaba.nacos.") && lines.iter().any(is_match)
}

/// The application `shop`, which imports the entry `shop.yaml`.
struct Spring {
    _process: SimClient,
    address: SocketAddr,
}

impl Spring {
    fn start(nodes: &[Rollcall]) -> Self {
        set_greeting(&nodes[0], "hello");
        eventually("all nodes have the entry", || {
            let path = "/nacos/v1/cs/configs?dataId=shop.yaml&group=DEFAULT_GROUP";
            nodes.iter().all(|it| http::get(it.nacos(), path).status == 200)
        });
        let mut process = SimClient::start(ClientKind::Spring);
        let address = free_port(Ipv4Addr::LOCALHOST);
        process.command("connect", json!({"servers": server_list(nodes)}));
        process.publish("serves", "shop", &[address.to_string().into()]);
        let spring = Self { _process: process, address };
        assert!(spring.greets("hello"));
        spring.wait_until_it_discovers(&[address]);
        spring
    }

    fn greets(&self, greeting: &str) -> bool {
        http::get(self.address, "/greeting").json()["greeting"] == greeting
    }

    fn wait_until_it_discovers(&self, instances: &[SocketAddr]) {
        eventually("Spring discovers the instances", || {
            http::get(self.address, "/instances/shop").json() == json!(instances)
        });
    }

    fn assert_it_refreshes_and_goes_offline(&self, node: &Rollcall) {
        set_greeting(node, "welcome");
        eventually("the value is refreshed", || self.greets("welcome"));

        for (status, instances) in [("DOWN", &[][..]), ("UP", &[self.address])] {
            let body = json!({"status": status}).to_string();
            let reply = http::post(self.address, "/actuator/serviceregistry", &body);
            assert!((200..300).contains(&reply.status), "{reply:?}");
            self.wait_until_it_discovers(instances);
        }
    }
}

/// Retries while the cluster has no leader.
fn set_greeting(node: &Rollcall, greeting: &str) {
    let form = format!("dataId=shop.yaml&group=DEFAULT_GROUP&content=greeting%3A+{greeting}");
    eventually("the entry is stored", || {
        let reply = http::post_form(node.nacos(), "/nacos/v1/cs/configs", &form);
        assert!(reply.status == 200 || reply.status >= 500, "{reply:?}");
        reply.body == "true"
    });
}

/// The number of publishers that these nodes' own clients have.
fn publishers(nodes: &[Rollcall]) -> u64 {
    let count = |node: &Rollcall| {
        let counts = node.counts();
        let (_, rest) = counts.split_once("Publisher count: ")?;
        rest.split_once(',')?.0.parse::<u64>().ok()
    };
    nodes.iter().map(|node| count(node).expect("a count")).sum()
}

#[test]
fn dubbo_and_spring_work_with_one_node() {
    let nodes = [node(2)];
    let mut dubbo = Dubbo::start(&nodes);
    dubbo.assert_new_providers_are_called_and_no_call_has_failed();
    assert_eq!(dubbo.take_errors(), [""; 0]);
    drop(dubbo);

    Spring::start(&nodes).assert_it_refreshes_and_goes_offline(&nodes[0]);
}

#[test]
fn dubbo_and_spring_work_through_the_kill_of_their_node() {
    let cluster = Cluster::new().default_timers();
    let mut nodes = cluster.start_all_with_nacos();
    let mut dubbo = Dubbo::start(&nodes);
    let spring = Spring::start(&nodes);
    assert_eq!(dubbo.take_errors(), [""; 0]);
    let registered = publishers(&nodes);
    gather_clients(&nodes);
    eventually("the first node has all registrations", || publishers(&nodes[..1]) >= registered);
    // The move only prepares the kill.
    dubbo.take_errors();

    nodes[0].kill_now();

    eventually("all applications reregister", || publishers(&nodes[1..]) >= registered);
    spring.assert_it_refreshes_and_goes_offline(&nodes[1]);
    dubbo.assert_new_providers_are_called_and_no_call_has_failed();
    let mut errors = dubbo.take_errors();
    errors.retain(|line| !reports_dead_server(line, nodes[0].nacos_grpc()));
    assert_eq!(errors, [""; 0]);
}
