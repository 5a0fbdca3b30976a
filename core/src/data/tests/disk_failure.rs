//! Tests of a slow or failing disk, and of heavy load that must not be mistaken for one.

use std::time::Duration;

use rollcall_protocol::model::disk::JournalFile;

use super::journal::{BOOT, JournaledShard, replay};
use super::*;
use crate::data::DataReport;
use crate::data::journal::Durability;

/// The largest publisher that fits in a frame.
fn large(register_id: &str) -> Publisher {
    publisher(register_id, 1, 1, &"x".repeat(limits::FRAME_BYTES_MAX - 1_000))
}

#[test]
fn many_large_publishers_in_one_turn_are_not_a_disk_failure() {
    let mut node = JournaledShard::new();
    for number in 0..5 {
        node.put("s", large(&format!("p{number}")));
    }
    node.turn();
    // More publishers arrive during that write.
    for number in 5..10 {
        node.put("s", large(&format!("p{number}")));
    }
    node.turn();
    node.settle();

    assert!(
        !matches!(node.reports[..], [DataReport::JournalDegraded(_), ..]),
        "{:?}",
        node.data.journal().degraded_reason()
    );
    assert_eq!(node.kill().stored("s"), 10);
}

#[test]
fn a_write_in_flight_counts_as_not_written_yet() {
    let mut node = JournaledShard::new();
    node.settle();
    node.put("s", large("p"));
    node.turn();
    assert_eq!(node.data.journal().pending_bytes(), 0, "a write has taken them");
    assert!(node.data.refresh_stats().journal_pending_bytes > 0);

    node.settle();

    assert_eq!(node.data.refresh_stats().journal_pending_bytes, 0);
}

#[test]
fn a_hung_write_is_reported_as_a_slow_disk_until_writes_are_fast() {
    let mut node = JournaledShard::new();
    node.put("s", publisher("a", 1, 1, "one"));
    for _ in 0..10 {
        node.now.monotonic = node.now.monotonic + Duration::from_secs(1);
        node.turn();
    }
    let reason = node.data.journal().degraded_reason();
    assert!(reason.is_some_and(|it| it.starts_with("slow disk")));

    node.settle();
    node.put("s", publisher("b", 1, 1, "two"));
    node.advance(limits::SLOW_DISK_MEMORY);

    assert!(matches!(
        node.reports[..],
        [DataReport::JournalDegraded(_), DataReport::JournalRecovered]
    ));
}

#[test]
fn records_pending_behind_a_stalled_write_are_dropped() {
    let mut node = JournaledShard::new();
    node.put("s", publisher("first", 1, 1, "one"));
    node.advance(Duration::ZERO);
    node.now.monotonic = node.now.monotonic + limits::JOURNAL_GATHER_MAX;
    node.turn();
    for number in 0..5 {
        node.put("s", large(&format!("p{number}")));
    }
    node.now.monotonic = node.now.monotonic + limits::JOURNAL_STALL_MAX;
    node.turn();

    let failure = node.data.journal().failure().map(str::to_owned);
    assert!(failure.as_deref().is_some_and(|text| text.contains("disk stalled")), "{failure:?}");
    assert_eq!(node.data.journal().pending_bytes(), 0);
    node.advance(limits::JOURNAL_RETRY_MIN);
    assert_eq!(node.data.journal().failure(), None);
    assert_eq!(node.kill().stored("s"), 6);
}

#[test]
fn what_is_live_is_counted_where_only_the_application_changes() {
    let of =
        |app: &str, version| Publisher { app: app.into(), ..publisher("a", version, 1, "text") };
    let mut node = JournaledShard::new();
    node.put("s", of("a", 1));
    node.settle();

    node.put("s", of("an application with a long name", 2));
    node.settle();
    node.remove("s", "a", closed(2, 1));
    node.settle();

    assert_eq!(node.data.journal().live_bytes(), 0);
}

/// A node that has pushed a change which its full disk could not write.
fn on_a_full_disk(is_strict: bool) -> JournaledShard {
    let mut node = JournaledShard::new();
    node.interest("s");
    node.put("s", publisher("a", 1, 1, "before"));
    node.settle();
    node.disk.is_full = true;
    node.disk.is_strict = is_strict;
    node.put("s", publisher("a", 2, 1, "after"));
    node.settle();
    node.take_pushed();
    node
}

/// Restarts the process on the same disk, which has space again.
fn started_again(node: &JournaledShard) -> JournaledShard {
    let mut disk = node.disk.clone();
    disk.is_full = false;
    let durability = Durability::Interval(Duration::from_secs(1));
    JournaledShard::start(disk, node.now, BOOT, durability)
}

