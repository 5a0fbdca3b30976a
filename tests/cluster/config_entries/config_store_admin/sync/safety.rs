//! What a sync may delete, bring back or take for its copy.

use std::fs;

use rollcall_tests::relay::Direction;
use rollcall_tests::{Cli, Options, Relay, Rollcall, eventually, http};

use super::super::Operator;
use super::super::permissions::{TOKEN, add_key};
use super::{BULK, Follower, assert_reports, folder, import_of, node, sync_from, write};

const LEDGER: &str = "sync-0 --group ROLLCALL_SYNC";

#[test]
fn a_folder_deletes_no_copy_of_a_sync_and_edited_entries_only_on_request() {
    let nodes = [node(), node()];
    let [source, target] = nodes.each_ref().map(Operator::of);
    source.each(&["set shared 1"]);
    target.succeeds(&sync_from(&nodes[0], ""), b"");
    target.each(&["set old 1", "set edited 1", "set edited 2"]);
    let files = folder(3);

    for (flags, verb) in [("--prune --dry-run", "Would delete"), ("--prune", "Deleted")] {
        let output = target.run(&import_of(&files, flags), b"");
        let stdout = String::from_utf8_lossy(&output.stdout);
        let deleted = Vec::from_iter(stdout.lines().filter(|it| it.starts_with(verb)));
        assert_eq!(deleted, [format!("{verb} public/DEFAULT_GROUP/old")]);
        assert_reports(&output, &["edited: created or edited"]);
    }
    target.succeeds(&import_of(&files, "--prune --on-conflict overwrite"), b"");

    assert_eq!(["shared", "old", "edited"].map(|it| target.content(it)), ["1", "", ""]);
}

#[test]
fn folders_that_are_named_like_groups_prune_only_those() {
    let (node, root) = (node(), folder(0));
    let target = Operator::of(&node);
    target.each(&["set left 1 --group A_GROUP", "set other 1 --group C_GROUP"]);
    let [a, b] = ["A_GROUP", "B_GROUP"].map(|group| {
        let path = root.path().join(group);
        fs::create_dir(&path).expect("a writable folder");
        write(&path, "e", b"1");
        path.display().to_string()
    });

    target.succeeds(&format!("config import {a} {b} --prune --yes"), b"");

    let contents = ["left --group A_GROUP", "other --group C_GROUP"].map(|it| target.content(it));
    assert_eq!(contents, ["", "1"]);
}

#[test]
fn the_opposite_direction_does_not_bring_back_deleted_entries() {
    // The history is read for each of a few entries, and at once for many.
    for count in [2, 300] {
        let nodes = [node(), node()];
        let [west, east] = nodes.each_ref().map(Operator::of);
        west.succeeds(&import_of(&folder(count), ""), b"");
        east.succeeds(&sync_from(&nodes[0], ""), b"");
        west.succeeds(&import_of(&folder(1), "--prune --yes"), b"");

        assert_reports(&west.run(&sync_from(&nodes[1], ""), b""), &["e1: deleted in the target"]);
        east.succeeds(&sync_from(&nodes[0], "--prune --yes"), b"");

        assert_eq!([west, east].map(Operator::entry_count), [1, 1]);
    }
}

#[test]
fn an_entry_that_is_restored_after_its_deletion_stays_and_is_copied() {
    let nodes = [node(), node()];
    let [source, target] = nodes.each_ref().map(Operator::of);
    let sync = sync_from(&nodes[0], "--prune");
    source.succeeds(&import_of(&folder(4), ""), b"");
    let backup = source.succeeds("backup", b"");
    target.succeeds(&sync, b"");
    source.each(&["delete e0", "delete e1"]);
    target.succeeds(&sync, b"");

    source.succeeds("restore INPUT --entry public/DEFAULT_GROUP/e0", backup.as_bytes());
    target.succeeds("restore INPUT --entry public/DEFAULT_GROUP/e1", backup.as_bytes());
    target.succeeds(&sync, b"");

    assert_eq!(target.entry_count(), 4);
}

#[test]
fn a_returning_site_takes_the_changes_of_the_other_and_keeps_its_last_edits() {
    let nodes = [node(), node(), node()];
    let [west, east, rebuilt] = nodes.each_ref().map(Operator::of);
    west.succeeds(&import_of(&folder(3), ""), b"");
    east.succeeds(&sync_from(&nodes[0], ""), b"");
    west.each(&["set e0 2", "set e2 2"]);
    let backup = west.succeeds("backup", b"");
    east.succeeds(&sync_from(&nodes[0], ""), b"");
    west.each(&["set e1 last", "set e2 1"]);
    east.each(&["set e0 east"]);
    rebuilt.succeeds("restore INPUT", backup.as_bytes());
    let back = sync_from(&nodes[1], "");

    assert_reports(&west.run(&back, b""), &["e1: created or edited", "e2: created or edited"]);
    rebuilt.succeeds(&back, b"");

    assert_eq!(["e0", "e1", "e2"].map(|it| west.content(it)), ["east", "last", "1"]);
    assert_eq!(rebuilt.content("e0"), "east");
}

