//! Tests of the choice of a relay, and of the switch to it.

use std::collections::BTreeSet;

use super::*;

fn target(node: u64) -> DialTarget {
    DialTarget::Node { node: NodeId(node), incarnation: None }
}

#[test]
fn every_linked_node_gets_its_turn_as_a_relay_and_a_meta_node_is_always_asked() {
    run(|| async {
        let one = TestLinkNode::start(1);
        for node in 2..=7 {
            let peer = TestLinkNode::custom(node, LinkPurpose::RAFT, |identity| {
                identity.roles.meta = node >= 6;
            });
            one.connect_to(&peer);
            one.reaches(node).await;
        }

        let mut asked = BTreeSet::new();
        for _ in 0..200 {
            let mut relays = relay::candidates(&one.local, &target(2));
            relays.truncate(limits::LINK_RELAY_ATTEMPTS_MAX);
            assert!(relays[0].hello.identity.roles.meta);
            asked.extend(relays.iter().map(|link| link.hello.identity.node.0));
        }

        assert_eq!(asked, (3..=7).collect());
    });
}

#[test]
fn a_cut_moves_the_links_to_the_relay_that_was_found_and_both_ends_know_it() {
    run(|| async {
        let [one, other, idle, relay] = [1, 2, 3, 4].map(TestLinkNode::start);
        for (from, to) in [(&one, &other), (&one, &idle), (&one, &relay), (&relay, &other)] {
            from.connect_to(to);
            to.reaches(from.local.identity().node.0).await;
        }

        cut::on_path_cut(&one.local, &other.local.identity(), "n4".into());

        until(|| one.local.link_table().relay_to(&target(2)).as_deref() == Some("n4")).await;
        until(|| other.links.link_to(NodeId(1)).is_some_and(|it| !it.is_direct())).await;
        assert_eq!(one.local.link_table().counts().reconnects, 1);
    });
}

#[test]
fn only_a_closed_port_refuses_connections() {
    run(|| async {
        let (listening, silent) = (TestLinkNode::start(1), silent_address());
        let (_bound, closed) = refusing_address();

        assert!(refuses_connections(&closed.to_string()).await);
        assert!(!refuses_connections(&listening.address.to_string()).await);
        assert!(!refuses_connections(&silent.1.to_string()).await);
        assert!(!refuses_connections("no port").await);
    });
}
