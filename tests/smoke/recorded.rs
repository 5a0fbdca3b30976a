//! A node starts on data directories recorded from earlier builds and serves all their publishers
//! and settings.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use rollcall_tests::{Options, Rollcall, cpu, http};
use serde_json::{Value as Json, json};

/// The version and strings of each service.
type Lists = BTreeMap<String, Json>;

fn golden(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("golden/data").join(name)
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a writable folder");
    for entry in fs::read_dir(from).expect("a recording") {
        let entry = entry.expect("an entry");
        let to = to.join(entry.file_name());
        match entry.path().is_dir() {
            true => copy(&entry.path(), &to),
            false => drop(fs::copy(entry.path(), to).expect("a copied file")),
        }
    }
}

fn recorded(name: &str) -> Lists {
    let text = fs::read(golden(&format!("{name}.json"))).expect("the recorded lists");
    serde_json::from_slice(&text).expect("lists")
}

/// The first list of each service that a new subscriber receives, before any publisher has
/// reconnected.
fn served_lists(node: &Rollcall, services: Vec<String>) -> Lists {
    let mut observer = node.client();
    observer.subscribe_all(&services);
    let mut lists = Lists::new();
    while lists.len() < services.len() {
        let list = observer.list();
        let strings: Vec<_> = list.strings().iter().map(ToString::to_string).collect();
        let told = json!({"version": list.version, "strings": strings});
        lists.insert(list.data_id.to_string(), told);
    }
    lists
}

fn assert_admin_settings_apply(node: &Rollcall) {
    let told = |path: &str| http::get(node.addresses.meta, path).body;
    let value =
        "/persistentData/query?dataInfoId=kept%23@%23DEFAULT_INSTANCE_ID%23@%23DEFAULT_GROUP";
    assert!(told(value).contains("value"), "{}", told(value));
    assert!(told("/api/nacos/last-ref-time").contains("legacy"));
    let off = told("/api/clientManager/query");
    assert!(off.contains("10.0.0.7"), "{off}");
    assert_eq!(node.metric("rollcall_operators_lost"), 0);
}

fn the_data_of_a_gracefully_stopped_earlier_build_is_served(cores: usize) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    copy(&golden("stopped"), folder.path());
    let recorded = recorded("stopped");

    let node = Rollcall::on(Options::cores(cores), folder.path());

    assert_eq!(served_lists(&node, recorded.keys().cloned().collect()), recorded);
    assert_admin_settings_apply(&node);
    assert_eq!(node.metric("rollcall_journal_damages_total"), 0);
    assert_eq!(node.metric("rollcall_journal_gaps"), 0);
}
on_one_and_two_cores!(the_data_of_a_gracefully_stopped_earlier_build_is_served);

fn the_data_of_a_killed_earlier_build_is_served_on_another_machine(cores: usize) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    copy(&golden("killed"), folder.path());
    let recorded = recorded("killed");

    let node = Rollcall::on(Options::cores(cores), folder.path());
    cpu::release();

    // Except on the machine that made the recording, the lists are held for a while and then
    // pushed with new versions.
    let shown = served_lists(&node, recorded.keys().cloned().collect());
    for (service, list) in recorded {
        assert_eq!(shown[&service]["strings"], list["strings"], "{service}");
        assert!(shown[&service]["version"].as_i64() >= list["version"].as_i64(), "{service}");
    }
    assert_admin_settings_apply(&node);
    assert_eq!(node.metric("rollcall_journal_damages_total"), 0);
}
on_one_and_two_cores!(the_data_of_a_killed_earlier_build_is_served_on_another_machine);

/// The recordings come from builds that assigned services to cores with a hash ring. They were made
/// with three cores and with two.
#[test]
fn recorded_services_are_redistributed_over_any_number_of_cores() {
    for (name, cores) in [("three", 3), ("three", 1), ("three", 2), ("three", 4), ("stopped", 3)] {
        let folder = tempfile::tempdir().expect("a temporary folder");
        copy(&golden(name), folder.path());
        let recorded = recorded(name);
        let services: Vec<_> = recorded.keys().cloned().collect();
        let is_whole = |node: &Rollcall| {
            assert_eq!(served_lists(node, services.clone()), recorded, "{name} on {cores}");
            assert_eq!(node.metric("rollcall_journal_damages_total"), 0);
            assert_eq!(node.metric("rollcall_journal_gaps"), 0);
        };

        let mut node = Rollcall::on(Options::cores(cores), folder.path());
        is_whole(&node);

        // After the redistribution, each core's journal holds all of that core's services.
        node.kill_now();
        node.restart();
        is_whole(&node);
    }
}
