//! Flow control between cores: credit, parked requests and full channels.

use rollcall_protocol::model::boxes::Boxes;
use rollcall_protocol::model::names::{ConnectId, CoreId, Scope};

use super::node::{TestSessionNode, ZONE, registration_info, service};
use crate::limits;
use crate::session::request::ClientRequest;
use crate::session::{ClosedBy, Event};

fn publisher(id: &str, index: u32) -> ClientRequest {
    ClientRequest::Publisher {
        info: registration_info(id, &format!("pub-{index}"), 1, ZONE),
        boxes: Some(Boxes::default()),
    }
}

/// Uses up all credit of core 0 at core 1.
fn exhaust(node: &mut TestSessionNode, client: ConnectId, id: &str) {
    node.channels_are_paused = true;
    for index in 0..limits::CREDITS_PER_CORE {
        assert!(node.engines[0].admit(client, &service(id)));
        node.request(client, publisher(id, index));
    }
}

#[test]
fn a_request_without_credit_waits_and_is_resumed_when_there_is_some() {
    let mut node = TestSessionNode::new(2);
    let remote = node.service_at(1);
    let (busy, waiting) = (node.open(0), node.open(0));
    exhaust(&mut node, busy, &remote);

    assert!(!node.engines[0].admit(waiting, &service(&remote)));
    assert_eq!(node.stats().queue_parked_requests, 1);
    node.channels_are_paused = false;
    node.run();

    assert_eq!(node.resumed, [waiting]);
    assert!(node.engines[0].admit(waiting, &service(&remote)));
    assert_eq!(node.responses.len(), limits::CREDITS_PER_CORE as usize);
}

#[test]
fn a_full_outbox_holds_up_only_the_requests_for_its_core() {
    let mut node = TestSessionNode::new(3);
    let (stalled, healthy) = (node.service_at(1), node.service_at(2));
    let (waiting, other) = (node.open(0), node.open(0));
    let outbox = |is_full| Event::OutboxFull { core: CoreId(1), is_full };
    node.send(0, outbox(true));
    node.run();

    assert!(!node.engines[0].admit(waiting, &service(&stalled)));
    assert!(node.engines[0].admit(other, &service(&healthy)));
    node.run();
    assert_eq!(node.resumed, []);
    node.send(0, outbox(false));
    node.run();

    assert_eq!(node.resumed, [waiting]);
    assert!(node.engines[0].admit(waiting, &service(&stalled)));
}

#[test]
fn long_registrations_take_credit_by_their_bytes() {
    let mut node = TestSessionNode::new(2);
    let remote = node.service_at(1);
    let client = node.open(0);
    node.channels_are_paused = true;
    let long = "x".repeat(4 << 20);

    let mut requests = 0;
    while node.engines[0].admit(client, &service(&remote)) {
        requests += 1;
        node.publish_without_turns(client, &remote, requests, &long);
    }

    assert_eq!(requests, 16);
    node.channels_are_paused = false;
    node.run();
    assert_eq!(node.responses.len(), 16);
    exhaust(&mut node, client, &remote);
    assert!(!node.engines[0].admit(client, &service(&remote)));
}

#[test]
fn a_stalled_core_does_not_delay_requests_to_other_cores() {
    let mut node = TestSessionNode::new(3);
    let (silent, other) = (node.service_at(1), node.service_at(2));
    let (busy, waiting, client) = (node.open(0), node.open(0), node.open(0));
    node.stalled_core = Some(CoreId(1));
    for index in 0..limits::CREDITS_PER_CORE {
        assert!(node.engines[0].admit(busy, &service(&silent)));
        node.request(busy, publisher(&silent, index));
    }
    assert!(!node.engines[0].admit(waiting, &service(&silent)));

    for version in 1..10 {
        assert!(node.engines[0].admit(client, &service(&other)));
        node.subscribe(client, &other, "sub");
        node.publish(client, &other, version, "here");
        node.settle();
    }

    assert_eq!(node.stored(&other), ["here"]);
    assert!(node.resumed.is_empty(), "who waits for the silent core waits on");
}

#[test]
fn connections_that_close_while_parked_are_forgotten() {
    let mut node = TestSessionNode::new(2);
    let remote = node.service_at(1);
    let busy = node.open(0);
    exhaust(&mut node, busy, &remote);

    for _ in 0..3 * limits::PARKED_CLOSED_MAX {
        let client = node.open(0);
        assert!(!node.engines[0].admit(client, &service(&remote)));
        node.close(client, ClosedBy::Client);
    }

    let parked = node.stats().queue_parked_requests as usize;
    assert!(parked <= limits::PARKED_CLOSED_MAX + 10, "{parked}");
}

