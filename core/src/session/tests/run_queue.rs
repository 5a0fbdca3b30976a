//! Push scheduling: services take turns, and so do the subscribers of one service.

use std::collections::BTreeSet;

use rollcall_protocol::model::names::{ConnectId, Scope};

use super::node::{DecodedPush, TestSessionNode, ZONE, registration_info};
use crate::session::request::ClientRequest;

/// A service with a thousand subscribers that changes in every turn. Its pushes are acknowledged
/// one turn late.
struct HotService {
    node: TestSessionNode,
    publisher: ConnectId,
    changes: i64,
    unanswered: Vec<DecodedPush>,
}

impl HotService {
    fn new() -> Self {
        let mut node = TestSessionNode::new(1);
        let publisher = node.open(0);
        for _ in 0..1_000 {
            let subscriber = node.open(0);
            node.subscribe(subscriber, "hot", "sub");
        }
        node.settle();
        Self { node, publisher, changes: 0, unanswered: Vec::new() }
    }

    /// Runs one turn, and returns its pushes.
    fn turn(&mut self) -> &[DecodedPush] {
        self.changes += 1;
        let text = self.changes.to_string();
        self.node.publish_without_turns(self.publisher, "hot", self.changes, &text);
        for push in std::mem::take(&mut self.unanswered) {
            self.node.respond_without_turns(&push, true);
        }
        self.node.turn(0);
        self.unanswered = self.node.sent();
        &self.unanswered
    }
}

#[test]
fn a_service_that_changes_every_turn_leaves_the_next_one_its_turn() {
    let mut hot = HotService::new();
    let quiet = hot.node.open(0);
    hot.node.subscribe(quiet, "quiet", "sub");
    hot.node.settle();
    for _ in 0..10 {
        hot.turn();
    }

    let publisher = hot.publisher;
    hot.node.publish_without_turns(publisher, "quiet", 1, "here");

    let is_for_quiet = |push: &DecodedPush| push.connect_id == quiet;
    let pushed = (0..2).any(|_| hot.turn().iter().any(is_for_quiet));
    assert!(pushed, "within two turns");
}

#[test]
fn a_new_subscriber_of_another_service_gets_its_first_push_within_two_turns() {
    let mut hot = HotService::new();
    for _ in 0..10 {
        hot.turn();
    }
    let joins = hot.node.open(0);

    let request = ClientRequest::Subscriber {
        info: registration_info("quiet", "sub", 1, ZONE),
        scope: Scope::DataCenter,
        compression: None,
        registers: true,
    };
    hot.node.request(joins, request);

    let pushed = (0..2).any(|_| hot.turn().iter().any(|push| push.connect_id == joins));
    assert!(pushed, "within two turns");
}

#[test]
fn every_subscriber_of_a_service_that_changes_every_turn_has_its_turn() {
    let mut hot = HotService::new();
    for _ in 0..10 {
        hot.turn();
    }

    let mut pushed = BTreeSet::new();
    for _ in 0..10 {
        pushed.extend(hot.turn().iter().map(|push| push.connect_id));
    }

    assert_eq!(pushed.len(), 1_000);
}

#[test]
fn a_long_list_goes_to_few_subscribers_at_a_time() {
    let mut node = TestSessionNode::new(1);
    let publisher = node.open(0);
    for service in ["long", "short"] {
        for _ in 0..50 {
            let subscriber = node.open(0);
            node.subscribe(subscriber, service, "sub");
        }
    }
    node.settle();

    node.publish_without_turns(publisher, "long", 1, &"x".repeat(1 << 20));
    node.publish_without_turns(publisher, "short", 1, "here");
    node.turn(0);
    let pushes = node.sent();

    let is_long = |push: &&DecodedPush| push.texts()[0].len() == 1 << 20;
    let long = pushes.iter().filter(is_long).count();
    assert!((1..=4).contains(&long), "{long}");
    assert_eq!(pushes.len() - long, 50);
    while node.turn(0) {}
    assert_eq!(node.sent().len(), 50 - long);
}
