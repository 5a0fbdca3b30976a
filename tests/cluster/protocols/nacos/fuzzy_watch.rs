//! Fuzzy watchers of services and config entries.

use std::collections::BTreeSet;

use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{Cli, Cluster, Rollcall, eventually, http};
use serde_json::json;

use super::node;

/// Applies its messages as the Java SDK does.
struct Watcher {
    client: NacosGrpcClient,
    keys: BTreeSet<String>,
}

impl Watcher {
    /// Returns after the first sync.
    fn start(node: &Rollcall, module: &str, keys: BTreeSet<String>) -> Self {
        let mut watcher = Self { client: NacosGrpcClient::connect(node.nacos_grpc()), keys };
        let request = json!({
            "groupKeyPattern": "public>>*>>shop*", "watchType": "WATCH", "initializing": true, "receivedGroupKeys": watcher.keys,
        });
        eventually("the node takes the watch", || {
            watcher.client.call(&format!("{module}FuzzyWatchRequest"), &request)["resultCode"]
                == 200
        });
        while !watcher.receive() {}
        watcher
    }

    /// Returns whether the message ends a sync.
    fn receive(&mut self) -> bool {
        let message = self.client.next_notification().expect("the connection is open");
        let contexts =
            message["contexts"].as_array().cloned().unwrap_or_else(|| vec![message.clone()]);
        for change in contexts {
            let key = change["serviceKey"].as_str().or(change["groupKey"].as_str()).expect("a key");
            match change["changedType"].as_str().or(change["changeType"].as_str()).expect("a type")
            {
                "DELETE_SERVICE" | "DELETE_CONFIG" => {
                    assert!(self.keys.remove(key) && !key.contains("stays"), "{key}")
                }
                _ => drop(self.keys.insert(key.to_owned())),
            }
        }
        message["syncType"] == "FINISH_FUZZY_WATCH_INIT_NOTIFY"
    }

    fn wait_for(&mut self, keys: impl Iterator<Item = String>) {
        let keys = BTreeSet::from_iter(keys);
        while self.keys != keys {
            self.receive();
        }
    }
}

fn set_service(node: &Rollcall, method: &str, name: &str) {
    let path = format!("/v1/services/{name}/127.1.0.1:80?ttl=600");
    eventually("the node takes the change", || {
        http::request(node.addresses.session, method, &path, None).status == 200
    });
}

fn service_keys(names: &[String]) -> impl Iterator<Item = String> {
    names.iter().map(|it| format!("public@@DEFAULT_GROUP@@{it}"))
}

#[test]
fn a_watcher_follows_the_services_of_all_nodes_through_the_loss_of_its_own() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all_with_nacos();
    let mut names = Vec::from_iter((0..30).map(|it| format!("shop-stays-{it}")));
    names.iter().chain([&"other".to_owned()]).for_each(|it| set_service(&nodes[1], "PUT", it));
    let mut watcher = Watcher::start(&nodes[0], "Naming", BTreeSet::new());
    assert_eq!(watcher.keys, service_keys(&names).collect());
    let mut survivor = Watcher::start(&nodes[2], "Naming", BTreeSet::new());
    for name in ["shop-goes", "shop-comes"] {
        set_service(&nodes[2], "PUT", name);
        names.push(name.to_owned());
    }
    watcher.wait_for(service_keys(&names));

    nodes[0].kill();
    set_service(&nodes[2], "DELETE", "shop-goes");
    set_service(&nodes[1], "PUT", "shop-late");

    names[30] = "shop-late".to_owned();
    Watcher::start(&nodes[1], "Naming", watcher.keys).wait_for(service_keys(&names));
    survivor.wait_for(service_keys(&names));
}

#[test]
fn a_watcher_gets_entries_that_come_and_go_but_no_removal_of_one_that_the_node_never_had() {
    let node = node(2);
    let run = |line| Cli::line(line).at(node.addresses.meta).ok();
    let keys = |names: &[&str]| {
        Vec::from_iter(names.iter().map(|it| format!("shop-{it}+DEFAULT_GROUP+public"))).into_iter()
    };
    for line in ["config set shop-a 1", "config set shop-gone 1", "config delete shop-gone"] {
        run(line);
    }

    let mut watcher = Watcher::start(&node, "Config", keys(&["gone", "stays"]).collect());
    watcher.wait_for(keys(&["a", "stays"]));
    for line in
        ["config set other 1", "config set shop-a 2", "config set shop-b 1", "config delete shop-a"]
    {
        run(line);
    }

    watcher.wait_for(keys(&["b", "stays"]));
}
