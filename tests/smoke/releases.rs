//! Nodes start on copies of the data directories that a release wrote, and everything stored there is served.
//!
//! Each recording has a boot id of its own, so the directories of killed nodes open as after a power loss.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use rollcall_tests::releases::{
    PROBES, assert_exports, entries, node_options, read, releases_with, rollcall, stdout,
};
use rollcall_tests::{Cluster, Rollcall, eventually, http};
use serde_json::Value as Json;

/// The recorded publishers never reconnect. With this setting they stay listed however slow the test host is.
const GRACE: (&str, u32) = ("data.return_grace_ms", 600_000);

/// Copies a data directory and restores its permissions, which git does not store.
fn copy(from: &Path, to: &Path) {
    let mode = if from.is_dir() {
        fs::create_dir_all(to).expect("a writable folder");
        for entry in entries(from) {
            copy(&entry, &to.join(entry.file_name().expect("a name")));
        }
        0o700
    } else {
        fs::copy(from, to).expect("a writable folder");
        0o600
    };
    fs::set_permissions(to, fs::Permissions::from_mode(mode)).expect("our own file");
}

fn json(text: &str) -> Json {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error} in {text}"))
}

/// The entries of a backup, in a form that ignores their order.
fn backup_entries(text: &str) -> BTreeSet<String> {
    let backup = json(text);
    let lists = ["values", "clientsOff"].map(|name| backup[name].as_array().expect("a list"));
    let lists = lists.into_iter().chain(backup["configs"].as_array());
    lists.flatten().map(Json::to_string).collect()
}

/// Whether `found` has everything in `recorded`. Objects may have more fields.
fn contains(found: &Json, recorded: &Json) -> bool {
    match (found, recorded) {
        (_, Json::Object(fields)) => fields.iter().all(|(name, it)| contains(&found[name], it)),
        (Json::Array(found), Json::Array(items)) => {
            let has = |item| found.iter().any(|it| contains(it, item));
            found.len() == items.len() && items.iter().all(has)
        }
        _ => found == recorded,
    }
}

/// Checks what a backup holds: operator settings, access keys, config entries, overrides, persistent instances and service settings.
fn assert_has_metadata(node: &Rollcall, recording: &Path) {
    let expected = json(&read(&recording.join("expected.json")));
    let meta = node.addresses.meta;
    let backup = stdout(&mut rollcall(["backup", "--http", &meta.to_string()]));
    let recorded = read(&recording.join("backup.json"));
    assert_eq!(backup_entries(&backup), backup_entries(&recorded));
    let keys = http::get(meta, "/api/access").json();
    assert!(contains(&keys, &expected["keys"]), "{keys}");
    let off = http::get(meta, "/api/clientManager/query").body;
    assert!(off.contains("10.0.0.7"), "{off}");
    if let Some(recorded) = expected.get("overrides") {
        let overrides = http::get(meta, "/api/instances/overrides").json();
        assert!(contains(&overrides, recorded), "{overrides}");
    }

    eventually("the persistent instances are listed", || {
        let target = "/nacos/v1/ns/instance/list?serviceName=database";
        let list = http::get(node.nacos(), target);
        list.status == 200 && contains(&list.json()["hosts"], &expected["instances"])
    });
}

/// Checks that a Nacos client reads every config entry with the recorded key, and none without it.
fn assert_serves_configs(node: &Rollcall, recording: &Path, secret: &str) {
    let backup = json(&read(&recording.join("backup.json")));
    for entry in backup["configs"].as_array().into_iter().flatten() {
        let [namespace, group, data_id, content] = ["namespace", "group", "dataId", "content"]
            .map(|field| entry[field].as_str().expect("a string"));
        let target =
            format!("/nacos/v1/cs/configs?tenant={namespace}&group={group}&dataId={data_id}");
        assert_eq!(http::get(node.nacos(), &target).status, 403);
        let target = format!("{target}&username=orders&password={secret}");
        assert_eq!(http::get(node.nacos(), &target).body, content);
    }
}

/// Checks that the history has every recorded entry. It may have later ones.
fn assert_has_history(node: &Rollcall, recorded: &[Json]) {
    let history = http::get(node.addresses.meta, "/api/history").json();
    let found = history["entries"].as_array().expect("a list");
    for entry in recorded {
        let is_found = found.iter().any(|it| contains(it, entry));
        assert!(is_found, "{entry} is not in {history}");
    }
}

