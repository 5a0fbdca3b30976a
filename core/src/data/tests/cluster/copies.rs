//! When a replica lets its copy answer reads.

use super::*;
use crate::query::{Query, QueryResult};

fn add_follower(nodes: &mut TestDataNodes) {
    let follower = SlotFollower { node: C, since: TableVersion::default(), is_learner: false };
    nodes.commit(&[nodes.row.owner, C], |row| row.followers.push(follower));
}

/// The length of the list that `C` sends, if it sends one.
fn copy_of_follower(nodes: &mut TestDataNodes) -> Option<usize> {
    nodes.send(B, C, PeerPayload::CopyRequest(id("s")));
    match nodes.net.pop_back()?.2.content {
        PeerPayload::CopyResponse(list) => Some(list.publishers.len()),
        other => panic!("{other:?}"),
    }
}

fn lacks_slot(nodes: &TestDataNodes) -> bool {
    let Some(QueryResult::LackingSlots(Some(slots))) = nodes.data(C).answer(&Query::LackingSlots)
    else {
        panic!("the node has joined");
    };
    slots.contains(&nodes.slot())
}

#[test]
fn a_replica_answers_only_once_its_snapshot_has_arrived() {
    let mut nodes = TestDataNodes::new();
    nodes.put(C, A, "p", 1);
    nodes.deliver();
    add_follower(&mut nodes);
    assert!(lacks_slot(&nodes));
    assert_eq!(copy_of_follower(&mut nodes), None);

    nodes.deliver();

    assert!(!lacks_slot(&nodes));
    assert_eq!(copy_of_follower(&mut nodes), Some(1));
}

#[test]
fn a_replica_does_not_reveal_a_recovered_list_that_its_owner_may_withhold() {
    let mut nodes = killed();
    nodes.now.monotonic = nodes.now.monotonic + limits::PREVIOUS_REPLICA_TIMEOUT;
    add_follower(&mut nodes);
    nodes.deliver();
    assert_eq!(copy_of_follower(&mut nodes), None);

    nodes.now.monotonic = nodes.now.monotonic + limits::WITHHELD_AFTER_POWER_LOSS;

    assert_eq!(copy_of_follower(&mut nodes), Some(1));
}
