//! Earlier versions of config entries outlive the node that recorded them.

use super::*;

/// What the versions of an entry have done, newest first.
pub(super) fn actions(node: &Rollcall, data_id: &str) -> Vec<Json> {
    let page =
        http::get(node.addresses.meta, &format!("/api/config/history?dataId={data_id}")).json();
    let versions = page["versions"].as_array().into_iter().flatten();
    versions.map(|it| it["action"].clone()).collect()
}

/// Edits the description of an entry in the consoles of all nodes at once.
fn assert_one_simultaneous_edit_is_confirmed(nodes: &[Rollcall]) {
    const EDITOR: &str = "/console/config/edit";
    set(&nodes[0], "edited", "x");
    let page = http::get(nodes[0].addresses.meta, &format!("{EDITOR}?dataId=edited")).body;
    let [md5, base] = ["md5", "base"].map(|name| {
        let (_, rest) = page.split_once(&format!(r#"name="{name}" value=""#)).expect("a field");
        rest.split_once('"').expect("a closing quote").0
    });

    let mut editors = Vec::new();
    for (number, node) in nodes.iter().chain(nodes).enumerate() {
        let form = format!("dataId=edited&content=x&md5={md5}&base={base}&description={number}");
        let at = node.addresses.meta;
        editors.push(thread::spawn(move || (number, http::post_form(at, EDITOR, &form).status)));
    }

    let results = editors.into_iter().map(|it| it.join().expect("a response"));
    let confirmed: Vec<_> = results.filter(|(_, status)| *status == 303).collect();
    assert_eq!(confirmed.len(), 1, "{confirmed:?}");
    let description = confirmed[0].0.to_string();
    eventually("only the confirmed edit is stored", || {
        read(nodes[0].addresses.meta, "edited")["description"] == description
            && actions(&nodes[0], "edited") == ["update", "create"]
    });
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
    assert_one_simultaneous_edit_is_confirmed(&nodes);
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
