//! Tests of links whose nodes get their cluster ids after the handshake.

use super::*;

/// Two nodes with presence links, of which the first dials the second.
async fn linked(first_id: Option<u64>) -> (TestLinkNode, TestLinkNode) {
    let start = |node, cluster_id| {
        TestLinkNode::custom(node, LinkPurpose::PRESENCE, |identity| {
            identity.cluster_id = cluster_id;
        })
    };
    let (one, other) = (start(1, first_id), start(2, None));
    one.connect_to(&other);
    other.reaches(1).await;
    until(|| one.links.link_to(NodeId(2)).is_some()).await;
    (one, other)
}

#[test]
fn a_link_carries_nothing_once_its_nodes_are_in_different_clusters() {
    run(|| async {
        let (one, other) = linked(Some(7)).await;

        other.local.set_cluster(8, 0);
        let there = one.links.request(NodeId(2), ECHO, b"there", SOON).await;
        let back = other.links.request(NodeId(1), ECHO, b"back", SOON).await;

        assert!(there.is_err() && back.is_err(), "{there:?} {back:?}");
        let address = other.address.to_string();
        until(|| one.links.foreign_cluster_at(&address) == Some(8)).await;
        assert!(one.links.all().is_empty() && other.links.all().is_empty());

        other.local.set_cluster(7, 0);
        one.reaches(2).await;
        assert_eq!(one.links.foreign_cluster_at(&address), None);
    });
}

#[test]
fn an_idle_link_closes_when_its_nodes_found_two_clusters() {
    run(|| async {
        let (one, other) = linked(None).await;

        one.local.set_cluster(7, 0);
        other.local.set_cluster(8, 0);
        let notice = one.links.notify(NodeId(2), ECHO, b"unverified");

        assert_eq!(notice, Err(SendError::NotConnected));
        until(|| one.links.all().is_empty() && other.links.all().is_empty()).await;
    });
}

#[test]
fn a_member_answers_a_joining_node_and_asks_it_only_once_it_has_joined() {
    run(|| async {
        let (member, joining) = linked(Some(7)).await;

        let answered = joining.links.request(NodeId(1), ECHO, b"in", SOON).await;
        let early = member.links.request(NodeId(2), ECHO, b"out", SOON).await;
        joining.local.set_cluster(7, 0);
        member.reaches(2).await;

        assert_eq!(answered.as_deref(), Ok(&b"in"[..]));
        assert_eq!(early, Err(SendError::NotConnected.into()));
        assert_eq!(member.links.protocol(NodeId(2)), Some(ProtocolRange::SUPPORTED.highest));
        assert_eq!(member.local.link_table().counts().reconnects, 0);
        assert_eq!(member.service.0.get(), 0, "a service saw a link notice");
    });
}

#[test]
fn raft_reaches_a_voter_that_has_no_cluster_id_yet() {
    run(|| async {
        let (leader, voter) = (TestLinkNode::start(1), TestLinkNode::start(2));
        leader.connect_to(&voter);
        leader.reaches(2).await;

        leader.local.set_cluster(7, 0);
        let reply = leader.links.request(NodeId(2), ECHO, b"log", SOON).await;

        assert_eq!(reply.as_deref(), Ok(&b"log"[..]));
    });
}

#[test]
fn another_name_or_generation_is_not_a_foreign_cluster_id() {
    run(|| async {
        let changes: [fn(&mut NodeIdentity); 2] = [
            |identity| (identity.cluster, identity.cluster_id) = ("test".into(), Some(8)),
            |identity| (identity.cluster_id, identity.generation) = (Some(7), 1),
        ];
        for change in changes {
            let one = TestLinkNode::start(1);
            one.local.set_cluster(7, 0);
            let other = TestLinkNode::custom(2, LinkPurpose::RAFT, change);

            one.connect_to(&other);
            until(|| one.local.link_table().counts().refused_by_peer["cluster"] >= 1).await;

            let address = other.address.to_string();
            assert_eq!(one.links.foreign_cluster_at(&address), None);
        }
    });
}
