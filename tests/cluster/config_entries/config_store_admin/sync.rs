//! `rollcall config sync` between two standalone nodes, and `config import --prune`.

mod safety;

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Output};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use rollcall_core::limits;
use rollcall_tests::program::{signal, wait};
use rollcall_tests::tls::Certificates;
use rollcall_tests::{Cli, Cluster, Options, Relay, Rollcall, eventually, http};
use serde_json::Value;
use tempfile::{NamedTempFile, TempDir};

use super::permissions::{TOKEN, add_key};
use super::{AWKWARD, Operator};

const BULK: usize = limits::SYNC_DELETES_MAX + 1;

/// A running `config sync --follow`.
struct Follower {
    process: Child,
    log: NamedTempFile,
}

impl Follower {
    fn start(line: &str, target: &Rollcall) -> Self {
        let log = NamedTempFile::new().expect("a temporary file");
        let file = || File::options().append(true).open(&log).expect("it exists");
        let mut command = Cli::line(line).arg("--follow").at(target.addresses.meta).command();
        let process = command.stdout(file()).stderr(file()).spawn().expect("the binary runs");
        Self { process, log }
    }

    fn count(&self, text: &str) -> usize {
        fs::read_to_string(&self.log).expect("it exists").matches(text).count()
    }

    fn wait_for(&self, text: &str) {
        eventually(text, || self.count(text) > 0);
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let _ = (self.process.kill(), self.process.wait());
    }
}

fn node() -> Rollcall {
    Rollcall::with(Options::cores(1).with_nacos())
}

fn sync_from(source: &Rollcall, flags: &str) -> String {
    let line = format!("config sync --from {} --namespace public {flags}", source.addresses.meta);
    line.trim_end().to_owned()
}

/// A folder with the files `e0`, `e1` and so on.
fn folder(count: usize) -> TempDir {
    let folder = tempfile::tempdir().expect("a temporary directory");
    (0..count).for_each(|it| write(folder.path(), &format!("e{it}"), b"1"));
    folder
}

fn write(folder: &Path, name: &str, content: &[u8]) {
    fs::write(folder.join(name), content).expect("a writable file");
}

fn import_of(folder: &TempDir, flags: &str) -> String {
    let line = format!("config import {} --group DEFAULT_GROUP {flags}", folder.path().display());
    line.trim_end().to_owned()
}

#[track_caller]
fn assert_reports(output: &Output, texts: &[&str]) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(texts.iter().all(|it| stderr.contains(it)), "{texts:?} in {stderr}");
}

impl Operator<'_> {
    fn each(self, lines: &[&str]) {
        lines.iter().for_each(|it| drop(self.succeeds(&format!("config {it}"), b"")));
    }

    fn content(self, data_id: &str) -> String {
        String::from_utf8(self.run(&format!("config get {data_id}"), b"").stdout).expect("text")
    }

    fn entry_count(self) -> usize {
        self.names("--group DEFAULT_GROUP").len()
    }

    fn last_change(self) -> Value {
        self.json("config history --json --limit 1")
    }
}

#[test]
fn chosen_namespaces_are_copied_with_their_attributes_and_only_once() {
    let nodes = [node(), node()];
    let [source, target] = nodes.each_ref().map(Operator::of);
    let set = "config set a.yml --namespace dev --type text --app shop --description d --tags x,y";
    source.succeeds(set, AWKWARD.as_bytes());
    source.each(&[
        "set cipher-b 1 --encrypted-data-key k1",
        "gray start cipher-b 2 --tag t",
        "gray start only-gray 2 --tag t",
        "set c 1 --namespace other",
    ]);
    let sync =
        format!("config sync --from http://{}/nacos --namespace dev,public", nodes[0].nacos());
    let assert_equal = || {
        for name in ["a.yml --namespace dev", "cipher-b"] {
            let [original, mut copy] =
                [source, target].map(|it| it.json(&format!("config get {name} --json")));
            copy["modifiedMs"] = original["modifiedMs"].clone();
            assert_eq!(copy, original);
        }
    };

    let planned = target.succeeds(&format!("{sync} --dry-run"), b"");
    assert!(planned.starts_with("Would create namespace dev\nWould create dev/"), "{planned}");
    assert!(target.names("").is_empty());
    let copied = target.succeeds(&sync, b"");
    assert!(copied.ends_with("Synced namespaces dev, public: 2 created\n"), "{copied}");
    assert_equal();
    assert_eq!(target.entry_count(), 2);
    assert!(http::get(nodes[1].nacos(), "/nacos/v1/console/namespaces").body.contains("\"dev\""));

    let before = target.last_change();
    assert_eq!(target.succeeds(&sync, b""), "Synced namespaces dev, public: 2 unchanged\n");
    assert_eq!(target.last_change(), before);
    source.each(&[
        "set a.yml 2 --namespace dev --description=",
        "set cipher-b 1 --encrypted-data-key k2",
    ]);
    assert!(target.succeeds(&sync, b"").ends_with(": 2 updated\n"));
    assert_equal();
    for own in [sync_from(&nodes[0], ""), sync] {
        source.fails(&own, b"", 1, &["the same cluster"]);
    }
}

