//! What closing a connection removes, depending on the cause.

use std::time::Duration;

use rollcall_cluster::history::Cause;

use super::node::{TestSessionNode, ZONE, registration_info};
use crate::limits;
use crate::session::request::ClientRequest;
use crate::session::{ClosedBy, Event};

#[test]
fn a_client_close_removes_its_publishers_at_once() {
    for ended_by in [ClosedBy::Client, ClosedBy::IdleTimeout] {
        let mut node = TestSessionNode::new(2);
        let client = node.open(0);
        for core in 0..2 {
            let service = node.service_at(core);
            node.publish(client, &service, 1, "here");
        }

        node.close(client, ended_by);

        for core in 0..2 {
            assert!(node.stored(&node.service_at(core)).is_empty());
        }
        assert_eq!(node.stats().publishers, 0);
    }
}

#[test]
fn a_server_close_keeps_the_publishers_for_a_grace_period() {
    let mut node = TestSessionNode::new(1);
    let (client, watcher) = (node.open(0), node.open(0));
    node.publish(client, "s", 1, "here");
    node.subscribe(watcher, "s", "sub");
    node.settle();

    node.close(client, ClosedBy::Server);
    node.advance(limits::GRACE - Duration::from_millis(1));
    assert_eq!(node.stored("s"), ["here"]);
    assert_eq!(node.stats().publishers_in_grace, 1);
    node.advance(Duration::from_millis(1));

    assert!(node.stored("s").is_empty());
    assert!(node.delivered()[0].zones.is_empty());
    assert_eq!(node.stats().publishers_in_grace, 0);
}

#[test]
fn a_client_that_comes_back_within_the_grace_takes_over() {
    let mut node = TestSessionNode::new(2);
    let old = node.open(0);
    node.publish(old, "s", 1, "here");
    let version = node.version("s");
    node.close(old, ClosedBy::Server);

    let new = node.open(1);
    node.publish(new, "s", 1, "here");
    node.advance(limits::GRACE * 2);

    assert_eq!(node.stored("s"), ["here"]);
    assert_eq!(node.version("s"), version);
}

#[test]
fn a_claim_in_its_grace_period_can_become_active_again() {
    let mut node = TestSessionNode::new(1);
    let old = node.open(0);
    node.publish(old, "s", 1, "old");
    let new = node.open(0);
    node.publish(new, "s", 1, "new");
    node.close(old, ClosedBy::Server);

    node.close(new, ClosedBy::Client);

    assert_eq!(node.stored("s"), ["old"]);
    node.advance(limits::GRACE);
    assert!(node.stored("s").is_empty());
}

#[test]
fn withdrawing_keeps_the_claims_of_other_connections() {
    let mut node = TestSessionNode::new(2);
    let (one, other) = (node.open(0), node.open(1));
    for (client, text) in [(one, "of one"), (other, "of the other")] {
        node.publish(client, "s", 1, text);
    }
    assert_eq!(node.stored("s"), ["of the other"]);

    for (client, left) in [(other, &["of one"][..]), (one, &[])] {
        node.request(
            client,
            ClientRequest::Withdraw(registration_info("s", "pub", 1, ZONE), Cause::Moved),
        );
        node.advance(Duration::ZERO);

        assert_eq!(node.stored("s"), left);
    }
    assert_eq!(node.stats().publishers, 0);
}

#[test]
fn nothing_is_removed_while_draining() {
    let mut node = TestSessionNode::new(2);
    let clients: Vec<_> = (0..10).map(|index| node.open(index % 2)).collect();
    for (index, &client) in clients.iter().enumerate() {
        node.publish_as(&format!("pub-{index}"), "z", client, "s", 1, "here");
    }
    let watcher = node.open(0);
    node.subscribe(watcher, "s", "sub");
    node.settle();
    node.close(clients[0], ClosedBy::Server);
    let version = node.version("s");

    node.send_to_all(|| Event::Draining);
    for &client in &clients[1..] {
        node.close(client, ClosedBy::Client);
    }
    node.advance(limits::GRACE * 2);

    assert_eq!(node.version("s"), version);
    assert!(node.sent().is_empty());
}

#[test]
fn a_close_does_not_affect_the_next_connection_in_the_slot() {
    let mut node = TestSessionNode::new(1);
    let old = node.open(0);
    node.publish(old, "s", 1, "old");
    node.close(old, ClosedBy::Client);
    let new = node.reopen(old);
    node.publish(new, "s", 1, "new");

    node.close(old, ClosedBy::Client);

    assert_eq!(node.stored("s"), ["new"]);
}

#[test]
fn messages_for_a_connection_that_is_gone_do_nothing() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    node.subscribe(client, "s", "sub");
    let push = node.sent();
    node.close(client, ClosedBy::Client);

    node.acknowledge(&push[0]);
    node.send(0, Event::Writable(client));
    node.unpublish(client, "s", 2);
    node.subscribe(client, "s", "sub");

    assert!(node.sent().is_empty());
    assert_eq!(node.stats().pushes_lost, 1);
    assert_eq!(node.stats().pushes_in_flight, 0);
}

#[test]
fn a_closed_subscriber_leaves_no_state() {
    let mut node = TestSessionNode::new(2);
    for index in 0..50_u16 {
        let client = node.open(index % 2);
        node.subscribe(client, "s", "sub");
        node.close(client, ClosedBy::Client);
    }
    node.advance(limits::IDLE_INTEREST_TTL);

    let stats = node.stats();
    assert_eq!((stats.subscribers, stats.pushes_in_flight), (0, 0));
    assert_eq!(stats.datums, 0);
}
