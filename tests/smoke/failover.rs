//! A cluster of three nodes loses its leader.

use rollcall_tests::Cluster;
use rollcall_tests::cluster::leader;
use rollcall_tests::cluster_checks::{assert_all_receive, publisher, services, subscribers};
use rollcall_tests::grpc::NacosGrpcClient;
use serde_json::json;

#[test]
fn bolt_and_nacos_clients_are_served_after_the_leader_is_killed() {
    let cluster = Cluster::new().set("session.grace_ms", 600_000);
    let mut nodes = cluster.start_all_with_nacos();
    let mut victim = nodes.remove(leader(&nodes));
    let instance = |port: u16| json!({"ip": "10.0.0.1", "port": port});
    let _orphan = publisher(&victim, "before");
    let mut bolt_subscribers = subscribers(&nodes);
    for subscriber in &mut bolt_subscribers {
        subscriber.lists_until(&services(), &["before"]);
    }
    let [mut nacos_orphan, mut provider, mut nacos_subscriber] =
        [&victim, &nodes[0], &nodes[1]].map(|node| NacosGrpcClient::connect(node.nacos_grpc()));
    assert_eq!(nacos_subscriber.subscribe("shop")["resultCode"], 200);
    assert_eq!(nacos_orphan.register("shop", &instance(80))["resultCode"], 200);
    nacos_subscriber.wait_for_ports(&[80]);

    victim.kill_now();
    leader(&nodes);

    // The registrations of the dead node stay listed for the grace period.
    assert_all_receive(&mut subscribers(&nodes), &["before"]);
    let _publisher = publisher(&nodes[0], "after");
    for subscriber in &mut bolt_subscribers {
        subscriber.lists_until(&services(), &["after", "before"]);
    }
    assert_eq!(provider.register("shop", &instance(81))["resultCode"], 200);
    nacos_subscriber.wait_for_ports(&[80, 81]);
}
