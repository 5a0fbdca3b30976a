//! Well-formed peer messages with values that no correct node sends.

use rollcall_cluster::lease::SlotDates;
use rollcall_cluster::replication::{
    Position, ReplicatedClaim, ReplicatedRegistration, ReplicationEntry, ToReplica,
};
use rollcall_cluster::resync::VisibleList;
use rollcall_protocol::model::names::DataInfoId;

use super::*;

/// A service in a different slot from the service `s`.
fn in_other_slot(nodes: &TestDataNodes) -> DataInfoId {
    let table = nodes.table();
    let mut ids = (0..).map(|number| id(&format!("other {number}")));
    ids.find(|it| table.slot_of(it) != nodes.slot()).unwrap()
}

fn put(data_info_id: DataInfoId, publisher: Publisher) -> PeerPayload {
    PeerPayload::ToData(ToData::Put {
        data_info_id,
        publisher: Arc::new(publisher),
        token: Token(1),
    })
}

/// A snapshot of a slot, with an attempt that is newer than any other.
fn snapshot(entries: Vec<ReplicationEntry>) -> PeerPayload {
    PeerPayload::ToReplica(ToReplica::SnapshotPart {
        attempt: u64::MAX,
        number: 0,
        entries,
        through: Some(Position::default()),
        lease_dates: SlotDates::default(),
    })
}

fn step(data_info_id: DataInfoId, register_id: &str, claims: Vec<Publisher>) -> ReplicationEntry {
    let claims = claims.into_iter().map(|publisher| ReplicatedClaim {
        publisher: Arc::new(publisher),
        is_superseded: false,
        is_held: false,
    });
    ReplicationEntry {
        data_info_id,
        version: DatumVersion::new(8),
        registration: Some(ReplicatedRegistration {
            register_id: RegisterId::new(register_id),
            tombstone: None,
            claims: claims.collect(),
            lease: None,
        }),
    }
}

#[test]
fn a_service_from_another_slot_is_not_stored() {
    let mut nodes = TestDataNodes::new();
    let other = in_other_slot(&nodes);
    let publisher = published(C, "p", 1);
    let resync =
        Resync { claims: vec![(other.clone(), Arc::new(publisher.clone()))], ..Resync::default() };

    nodes.send(C, A, put(other.clone(), publisher.clone()));
    nodes.send(C, A, PeerPayload::Resync(resync));
    nodes.send(A, B, snapshot(vec![step(other.clone(), "p", vec![publisher])]));
    nodes.deliver();

    assert!(nodes.data(A).datum(&other).is_none());
    assert_eq!(nodes.data(A).state.stats.dropped_stale_message, 2);
    assert!(nodes.data(B).datum(&other).is_none());
}

#[test]
fn a_new_owner_adopts_no_list_from_another_slot() {
    let mut nodes = TestDataNodes::new();
    let other = in_other_slot(&nodes);
    nodes.a_is_down(&[B, C]);
    let lists = vec![VisibleList {
        data_info_id: other.clone(),
        version: DatumVersion::new(8),
        publishers: vec![Arc::new(published(C, "p", 1))],
    }];

    nodes.send(C, B, PeerPayload::Resync(Resync { visible: lists, ..Resync::default() }));
    nodes.resync(B, Vec::new());
    nodes.resync(C, Vec::new());
    nodes.deliver();

    assert!(nodes.data(B).datum(&other).is_none());
}

#[test]
fn a_publisher_filed_under_another_id_is_not_stored() {
    let mut nodes = TestDataNodes::new();
    nodes.put(C, A, "p", 1);
    nodes.deliver();
    let (own, other) = (published(C, "p", 1), published(C, "q", 2));
    let remove = ToData::Remove {
        data_info_id: id("s"),
        register_id: own.register_id,
        removal: Box::new(Removal {
            holder: own.holder,
            precedence: own.precedence,
            may_return: false,
            successor: Some(Arc::new(other.clone())),
        }),
        token: Token(2),
    };

    nodes.send(C, A, PeerPayload::ToData(remove));
    nodes.send(A, B, snapshot(vec![step(id("s"), "p", vec![other])]));
    nodes.deliver();

    assert_eq!(nodes.stored(A), ["p"]);
    assert_eq!(nodes.stored(B), ["p"]);
}

#[test]
fn a_publisher_larger_than_a_journal_record_is_not_stored() {
    let mut nodes = TestDataNodes::new();
    let text = "x".repeat(limits::JOURNAL_RECORD_BYTES_MAX);
    let publisher = Publisher { boxes: [&*text].into_iter().collect(), ..published(C, "p", 1) };

    nodes.send(C, A, put(id("s"), publisher));
    nodes.deliver();

    assert!(nodes.stored(A).is_empty());
}

#[test]
fn a_publisher_without_a_client_is_counted_until_it_is_replaced() {
    let mut nodes = TestDataNodes::new();
    let publisher = Publisher { holder: Holder::RESTORED, ..published(C, "p", 1) };

    nodes.send(C, A, put(id("s"), publisher));
    nodes.deliver();
    assert_eq!(nodes.data_mut(A).refresh_stats().publishers_awaiting, 1);

    nodes.put(C, A, "p", 2);
    nodes.deliver();
    assert_eq!(nodes.data_mut(A).refresh_stats().publishers_awaiting, 0);
    assert_eq!(nodes.stored(B), ["p"]);
}

#[test]
fn a_table_with_another_slot_count_is_ignored() {
    let mut nodes = TestDataNodes::new();
    let table = nodes.table();
    let (members, sessions) = (table.nodes().to_vec(), table.sessions().to_vec());
    let larger =
        SlotTable::new(table.version().next(), members, sessions, vec![SlotRow::owned_by(B); 128]);

    nodes.handle(A, Event::Table(Arc::new(larger)));
    nodes.put(C, A, "p", 1);
    nodes.deliver();

    assert_eq!(nodes.stored(A), ["p"]);
}
