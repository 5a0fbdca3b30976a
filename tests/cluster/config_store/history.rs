//! Earlier versions of config entries outlive the node that recorded them.

use super::*;

/// What the versions of an entry have done, newest first.
pub(super) fn actions(node: &Rollcall, data_id: &str) -> Vec<Json> {
    let page =
        http::get(node.addresses.meta, &format!("/api/config/history?dataId={data_id}")).json();
    let versions = page["versions"].as_array().into_iter().flatten();
    versions.map(|it| it["action"].clone()).collect()
}

#[test]
fn the_history_of_a_single_node_reaches_its_cluster_and_survives_that_node() {
    let cluster = Cluster::new();
    // It does not compress much, so a version takes several requests.
    let good: String = (1..20_000_u64).map(|it| it.wrapping_pow(17).to_string()).collect();
    let mut single = Rollcall::on(Options::cores(1), &cluster.data_dir(0));
    set(&single, "a", &good);
    set(&single, "a", "bad");
    single.stop();

    let mut nodes = cluster.start_all();
    eventually("the versions have arrived", || actions(&nodes[1], "a").len() == 2);
    eventually("the entry is deleted", || {
        http::post(nodes[0].addresses.meta, "/api/config/delete?dataId=a", "{}").status != 503
    });
    nodes[0].kill_now();

    eventually("the first version is restored", || {
        http::post(nodes[1].addresses.meta, "/api/config/rollback?dataId=a&version=1", "{}").status
            == 200
    });
    assert!(content(&nodes[1], "a") == good);
    nodes[0].restart();
    for node in &nodes {
        eventually("the history is whole", || {
            actions(node, "a") == ["create", "delete", "update", "create"]
        });
    }
}
