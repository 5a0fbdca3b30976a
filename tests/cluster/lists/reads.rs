//! A node answers the reads of applications from the copies that it has or can reach.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use rollcall_tests::addresses::free_port;
use rollcall_tests::cluster::{form, leader};
use rollcall_tests::cluster_checks::wait_until_settled;
use rollcall_tests::dns::{DnsPort, RecordType, ResponseCode};
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::program::freeze;
use rollcall_tests::{Cluster, Rollcall, eventually, http, timing};
use serde_json::{Value as Json, json};

const SERVICES: usize = 24;
const SDK_TIMEOUT: Duration = Duration::from_secs(3);

fn names() -> Vec<String> {
    (0..SERVICES).map(|number| format!("s{number:02}")).collect()
}

fn wait_for_copies(data_nodes: &[Rollcall], copies: usize) {
    eventually("all replicas have their publishers", || {
        let stored: u64 = data_nodes.iter().map(|it| it.metric("rollcall_stored_publishers")).sum();
        stored == (copies * SERVICES) as u64
    });
}

fn get(node: &Rollcall, path: &str) -> Json {
    let reply = http::get(node.nacos(), path);
    assert_eq!(reply.status, 200, "{path}: {reply:?}");
    reply.json()
}

/// Makes every kind of read at once. The node has not been asked for any of the services before.
fn assert_all_reads_succeed(node: &Rollcall, dns: DnsPort) {
    let names = &names();
    let started_at = Instant::now();
    std::thread::scope(|scope| {
        for (path, pointer) in [
            ("/nacos/v1/ns/service/list?pageNo=1&pageSize=99", "/doms"),
            ("/nacos/v2/ns/service/list?pageSize=99", "/data/services"),
            ("/nacos/v3/admin/ns/service/list?pageSize=99", "/data/pageItems"),
            ("/nacos/prometheus", ""),
            ("/v1/services", ""),
        ] {
            scope.spawn(move || {
                let body = get(node, path);
                let count = body.pointer(pointer).and_then(Json::as_array).map(Vec::len);
                assert_eq!(count, Some(SERVICES), "{path}: {body}");
            });
        }
        scope.spawn(move || {
            let page = json!({"pageNo": 1, "pageSize": 99});
            let listed =
                NacosGrpcClient::connect(node.nacos_grpc()).call("ServiceListRequest", &page);
            assert_eq!(listed["serviceNames"], json!(names));
        });
        for (number, name) in names.iter().enumerate() {
            scope.spawn(move || assert_is_found(node, dns, number, name));
        }
    });
    timing::report("the slowest read", started_at.elapsed(), SDK_TIMEOUT);
    assert_eq!(dns.code("missing.rollcall"), ResponseCode::NXDomain);
}

fn assert_is_found(node: &Rollcall, dns: DnsPort, number: usize, name: &str) {
    let (path, expected) = match number % 4 {
        0 => (format!("/nacos/v1/ns/instance/list?serviceName={name}"), "10.0.0.1"),
        1 => (format!("/nacos/v1/ns/service?serviceName={name}"), name),
        2 => (format!("/v1/services/{name}"), "10.0.0.1"),
        _ => {
            return assert_eq!(
                dns.records(&format!("{name}.rollcall"), RecordType::A),
                ["10.0.0.1"]
            );
        }
    };
    let body = get(node, &path).to_string();
    assert!(body.contains(expected), "{path}: {body}");
}

/// The scan itself fails only after the SDK's timeout, with another message.
fn assert_java_is_refused_the_names_before_its_timeout(node: &Rollcall) {
    let mut java = NacosGrpcClient::connect_with_sdk(node.nacos_grpc(), "Nacos-Java-Client:v2.5.1");
    let started_at = Instant::now();
    java.start_call("ServiceListRequest", &json!({"pageNo": 1, "pageSize": 99}));
    let (kind, body) = java.typed_response();
    timing::report("the refusal of the service names", started_at.elapsed(), SDK_TIMEOUT);
    assert_eq!(kind, "ServiceListResponse", "{body}");
    assert_eq!(body["message"], "the service names are not known yet; retry");
}

#[test]
fn the_last_of_three_nodes_answers_from_its_own_copies() {
    let cluster = Cluster::new().default_timers();
    let dns = DnsPort(free_port(Ipv4Addr::LOCALHOST));
    let nodes = cluster.start_all_with(|index, options| match index {
        0 => options.with_cores(2).with_nacos().set("dns.listen", dns.0),
        _ => options,
    });
    let mut provider = nodes[1].client();
    provider.publish_all(&names(), "a", 1, "10.0.0.1:80");
    wait_for_copies(&nodes, 3);

    nodes[1..].iter().for_each(|node| freeze(node.pid()));

    assert_all_reads_succeed(&nodes[0], dns);
}

#[test]
fn a_session_node_reads_from_the_only_data_node_that_is_not_frozen() {
    let cluster = Cluster::new().default_timers();
    let dns = DnsPort(free_port(Ipv4Addr::LOCALHOST));
    let metas = (0..3).map(|index| cluster.options(index).set("node.roles", "meta"));
    let data = ["a", "b", "c"].map(|name| cluster.non_meta_options(name).set("node.roles", "data"));
    let session = cluster
        .non_meta_options("session")
        .set("node.roles", "session")
        .with_nacos()
        .set("dns.listen", dns.0);
    let nodes = form(metas.chain(data).chain([session]), Rollcall::with);
    wait_until_settled(&nodes);
    let mut provider = nodes[6].client();
    provider.publish_all(&names(), "a", 1, "10.0.0.1:80");
    wait_for_copies(&nodes[3..6], 3);

    // The leader also relays the queries to data nodes.
    for index in [leader(&nodes[..3]), 3, 4] {
        freeze(nodes[index].pid());
    }

    assert_all_reads_succeed(&nodes[6], dns);
}

#[test]
fn a_node_that_reaches_no_copy_of_some_slots_gives_no_partial_list() {
    let cluster = Cluster::new().set("cluster.copies", 2);
    let mut nodes = cluster.start_all_with_nacos();
    let mut provider = nodes[1].client();
    provider.publish_all(&names(), "a", 1, "10.0.0.1:80");
    wait_for_copies(&nodes, 2);

    // With both frozen first, neither can vote for the removal of the other.
    nodes[1..].iter().for_each(|node| freeze(node.pid()));
    nodes[1..].iter_mut().for_each(Rollcall::kill_now);
    assert_java_is_refused_the_names_before_its_timeout(&nodes[0]);
    eventually("the node is isolated", || nodes[0].metric("rollcall_degraded_mode") == 1);

    assert_eq!(http::get(nodes[0].nacos(), "/v1/services").status, 503);
    assert_java_is_refused_the_names_before_its_timeout(&nodes[0]);
}
