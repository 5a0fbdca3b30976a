//! An unresponsive owner: responses wait for it, and changes are resent until they are confirmed.

use std::time::Duration;

use super::node::{TestSessionNode, accepted, service};
use crate::limits;
use crate::session::response::ClientResponse;
use crate::session::{ClosedBy, RefusalReason};

const MS: Duration = Duration::from_millis(1);

#[test]
fn a_client_gets_no_success_until_the_owner_has_its_registration() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    node.drops_owner_requests = true;

    node.publish(client, "s", 1, "here");
    node.advance(Duration::from_secs(3));
    assert!(node.responses.is_empty());

    node.drops_owner_requests = false;
    node.advance(limits::RESEND_AFTER);
    assert_eq!(node.responses, [(client, accepted("pub", 1))]);
}

#[test]
fn a_silent_owner_causes_a_retryable_failure_and_the_registration_is_kept() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    node.drops_owner_requests = true;

    node.publish(client, "s", 1, "here");
    node.advance(limits::REGISTRATION_RESPONSE_TIMEOUT - MS);
    assert!(node.responses.is_empty());
    node.advance(MS);

    let ClientResponse::Refused(refused) = node.last_response() else {
        panic!("{:?}", node.responses);
    };
    assert_eq!(refused.refusal, RefusalReason::Unconfirmed);
    assert!(!refused.refusal.is_permanent());
    assert!(node.session(0).has_publishers(client));
    node.drops_owner_requests = false;
    node.advance(limits::RESEND_AFTER);
    assert_eq!(node.stored("s"), ["here"]);
    assert_eq!(node.responses.len(), 1);
}

#[test]
fn older_connections_are_answered_when_the_newer_claim_is_confirmed() {
    let mut node = TestSessionNode::new(1);
    let (older, newer) = (node.open(0), node.open(0));
    node.drops_owner_requests = true;
    node.publish(newer, "s", 1, "here");

    node.publish(older, "s", 1, "here");

    node.advance(limits::RESEND_AFTER);
    assert!(node.responses.is_empty());
    node.drops_owner_requests = false;
    node.advance(2 * limits::RESEND_AFTER);
    let success = |client| (client, accepted("pub", 1));
    assert_eq!(node.responses, [success(newer), success(older)]);
    assert_eq!(node.stored("s"), ["here"]);
}

#[test]
fn delayed_responses_do_not_block_other_requests_to_their_core() {
    let mut node = TestSessionNode::new(2);
    let (client, name) = (node.open(0), node.service_at(1));
    node.drops_owner_requests = true;
    for version in 1..=i64::from(limits::CREDITS_PER_CORE) {
        node.publish(client, &name, version, "here");
    }
    assert!(!node.session(0).has_credit(&service(&name), 0));

    node.advance(limits::RESEND_AFTER);

    assert!(node.responses.is_empty());
    assert!(node.session(0).has_credit(&service(&name), 0));
}

#[test]
fn a_resend_carries_the_active_claim() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    node.drops_owner_requests = true;
    node.publish(client, "s", 1, "one");
    node.publish(client, "s", 2, "two");

    node.drops_owner_requests = false;
    node.advance(2 * limits::RESEND_AFTER);

    assert_eq!(node.stored("s"), ["two"]);
    assert_eq!(node.responses.len(), 2);
    node.to_owners.clear();
    node.advance(limits::RESEND_AFTER * 4);
    assert!(node.to_owners.is_empty());
}

#[test]
fn a_lost_burst_of_changes_is_resent_as_one() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    node.drops_owner_requests = true;
    for version in 1..=100 {
        node.publish(client, "s", version, "here");
    }
    node.advance(limits::RESEND_AFTER);
    node.to_owners.clear();

    node.advance(limits::RESEND_AFTER);

    assert_eq!(node.to_owners.len(), 1);
    node.drops_owner_requests = false;
    node.advance(2 * limits::RESEND_AFTER);
    assert_eq!(node.responses.len(), 100);
}

#[test]
fn a_lost_removal_is_resent() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    node.publish(client, "s", 1, "here");
    node.drops_owner_requests = true;
    node.close(client, ClosedBy::Client);
    assert_eq!(node.stored("s"), ["here"]);

    node.drops_owner_requests = false;
    node.advance(limits::RESEND_AFTER);

    assert!(node.stored("s").is_empty());
}

#[test]
fn a_resent_removal_names_no_removed_successor() {
    let mut node = TestSessionNode::new(1);
    let old = node.open(0);
    node.publish(old, "s", 1, "old");
    let new = node.open(0);
    node.publish(new, "s", 1, "new");
    node.drops_owner_requests = true;
    node.close(new, ClosedBy::Client);
    node.drops_owner_requests = false;
    node.close(old, ClosedBy::Client);

    node.advance(limits::RESEND_AFTER * 2);

    assert!(node.stored("s").is_empty());
}

#[test]
fn a_resent_removal_spares_a_later_registration() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    node.publish(client, "s", 1, "one");
    node.drops_owner_requests = true;
    node.unpublish(client, "s", 1);
    node.drops_owner_requests = false;

    node.publish(client, "s", 1, "two");
    node.advance(limits::RESEND_AFTER * 2);

    assert_eq!(node.stored("s"), ["two"]);
}

#[test]
fn an_unanswered_interest_is_resent() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    node.drops_owner_requests = true;
    node.subscribe(client, "s", "sub");
    assert!(node.sent().is_empty());

    node.drops_owner_requests = false;
    node.advance(limits::RESEND_AFTER);

    assert_eq!(node.delivered().len(), 1);
}

#[test]
fn a_lost_notice_is_detected_at_the_next() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    node.subscribe(client, "s", "sub");
    node.settle();
    node.drops_owner_replies = true;
    node.publish_as("one", "z", client, "s", 1, "one");

    node.drops_owner_replies = false;
    node.publish_as("two", "z", client, "s", 1, "two");

    let pushes = node.delivered();
    assert_eq!(pushes.len(), 1);
    assert_eq!(pushes[0].zones["z"], ["one", "two"]);
}

#[test]
fn many_mismatched_notices_cause_one_request() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    node.subscribe(client, "s", "sub");
    node.settle();
    node.drops_owner_replies = true;
    node.publish(client, "s", 1, "one");
    node.drops_owner_replies = false;
    node.drops_owner_requests = true;
    let notice = |from: u64| rollcall_cluster::exchange::ToSession::Notice {
        data_info_id: service("s"),
        from: rollcall_protocol::model::version::DatumVersion::new(from),
        to: rollcall_protocol::model::version::DatumVersion::new(from + 1),
        changes: std::sync::Arc::new([]),
    };
    node.to_owners.clear();

    for from in 1 << 60..(1 << 60) + 10 {
        node.send(0, crate::session::Event::FromData(notice(from)));
    }

    assert_eq!(node.to_owners.len(), 1);
}
