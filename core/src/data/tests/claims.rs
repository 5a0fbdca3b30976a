//! Tests of several sessions claiming one registration id: all claims are kept, and one is listed.

use std::sync::Arc;

use rollcall_cluster::exchange::{Batch, BatchVerdict, Denial, Removal, ToData, ToSession, Token};
use rollcall_protocol::model::names::{ConnectId, NodeId, RegisterId};
use rollcall_protocol::model::publisher::{Precedence, Publisher};
use rollcall_protocol::model::version::DatumVersion;

use super::{TestShard, closed, connect_id, id, publisher, unregistered};
use crate::limits::LIST_PROTECTION_PERIOD;

/// A claim from a session on `node`, with the given client timestamp and connection stamp.
fn claim(node: u64, version: i64, timestamp: i64, stamp: u64, text: &str) -> Publisher {
    let mut publisher = publisher("a", version, 1, text);
    publisher.holder.node = NodeId(node);
    publisher.precedence = Precedence { version, timestamp, stamp };
    publisher
}

fn ended(publisher: &Publisher) -> Removal {
    Removal { holder: publisher.holder, precedence: publisher.precedence, ..closed(1, 1) }
}

fn unregistration_of(publisher: &Publisher) -> Removal {
    let mut removal = ended(publisher);
    removal.precedence.version += 1;
    removal.may_return = false;
    removal
}

/// The node whose claim is listed.
fn listed_node(shard: &TestShard) -> Option<u64> {
    let datum = shard.data.datum(&id("s"))?;
    let publisher = datum.find(&RegisterId::new("a"))?;
    Some(publisher.holder.node.0)
}

/// The tombstones given as reasons for refusals in this turn.
fn refused(shard: &mut TestShard) -> Vec<Precedence> {
    let sent = shard.turn();
    let done = sent.into_iter().filter_map(|(_, message)| match message {
        ToSession::Done { refused: Some(Denial::Removed(by)), .. } => Some(by),
        _ => None,
    });
    done.collect()
}

#[test]
fn the_highest_precedence_is_listed_in_any_arrival_order() {
    let claims = [(1, 1, 5, 9), (2, 2, 1, 1), (3, 1, 7, 7)];
    for order in [[0, 1, 2], [2, 1, 0], [1, 0, 2]] {
        let mut shard = TestShard::new();
        for (node, version, timestamp, stamp) in order.map(|index| claims[index]) {
            shard.put(claim(node, version, timestamp, stamp, "x"));
        }
        assert_eq!(listed_node(&shard), Some(2));
    }
}

#[test]
fn a_client_that_moves_is_safe_regardless_of_clocks() {
    for (timestamp, stamp) in [(1, 1), (1, 9), (9, 1), (9, 9), (5, 5)] {
        let mut shard = TestShard::new();
        let old = claim(1, 1, 5, 5, "x");
        shard.put(claim(1, 1, 5, 5, "x"));
        shard.turn();
        let version = shard.version();

        shard.put(claim(2, 1, timestamp, stamp, "x"));
        shard.remove("a", ended(&old));

        assert_eq!(listed_node(&shard), Some(2));
        assert_eq!(shard.version(), version, "nobody sees a difference");
        assert!(refused(&mut shard).is_empty());
    }
}

#[test]
fn the_next_claim_is_listed_in_the_same_change() {
    let mut shard = TestShard::new();
    let new = claim(2, 2, 9, 9, "two");
    shard.put(claim(1, 2, 5, 5, "two, too"));
    shard.put(claim(2, 2, 9, 9, "two"));
    shard.interest(super::SESSION, rollcall_protocol::model::version::DatumVersion::UNKNOWN);
    shard.turn();

    shard.remove("a", ended(&new));

    let sent = shard.turn();
    let changes = sent.iter().filter_map(|(_, message)| match message {
        ToSession::Notice { changes, .. } => Some(changes.len()),
        _ => None,
    });
    assert_eq!(changes.collect::<Vec<_>>(), [1]);
    assert_eq!(listed_node(&shard), Some(1));
}

#[test]
fn a_close_takes_out_only_what_its_session_claims() {
    let mut shard = TestShard::new();
    let old = claim(1, 1, 9, 9, "x");
    shard.put(claim(1, 1, 9, 9, "x"));
    shard.put(claim(2, 1, 1, 1, "x"));

    shard.remove("a", ended(&old));
    shard.remove("a", ended(&old));

    assert_eq!(listed_node(&shard), Some(2));
}

#[test]
fn an_unregistration_hides_a_half_open_connection_of_lower_version() {
    let mut shard = TestShard::new();
    shard.put(claim(1, 1, 5, 5, "x"));
    shard.put(claim(2, 1, 6, 6, "x"));

    shard.remove("a", unregistration_of(&claim(2, 1, 6, 6, "x")));

    assert_eq!(listed_node(&shard), None);
    shard.put(claim(1, 1, 9, 9, "x"));
    assert_eq!(listed_node(&shard), None);
    let by = claim(2, 2, 6, 6, "").precedence;
    assert_eq!(refused(&mut shard), [by]);
    shard.put(claim(1, 3, 9, 9, "x"));
    assert_eq!(listed_node(&shard), Some(1));
}