#[test]
fn a_change_in_the_target_is_reported_until_it_is_resolved() {
    let nodes = [node(), node()];
    let [source, target] = nodes.each_ref().map(Operator::of);
    let sync = sync_from(&nodes[0], "--prune");
    source.succeeds(&import_of(&folder(5), ""), b"");
    target.succeeds(&sync, b"");
    target.each(&["set e0 mine", "delete e1", "set e2 mine", "gray start e3 2 --tag t"]);
    target.each(&["set both mine", "set own mine"]);
    source.each(&["set e0 2", "delete e2", "delete e3", "set e4 2", "set both 2"]);

    for _ in 0..2 {
        let texts = ["e0: edited", "e1: deleted", "e2: edited", "e3: not deleted", "both: created"];
        assert_reports(&target.run(&sync, b""), &texts);
    }

    let contents = || ["e0", "e1", "e2", "e3", "e4", "both", "own"].map(|it| target.content(it));
    assert_eq!(contents(), ["mine", "", "mine", "1", "2", "mine", "mine"]);
    target.each(&["delete e2", "gray stop e3 --tag t"]);
    target.succeeds(&format!("{sync} --on-conflict overwrite"), b"");
    assert_eq!(contents(), ["2", "1", "", "", "2", "2", "mine"]);
}

#[test]
fn only_recorded_deletions_are_repeated_and_many_need_a_confirmation() {
    let nodes = [node(), node(), node()];
    let [source, target, rebuilt] = nodes.each_ref().map(Operator::of);
    source.succeeds(&import_of(&folder(5), ""), b"");
    let backup = source.succeeds("backup", b"");
    source.each(&["set e0 2", "set late 1"]);
    target.succeeds(&sync_from(&nodes[0], ""), b"");

    let forced = sync_from(&nodes[2], "--prune --yes --on-conflict overwrite");
    assert_reports(&target.run(&forced, b""), &["e0: not deleted", "has no entry"]);
    rebuilt.succeeds("restore INPUT", backup.as_bytes());
    let restored = target.run(&sync_from(&nodes[2], "--prune --yes"), b"");
    assert_reports(&restored, &["e0: the source has an older version", "late: not deleted"]);
    assert_eq!((target.entry_count(), &*target.content("e0")), (6, "2"));

    source.each(&["delete late"]);
    assert!(target.succeeds(&sync_from(&nodes[0], ""), b"").contains("1 only in the target"));
    assert!(target.succeeds(&sync_from(&nodes[0], "--prune"), b"").contains("1 deleted"));
    source.each(&["delete e1", "delete e2", "delete e3"]);
    assert_reports(&target.run(&sync_from(&nodes[0], "--prune"), b""), &["3 of 5", "--yes"]);
    assert_eq!(target.entry_count(), 5);
    source.succeeds("restore INPUT --entry public/DEFAULT_GROUP/e0", backup.as_bytes());
    target.succeeds(&sync_from(&nodes[0], "--prune --yes"), b"");
    assert_eq!((target.entry_count(), &*target.content("e0")), (2, "1"));
}

#[test]
fn a_follower_outlasts_both_nodes_and_reports_each_problem_once() {
    let [mut source, mut target] = [node(), node()];
    Operator::of(&source).each(&["set a 1", "set b 1"]);
    let mut follower = Follower::start(&sync_from(&source, ""), &target);
    follower.wait_for("2 created");

    Operator::of(&target).each(&["set b mine"]);
    source.kill();
    follower.wait_for("paused: source: cannot reach");
    target.kill();
    source.restart();
    Operator::of(&source).each(&["set a 2"]);
    target.restart();
    follower.wait_for("resumed");
    Operator::of(&source).each(&["set a 3"]);
    eventually("the change crosses", || Operator::of(&target).content("a") == "3");

    signal(follower.process.id(), "TERM");
    assert!(wait(&mut follower.process, Duration::from_secs(30)).success());
    assert_eq!(["paused", "b: edited"].map(|it| follower.count(it)), [1, 1]);
}