#[test]
fn a_kill_during_a_disk_failure_is_recovered_like_a_power_loss() {
    for is_strict in [false, true] {
        let node = on_a_full_disk(is_strict);
        let pushed_version = node.version("s");

        let mut again = started_again(&node);

        // The replayed list is outdated, so it is withheld.
        again.interest("s");
        again.settle();
        assert_eq!(again.take_pushed(), [], "strict: {is_strict}");
        again.put("s", publisher("a", 2, 2, "after"));
        again.settle();
        let pushed = again.take_pushed();
        let Some(&(version, 1)) = pushed.first() else {
            panic!("its publisher is back: {pushed:?}")
        };
        assert!(version > pushed_version, "{version:?} after {pushed_version:?}");
    }
}

#[test]
fn the_gap_marker_is_removed_once_the_gap_is_closed() {
    let mut node = on_a_full_disk(false);
    assert!(node.disk.page_cache.contains_key(&JournalFile::Gap));

    node.disk.is_full = false;
    node.advance(limits::JOURNAL_RETRY_MAX);

    assert!(!node.disk.page_cache.contains_key(&JournalFile::Gap));
    let again = started_again(&node);
    assert!(again.data.journal().is_complete());
    assert_eq!(again.stored("s"), 1);
}

#[test]
fn the_gap_marker_stays_until_the_next_incarnation_has_recovered() {
    let again = started_again(&on_a_full_disk(false));
    assert!(!again.data.journal().is_complete());
    // The process is killed before all publishers are back.
    let mut third = started_again(&again);
    assert!(!third.data.journal().is_complete());

    third.put("s", publisher("a", 2, 2, "after"));
    third.advance(limits::WITHHELD_AFTER_POWER_LOSS);
    third.advance(Duration::from_secs(2));

    assert!(!third.disk.page_cache.contains_key(&JournalFile::Gap));
    assert!(started_again(&third).data.journal().is_complete());
}

#[test]
fn a_log_that_fills_the_disk_is_discarded_for_a_snapshot() {
    let text = "x".repeat(2_000);
    let mut node = JournaledShard::new();
    // The log may grow to 640 KiB beyond twice the live data.
    node.disk.capacity = 500 << 10;

    for round in 0..10 {
        for number in 0..50 {
            let text = format!("{round} {text}");
            node.put("s", publisher(&format!("p{number}"), round, 1, &text));
            node.turn();
            node.work();
        }
        node.advance(limits::JOURNAL_RETRY_MIN);
        node.advance(limits::JOURNAL_RETRY_MIN);
        assert_eq!(node.data.journal().degraded_reason(), None, "round {round}");
    }

    let degraded = |report: &&DataReport| matches!(report, DataReport::JournalDegraded(_));
    assert!(node.reports.iter().filter(degraded).count() > 0);
    let again = started_again(&node);
    assert!(again.data.journal().is_complete());
    assert_eq!(again.stored("s"), 50);
}

/// Adds a publisher. The ids sort in the order of registration.
fn put_next(node: &mut JournaledShard) {
    let register_id = format!("p{:03}", node.stored("s"));
    node.put("s", publisher(&register_id, 1, 1, "here"));
}

/// Fills the disk so that one change is in no log, then frees it and makes the retry due.
fn cause_gap(node: &mut JournaledShard) {
    node.disk.is_full = true;
    put_next(node);
    node.settle();
    assert!(node.data.journal().failure().is_some());
    node.disk.is_full = false;
    node.now.monotonic = node.now.monotonic + limits::JOURNAL_RETRY_MAX;
}

/// Adds a publisher before each disk operation. After each, the journal must replay to a list that
/// once existed: it may lack the latest publishers, but none in between.
fn step_and_check_replay(node: &mut JournaledShard, steps: usize) {
    for _ in 0..steps {
        put_next(node);
        node.step();
        let (_, replayed) = replay(&node.disk);
        let publishers = replayed.services.iter().flat_map(|it| &it.publishers);
        let ids: Vec<_> = publishers.map(|it| it.register_id.to_string()).collect();
        let expected: Vec<_> = (0..ids.len()).map(|it| format!("p{it:03}")).collect();
        assert_eq!(ids, expected);
    }
}

#[test]
fn records_after_a_gap_are_replayed_only_with_the_snapshot_that_closes_it() {
    const RECOVERY_STEPS: usize = 24;
    // The disk fails a second time at each step of the recovery.
    for steps in 0..=RECOVERY_STEPS {
        let mut node = JournaledShard::new();
        node.interest("s");
        put_next(&mut node);
        node.settle();

        cause_gap(&mut node);
        step_and_check_replay(&mut node, steps);
        cause_gap(&mut node);
        step_and_check_replay(&mut node, RECOVERY_STEPS);

        assert_eq!(node.data.journal().failure(), None, "after {steps}");
    }
}
