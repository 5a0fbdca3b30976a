//! The check that a renewed lease is listed.

use std::time::Duration;

use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::names::ConnectId;

use super::node::{TestSessionNode, ZONE, registration_info};
use crate::limits;
use crate::query::AdminCommand;
use crate::session::Event;
use crate::session::request::ClientRequest;

fn check(node: &mut TestSessionNode, client: ConnectId, service: &str) {
    let info = registration_info(service, "pub", 1, ZONE);
    node.request(client, ClientRequest::CheckLease(info, ["here"].into_iter().collect()));
    node.advance(Duration::ZERO);
}

#[test]
fn the_check_of_a_listed_lease_changes_nothing() {
    let mut node = TestSessionNode::new(2);
    let (client, service) = (node.open(0), node.service_at(1));
    node.publish(client, &service, 1, "here");
    let version = node.version(&service);

    check(&mut node, client, &service);
    node.advance(limits::RESEND_AFTER);

    assert_eq!(node.version(&service), version);
    let stats = node.stats();
    assert_eq!((stats.leases_republished, stats.requests_publish), (0, 1));
}

#[test]
fn a_lease_that_the_session_has_lost_is_published_again_and_counted() {
    let mut node = TestSessionNode::new(2);
    let (client, other) = (node.open(0), node.open(1));
    node.publish(client, "s", 1, "here");
    node.unpublish(other, "s", 1);
    assert!(node.stored("s").is_empty());

    check(&mut node, client, "s");

    assert_eq!(node.stored("s"), ["here"]);
    assert_eq!(node.stats().leases_republished, 1);
}

#[test]
fn a_lease_that_an_operator_has_dropped_stays_unlisted() {
    let mut node = TestSessionNode::new(2);
    let client = node.open_from(0, "10.1.1.1:7");
    node.publish(client, "s", 1, "here");
    let off = ClientSelector::by_connections(["10.1.1.1:7".parse().expect("an address")]);
    node.send_to_all(|| Event::AdminCommand(AdminCommand::DropRegistrations(off.clone())));

    check(&mut node, client, "s");

    assert!(node.stored("s").is_empty());
}