#[test]
fn a_late_claim_that_is_older_by_both_clocks_is_refused() {
    let mut shard = TestShard::new();
    let new = claim(1, 1, 9, 9, "x");
    shard.put(claim(1, 1, 9, 9, "x"));
    shard.remove("a", ended(&new));

    for (timestamp, stamp, is_listed) in [(5, 5, false), (5, 9, true), (9, 5, true), (5, 10, true)]
    {
        let late = claim(2, 1, timestamp, stamp, "x");
        shard.put(claim(2, 1, timestamp, stamp, "x"));
        assert_eq!(listed_node(&shard).is_some(), is_listed, "{timestamp} {stamp}");
        shard.remove("a", ended(&late));
    }
    assert_eq!(refused(&mut shard), [new.precedence]);
}

#[test]
fn a_claim_that_replaces_one_of_its_session_is_not_late() {
    let mut shard = TestShard::new();
    let other = claim(2, 1, 9, 9, "x");
    shard.put(claim(1, 1, 9, 8, "x"));
    shard.put(claim(2, 1, 9, 9, "x"));
    shard.remove("a", ended(&other));

    shard.put(claim(1, 1, 3, 3, "x"));

    assert_eq!(listed_node(&shard), Some(1));
    assert!(refused(&mut shard).is_empty());
}

#[test]
fn three_requests_with_one_version_and_time_all_apply() {
    let mut shard = TestShard::new();
    shard.put(publisher("a", 1, 1, "one"));
    shard.remove("a", unregistered(1, 1));

    shard.put(publisher("a", 1, 1, "two"));

    assert_eq!(shard.stored(), ["a"]);
    assert!(refused(&mut shard).is_empty());
}

#[test]
fn a_successor_is_there_in_the_same_change() {
    let mut shard = TestShard::new();
    shard.put(publisher("a", 1, 9, "x"));
    shard.turn();
    let version = shard.version();
    let removal = Removal { successor: Some(Arc::new(publisher("a", 1, 2, "x"))), ..closed(1, 9) };

    shard.remove("a", removal);

    assert_eq!(shard.stored(), ["a"]);
    assert_eq!(shard.version(), version);
}

#[test]
fn a_publisher_that_is_both_resynced_and_a_successor_has_one_claim() {
    let mut shard = TestShard::new();
    let mut successor = publisher("a", 1, 2, "x");
    successor.holder.incarnation += 1;
    shard.put(successor.clone());
    let removal = Removal { successor: Some(Arc::new(successor.clone())), ..closed(1, 9) };
    shard.remove("a", removal);

    shard.remove("a", ended(&successor));

    assert_eq!(shard.stored(), Vec::<String>::new());
}

#[test]
fn claims_that_were_never_listed_leave_nothing_behind() {
    let mut shard = TestShard::new();
    shard.remove("a", unregistered(5, 1));
    let late = claim(2, 1, 1, 1, "x");
    shard.put(claim(2, 1, 1, 1, "x"));
    assert!(shard.data.datum(&id("s")).is_some());

    shard.remove("a", ended(&late));

    assert!(shard.data.datum(&id("s")).is_none());
}

#[test]
fn a_shard_whose_versions_are_used_up_keeps_serving() {
    let mut shard = TestShard::above(DatumVersion::MAX);

    shard.put(publisher("p", 1, 1, "one"));
    shard.turn();
    shard.put(publisher("q", 1, 2, "two"));
    shard.turn();

    assert_eq!(shard.stored(), ["p", "q"]);
    assert_eq!(shard.version(), DatumVersion::MAX);
}

#[test]
fn a_held_instance_does_not_return_after_its_client_has_reconnected_and_deregistered() {
    let mut shard = TestShard::new();
    shard.data = shard.data.with_protection(LIST_PROTECTION_PERIOD);
    let [old, new] = [claim(1, 1, 10, 10, "old"), claim(2, 1, 20, 20, "new")].map(|mut it| {
        it.holder.connect_id = connect_id(ConnectId::FIRST_VIRTUAL_SLOT);
        it
    });
    shard.put(old.clone());
    shard.remove("a", ended(&old));
    assert_eq!(listed_node(&shard), Some(1), "it is held");

    shard.put(new.clone());
    shard.remove("a", Removal { may_return: false, ..ended(&new) });

    assert_eq!(listed_node(&shard), None);
}

#[test]
fn a_batch_gets_no_digest_if_another_node_claims_an_instance() {
    let grpc = |mut claim: Publisher| {
        let (slot, generation) = (ConnectId::FIRST_VIRTUAL_SLOT, ConnectId::GRPC_GENERATION_BIT);
        claim.holder.connect_id = ConnectId { generation, ..connect_id(slot) };
        claim
    };
    let checked = grpc(publisher("b", 1, 1, "checked"));
    let rival = grpc(claim(2, 1, 9, 9, "rival"));
    let unrelated = Publisher { register_id: RegisterId::new("c"), ..rival.clone() };
    let (own, token) = (grpc(claim(1, 1, 1, 1, "own")), Token(1));
    let digest = [&checked, &own].into_iter().collect();
    for (other, listed) in [(unrelated, Some(digest)), (rival, None)] {
        let mut shard = TestShard::new();
        shard.put(checked.clone());
        shard.put(own.clone());
        shard.put(other);
        shard.turn();

        let batch = Box::new(Batch {
            holder: own.holder,
            stored: Vec::new(),
            reserved: Vec::new(),
            dropped: Vec::new(),
            keeps_others: true,
        });
        shard.send(super::SESSION, ToData::Batch { data_info_id: id("s"), token, batch });

        let verdict = Box::new(BatchVerdict::Accepted { hidden: Vec::new(), listed });
        let done = ToSession::BatchDone { data_info_id: id("s"), token, verdict };
        assert_eq!(shard.turn(), [(super::SESSION, done)]);
    }
}
