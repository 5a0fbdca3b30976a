//! What a home core watches, for how long, and what it caches.

use std::time::Duration;

use rollcall_cluster::exchange::ToData;

use super::node::TestSessionNode;
use crate::limits;
use crate::session::{ClosedBy, SessionOptions};

fn interests_sent(node: &TestSessionNode) -> usize {
    let sent = node.to_owners.iter();
    sent.filter(|message| matches!(message, ToData::Interest { .. })).count()
}

#[test]
fn one_interest_serves_all_subscribers() {
    let mut node = TestSessionNode::new(2);
    for core in [0, 1, 0, 1] {
        let client = node.open(core);
        node.subscribe(client, "s", "sub");
    }

    assert_eq!(interests_sent(&node), 1);
}

#[test]
fn an_interest_is_kept_warm_for_a_while_and_then_dropped() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    node.subscribe(client, "s", "sub");
    node.settle();
    node.unsubscribe(client, "s", "sub");

    node.advance(limits::IDLE_INTEREST_TTL - Duration::from_millis(1));
    let sent_before = node.to_owners.len();
    node.advance(Duration::from_millis(1));

    let dropped = &node.to_owners[sent_before..];
    assert!(matches!(dropped, [ToData::NoInterest { .. }]));
}

#[test]
fn a_subscriber_that_comes_back_in_time_finds_it_warm() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    node.subscribe(client, "s", "sub");
    node.settle();
    node.close(client, ClosedBy::Client);
    node.advance(limits::IDLE_INTEREST_TTL / 2);
    let publisher = node.open(0);
    node.publish(publisher, "s", 1, "here");

    let again = node.open(0);
    node.subscribe(again, "s", "sub");
    assert_eq!(node.delivered()[0].texts(), ["here"]);
    node.advance(limits::IDLE_INTEREST_TTL);

    assert_eq!(interests_sent(&node), 1);
    node.publish(publisher, "s", 2, "there");
    assert_eq!(node.delivered()[0].texts(), ["there"]);
}

#[test]
fn a_subscriber_after_the_interest_was_dropped_gets_the_newest() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    node.subscribe(client, "s", "sub");
    node.unsubscribe(client, "s", "sub");
    node.advance(limits::IDLE_INTEREST_TTL);
    node.sent();
    node.publish(client, "s", 1, "here");

    node.subscribe(client, "s", "sub");

    assert_eq!(node.delivered()[0].texts(), ["here"]);
}

#[test]
fn a_new_subscriber_does_not_wait_for_a_postponed_change() {
    let options =
        SessionOptions { push_interval_min: Duration::from_secs(5), ..SessionOptions::default() };
    let mut node = TestSessionNode::with_options(1, &options);
    let (early, late) = (node.open(0), node.open(0));
    node.subscribe(early, "s", "early");
    node.publish(early, "s", 1, "one");
    node.settle();
    node.advance(options.push_interval_min);
    node.settle();
    node.publish(early, "s", 2, "two");
    node.settle();
    node.publish(early, "s", 3, "three");
    assert!(node.sent().is_empty());

    node.subscribe(late, "s", "late");

    let pushes = node.delivered();
    let first = pushes.iter().find(|push| push.connect_id == late);
    assert_eq!(first.map(|push| push.texts()), Some(vec!["three"]));
}

#[test]
fn the_only_subscriber_comes_and_goes_without_another_encoding() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    node.publish(client, "s", 1, "here");

    for _ in 0..10 {
        node.subscribe(client, "s", "sub");
        assert_eq!(node.delivered()[0].texts(), ["here"]);
        node.unsubscribe(client, "s", "sub");
    }

    assert_eq!(node.stats().bodies_encoded, 1);
    assert!(node.stats().bodies_bytes > 0);
    node.advance(limits::IDLE_INTEREST_TTL);
    assert_eq!(node.stats().bodies_bytes, 0);
}

#[test]
fn a_deploy_costs_each_subscriber_few_lists_and_delays_no_change_for_long() {
    let mut node = TestSessionNode::new(2);
    let (client, other, zoned) = (node.open(0), node.open(1), node.open(1));
    node.publish_as("long", "z", client, "s", 1, &"x".repeat(limits::PACED_LIST_BYTES_MIN));
    node.subscribe(client, "s", "sub");
    node.subscribe(other, "s", "sub");
    node.subscribe_in(
        rollcall_protocol::model::names::Scope::Zone,
        super::node::ZONE,
        zoned,
        "s",
        "sub",
    );
    node.settle();

    for version in 1..=100 {
        node.publish(client, "s", version, &version.to_string());
        node.settle_recording();
        let seen: i64 = node.last_pushed_to(other).unwrap().parse().unwrap();
        assert!(version - seen <= 20, "{seen} after {version}");
        node.advance(Duration::from_millis(20));
    }

    let lists = [client, other, zoned]
        .map(|id| node.history.iter().filter(|it| it.connect_id == id).count());
    assert_eq!(lists, [5, 5, 100], "the list of the zone is short");
}

