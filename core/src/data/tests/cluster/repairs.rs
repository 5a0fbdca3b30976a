//! What an owner sends again after a reconnect or an overflow, and that no timer sends anything.

use rollcall_cluster::replication::ToReplica;

use super::*;

const FROM_B: NodeCore = NodeCore { node: B, core: CoreId(0) };

impl TestDataNodes {
    fn wait(&mut self, time: Duration) {
        self.now.monotonic = self.now.monotonic + time;
        ALL.into_iter().for_each(|node| self.turn(node));
    }

    /// Like `deliver`, and returns the number of slot snapshots that were sent.
    fn deliver_snapshots(&mut self) -> usize {
        let mut snapshots = 0;
        while let Some((node, to, message)) = self.net.pop_front() {
            let content = &message.content;
            let is_snapshot =
                matches!(content, PeerPayload::ToReplica(ToReplica::SnapshotPart { .. }));
            snapshots += usize::from(is_snapshot);
            self.handle(to, Event::FromNode { node, message });
            self.wait(Duration::from_millis(10));
        }
        snapshots
    }

    /// Both slots are replicated, and `p` is registered.
    fn replicated() -> Self {
        let mut nodes = Self::new();
        nodes.put(C, A, "p", 1);
        for _ in 0..2 {
            nodes.wait(Duration::from_secs(1));
            nodes.deliver();
        }
        assert_eq!(nodes.done(A), [1]);
        nodes
    }
}

#[test]
fn a_reconnect_that_lost_nothing_causes_no_snapshot() {
    let mut nodes = TestDataNodes::replicated();

    nodes.handle(A, Event::Linked(B));
    nodes.handle(A, Event::LinkedFrom(FROM_B));

    assert_eq!(nodes.deliver_snapshots(), 0);
}

#[test]
fn only_the_slot_that_lost_entries_gets_a_snapshot() {
    let mut nodes = TestDataNodes::replicated();
    nodes.put(C, A, "q", 2);
    nodes.turn(A);
    nodes.net.clear();

    nodes.handle(A, Event::Linked(B));

    assert_eq!(nodes.deliver_snapshots(), 1);
    assert_eq!(nodes.stored(B), ["p", "q"]);
    assert_eq!(nodes.done(A), [2]);
}

#[test]
fn a_lost_acknowledgement_is_repeated_without_a_snapshot() {
    let mut nodes = TestDataNodes::replicated();
    nodes.put(C, A, "q", 2);
    nodes.turn(A);
    let (node, _, message) = nodes.net.pop_front().expect("the entries were sent");
    nodes.handle(B, Event::FromNode { node, message });
    nodes.turn(B);
    nodes.net.clear();

    nodes.handle(A, Event::LinkedFrom(FROM_B));

    assert_eq!(nodes.deliver_snapshots(), 0);
    assert_eq!(nodes.done(A), [2]);
}

#[test]
fn a_takeover_queries_again_after_a_reconnect_and_never_by_a_timer() {
    let mut nodes = killed();
    nodes.incarnations.push((A, INCARNATION));
    nodes.commit(&[B], |_| {});
    assert!(!std::mem::take(&mut nodes.net).is_empty());

    for _ in 0..8 {
        nodes.wait(Duration::from_secs(1));
    }
    assert!(nodes.net.is_empty() && nodes.resync_requests.is_empty());

    nodes.handle(B, Event::Linked(A));
    let (_, to, message) = nodes.net.pop_front().expect("it queries");
    assert!(to == A && matches!(message.content, PeerPayload::RecoveryRequest { .. }));
}

#[test]
fn a_request_for_an_unknown_service_is_answered_after_a_takeover() {
    let mut nodes = TestDataNodes::new();
    nodes.a_is_down(&[B, C]);
    nodes.interest(C);

    nodes.resync(B, Vec::new());
    nodes.resync(C, Vec::new());
    nodes.deliver();

    let sent = &nodes.to_sessions;
    assert!(matches!(sent[..], [(B, C, ToSession::Snapshot { .. })]), "{sent:?}");
}

#[test]
fn requests_that_overflow_during_a_takeover_are_asked_for_once_it_is_complete() {
    let mut nodes = TestDataNodes::new();
    nodes.a_is_down(&[B, C]);
    for _ in 0..=limits::HELD_PER_SLOT_MAX {
        nodes.put(C, B, "p", 1);
    }
    nodes.wait(limits::LOSS_CHECK_INTERVAL);
    assert!(nodes.resync_requests.is_empty());

    nodes.resync(B, Vec::new());
    nodes.resync(C, Vec::new());
    nodes.wait(limits::LOSS_CHECK_INTERVAL);
    nodes.wait(limits::LOSS_CHECK_INTERVAL);

    assert_eq!(nodes.resync_requests, [C]);
}

#[test]
fn requests_that_overflow_before_their_table_are_asked_for_once_it_has_arrived() {
    let mut nodes = TestDataNodes::new();
    nodes.a_is_down(&[C]);
    for _ in 0..=limits::HELD_PEER_MESSAGES_MAX {
        nodes.interest(C);
    }
    nodes.wait(limits::LOSS_CHECK_INTERVAL);
    assert!(nodes.resync_requests.is_empty());

    nodes.commit(&[B], |_| {});
    nodes.wait(limits::LOSS_CHECK_INTERVAL);

    assert_eq!(nodes.resync_requests, [C]);
}

#[test]
fn requests_whose_responses_overflow_are_asked_for_once_the_replica_has_caught_up() {
    let mut nodes = TestDataNodes::replicated();
    for version in 0..=limits::UNREPLICATED_PER_SLOT_MAX {
        nodes.put(C, A, "p", 2 + version as i64);
    }
    nodes.wait(limits::LOSS_CHECK_INTERVAL);
    assert!(nodes.resync_requests.is_empty());

    nodes.deliver();
    nodes.wait(limits::LOSS_CHECK_INTERVAL);

    assert_eq!(nodes.resync_requests, [C]);
}
