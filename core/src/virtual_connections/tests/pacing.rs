//! The pacing of long lists, as subscribers, queries and long polls see it.

use rollcall_protocol::model::names::RegisterId;

use super::*;

impl Node {
    /// Makes the list of the service `a` a long one with this host.
    fn deploy(&mut self, id: ConnectId, host: &str) {
        let instance =
            Instance::parse(&format!("{host}:1?k={}", "v".repeat(limits::PACED_LIST_BYTES_MIN)))
                .unwrap();
        self.table.set_instances(id, &grant(Permission::Publish, "a"), &[instance], "set");
    }

    fn with_subscriber() -> (Self, ConnectId) {
        let mut node = Self::new();
        let id = node.provider("x");
        node.table.subscribe(id, &read("a"), all(), "subscribe");
        node.run(100);
        (node, id)
    }
}

#[test]
fn the_first_change_is_pushed_at_once_and_the_next_ones_together() {
    let (mut node, id) = Node::with_subscriber();
    node.deploy(id, "x");
    assert_eq!(node.run(30), ["push [x]", "set Done"]);
    let encoded = node.engine.session().refresh_stats().bodies_encoded;

    for host in 0..10 {
        node.deploy(id, &host.to_string());
        assert_eq!(node.run(30), ["set Done"]);
    }

    assert_eq!(node.run(110), ["push [9]"]);
    assert_eq!(node.engine.session().refresh_stats().bodies_encoded, encoded + 1);
}

#[test]
fn a_query_is_not_paced_and_causes_no_push() {
    let (mut node, id) = Node::with_subscriber();
    node.deploy(id, "first");
    node.run(30);

    for host in ["p", "q", "r"] {
        node.deploy(id, host);
        assert_eq!(node.run(20), ["set Done"]);
        node.table.query(id, &read("a"), all(), "query");
        assert_eq!(node.run(60), [format!("query [{host}]")]);
    }

    assert_eq!(node.run(170), ["push [r]"]);
}

#[test]
fn new_subscribers_share_an_encoding_that_has_the_confirmed_writes_and_a_query_does_not_wait() {
    let (mut node, id) = Node::with_subscriber();
    node.deploy(id, "first");
    node.run(30);
    let encoded = node.engine.session().refresh_stats().bodies_encoded;
    let subscribe_after_change = |node: &mut Node, host: &str| {
        node.deploy(id, host);
        assert_eq!(node.run(20), ["set Done"]);
        let late = node.table.open_grpc(PEER, PEER);
        node.table.subscribe(late, &read("a"), all(), "late");
    };

    subscribe_after_change(&mut node, "p");
    assert_eq!(node.run(30), ["late [p]", "push [p]"]);
    for host in ["q", "r"] {
        subscribe_after_change(&mut node, host);
        assert!(node.run(10).is_empty());
    }
    assert_eq!(node.run(50), ["late [r]", "late [r]", "push [r]", "push [r]"]);
    assert_eq!(node.engine.session().refresh_stats().bodies_encoded, encoded + 2);

    node.deploy(id, "s");
    assert_eq!(node.run(20), ["set Done"]);
    node.table.query(id, &read("a"), all(), "query");
    assert_eq!(node.run(40), ["query [s]"]);
}

#[test]
fn a_long_poll_is_paced_and_a_plain_read_is_not() {
    let mut node = Node::new();
    let id = node.provider("x");
    let mut wait_after_change = |host, is_long_poll| {
        node.deploy(id, host);
        node.run(30);
        let (watch, name) =
            (node.table.open(ClientKind::Watch, PEER, PEER).unwrap(), RegisterId::new("w"));
        match is_long_poll {
            true => node.table.long_poll(watch, &read("a"), name, "watch"),
            false => node.table.watch(watch, &read("a"), name, "watch"),
        }
        let pushed =
            |step| Some((step * 10, node.run(10).into_iter().find(|it| it.starts_with("push"))?));
        let (ms, list) = (1..=50).find_map(pushed).unwrap();
        assert_eq!(list, format!("push [{host}]"));
        node.table.close(watch, SocketEndedBy::Peer);
        ms
    };

    assert!(wait_after_change("p", false) < 50);
    assert!(wait_after_change("q", true) < 50);
    assert!(wait_after_change("r", true) > 300);
    assert!(wait_after_change("s", false) < 50);
}
