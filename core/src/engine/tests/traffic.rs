//! Tests of what a registration sends between three nodes that each have a copy of every slot.

use rollcall_cluster::replication::ToReplica;
use rollcall_cluster::slots::SlotRow;
use rollcall_protocol::model::boxes::Boxes;

use super::trio::*;
use super::*;
use crate::session::request::{BatchInstance, BatchRequest};
use crate::session::response::ClientResponse;

/// The bytes per registration, if each is alone, and has its own service and connection.
fn bytes_each() -> usize {
    const COUNT: u64 = 900;
    let mut cluster = TestCluster::new((0..SLOTS).map(row).collect());
    for number in 0..COUNT {
        cluster.register(NODES[number as usize % 3], number, 1);
        cluster.run();
        cluster.replicated(number);
    }
    assert_eq!(cluster.accepted() as u64, COUNT);
    cluster.nodes.links.sent_bytes / cluster.accepted()
}

#[test]
fn a_registration_of_200_random_bytes_costs_at_most_700_bytes_between_nodes() {
    let bytes = bytes_each();

    assert!(bytes <= 700, "{bytes}");
}

#[test]
fn a_record_does_not_return_to_its_node_even_if_the_client_has_replaced_it() {
    for node in [FIRST_REPLICA, FOLLOWER] {
        let mut cluster = TestCluster::new(vec![row(0); SLOTS]);
        cluster.register(node, 7, 1);
        cluster.turn(node);
        cluster.register(node, 7, 2);
        cluster.register(node, 7, 3);
        cluster.turn(OWNER);
        cluster.run();

        assert_eq!(cluster.replicated(7).precedence.version, 3);
        assert_eq!(cluster.accepted(), 3);
        let retained =
            cluster.count_sent(|_, it| matches!(it, PeerPayload::RetainedEntries { .. }));
        let in_full = cluster.count_sent(|_, it| matches!(it, PeerPayload::ToReplica(_)));
        assert_eq!((retained, in_full), (2, 2), "one of each per turn");
    }
}

#[test]
fn a_batch_replicates_only_its_changed_instances() {
    let mut cluster = TestCluster::new(vec![row(0); 2]);
    let (connect_id, peer) = (CONNECTION, ([10, 0, 0, 1], 4_000).into());
    let opened = Event::Opened { connect_id, stamp: 9, peer, local: peer };
    cluster.nodes.engine(FOLLOWER).enqueue(opened);

    for (text_of_first, changed) in [("a", 100), ("b", 1), ("b", 0)] {
        let instances = Vec::from_iter((0..100).map(|number| BatchInstance {
            register_id: register_id(number),
            zone: "zone".into(),
            boxes: Boxes::from_text(if number == 0 { text_of_first } else { "same" }),
        }));
        let batch = Box::new(BatchRequest { instances, dropped: Vec::new() });
        let request = request_event(ClientRequest::Batch(registration(0), batch));
        cluster.nodes.engine(FOLLOWER).enqueue(request);
        cluster.run();

        let sent = std::mem::take(&mut cluster.nodes.links.sent);
        let requests = sent.iter().filter(|(_, it)| matches!(it, PeerPayload::ToData(_)));
        let entries = sent.iter().map(|(_, payload)| match payload {
            PeerPayload::ToReplica(ToReplica::Entries { entries, .. }) => entries.len(),
            _ => 0,
        });
        assert_eq!((requests.count(), entries.sum::<usize>()), (1, 2 * changed));
        assert!(matches!(cluster.nodes.responses.pop(), Some((_, ClientResponse::BatchStored))));
    }
}

#[test]
fn changes_from_several_nodes_in_one_turn_reach_all_copies() {
    let mut cluster = TestCluster::new(vec![row(0); 2]);
    for number in 0..30 {
        cluster.register(NODES[number as usize % 3], number, 1);
    }
    cluster.turn(FIRST_REPLICA);
    cluster.turn(FOLLOWER);
    cluster.run();

    (0..30).for_each(|number| assert_eq!(cluster.replicated(number).precedence.version, 1));
    let gaps = cluster.count_sent(|_, it| matches!(it, PeerPayload::ReplicaGap(_)));
    assert_eq!((cluster.accepted(), gaps), (30, 0));
}

#[test]
fn a_response_that_waits_for_no_replica_is_followed_by_the_whole_record() {
    let without_first = SlotRow { first_replica: None, ..row(0) };
    let mut cluster = TestCluster::new(vec![without_first; 2]);
    cluster.register(FOLLOWER, 7, 1);
    cluster.run();

    let in_full = cluster.count_sent(|_, it| matches!(it, PeerPayload::ToReplica(_)));
    assert_eq!((cluster.nodes.links.sent.len(), in_full), (3, 1));
}

#[test]
fn a_follower_acknowledges_changes_only_once_it_is_the_learner() {
    let mut cluster = TestCluster::new(vec![row(0); 2]);
    cluster.register(OWNER, 7, 1);
    cluster.run();
    assert_eq!(cluster.count_sent(|from, _| from == FOLLOWER), 0);

    let mut learning = row(0);
    learning.followers[0].is_learner = true;
    learning.followers[0].since = cluster.nodes.links.table_version.next();
    cluster.install(vec![learning; 2]);
    cluster.run();
    assert_eq!(cluster.in_sync_reports(), 2, "both slots");

    cluster.register(OWNER, 7, 2);
    cluster.run();
    assert_eq!(cluster.accepted(), 2);
}