#[test]
fn overwriting_deletes_only_with_a_record_or_a_confirmation() {
    let nodes = [node(), node(), node()];
    let [first, second, target] = nodes.each_ref().map(Operator::of);
    first.each(&["set a 1"]);
    second.each(&["set b 1", "set edited 1"]);
    for source in &nodes[..2] {
        target.succeeds(&sync_from(source, ""), b"");
    }
    target.each(&["set edited mine"]);
    second.each(&["delete edited"]);
    let forced = sync_from(&nodes[1], "--prune --on-conflict overwrite");

    assert_reports(&target.run(&forced, b""), &["a: not deleted", "--yes"]);
    assert_eq!(["a", "edited"].map(|it| target.content(it)), ["1", ""]);
    target.succeeds(&format!("{forced} --yes"), b"");

    assert_eq!(["a", "b"].map(|it| target.content(it)), ["", "1"]);
}

#[test]
fn a_narrow_key_deletes_nothing_and_one_without_the_ledger_writes_nothing() {
    let nodes = [(); 2].map(|()| Rollcall::with(Options::cores(1).set("admin.token", TOKEN)));
    let [source, target] = nodes.each_ref().map(|it| Operator::of(it).with(TOKEN));
    source.each(&["set a 1", "set b 1"]);
    let narrow = add_key(source, "narrow", "--read-config a");
    let grants = |it: &str| format!("--read-config {it} --write-config {it}");
    let (group, ledger) = ("*#@#public#@#DEFAULT_GROUP", "*#@#public#@#ROLLCALL_SYNC");
    let lacking = add_key(target, "lacking", &grants(group));
    let enough = add_key(target, "enough", &grants(&format!("{group},{ledger}")));
    let (files, sync) = (folder(1), sync_from(&nodes[0], "--from-token-file INPUT"));

    for line in [import_of(&files, "--prune"), sync.clone()] {
        for line in [format!("{line} --dry-run"), line] {
            target.with(&lacking).fails(&line, TOKEN.as_bytes(), 1, &["--write-config", ledger]);
        }
    }
    assert_eq!(target.entry_count(), 0);
    target.with(&enough).succeeds(&sync, TOKEN.as_bytes());
    let forced = format!("{sync} --prune --yes --on-conflict overwrite");

    assert_reports(&target.run(&forced, narrow.as_bytes()), &["b: source: permission denied"]);
    assert_eq!(target.entry_count(), 2);
}

#[test]
fn a_follower_deletes_again_after_a_bulk_delete_that_left_an_entry() {
    let nodes = [node(), node()];
    let [source, target] = nodes.each_ref().map(Operator::of);
    let sync = sync_from(&nodes[0], "--prune");
    source.succeeds(&import_of(&folder(BULK + 5), ""), b"");
    let follower = Follower::start(&sync, &nodes[1]);
    follower.wait_for("Synced");
    target.each(&["gray start e4 2 --tag t"]);
    source.succeeds(&import_of(&folder(4), "--prune --yes"), b"");
    follower.wait_for("skipped a bulk delete");

    assert_reports(&target.run(&format!("{sync} --yes"), b""), &["e4: not deleted"]);
    source.each(&["delete e0"]);

    follower.wait_for("Deleted public/DEFAULT_GROUP/e0");
    assert_eq!(target.entry_count(), 4);
}

#[test]
fn copies_whose_marks_were_lost_are_recognized() {
    let nodes = [node(), node()];
    let [source, target] = nodes.each_ref().map(Operator::of);
    let sync = sync_from(&nodes[0], "--prune");
    source.each(&["set updated 1"]);
    target.succeeds(&sync, b"");
    source.each(&["set updated 2", "set created 1", "set gone 1", "set described 1"]);
    target.succeeds(&sync, b"");
    // This leaves the ledger as a sync does that is killed after its writes.
    target.each(&[&format!("rollback {LEDGER}"), "set described 1 --description mine"]);
    source.each(&["set updated 3", "set created 2", "delete gone", "set described 2"]);

    assert_reports(&target.run(&sync, b""), &["described: created or edited"]);

    let contents = ["updated", "created", "gone", "described"].map(|it| target.content(it));
    assert_eq!(contents, ["3", "2", "", "1"]);
}

