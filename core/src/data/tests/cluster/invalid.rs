//! Well-formed peer messages with values that no correct node sends.

use super::*;
use crate::cluster::replication::{CopiedClaim, CopiedRegistration, Position, Step, ToReplica};
use crate::cluster::resync::Shown;
use crate::model::names::DataInfoId;

/// A service in a different slot from the service `s`.
fn in_other_slot(nodes: &Nodes) -> DataInfoId {
    let table = nodes.table();
    let mut ids = (0..).map(|number| id(&format!("other {number}")));
    ids.find(|it| table.slot_of(it) != nodes.slot()).unwrap()
}

fn put(data_info_id: DataInfoId, publisher: Publisher) -> Content {
    Content::ToData(ToData::Put {
        data_info_id,
        publisher: Arc::new(publisher),
        token: Token(1),
    })
}

/// A snapshot of a slot, with an attempt that is newer than any other.
fn copy(steps: Vec<Step>) -> Content {
    Content::ToReplica(ToReplica::Part {
        attempt: u64::MAX,
        number: 0,
        steps,
        through: Some(Position::default()),
    })
}

fn step(data_info_id: DataInfoId, register_id: &str, claims: Vec<Publisher>) -> Step {
    let claims = claims.into_iter().map(|publisher| CopiedClaim {
        publisher: Arc::new(publisher),
        is_forbidden: false,
        is_held: false,
    });
    Step {
        data_info_id,
        version: DatumVersion::new(8),
        registration: Some(CopiedRegistration {
            register_id: RegisterId::new(register_id),
            tombstone: None,
            claims: claims.collect(),
        }),
    }
}

#[test]
fn a_service_from_another_slot_is_not_stored() {
    let mut nodes = Nodes::new();
    let other = in_other_slot(&nodes);
    let publisher = published(C, "p", 1);
    let declare = Declare {
        claims: vec![(other.clone(), Arc::new(publisher.clone()))],
        ..Declare::default()
    };

    nodes.say(C, A, put(other.clone(), publisher.clone()));
    nodes.say(C, A, Content::Declare(declare));
    nodes.say(A, B, copy(vec![step(other.clone(), "p", vec![publisher])]));
    nodes.deliver();

    assert!(nodes.data(A).datum(&other).is_none());
    assert_eq!(nodes.data(A).state.stats.dropped_stale_message, 2);
    assert!(nodes.data(B).datum(&other).is_none());
}

#[test]
fn a_new_owner_adopts_no_list_from_another_slot() {
    let mut nodes = Nodes::new();
    let other = in_other_slot(&nodes);
    nodes.a_is_down(&[B, C]);
    let shown = vec![Shown {
        data_info_id: other.clone(),
        version: DatumVersion::new(8),
        publishers: vec![Arc::new(published(C, "p", 1))],
    }];

    nodes.say(
        C,
        B,
        Content::Declare(Declare {
            shown,
            ..Declare::default()
        }),
    );
    nodes.declare(B, Vec::new());
    nodes.declare(C, Vec::new());
    nodes.deliver();

    assert!(nodes.data(B).datum(&other).is_none());
}

#[test]
fn a_publisher_filed_under_another_id_is_not_stored() {
    let mut nodes = Nodes::new();
    nodes.put(C, A, "p", 1);
    nodes.deliver();
    let (own, other) = (published(C, "p", 1), published(C, "q", 2));
    let remove = ToData::Remove {
        data_info_id: id("s"),
        register_id: own.register_id,
        removal: Box::new(Removal {
            holder: own.holder,
            order: own.order,
            may_return: false,
            successor: Some(Arc::new(other.clone())),
        }),
        token: Token(2),
    };

    nodes.say(C, A, Content::ToData(remove));
    nodes.say(A, B, copy(vec![step(id("s"), "p", vec![other])]));
    nodes.deliver();

    assert_eq!(nodes.stored(A), ["p"]);
    assert_eq!(nodes.stored(B), ["p"]);
}

#[test]
fn a_publisher_larger_than_a_journal_record_is_not_stored() {
    let mut nodes = Nodes::new();
    let text = "x".repeat(limits::JOURNAL_RECORD_BYTES_MAX);
    let publisher = Publisher {
        boxes: [&*text].into_iter().collect(),
        ..published(C, "p", 1)
    };

    nodes.say(C, A, put(id("s"), publisher));
    nodes.deliver();

    assert!(nodes.stored(A).is_empty());
}

#[test]
fn a_publisher_without_a_client_is_counted_until_it_is_replaced() {
    let mut nodes = Nodes::new();
    let publisher = Publisher {
        holder: Holder::NOBODY,
        ..published(C, "p", 1)
    };

    nodes.say(C, A, put(id("s"), publisher));
    nodes.deliver();
    assert_eq!(nodes.data_mut(A).gauge().publishers_awaiting, 1);

    nodes.put(C, A, "p", 2);
    nodes.deliver();
    assert_eq!(nodes.data_mut(A).gauge().publishers_awaiting, 0);
    assert_eq!(nodes.stored(B), ["p"]);
}

#[test]
fn a_table_with_another_slot_count_is_ignored() {
    let mut nodes = Nodes::new();
    let table = nodes.table();
    let (members, sessions) = (table.nodes().to_vec(), table.sessions().to_vec());
    let larger = Table::new(
        table.epoch().next(),
        members,
        sessions,
        vec![Row::of(B); 128],
    );

    nodes.tell(A, Event::Table(Arc::new(larger)));
    nodes.put(C, A, "p", 1);
    nodes.deliver();

    assert_eq!(nodes.stored(A), ["p"]);
}