/// Checks the whole content of a data directory, through one node.
fn assert_is_whole(node: &Rollcall, recording: &Path) {
    let expected = json(&read(&recording.join("expected.json")));
    let lists: BTreeMap<String, Vec<String>> =
        serde_json::from_value(expected["lists"].clone()).expect("providers by service");
    let mut subscriber = node.client();
    subscriber.subscribe_all(&lists.keys().cloned().collect::<Vec<_>>());
    let mut pushed = BTreeMap::new();
    while pushed.len() < lists.len() {
        let list = subscriber.list();
        let providers: Vec<_> = list.strings().iter().map(ToString::to_string).collect();
        // The first push must be complete already.
        pushed.entry(list.data_id.to_string()).or_insert(providers);
    }
    assert_eq!(pushed, lists);
    assert_has_metadata(node, recording);
    let scale = http::get(node.addresses.meta, "/api/nacos/last-ref-time");
    let recorded_scale = expected["scale"].as_str().unwrap_or("legacy");
    assert_eq!(scale.json()["scale"], recorded_scale);
    if let Some(recorded) = expected["history"].as_array() {
        assert_has_history(node, recorded);
    }
    let secret = expected["secret"].as_str().expect("a secret");
    assert_serves_configs(node, recording, secret);

    let register = |password: &str| {
        let instance = "/nacos/v1/ns/instance?serviceName=orders&ip=10.0.3.1&port=80";
        let target = format!("{instance}&username=orders&password={password}");
        http::request(node.nacos(), "POST", &target, None).status
    };
    assert_eq!(register("wrong"), 403);
    assert_eq!(register(secret), 200);
    assert_eq!(node.metric("rollcall_journal_damages_total"), 0);
    assert_eq!(node.metric("rollcall_operators_lost"), 0);
}

fn assert_standalone_nodes_open_whole(kind: &str, cores: usize) {
    for release in releases_with(kind) {
        let recording = release.join(kind);
        let folder = tempfile::tempdir().expect("a temporary folder");
        copy(&recording.join("n0"), folder.path());
        // The history of a standalone node shows its present name.
        let options = node_options(cores).set("node.name", "n0");

        let node = Rollcall::on(options.set(GRACE.0, GRACE.1), folder.path());

        assert_is_whole(&node, &recording);
        assert_eq!(node.metric("rollcall_journal_gaps"), 0);
    }
}

/// The nodes get free ports. They keep their identity, which is in the data directory, and announce their addresses to each other.
fn assert_clusters_open_whole(kind: &str) {
    for release in releases_with(kind) {
        let recording = release.join(kind);
        let expected = json(&read(&recording.join("expected.json")));
        let cluster = Cluster::new().set(GRACE.0, GRACE.1).set(PROBES.0, PROBES.1);
        for index in 0..3 {
            copy(&recording.join(format!("n{index}")), &cluster.data_dir(index));
        }

        let nodes = cluster.start_unsettled(|_, options| options.with_nacos());

        for (index, node) in nodes.iter().enumerate() {
            let status = || http::get(node.addresses.meta, "/api/cluster").json();
            eventually("all three nodes have joined", || {
                status()["nodes"].as_array().map(Vec::len) == Some(3)
            });
            let status = status();
            assert_eq!(status["id"], expected["cluster"]);
            assert_eq!(status["node"], expected["nodes"][format!("n{index}")]);
            assert_is_whole(node, &recording);
            assert_exports(node, &release.join("cluster/metrics.txt"));
        }
        assert_status_shows_this_build(&nodes[0], nodes.len());
    }
}

/// The stored node records name the recorded release. `status` must show the one that `--version` prints.
fn assert_status_shows_this_build(node: &Rollcall, node_count: usize) {
    let version = stdout(&mut rollcall(["--version"]));
    let release = version.split(' ').nth(1).expect("a version");
    eventually("the status shows the release of each node", || {
        // The exit code is not checked: a slow disk on the test host makes it 1.
        let status = rollcall(["status", "--http", &node.addresses.meta.to_string()]).output();
        let table = String::from_utf8(status.expect("the program runs").stdout).expect("UTF-8");
        table.lines().filter(|row| row.ends_with(release)).count() == node_count
    });
}

fn the_data_directory_of_a_standalone_node_opens_whole(cores: usize) {
    assert_standalone_nodes_open_whole("single", cores);
}
on_one_and_two_cores!(the_data_directory_of_a_standalone_node_opens_whole);

fn the_data_directory_of_a_standalone_node_opens_whole_after_a_power_loss(cores: usize) {
    assert_standalone_nodes_open_whole("single-killed", cores);
}
on_one_and_two_cores!(the_data_directory_of_a_standalone_node_opens_whole_after_a_power_loss);

#[test]
fn the_data_directories_of_a_three_node_cluster_open_whole() {
    assert_clusters_open_whole("cluster");
}

#[test]
fn the_data_directories_of_a_three_node_cluster_open_whole_after_a_power_loss() {
    assert_clusters_open_whole("cluster-killed");
}

#[test]
fn a_recorded_backup_restores_to_an_empty_node() {
    for kind in ["single", "cluster"] {
        for release in releases_with(kind) {
            let recording = release.join(kind);
            let node = Rollcall::with(node_options(1));
            let meta = node.addresses.meta.to_string();

            stdout(rollcall(["restore", "--http", &meta]).arg(recording.join("backup.json")));

            assert_has_metadata(&node, &recording);
        }
    }
}
