//! Every node answers for the whole cluster, or with an error.

use std::sync::atomic::{AtomicBool, Ordering};

use rollcall_tests::cluster_checks::wait_until_settled;
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{Cluster, Registration, Rollcall, eventually};
use serde_json::{Value as Json, json};

use super::{Tool, column, items};

/// Sets a flag when it is dropped, also by a panic.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The body of a response, or `None` if the cluster cannot answer.
fn answer(tool: &Tool, path: &str) -> Option<Json> {
    let reply = tool.send("GET", path);
    assert!([200, 503].contains(&reply.status), "{path}: {reply:?}");
    (reply.status == 200).then(|| reply.json())
}

fn wait_for_answer(tool: &Tool, path: &str, is_expected: impl Fn(&Json) -> bool) {
    eventually(path, || answer(tool, path).is_some_and(|it| is_expected(&it)));
}

fn wait_for_the_same_answers(nodes: &[Rollcall]) {
    let mut ports: Vec<_> = nodes.iter().map(|node| Some(node.nacos().port().into())).collect();
    ports.sort_unstable();

    for tool in &nodes.iter().map(Tool::new).collect::<Vec<_>>() {
        tool.wait_for_targets(120);
        wait_for_answer(tool, "v1/ns/service/list", |it| it["count"] == 121);
        wait_for_answer(tool, "v1/console/namespaces", |it| {
            column(&it["data"], "serviceCount") == json!([121, 0])
        });
        for size in [10, 500] {
            let path = format!("v1/ns/catalog/services?hasIpCount=true&pageSize={size}");
            let counts = json!(vec![1; size.min(120)]);
            wait_for_answer(tool, &path, |it| column(&it["serviceList"], "ipCount") == counts);
        }
        wait_for_answer(tool, "v1/ns/service/subscribers?serviceName=s000", |it| it["count"] == 1);
        wait_for_answer(tool, "v1/ns/operator/metrics?onlyStatus=false", |it| {
            it["instanceCount"] == 120 && it["connectionBasedClientCount"] == 2
        });
        wait_for_answer(tool, "v2/core/cluster/node/list?state=UP", |it| {
            let listed = items(&it["data"]).iter().map(|it| it["port"].as_u64());
            let mut listed: Vec<_> = listed.collect();
            listed.sort_unstable();
            listed == ports
        });
        assert_eq!(tool.get("v1/console/server/state")["startup_mode"], "cluster");
    }
}

/// Each write follows a listing, which the node must not reuse.
fn assert_names_follow_own_writes(node: &Rollcall) {
    let (tool, mut client) = (Tool::new(node), NacosGrpcClient::connect(node.nacos_grpc()));
    let names = |size: usize| {
        let page = tool.get(&format!("v1/ns/service/list?pageNo=1&pageSize={size}"));
        items(&page["doms"]).len()
    };
    assert_eq!([names(1), names(500)], [1, 121]);
    let leases = (0..4).map(|number| format!("instance?serviceName=l{number}&ip=10.0.0.2&port=80"));
    for path in leases.chain(["service?serviceName=created".to_owned()]) {
        for (method, expected) in [("POST", 122), ("DELETE", 121)] {
            tool.ok(method, &format!("v1/ns/{path}"));
            assert_eq!(names(500), expected, "{method} {path}");
        }
    }
    client.register("connected", &json!({"ip": "10.0.0.2", "port": 80}));
    assert_eq!(names(500), 122);
    drop(client);
    eventually("the service of the closed connection is gone", || names(500) == 121);
}

#[test]
fn every_node_gives_the_whole_answer_or_an_error_while_nodes_fail_and_return() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all_with_nacos();
    let tools: Vec<_> = nodes.iter().map(Tool::new).collect();
    let services: Vec<_> = (0..120).map(|number| format!("s{number:03}")).collect();
    let mut provider = nodes[0].client();
    provider.publish_all(&services, "a", 1, "10.0.0.1:80");
    let mut consumer = nodes[1].client();
    consumer.register_ok(&Registration::new("s000", "one").subscribe("global"));
    tools[1].ok("POST", "v1/console/namespaces?customNamespaceId=dev&namespaceName=Dev");
    tools[2].ok("POST", "v1/ns/service?serviceName=empty");

    wait_for_the_same_answers(&nodes);
    assert_names_follow_own_writes(&nodes[0]);

    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                let targets = answer(&tools[1], "prometheus");
                assert_eq!(targets.map_or(120, |it| items(&it).len()), 120);
                provider.heartbeat();
                std::thread::sleep(std::time::Duration::from_millis(20));
            }
        });
        let _done = SetOnDrop(&is_done);
        nodes[2].kill_now();
        tools[0].wait_for_targets(120);
        let down = "v2/core/cluster/node/list?state=DOWN";
        wait_for_answer(&tools[0], down, |it| items(&it["data"]).len() == 1);
        nodes[2].restart();
        wait_until_settled(&nodes);
        tools[2].wait_for_targets(120);
    });

    // With both others frozen first, neither can vote for the removal of the other.
    nodes[1..].iter().for_each(|node| rollcall_tests::program::freeze(node.pid()));
    nodes[1..].iter_mut().for_each(|node| node.kill_now());
    assert_eq!(items(&tools[0].get("prometheus")).len(), 120);
    assert_eq!(tools[0].get("v1/ns/catalog/services")["count"], 121);
    let namespaces = tools[0].get("v1/console/namespaces");
    assert_eq!(column(&namespaces["data"], "serviceCount"), json!([121, 0]));
}
