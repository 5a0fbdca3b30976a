//! Tests of a clean shutdown: everything is fsynced, even after a disk failure.

use std::time::Duration;

use super::journal::{JournaledShard, replay};
use super::publisher;
use crate::data::Event;
use crate::limits;

#[test]
fn a_clean_shutdown_fsyncs_the_seal() {
    let mut node = JournaledShard::new();
    node.put("s", publisher("a", 1, 1, "one"));

    node.handle(Event::Seal);
    node.settle();

    assert!(node.data.journal().is_sealed());
    assert_eq!(node.disk.page_cache, node.disk.stable);
    let sealed = replay(&node.disk).1;
    assert_eq!(sealed.services.len(), 1);
}

/// A shard with a publisher that was not written because the disk was full. The disk has space
/// again.
fn just_healed() -> JournaledShard {
    let mut node = JournaledShard::new();
    node.put("s", publisher("a", 1, 1, "one"));
    node.advance(Duration::from_secs(2));
    node.disk.is_full = true;
    node.put("s", publisher("b", 1, 1, "two"));
    node.advance(limits::JOURNAL_GATHER_MAX);
    assert!(node.data.journal().degraded_reason().is_some());
    node.disk.is_full = false;
    node
}

#[test]
fn a_clean_shutdown_retries_a_failed_disk_at_once() {
    let mut node = just_healed();

    node.handle(Event::Seal);
    assert!(!node.data.journal().is_sealed(), "it is tried at once");
    node.settle();

    assert!(node.data.journal().is_sealed());
    assert_eq!(node.cut_power().stored("s"), 2);
}

#[test]
fn a_clean_shutdown_waits_for_the_recovery_snapshot() {
    for steps in 0.. {
        let mut node = just_healed();
        node.now.monotonic = node.now.monotonic + limits::JOURNAL_RETRY_MAX;
        let is_over = (0..steps).any(|_| !node.step());

        node.handle(Event::Seal);
        node.settle();

        assert!(node.data.journal().is_sealed());
        assert_eq!(node.cut_power().stored("s"), 2, "after {steps} steps");
        if is_over {
            break;
        }
    }
}

#[test]
fn a_clean_shutdown_on_a_failing_disk_ends_at_once() {
    let mut node = just_healed();
    node.disk.is_full = true;

    node.handle(Event::Seal);
    node.settle();

    assert!(node.data.journal().is_sealed());
    node.disk.is_full = false;
    assert_eq!(node.cut_power().stored("s"), 1);
}