#[test]
fn a_deletion_is_repeated_after_more_updates_than_a_page_of_the_history_holds() {
    let nodes = [node(), node()];
    let [source, target] = nodes.each_ref().map(Operator::of);
    source.each(&["set a first", "set b 1"]);
    target.succeeds(&sync_from(&nodes[0], ""), b"");
    for number in 0..110 {
        let path = format!("/nacos/v1/cs/configs?dataId=a&group=DEFAULT_GROUP&content={number}");
        assert_eq!(http::request(nodes[0].nacos(), "POST", &path, None).body, "true");
    }
    source.each(&["delete a"]);

    assert!(target.succeeds(&sync_from(&nodes[0], "--prune"), b"").contains("1 deleted"));
}

#[test]
fn a_ledger_is_not_exported_and_works_after_a_restore() {
    let (nodes, files) = ([node(), node(), node()], folder(0));
    let [source, target, rebuilt] = nodes.each_ref().map(Operator::of);
    let sync = sync_from(&nodes[0], "--prune");
    source.each(&["set a 1", "set b 1"]);
    target.succeeds(&sync, b"");

    let export = format!("config export {}", files.path().join("all.zip").display());
    assert!(target.succeeds(&export, b"").starts_with("Exported 2 entries"));
    rebuilt.succeeds("restore INPUT", target.succeeds("backup", b"").as_bytes());
    source.each(&["set a 2", "delete b"]);

    assert!(rebuilt.succeeds(&sync, b"").ends_with("1 updated, 1 deleted\n"));
}

#[test]
fn a_rebuilt_source_does_not_bring_back_an_entry_that_was_edited_and_deleted() {
    let nodes = [node(), node(), node()];
    let [source, target, rebuilt] = nodes.each_ref().map(Operator::of);
    let sync = sync_from(&nodes[0], "--prune");
    source.succeeds(&import_of(&folder(4), ""), b"");
    target.succeeds(&sync, b"");
    // The edit of e1 is never copied.
    source.each(&["set e1 2"]);
    let backup = source.succeeds("backup", b"");
    source.each(&["set e0 2", "delete e1"]);
    target.succeeds(&sync, b"");
    source.each(&["delete e0"]);
    target.succeeds(&sync, b"");
    rebuilt.succeeds("restore INPUT", backup.as_bytes());

    let output = target.run(&sync_from(&nodes[2], "--prune"), b"");

    assert_reports(&output, &["e0: deleted in the target", "e1: deleted in the target"]);
    assert_eq!(target.entry_count(), 2);
}

#[test]
fn a_deletion_that_is_undone_during_a_round_is_undone_in_the_target() {
    let nodes = [node(), node()];
    let [source, target] = nodes.each_ref().map(Operator::of);
    let [from, to] = nodes.each_ref().map(|it| it.addresses.meta);
    let sync = sync_from(&nodes[0], "--prune");
    source.each(&["set a 1", "set b 1"]);
    target.succeeds(&sync, b"");
    source.each(&["delete a"]);
    let relay = Relay::with_filter(to.ip(), to, move |connection| {
        Ok(Box::new(move |direction, bytes| {
            if direction == Direction::ToServer && bytes.starts_with(b"POST /api/config/delete") {
                Cli::line("config set a 1").at(from).ok();
            }
            connection.send(direction, bytes)
        }))
    });

    let report = Cli::line(&sync).at(relay.address).ok();

    assert!(report.contains("1 created, 1 deleted"), "{report}");
    assert_eq!(target.content("a"), "1");
    target.each(&["delete a"]);
    assert_reports(&target.run(&sync, b""), &["a: deleted in the target"]);
}

#[test]
fn followers_count_their_deletions_together() {
    let nodes = [node(), node()];
    let [source, target] = nodes.each_ref().map(Operator::of);
    let (sync, count) = (sync_from(&nodes[0], "--prune"), 3 * BULK);
    source.succeeds(&import_of(&folder(count), ""), b"");
    target.succeeds(&sync, b"");
    source.succeeds(&import_of(&folder(count + 1 - BULK), "--prune"), b"");
    let followers = [(); 2].map(|()| Follower::start(&sync, &nodes[1]));
    eventually("they delete up to the limit", || target.entry_count() == count + 1 - BULK);
    drop(followers);

    source.each(&["delete e0"]);
    Follower::start(&sync, &nodes[1]).wait_for("skipped a bulk delete");

    assert_eq!(target.content("e0"), "1");
}