#[test]
fn a_follower_of_two_namespaces_reports_the_changes_and_conflicts_of_each() {
    let [source, target] = [node(), node()];
    Operator::of(&source).each(&["set a 1", "set b 1 --namespace dev"]);
    let follower = Follower::start(&sync_from(&source, "--namespace dev"), &target);
    follower.wait_for("2 created");
    Operator::of(&target).each(&["set b mine --namespace dev"]);

    Operator::of(&source).each(&["set c 1 --namespace other", "set a 2"]);
    follower.wait_for("Updated");
    Operator::of(&source).each(&["set b 2 --namespace dev"]);
    follower.wait_for("b: edited");

    let contents = ["a", "b --namespace dev"].map(|it| Operator::of(&target).content(it));
    assert_eq!(contents, ["2", "mine"]);
}

#[test]
fn a_follower_copies_single_changes_without_listing_a_large_namespace() {
    let nodes = [node(), node()];
    let [source, target] = nodes.each_ref().map(Operator::of);
    let count = 3 * BULK;
    source.succeeds(&import_of(&folder(count), ""), b"");
    let (from, listings) = (nodes[0].addresses.meta, Arc::new(AtomicUsize::new(0)));
    let counter = Arc::clone(&listings);
    let relay = Relay::with_filter(from.ip(), from, move |connection| {
        let counter = Arc::clone(&counter);
        Ok(Box::new(move |direction, bytes| {
            counter.fetch_add(bytes.starts_with(b"GET /api/configs?").into(), Ordering::Relaxed);
            connection.send(direction, bytes)
        }))
    });
    let line = format!("config sync --from {} --namespace public --prune", relay.address);
    let follower = Follower::start(&line, &nodes[1]);
    follower.wait_for("Synced");
    assert_eq!(listings.swap(0, Ordering::Relaxed), 1);
    target.each(&["set e1 mine"]);

    source.each(&["set e0 2", "set e1 2", "set new 1"]);
    follower.wait_for("Created public/DEFAULT_GROUP/new");
    source.each(&["delete e2", "delete e3"]);
    follower.wait_for("Deleted public/DEFAULT_GROUP/e3");
    source.each(&["set e2 back"]);
    eventually("the entry returns", || target.content("e2") == "back");

    // These are five rounds or more. A slow run includes periodic comparisons of everything.
    assert!(listings.load(Ordering::Relaxed) < 5);
    let contents = ["e0", "e1", "e3", "new"].map(|it| target.content(it));
    assert_eq!(contents, ["2", "mine", "", "1"]);
    assert_eq!(follower.count("e1: edited"), 1);
    for number in 4..4 + BULK {
        source.each(&[&format!("delete e{number}")]);
    }
    follower.wait_for("skipped a bulk delete");
    assert!(target.entry_count() > count - BULK);
}

#[test]
fn a_source_without_a_majority_is_not_used() {
    let cluster = Cluster::new();
    let (mut sources, target) = (cluster.start_all(), node());
    Operator::of(&sources[0]).each(&["set a 1"]);
    let [dead, last] = [0, 2].map(|it| sources[it].addresses.meta);
    let sync = format!("config sync --from {dead},{last} --namespace public");
    let target = Operator::of(&target);

    sources[0].kill_now();
    eventually("another node serves", || target.run(&sync, b"").status.success());
    sources[1].kill_now();

    target.fails(&sync, b"", 1, &["may lack recent changes"]);
    assert_eq!(target.content("a"), "1");
}

#[test]
fn a_follower_repeats_one_deletion_and_skips_a_bulk_delete() {
    let nodes = [node(), node()];
    let [source, target] = nodes.each_ref().map(Operator::of);
    source.succeeds(&import_of(&folder(BULK + 2), ""), b"");
    let follower = Follower::start(&sync_from(&nodes[0], "--prune"), &nodes[1]);
    follower.wait_for("Synced");

    source.each(&[&format!("delete e{}", BULK + 1)]);
    follower.wait_for("Deleted");
    source.succeeds(&import_of(&folder(1), "--prune --yes"), b"");
    follower.wait_for("skipped a bulk delete");
    source.each(&["set e0 2"]);
    follower.wait_for("Updated");

    assert_eq!(target.entry_count(), BULK + 1);
}

#[test]
fn several_syncs_in_both_directions_come_to_rest() {
    let nodes = [node(), node()];
    let [east, west] = nodes.each_ref().map(Operator::of);
    east.each(&["set a 1", "set both east"]);
    west.each(&["set b 1", "set both west"]);
    let start = |(from, to): (usize, usize)| {
        Follower::start(&sync_from(&nodes[from], "--prune"), &nodes[to])
    };
    let followers = [(0, 1), (0, 1), (1, 0)].map(start);
    followers.iter().for_each(|it| it.wait_for("Synced"));

    east.each(&["set a 2"]);
    eventually("the change crosses", || west.content("a") == "2");
    west.each(&["set b 2"]);
    eventually("the other one crosses", || east.content("b") == "2");

    assert_eq!([east, west].map(|it| it.content("both")), ["east", "west"]);
    for side in [east, west] {
        let history = side.json("config history --json --group DEFAULT_GROUP");
        assert!(history["versions"].as_array().expect("a list").len() <= 5, "{history}");
    }
}