#[test]
fn the_local_core_needs_no_credit() {
    let mut node = TestSessionNode::new(2);
    let (local, remote) = (node.service_at(0), node.service_at(1));
    let client = node.open(0);
    exhaust(&mut node, client, &remote);

    assert!(node.engines[0].admit(client, &service(&local)));
}

#[test]
fn closed_connections_do_not_use_up_resumptions() {
    let mut node = TestSessionNode::new(2);
    let remote = node.service_at(1);
    let busy = node.open(0);
    exhaust(&mut node, busy, &remote);
    let ended: Vec<_> = (0..limits::CREDITS_PER_CORE + 10).map(|_| node.open(0)).collect();
    for &client in &ended {
        assert!(!node.engines[0].admit(client, &service(&remote)));
    }
    let waiting = node.open(0);
    assert!(!node.engines[0].admit(waiting, &service(&remote)));
    for client in ended {
        node.close(client, ClosedBy::Client);
    }

    node.channels_are_paused = false;
    node.run();

    assert_eq!(node.resumed, [waiting]);
}

#[test]
fn requests_that_need_no_credit_after_all_leave_it_to_the_next() {
    let mut node = TestSessionNode::new(2);
    let remote = node.service_at(1);
    let busy = node.open(0);
    node.subscribe(busy, &remote, "first");
    exhaust(&mut node, busy, &remote);
    let waiting: Vec<_> = (0..3 * limits::CREDITS_PER_CORE).map(|_| node.open(0)).collect();
    for &client in &waiting {
        assert!(!node.engines[0].admit(client, &service(&remote)));
    }

    node.channels_are_paused = false;
    node.run();
    let mut served = 0;
    while !node.resumed.is_empty() {
        for client in std::mem::take(&mut node.resumed) {
            if node.engines[0].admit(client, &service(&remote)) {
                node.subscribe(client, &remote, "joins-what-is-watched");
                served += 1;
            }
        }
        node.run();
    }

    assert_eq!(served, waiting.len());
}

#[test]
fn watches_give_their_credit_back() {
    let mut node = TestSessionNode::new(2);
    let client = node.open(0);
    let remote = node.service_at(1);

    for round in 0..2 * limits::CREDITS_PER_CORE {
        assert!(node.engines[0].admit(client, &service(&remote)), "{round}");
        node.subscribe(client, &remote, "sub");
        node.unsubscribe(client, &remote, "sub");
        node.sent();
    }
}

#[test]
fn a_congested_core_gets_the_latest_body_afterwards() {
    let mut node = TestSessionNode::new(2);
    let remote = node.service_at(1);
    let client = node.open(0);
    node.subscribe(client, &remote, "sub");
    node.settle();
    let congested = |is_full| Event::Congested { core: CoreId(0), is_full };
    node.send(1, congested(true));
    node.publish(client, &remote, 1, "one");
    node.publish(client, &remote, 2, "two");
    assert!(node.sent().is_empty());

    node.send(1, congested(false));
    node.run();

    let pushes = node.delivered();
    assert_eq!(pushes.len(), 1);
    assert_eq!(pushes[0].texts(), ["two"]);
}

#[test]
fn a_core_that_unwatched_while_congested_gets_nothing() {
    let mut node = TestSessionNode::new(2);
    let remote = node.service_at(1);
    let client = node.open(0);
    node.subscribe(client, &remote, "sub");
    node.settle();
    let congested = |is_full| Event::Congested { core: CoreId(0), is_full };
    node.send(1, congested(true));
    node.publish(client, &remote, 1, "one");
    node.unsubscribe(client, &remote, "sub");
    node.bodies_sent = 0;

    node.send(1, congested(false));
    node.run();

    assert_eq!(node.bodies_sent, 0);
}

#[test]
fn a_registration_and_the_close_after_it_arrive_in_their_order() {
    let mut node = TestSessionNode::new(2);
    let remote = node.service_at(1);
    let client = node.open(0);
    node.channels_are_paused = true;
    node.publish(client, &remote, 1, "here");
    node.close(client, ClosedBy::Client);

    node.channels_are_paused = false;
    node.run();

    assert!(node.stored(&remote).is_empty());
    assert_eq!(node.stats().publishers, 0);
}

#[test]
fn scopes_that_see_the_same_share_one_watch() {
    let mut node = TestSessionNode::new(2);
    let remote = node.service_at(1);
    let client = node.open(0);

    node.subscribe_in(Scope::DataCenter, ZONE, client, &remote, "a");
    node.subscribe_in(Scope::Global, "elsewhere", client, &remote, "b");
    node.settle();
    node.bodies_sent = 0;
    node.publish(client, &remote, 1, "here");

    assert_eq!(node.bodies_sent, 1);
    assert_eq!(node.delivered().len(), 2);
}
