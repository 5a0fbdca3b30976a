//! A failed push is retried with the latest version.

use std::time::Duration;

use rollcall_protocol::machine::Machine;

use super::node::TestSessionNode;
use crate::limits;
use crate::session::Event;

const MS: Duration = Duration::from_millis(1);

#[test]
fn a_refused_push_is_sent_again_after_a_pause_with_what_is_newest() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    node.subscribe(client, "s", "sub");
    node.settle();
    node.publish(client, "s", 1, "one");
    let push = node.sent();

    node.refuse(&push[0]);
    node.publish(client, "s", 2, "two");
    node.advance(limits::PUSH_RETRY_MIN - MS);
    assert!(node.sent().is_empty());
    node.advance(MS);

    let again = node.delivered();
    assert_eq!(again.len(), 1);
    assert_eq!(again[0].texts(), ["two"]);
}

#[test]
fn the_pause_doubles_up_to_its_maximum_and_a_success_ends_it() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    node.subscribe(client, "s", "sub");
    let mut pauses = Vec::new();

    for _ in 0..9 {
        let push = node.sent();
        node.refuse(&push[0]);
        let refused_at = node.now.monotonic;
        while node.pushes.is_empty() {
            let next = node.next_timeout().expect("a retry");
            node.advance(next.since(node.now.monotonic));
        }
        pauses.push(node.now.monotonic.since(refused_at).as_millis());
    }

    let expected = [500, 1000, 2000, 4000, 8000, 16000, 30000, 30000, 30000];
    assert_eq!(pauses, expected);
    node.settle();
    node.publish(client, "s", 1, "one");
    let push = node.sent();
    node.refuse(&push[0]);
    node.advance(limits::PUSH_RETRY_MIN);
    assert_eq!(node.sent().len(), 1);
}

#[test]
fn an_answered_interest_and_an_acknowledged_push_leave_no_timeout() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    node.subscribe(client, "s", "sub");
    assert_eq!(node.delivered().len(), 1);
    assert_eq!(node.engines[0].peek_session().next_timeout(), None);

    node.advance(limits::PUSH_TIMEOUT / 2);
    node.subscribe(client, "other", "second");

    assert_eq!(node.sent().len(), 1);
    let timeout = node.engines[0].peek_session().next_timeout();
    assert_eq!(timeout, Some(node.now.monotonic + limits::PUSH_TIMEOUT));
}

#[test]
fn a_push_without_an_answer_is_sent_again() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    node.subscribe(client, "s", "sub");
    assert_eq!(node.sent().len(), 1);

    node.advance(limits::PUSH_TIMEOUT + limits::PUSH_RETRY_MIN - MS);
    assert!(node.sent().is_empty());
    node.advance(MS);

    assert_eq!(node.delivered().len(), 1);
    let stats = node.stats();
    assert_eq!((stats.pushes_timed_out, stats.pushes_retried), (1, 1));
}

#[test]
fn the_time_to_answer_begins_when_the_last_byte_is_in_the_kernel() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    node.kernel_is_stuck = true;
    node.subscribe(client, "s", "sub");
    let push = node.sent();

    node.advance(limits::PUSH_TIMEOUT * 5);
    assert!(node.sent().is_empty());
    let sent = Event::Sent { connect_id: client, request_id: push[0].request_id };
    node.send(0, sent);
    node.advance(limits::PUSH_TIMEOUT);

    assert_eq!(node.stats().pushes_timed_out, 1);
}

#[test]
fn a_blocked_push_waits_and_then_carries_the_latest_version() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    node.subscribe(client, "s", "sub");
    node.settle();
    node.full.insert(client);
    node.publish(client, "s", 1, "one");
    node.publish(client, "s", 2, "two");
    node.advance(Duration::from_secs(20));
    assert!(node.sent().is_empty());

    node.full.clear();
    node.send(0, Event::Writable(client));
    node.run();

    let pushes = node.delivered();
    assert_eq!(pushes.len(), 1);
    assert_eq!(pushes[0].texts(), ["two"]);
    assert_eq!(node.stats().pushes_retried, 0);
}

#[test]
fn a_late_answer_to_the_first_try_leaves_the_second_waiting() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    node.subscribe(client, "s", "sub");
    let first = node.sent();
    node.advance(limits::PUSH_TIMEOUT + limits::PUSH_RETRY_MIN);
    assert_eq!(node.sent().len(), 1);

    node.acknowledge(&first[0]);

    assert_eq!(node.stats().pushes_in_flight, 1);
}
