//! Starts nodes on copies of the data directories that a release wrote, and checks that they serve everything stored there.
//!
//! Each recording has a boot id of its own, so the directories of killed nodes open as after a power loss.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use serde_json::Value as Json;

use crate::access::Key;
use crate::releases::{entries, node_options, read, releases_with, rollcall, stdout};
use crate::secrets::KeyFiles;
use crate::{Options, Rollcall, cpu, eventually, http};

/// The recorded publishers never reconnect. With this setting they stay listed however slow the test host is.
pub const GRACE: (&str, u32) = ("data.return_grace_ms", 600_000);
/// The longest retention, so that the recorded versions of config entries do not expire.
pub const HISTORY_DAYS: (&str, u32) = ("nacos.config_history_days", 3_650);
/// The backup that only an encrypted recording has.
pub const ENCRYPTED_BACKUP: &str = "backup-encrypted.json";
/// The digit of its key in [`KeyFiles`].
pub const RECORDED_KEY: usize = 1;

/// Copies a data directory and restores its permissions, which git does not store.
pub fn copy(from: &Path, to: &Path) {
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

/// Copies the data directory of a recorded node. Recordings since 0.5.0 have them in an archive.
pub fn install(recording: &Path, index: usize, to: &Path) {
    let (name, archive) = (format!("n{index}"), recording.join("nodes.tar.zst"));
    if !archive.exists() {
        return copy(&recording.join(name), to);
    }
    let folder = tempfile::tempdir().expect("a temporary folder");
    let archive = zstd::decode_all(fs::File::open(archive).expect("a recorded file"));
    fs::write(folder.path().join("nodes.tar"), archive.expect("zstd")).expect("a writable folder");
    let words = ["--extract", "--no-same-owner", "--file", "nodes.tar", &name];
    stdout(Command::new("tar").args(words).current_dir(&folder));
    copy(&folder.path().join(name), to);
}

/// Adds the key of a recording, if it is encrypted.
pub fn with_recorded_key(mut options: Options, recording: &Path, keys: &KeyFiles) -> Options {
    if recording.join(ENCRYPTED_BACKUP).exists() {
        keys.set(&mut options, Some(RECORDED_KEY), None);
    }
    options
}

/// Parses JSON.
pub fn json(text: &str) -> Json {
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
pub fn assert_has_metadata(node: &Rollcall, recording: &Path) {
    let expected = json(&read(&recording.join("expected.json")));
    let meta = node.addresses.meta;
    let backup = stdout(&mut rollcall(["backup", "--plain", "--http", &meta.to_string()]));
    let recorded = read(&recording.join("backup.json"));
    let (found, recorded) = (backup_entries(&backup), backup_entries(&recorded));
    let (lost, added) = (&recorded - &found, &found - &recorded);
    assert!(found == recorded, "{}: lost {lost:#?}, added {added:#?}", recording.display());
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

/// The items of an optional list in `expected.json`.
fn expected_items(recording: &Path, name: &str) -> Vec<Json> {
    let list = json(&read(&recording.join("expected.json")))[name].take();
    serde_json::from_value::<Option<_>>(list).expect("a list").unwrap_or_default()
}

/// Repeats the recorded requests that `is_due` selects, and compares the responses with those of the release.
pub fn assert_answers_alike(node: &Rollcall, recording: &Path, is_due: fn(&Json) -> bool) {
    for answer in expected_items(recording, "answers").into_iter().filter(is_due) {
        let target = answer["target"].as_str().expect("a target");
        let port = if target.starts_with("/nacos/") { node.nacos() } else { node.addresses.meta };
        let headers = answer["headers"].as_object().into_iter().flatten();
        let headers =
            headers.map(|(name, it)| format!("{name}: {}\r\n", it.as_str().expect("text")));

        let reply = http::request_with(port, "GET", target, &headers.collect::<String>());

        let is_alike = reply.status == 200
            && match answer["text"].as_str() {
                Some(text) => reply.body == text,
                None => contains(&reply.json(), &answer["json"]),
            };
        assert!(is_alike, "{}: {answer} is now {}", recording.display(), reply.body);
    }
}

/// Checks the current, previous and ended secrets and passwords.
pub fn assert_logs_in_alike(node: &Rollcall, recording: &Path) {
    for login in expected_items(recording, "logins") {
        let [name, secret] = ["name", "secret"].map(|it| login[it].as_str().expect("text").into());
        let is_valid = Key { name, secret }.log_in(node).is_some();
        assert_eq!(login["valid"], is_valid, "{}: {login}", recording.display());
    }
}

/// Checks that a Nacos client reads every config entry with the recorded key, and none without it.
fn assert_serves_configs(node: &Rollcall, recording: &Path, secret: &str) {
    let backup = json(&read(&recording.join("backup.json")));
    let rules = ["betaIps", "grayTag", "grayPercent", "draft"];
    let entries = backup["configs"].as_array().into_iter().flatten();
    for entry in entries.filter(|entry| rules.iter().all(|it| entry.get(it).is_none())) {
        let [namespace, group, data_id, content] = ["namespace", "group", "dataId", "content"]
            .map(|field| entry[field].as_str().expect("a string"));
        let target =
            format!("/nacos/v1/cs/configs?tenant={namespace}&group={group}&dataId={data_id}");
        assert_eq!(http::get(node.nacos(), &target).status, 403);
        let target = format!("{target}&username=orders&password={secret}");
        // The recorded percentage does not select this address.
        let reply = http::request_with(node.nacos(), "GET", &target, "X-Real-IP: 10.0.4.2\r\n");
        assert_eq!(reply.body, content);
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
pub fn assert_is_whole(node: &Rollcall, recording: &Path) {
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
    assert_answers_alike(node, recording, |_| true);
    assert_logs_in_alike(node, recording);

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

/// After a power loss a node waits for its publishers, so the nodes of all releases wait together.
pub fn assert_standalone_nodes_open_whole(kind: &str, cores: usize) {
    let open = |release: PathBuf| {
        let recording = release.join(kind);
        let folder = tempfile::tempdir().expect("a temporary folder");
        install(&recording, 0, folder.path());
        // The history of a standalone node shows its present name.
        let options =
            node_options(cores).set("node.name", "n0").set(HISTORY_DAYS.0, HISTORY_DAYS.1);
        let keys = KeyFiles::default();
        let options = with_recorded_key(options, &recording, &keys);

        let node = Rollcall::on(options.set(GRACE.0, GRACE.1), folder.path());

        assert_is_whole(&node, &recording);
        assert_eq!(node.metric("rollcall_journal_gaps"), 0);
    };
    cpu::claim();
    thread::scope(|scope| {
        for release in releases_with(kind) {
            scope.spawn(move || open(release));
        }
    });
}
