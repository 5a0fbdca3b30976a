//! Tests of list protection: when many connections close at once, their clients are probably
//! reconnecting.

use std::time::Duration;

use rollcall_cluster::exchange::{DatumChange, ToSession};
use rollcall_protocol::model::version::DatumVersion;

use super::{SESSION, TestShard, closed, publisher, unregistered};
use crate::limits::LIST_PROTECTION_PERIOD;

const MS: Duration = Duration::from_millis(1);

/// A watched list of publishers, each on its own connection.
fn list_of(publishers: u32) -> TestShard {
    let mut shard = TestShard::new();
    shard.data = shard.data.with_protection(LIST_PROTECTION_PERIOD);
    shard.interest(SESSION, DatumVersion::UNKNOWN);
    for slot in 0..publishers {
        shard.put(publisher(&name(slot), 1, slot, "here"));
    }
    shard.turn();
    shard
}

fn name(slot: u32) -> String {
    format!("p{slot:03}")
}

fn close(shard: &mut TestShard, slots: std::ops::Range<u32>) {
    for slot in slots {
        shard.remove(&name(slot), closed(1, slot));
    }
}

/// The number of changes in each notice of this turn.
fn notices(shard: &mut TestShard) -> Vec<usize> {
    let sent = shard.turn();
    let notices = sent.iter().filter_map(|(_, message)| match message {
        ToSession::Notice { changes, .. } => Some(changes.len()),
        _ => None,
    });
    notices.collect()
}

#[test]
fn of_a_list_that_would_lose_most_the_rest_is_held_and_goes_in_one_change() {
    let mut shard = list_of(100);

    close(&mut shard, 0..100);

    assert_eq!(notices(&mut shard), [50]);
    assert_eq!(shard.stored().len(), 50);
    shard.advance(LIST_PROTECTION_PERIOD - MS);
    assert!(notices(&mut shard).is_empty());
    shard.advance(MS);
    assert_eq!(notices(&mut shard), [50]);
    assert!(shard.stored().is_empty());
}

#[test]
fn one_of_three_goes_at_once() {
    let mut shard = list_of(3);

    close(&mut shard, 0..1);

    assert_eq!(shard.stored().len(), 2);
}

#[test]
fn closes_spread_over_time_are_not_held() {
    let mut shard = list_of(10);

    for slot in 0..8 {
        close(&mut shard, slot..slot + 1);
        assert_eq!(shard.stored().len(), 9 - slot as usize);
        shard.advance(LIST_PROTECTION_PERIOD + MS);
        shard.turn();
    }
}

#[test]
fn a_held_publisher_that_returns_causes_no_change() {
    let mut shard = list_of(1);
    let version = shard.version();

    close(&mut shard, 0..1);
    shard.advance(LIST_PROTECTION_PERIOD / 2);
    shard.put(publisher(&name(0), 1, 7, "here"));
    shard.advance(LIST_PROTECTION_PERIOD);
    shard.turn();

    assert_eq!(shard.stored(), [name(0)]);
    assert_eq!(shard.version(), version);
}

#[test]
fn a_held_publisher_that_returns_and_leaves_again_gets_a_new_hold() {
    let mut shard = list_of(1);
    close(&mut shard, 0..1);
    shard.advance(LIST_PROTECTION_PERIOD / 2);
    shard.put(publisher(&name(0), 1, 7, "here"));
    shard.advance(LIST_PROTECTION_PERIOD / 4);

    shard.remove(&name(0), closed(1, 7));
    shard.advance(LIST_PROTECTION_PERIOD / 2);
    shard.turn();
    assert_eq!(shard.stored(), [name(0)], "the first interval counts no more");

    shard.advance(LIST_PROTECTION_PERIOD / 2);
    shard.turn();
    assert!(shard.stored().is_empty());
}

#[test]
fn an_unregistration_is_never_held() {
    let mut shard = list_of(2);

    shard.remove(&name(0), unregistered(2, 0));
    shard.remove(&name(1), unregistered(2, 1));

    assert!(shard.stored().is_empty());
}

#[test]
fn an_unregistration_ends_a_hold() {
    let mut shard = list_of(1);
    close(&mut shard, 0..1);
    shard.turn();

    shard.remove(&name(0), unregistered(2, 7));

    let sent = shard.turn();
    let Some((_, ToSession::Notice { changes, .. })) = sent.last() else {
        panic!("no notice: {sent:?}");
    };
    assert!(matches!(changes[..], [DatumChange::Removed(_)]));
}

#[test]
fn without_protection_everybody_goes_at_once() {
    let mut shard = list_of(4);
    shard.data = shard.data.with_protection(Duration::ZERO);

    close(&mut shard, 0..4);

    assert!(shard.stored().is_empty());
}
