//! A query includes the changes that its node has acknowledged.

use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{Cluster, Rollcall};
use serde_json::json;

use super::client::HttpClient;
use super::node;

fn assert_queries_follow_writes(node: &Rollcall) {
    let (http, mut grpc) = (HttpClient::new(node), NacosGrpcClient::connect(node.nacos_grpc()));
    let assert_listed = |ports: &[u64], after: &str| {
        let list = http.ok("GET", "instance/list", "").json();
        let hosts = list["hosts"].as_array().expect("a list").iter();
        assert_eq!(
            Vec::from_iter(hosts.filter_map(|it| it["port"].as_u64())),
            ports,
            "after {after}"
        );
    };
    for port in 1..=10 {
        let instance = json!({"ip": "provider.invalid", "port": port});
        assert_eq!(grpc.register("shop", &instance)["success"], true);
        assert_listed(&[port], "a gRPC registration");
        assert_eq!(grpc.deregister("shop", &instance)["success"], true);
        assert_listed(&[], "a gRPC deregistration");
        for is_ephemeral in [true, false] {
            let instance =
                format!("ip={is_ephemeral}.invalid&port={port}&ephemeral={is_ephemeral}");
            for (method, fields, ports) in [
                ("POST", "", &[port][..]),
                ("PUT", "&enabled=false", &[]),
                ("PUT", "&enabled=true", &[port]),
                ("DELETE", "", &[]),
            ] {
                http.ok(method, "instance", &format!("{instance}{fields}"));
                assert_listed(ports, &format!("{method} {instance}{fields}"));
            }
        }
    }
}

#[test]
fn a_query_includes_the_acknowledged_changes_on_one_node() {
    assert_queries_follow_writes(&node(2));
}

#[test]
fn a_query_includes_the_acknowledged_changes_on_every_node_of_a_cluster() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all_with_nacos();

    nodes.iter().for_each(assert_queries_follow_writes);
}