#[test]
fn keys_for_one_namespace_are_enough_and_a_narrowed_key_deletes_nothing() {
    let nodes = [(); 2].map(|()| Rollcall::with(Options::cores(1).set("admin.token", TOKEN)));
    let [source, target] = nodes.each_ref().map(|it| Operator::of(it).with(TOKEN));
    source.each(&["set a 1 --namespace prod", "set b 1 --namespace prod"]);
    let reader = add_key(source, "reader", "--read-config *#@#prod");
    let narrow = add_key(source, "narrow", "--read-config a#@#prod");
    let writer = add_key(target, "writer", "--read-config *#@#prod --write-config *#@#prod");
    let sync =
        format!("config sync --from {} --namespace prod --prune --yes", nodes[0].addresses.meta);
    let run = |key: &str| {
        target.with(&writer).run(&format!("{sync} --from-token-file INPUT"), key.as_bytes())
    };

    target.fails(&sync, b"", 1, &["source: ", "ROLLCALL_FROM_TOKEN"]);
    assert!(run(&format!("{reader}\n")).status.success());
    assert_reports(&run(&narrow), &["prod/DEFAULT_GROUP/b: source: permission denied"]);
    assert_eq!(target.entry_count(), 2);
    source.each(&["set a 2 --namespace prod", "delete b --namespace prod"]);
    let cli = Cli::line(&sync).at(nodes[1].addresses.meta).token(Some(&writer));
    assert!(cli.env("ROLLCALL_FROM_TOKEN", &reader).ok().ends_with("1 updated, 1 deleted\n"));
}

#[test]
fn the_source_may_have_its_own_certificate_authority() {
    let certificates = Certificates::new();
    let source =
        Rollcall::with(certificates.with_client_tls(Options::cores(1)).set("tls.http", "require"));
    let (at, target) = (source.addresses.meta, node());
    let stored = certificates.run_as_operator("operator", &["config", "set", "a", "1"], at);
    assert!(stored.status.success(), "{stored:?}");
    let (target, sync) = (Operator::of(&target), "config sync --namespace public --from");
    let [authority, certificate, key] = ["nodes-ca.pem", "operator.pem", "operator.key"]
        .map(|it| certificates.file(it).display().to_string());
    let files = format!("--from-ca {authority} --from-certificate {certificate} --from-key {key}");

    target.fails(&format!("{sync} https://{at}"), b"", 1, &["use --from-ca"]);
    target.succeeds(&format!("{sync} https://{at} {files}"), b"");

    assert_eq!(target.content("a"), "1");
}

#[test]
fn a_folder_prunes_its_group_unless_it_is_damaged_or_an_entry_was_edited() {
    let node = node();
    let (target, files) = (Operator::of(&node), folder(5));
    let remove = |name: &str| fs::remove_file(files.path().join(name)).expect("it exists");
    let prune = import_of(&files, "--prune");
    target.succeeds(&import_of(&files, ""), b"");
    target.each(&["set other 1 --group G"]);
    remove("e4");

    let before = target.last_change();
    write(files.path(), "a.json", b"{");
    target.warns(&format!("{prune} --dry-run"), b"", "a.json");
    remove("a.json");
    let planned = target.succeeds(&format!("{prune} --dry-run"), b"");
    assert!(planned.starts_with("Would delete public/DEFAULT_GROUP/e4\n"), "{planned}");
    target.fails(&import_of(&folder(0), "--prune --yes"), b"", 64, &["it has no entry"]);
    write(files.path(), "broken", b"\xff");
    target.fails(&prune, b"", 64, &["broken", "nothing was imported or deleted"]);
    remove("broken");
    assert_eq!(target.last_change(), before);
    assert!(target.succeeds(&prune, b"").ends_with("1 deleted, 4 unchanged\n"));

    target.each(&["set e0 mine", "set e1 mine", "set own mine"]);
    ["e0", "e2"].iter().for_each(|it| write(files.path(), it, b"2"));
    remove("e1");
    assert_reports(&target.run(&prune, b""), &["e0: edited", "e1: edited", "own: created"]);
    let contents = ["e0", "e1", "e2", "own", "other --group G"].map(|it| target.content(it));
    assert_eq!(contents, ["mine", "mine", "2", "mine", "1"]);
}
