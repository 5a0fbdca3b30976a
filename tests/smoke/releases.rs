//! Nodes start on copies of the data directories that a release wrote, and everything stored there is served.
//!
//! Each recording has a boot id of its own, so the directories of killed nodes open as after a power loss.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair};
use rollcall_tests::access::Key;
use rollcall_tests::releases::{
    PROBES, assert_exports, entries, node_options, read, releases_with, rollcall, stdout,
};
use rollcall_tests::{
    Certificates, Cluster, Options, Registration, Rollcall, cpu, eventually, http,
};
use serde_json::Value as Json;

/// The recorded publishers never reconnect. With this setting they stay listed however slow the test host is.
const GRACE: (&str, u32) = ("data.return_grace_ms", 600_000);
/// The longest retention, so that the recorded versions of config entries do not expire.
const HISTORY_DAYS: (&str, u32) = ("nacos.config_history_days", 3_650);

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

/// Copies the data directory of a recorded node. Recordings since 0.5.0 have them in an archive.
fn install(recording: &Path, index: usize, to: &Path) {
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
fn assert_answers_alike(node: &Rollcall, recording: &Path, is_due: fn(&Json) -> bool) {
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
fn assert_logs_in_alike(node: &Rollcall, recording: &Path) {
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
fn assert_standalone_nodes_open_whole(kind: &str, cores: usize) {
    let open = |release: PathBuf| {
        let recording = release.join(kind);
        let folder = tempfile::tempdir().expect("a temporary folder");
        install(&recording, 0, folder.path());
        // The history of a standalone node shows its present name.
        let options =
            node_options(cores).set("node.name", "n0").set(HISTORY_DAYS.0, HISTORY_DAYS.1);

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

/// The nodes get free ports. They keep their identity, which is in the data directory, and announce their addresses to each other.
fn assert_clusters_open_whole(kind: &str) {
    for release in releases_with(kind) {
        let recording = release.join(kind);
        let expected = json(&read(&recording.join("expected.json")));
        let cluster = Cluster::new().set(GRACE.0, GRACE.1).set(PROBES.0, PROBES.1);
        let cluster = cluster.set(HISTORY_DAYS.0, HISTORY_DAYS.1);
        for index in 0..3 {
            install(&recording, index, &cluster.data_dir(index));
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

/// The secrets of keys need the `access.root` of a standalone node, or the name and secret of a cluster.
#[test]
fn a_recorded_backup_restores_whole_where_the_secrets_are_derived_alike() {
    for kind in ["single", "cluster"] {
        for release in releases_with(kind) {
            let (recording, cluster) = (release.join(kind), Cluster::of(1));
            let options = if kind == "single" {
                let (recorded, empty) = (cluster.data_dir(1), cluster.data_dir(0));
                install(&recording, 0, &recorded);
                fs::create_dir(&empty).expect("a writable folder");
                copy(&recorded.join("access.root"), &empty.join("access.root"));
                Options::cores(1)
            } else {
                cluster.options(0)
            };
            let options = options.with_nacos().set(PROBES.0, PROBES.1);
            let node = Rollcall::on(options, &cluster.data_dir(0));
            let meta = node.addresses.meta.to_string();

            stdout(rollcall(["restore", "--http", &meta]).arg(recording.join("backup.json")));

            assert_has_metadata(&node, &recording);
            assert_answers_alike(&node, &recording, |it| it["inBackup"] == true);
            assert_logs_in_alike(&node, &recording);
        }
    }
}

#[test]
fn a_recorded_lease_keeps_its_ttl_and_outlasts_the_other_publishers() {
    for release in releases_with("single") {
        let recording = release.join("single");
        // Releases before 0.7.0 store no TTL.
        let Json::String(service) = json(&read(&recording.join("expected.json")))["leased"].take()
        else {
            continue;
        };
        let folder = tempfile::tempdir().expect("a temporary folder");
        install(&recording, 0, folder.path());

        let node = Rollcall::on(node_options(1).set(GRACE.0, 100), folder.path());
        // The recorded switch stops all expiry.
        assert_eq!(http::get(node.addresses.meta, "/renewSwitch/data/enable").status, 200);
        // A node extends the grace period until most publishers have returned.
        let mut client = node.client();
        for (number, host) in (0..11).flat_map(|it| [(it, 1), (it, 2), (it, 3)]) {
            let service = format!("com.example.Service{number}");
            let value = format!("10.0.1.{host}:12200");
            let registration = Registration::new(&service, &format!("{service}-{value}"));
            client.register_ok(&registration.version(2).publish(Some(&[value.as_str().into()])));
        }

        let providers = |service: &str| {
            let list = http::get(node.addresses.session, &format!("/v1/services/{service}")).json();
            list["providers"].as_array().expect("a list").len()
        };
        eventually("the other Bolt publishers expire", || providers("com.example.Service11") == 0);
        assert_eq!(providers(&service), 1, "{}", release.display());
    }
}

/// The recorded beta started before a change of its entry, and the tag after it. 0.6.0 stores no bases, so its history decides.
#[test]
fn a_recorded_gray_version_is_promoted_unless_that_undoes_a_change() {
    for release in releases_with("single") {
        let recording = release.join("single");
        let backup = read(&recording.join("backup.json"));
        if !backup.contains("betaIps") {
            continue;
        }
        let folder = tempfile::tempdir().expect("a temporary folder");
        install(&recording, 0, folder.path());
        let node = Rollcall::on(node_options(1).set(HISTORY_DAYS.0, HISTORY_DAYS.1), folder.path());

        let [beta, tag] = ["beta", "tag_canary"].map(|name| {
            let target = format!("/api/config/gray/promote?dataId=shop.yaml&gray={name}");
            http::post(node.addresses.meta, &target, "{}")
        });

        assert_eq!([beta.status, tag.status], [409, 200], "{beta:?} {tag:?}");
        assert_eq!(tag.body.contains("is unknown"), !backup.contains("rollcall-base="), "{tag:?}");
    }
}

/// The certificates are signed here, because those of a release expire after a year. The list does
/// not have their serial numbers, so only the name can revoke them.
#[test]
fn a_name_that_a_release_has_revoked_stays_revoked() {
    for release in releases_with("tls") {
        let (certificates, authority) = (Certificates::new(), release.join("tls/clients-ca.pem"));
        let key = KeyPair::from_pem(&read(&release.join("tls/clients-ca.key"))).expect("a key");
        let issuer = Issuer::from_ca_cert_pem(&read(&authority), key).expect("an authority");
        copy(&authority, &certificates.file("clients-ca.pem"));
        let node = Rollcall::with(certificates.with_client_tls(Options::cores(1)));

        let [revoked, other] = ["revoked", "other"].map(|name| {
            let (mut params, key) =
                (CertificateParams::default(), KeyPair::generate().expect("a key"));
            params.distinguished_name.push(DnType::CommonName, name);
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
            let certificate = params.signed_by(&key, &issuer).expect("a certificate");
            for (extension, text) in [("pem", certificate.pem()), ("key", key.serialize_pem())] {
                let file = certificates.file(&format!("{name}.{extension}"));
                fs::write(&file, text).expect("a writable folder");
                fs::set_permissions(file, fs::Permissions::from_mode(0o600)).expect("our own file");
            }
            certificates.run_as_operator(name, &["ready"], node.addresses.meta)
        });

        assert!(other.status.success(), "{other:?}");
        let refusal = String::from_utf8_lossy(&revoked.stderr);
        assert!(refusal.contains("CertificateRevoked"), "{revoked:?}");
    }
}
