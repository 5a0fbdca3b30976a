//! Config entries in a backup, and the other files that `rollcall restore` takes.

use std::fs;
use std::path::Path;

use rollcall_core::limits;
use rollcall_tests::{Cluster, Options, Rollcall, http};
use serde_json::json;

use super::{AWKWARD, Operator};

#[test]
fn a_backup_of_many_and_of_the_largest_entries_is_restored_in_a_cluster() {
    let (one, cluster) = (Rollcall::start(1), Cluster::new());
    let source = Operator::of(&one);
    one.put_config("flag", 7, "on");
    let without_entries = source.succeeds("backup", b"");
    for namespace in ["public", "dev"] {
        let entry = |number| json!({"namespace": namespace, "dataId": format!("e{number}"), "content": AWKWARD});
        let body = json!({"configs": (0..600).map(entry).collect::<Vec<_>>()});
        let reply = http::post(one.addresses.meta, "/api/configs/import", &body.to_string());
        assert_eq!(reply.status, 200, "{reply:?}");
    }
    let largest = vec![b'a'; limits::CONFIG_CONTENT_BYTES_MAX];
    let line = "config set cipher-最大 --tags a,b --encrypted-data-key k --type xml --app shop --description 说明";
    source.succeeds(line, &largest);
    let backup = source.succeeds("backup", b"");
    let nodes = cluster.start_all();
    let target = Operator::of(&nodes[1]);

    // An election may interrupt a restore, which is then repeated.
    let mut attempts = (0..3).map(|_| target.run("restore INPUT", backup.as_bytes()));
    let report = match attempts.find(|it| it.status.success()) {
        Some(output) => String::from_utf8(output.stdout).expect("text"),
        None => target.succeeds("restore INPUT", backup.as_bytes()),
    };

    assert_eq!(report, "Restored 1 setting and 1201 config entries\n");
    assert!(backup == target.succeeds("backup", b""));
    let line = "config get cipher-最大 --json";
    assert!(source.json(line) == target.json(line));
    let over_http = http::get(one.addresses.data, "/api/operators").json();
    assert_eq!(over_http["configs"].as_array().map(Vec::len), Some(1_201));
    // An older release refuses a backup with any other section.
    assert!(without_entries.ends_with("\"clientsOff\":[]}\n"));
    let omitted = source.succeeds("backup --without-configs", b"");
    assert_eq!(omitted, without_entries);
}

#[test]
fn restore_takes_a_saved_backup_and_a_response_of_sofaregistry() {
    let node = Rollcall::start(1);
    let operator = Operator::of(&node);
    let backup = |content| {
        json!({"values": [], "configs": [{"dataId": "a", "content": content}]}).to_string()
    };
    let content = || operator.succeeds("config get a", b"");

    let marked = format!("\u{feff}{}\r\n", backup("服务"));
    let utf16: Vec<_> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    operator.succeeds("restore INPUT", &utf16);
    assert_eq!(content(), "服务");
    operator.succeeds("restore INPUT --without-configs", backup("x").as_bytes());
    operator.fails("restore INPUT", &utf16[..80], 1, &["not a backup"]);
    assert_eq!(content(), "服务");
    let reply = http::post(node.addresses.meta, "/api/operators", &backup("posted"));
    assert_eq!(reply.json()["success"], true, "{reply:?}");
    assert_eq!(content(), "posted");

    let response = r#"{"success":true,"message":null,"data":{"dataId":"c","group":"G","instanceId":"I","version":9000000000000000,"data":"hello"}}"#;
    let report = operator.succeeds("restore INPUT", response.as_bytes());
    assert_eq!(report, "Restored 1 setting\n");
    let query = "/persistentData/query?dataInfoId=c%23%40%23I%23%40%23G";
    assert_eq!(http::get(node.addresses.meta, query).body, response);
}

#[test]
fn a_dry_run_names_what_would_change_and_single_entries_are_restored_alone() {
    let node = Rollcall::start(1);
    let operator = Operator::of(&node);
    operator.succeeds("config set changed new", b"");
    operator.succeeds("config set same old", b"");
    let entry = |namespace, id| json!({"namespace": namespace, "dataId": id, "content": "old"});
    let backup = json!({
        "values": [{"dataId": "flag", "instanceId": "I", "group": "G", "data": "on"}],
        "configs": [entry("public", "changed"), entry("public", "same"), entry("dev", "lost")],
    });
    let (backup, before) = (backup.to_string().into_bytes(), operator.succeeds("backup", b""));

    let table = operator.succeeds("restore INPUT --dry-run", &backup);
    let one = operator.succeeds("restore INPUT --dry-run --entry changed", &backup);
    let missing = ["no config entry public/DEFAULT_GROUP/lost", "dev/DEFAULT_GROUP/lost"];
    operator.fails("restore INPUT --entry changed --entry lost", &backup, 1, &missing);
    operator.fails("restore INPUT --namespace dev", &backup, 64, &["--entry"]);

    let expected = "\
WOULD BE     KIND          NAME                          DETAILS
created      value         flag#@#I#@#G
overwritten  config entry  public/DEFAULT_GROUP/changed
created      config entry  dev/DEFAULT_GROUP/lost
Dry run: 1 setting and 2 config entries would change; nothing was changed
";
    assert_eq!(table, expected);
    assert!(one.contains("/changed") && !one.contains("flag") && !one.contains("lost"), "{one}");
    assert_eq!(operator.succeeds("backup", b""), before);

    let report = operator.succeeds("restore INPUT --entry lost --namespace dev", &backup);

    assert_eq!(report, "Restored 1 config entry\n");
    assert_eq!(operator.succeeds("config get lost --namespace dev", b""), "old");
    assert_eq!(operator.succeeds("config get changed", b""), "new");
    assert_eq!(operator.json("backup")["values"], json!([]));
}

#[test]
fn the_gray_versions_of_0_7_0_open_whole_from_its_file_and_from_its_backup() {
    let recording = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden/gray/0.7.0");
    let backup = fs::read_to_string(recording.join("backup.json")).expect("a recorded file");
    let folder = tempfile::tempdir().expect("a temporary directory");
    let copied = fs::copy(recording.join("operators.redb"), folder.path().join("operators.redb"));
    copied.expect("a recorded file");
    let nodes = [Rollcall::on(Options::cores(1), folder.path()), Rollcall::start(1)];
    Operator::of(&nodes[1]).succeeds("restore INPUT", backup.as_bytes());

    for operator in nodes.each_ref().map(Operator::of) {
        assert_eq!(operator.succeeds("backup", b""), backup);
        operator.succeeds("config gray start extended 1 --percent 10", b"");
        operator.succeeds("config gray stop extended --percentage", b"");
        assert_eq!(operator.succeeds("backup", b""), backup);
        operator.succeeds("config gray promote shop.yaml --tag canary", b"");
        assert_eq!(operator.succeeds("config get shop.yaml", b""), "a: 4");
    }
}
