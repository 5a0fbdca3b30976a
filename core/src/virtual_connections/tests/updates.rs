//! Several connections of one node register one instance.

use super::*;

/// Long enough for an update on an older connection.
const WAIT_MS: u64 = limits::RESEND_AFTER.as_millis() as u64 + 50;

fn set_weight(node: &mut Node, connection: ConnectId, weight: f64) {
    let instances = [Instance { weight, ..instance("x") }];
    node.table.set_instances(connection, &grant(Permission::Publish, "a"), &instances, "set");
}

fn listed_weights(node: &Node) -> Vec<f64> {
    let datum = node.engine.data().datum(grant(Permission::Publish, "a").service()).unwrap();
    let texts = datum.publishers().iter().flat_map(|it| it.boxes.texts().flatten());
    texts.map(|text| Instance::parse(&text.to_string_lossy()).unwrap().weight).collect()
}

#[test]
fn the_last_confirmed_update_is_listed_whichever_connection_made_it() {
    let mut node = Node::new();
    let [first, second, third] = [(); 3].map(|()| node.provider("x"));

    for (connection, weight) in
        [(first, 2.0), (third, 3.0), (second, 4.0), (first, 2.0), (third, 5.0)]
    {
        set_weight(&mut node, connection, weight);

        assert_eq!(node.run(WAIT_MS), ["set Done"]);
        assert_eq!(listed_weights(&node), [weight]);
    }

    node.table.on_closed(third, SocketEndedBy::Peer);
    node.run(50);
    assert_eq!(listed_weights(&node), [2.0]);
}

#[test]
fn a_write_with_the_values_of_the_newer_connection_reaches_the_owner_too() {
    let mut node = Node::new();
    let (older, _newer) = (node.provider("x"), node.provider("x"));
    let written_ms = node.engine.now().wall_ms.cast_signed();

    set_weight(&mut node, older, 1.0);

    assert_eq!(node.run(WAIT_MS), ["set Done"]);
    let datum = node.engine.data().datum(grant(Permission::Publish, "a").service()).unwrap();
    assert_eq!(datum.publishers().iter().next().unwrap().precedence.timestamp, written_ms);
}

#[test]
fn a_batch_on_the_older_connection_is_listed() {
    let mut node = Node::new();
    let (older, _newer) = (node.provider("x"), node.provider("x"));
    let batch = ["x", "y"].map(|host| Instance { weight: 2.0, ..instance(host) });

    node.table.set_instances(older, &grant(Permission::Publish, "a"), &batch, "set");

    assert_eq!(node.run(2 * WAIT_MS), ["set Done"]);
    assert_eq!(listed_weights(&node), [2.0, 2.0]);
}

#[test]
fn a_late_request_on_a_connection_that_its_client_has_given_up_undoes_nothing() {
    for ended_by in [SocketEndedBy::Peer, SocketEndedBy::Operator] {
        let mut node = Node::new();
        let (older, _newer) = (node.provider("x"), node.provider("x"));

        set_weight(&mut node, older, 2.0);
        node.run(100);
        assert_eq!(listed_weights(&node), [1.0]);
        node.table.on_closed(older, ended_by);

        for _ in 0..2 * WAIT_MS / 10 {
            node.run(10);
            assert_eq!(listed_weights(&node), [1.0]);
        }
    }
}

#[test]
fn a_request_that_has_waited_for_a_stall_undoes_nothing_although_its_connection_is_open() {
    let mut node = Node::new();
    let older = node.provider("x");
    node.table.on_stall(Duration::from_secs(4));
    node.provider("x");

    set_weight(&mut node, older, 2.0);

    assert_eq!(node.run(WAIT_MS), ["set Done"]);
    assert_eq!(listed_weights(&node), [1.0]);
}

#[test]
fn an_update_on_the_newer_connection_outranks_one_that_still_waits() {
    let mut node = Node::new();
    let (older, newer) = (node.provider("x"), node.provider("x"));

    set_weight(&mut node, older, 2.0);
    node.run(100);
    set_weight(&mut node, newer, 3.0);

    assert_eq!(node.run(WAIT_MS), ["set Done", "set Done"]);
    assert_eq!(listed_weights(&node), [3.0]);
}