#[test]
fn without_pacing_a_long_list_that_changes_all_the_time_is_encoded_now_and_then() {
    let options = SessionOptions {
        pacing: crate::session::Pacing::every(Duration::ZERO),
        ..SessionOptions::default()
    };
    let mut node = TestSessionNode::with_options(1, &options);
    let client = node.open(0);
    node.publish_as("long", "z", client, "s", 1, &"x".repeat(1 << 20));
    node.subscribe(client, "s", "sub");
    node.settle();
    node.advance(Duration::from_secs(1));
    let encoded = node.stats().bodies_encoded;

    node.publish(client, "s", 1, "first");
    assert_eq!(node.delivered()[0].texts(), ["first"], "at once");
    for version in 2..=80 {
        node.publish(client, "s", version, &version.to_string());
        node.advance(Duration::from_millis(1));
        node.settle();
    }
    node.advance(Duration::from_secs(1));

    let encoded = node.stats().bodies_encoded - encoded;
    assert!((9..=12).contains(&encoded), "{encoded}");
    assert_eq!(node.sent().last().map(|push| push.version), Some(node.version("s")));
}

#[test]
fn during_a_deploy_new_subscribers_share_lists_that_have_every_earlier_change() {
    let mut node = TestSessionNode::new(2);
    let client = node.open(0);
    node.publish_as("long", "z", client, "s", 1, &"x".repeat(limits::PACED_LIST_BYTES_MIN));
    node.subscribe(client, "s", "sub");
    node.settle();
    let encoded = node.stats().bodies_encoded;

    let mut subscribers = Vec::new();
    for version in 1..=31_u16 {
        node.publish(client, "s", version.into(), &version.to_string());
        let late = node.open(version % 2);
        node.subscribe(late, "s", "late");
        subscribers.push(late);
        node.settle_recording();
        node.advance(limits::FIRST_LIST_INTERVAL / 10);
        node.settle_recording();
    }

    let seen = Vec::from_iter(subscribers.iter().map(|&it| node.last_pushed_to(it).unwrap()));
    assert_eq!(seen[..2], ["1", "2"]);
    assert_eq!(seen[2..11], ["11"; 9]);
    assert_eq!(seen[11..21], ["21"; 10]);
    assert_eq!(seen[21..], ["31"; 10]);
    assert_eq!(node.last_pushed_to(client), Some("1"));
    assert_eq!(node.stats().bodies_encoded, encoded + 5);
}

#[test]
fn without_pacing_new_subscribers_of_a_changing_long_list_cause_no_extra_encoding() {
    let options = SessionOptions {
        pacing: crate::session::Pacing::every(Duration::ZERO),
        ..SessionOptions::default()
    };
    let mut node = TestSessionNode::with_options(1, &options);
    let client = node.open(0);
    node.publish_as("long", "z", client, "s", 1, &"x".repeat(1 << 20));
    node.subscribe(client, "s", "sub");
    node.settle();
    node.advance(Duration::from_secs(1));
    let encoded = node.stats().bodies_encoded;

    for version in 1..40 {
        node.publish(client, "s", version, &version.to_string());
        let late = node.open(0);
        node.subscribe(late, "s", "late");
        let pushes = node.delivered();
        assert!(pushes.iter().any(|push| push.connect_id == late));
        node.advance(Duration::from_millis(1));
        node.settle();
    }
    let encoded = node.stats().bodies_encoded - encoded;
    assert!((4..=6).contains(&encoded), "{encoded}");
    node.publish(client, "s", 40, "last");
    node.advance(Duration::from_secs(1));
    node.settle_recording();

    let newest = node.version("s");
    let sent = node.history.iter().filter(|push| push.version == newest);
    assert_eq!(sent.count(), 40);
}

#[test]
fn the_number_of_idle_interests_is_bounded() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);

    for number in 0..limits::IDLE_INTERESTS_MAX + 100 {
        let service = format!("passing-{number}");
        node.subscribe(client, &service, "sub");
        node.unsubscribe(client, &service, "sub");
        node.responses.clear();
    }
    let is_interest = |is_interest: &&ToData| matches!(is_interest, ToData::NoInterest { .. });

    assert_eq!(node.to_owners.iter().filter(is_interest).count(), 100);
}

#[test]
fn a_first_list_is_not_paced_while_another_push_is_unacknowledged() {
    let mut node = TestSessionNode::new(1);
    let (slow, late) = (node.open(0), node.open(0));
    node.publish_as("long", "z", slow, "s", 1, &"x".repeat(limits::PACED_LIST_BYTES_MIN));
    node.subscribe(slow, "s", "sub");
    node.settle();
    node.publish(slow, "s", 1, "released");
    node.publish(slow, "s", 2, "paced");
    node.advance(limits::PACED_BODY_AGE_MAX);
    assert_eq!(node.sent().len(), 1);

    node.subscribe(late, "s", "sub");

    assert_eq!(node.sent()[0].texts(), ["paced"]);
}
