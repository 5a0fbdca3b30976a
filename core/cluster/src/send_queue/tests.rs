//! Tests of merging and of the limits, on a link that takes nothing until the end of each test.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::*;
use crate::exchange::{Batch, DatumChange, ToData, ToSession, Token};
use crate::lease::{LeaseAction, LeaseCall, LeaseDate, SentCall, SlotDates, Standing};
use crate::replication::{
    Position, ReplicatedClaim, ReplicatedRegistration, ReplicationEntry, ToReplica,
};
use crate::resync::Resync;
use crate::slots::{Epoch, Slot, TableVersion};
use rollcall_protocol::model::caller::{Caller, Protocol};
use rollcall_protocol::model::lifetime::Registered;
use rollcall_protocol::model::names::{DataInfoId, Incarnation, RegisterId};
use rollcall_protocol::model::publisher::{Holder, Precedence, Publisher};
use rollcall_protocol::model::version::DatumVersion;

const START: Instant = Instant(1_000_000_000);
const TEXT_BYTES: usize = 1_000;

fn service(name: &str) -> DataInfoId {
    DataInfoId::new(name, "", "")
}

fn publisher(id: &str, version: i64) -> Arc<Publisher> {
    Arc::new(Publisher {
        register_id: RegisterId::new(id),
        holder: Holder::RESTORED,
        precedence: Precedence { version, timestamp: 1, stamp: 1 },
        address: SocketAddr::from(([10, 0, 0, 1], 12_200)).into(),
        registered: Registered(1),
        zone: "zone".into(),
        app: "app".into(),
        boxes: [&*"x".repeat(TEXT_BYTES)].into_iter().collect(),
    })
}

fn changed(id: &str, version: i64) -> DatumChange {
    DatumChange::Put(publisher(id, version))
}

fn removed(id: &str) -> DatumChange {
    DatumChange::Removed(RegisterId::new(id))
}

fn notice(name: &str, from: u64, to: u64, changes: &[DatumChange]) -> PeerPayload {
    PeerPayload::ToSession(ToSession::Notice {
        data_info_id: service(name),
        from: DatumVersion::new(from),
        to: DatumVersion::new(to),
        changes: changes.into(),
    })
}

fn snapshot(name: &str, version: u64, publishers: &[Arc<Publisher>]) -> PeerPayload {
    PeerPayload::ToSession(ToSession::Snapshot {
        data_info_id: service(name),
        version: DatumVersion::new(version),
        publishers: publishers.to_vec(),
    })
}

fn put(version: i64) -> PeerPayload {
    PeerPayload::ToData(ToData::Put {
        data_info_id: service("s"),
        token: Token(version.cast_unsigned()),
        publisher: publisher("p", version),
    })
}

/// Entries that end at a position, which is also the version of their service.
fn entries(after: u64, to: u64, publishers: &[Arc<Publisher>]) -> PeerPayload {
    let entries = publishers.iter().map(|publisher| ReplicationEntry {
        data_info_id: service("s"),
        version: DatumVersion::new(to),
        registration: Some(ReplicatedRegistration {
            register_id: publisher.register_id.clone(),
            tombstone: None,
            claims: vec![ReplicatedClaim {
                publisher: Arc::clone(publisher),
                is_superseded: false,
                is_held: false,
            }]
            .into(),
            lease: None,
        }),
    });
    PeerPayload::ToReplica(ToReplica::Entries {
        attempt: 1,
        after: Position(after),
        to: Position(to),
        entries: entries.collect(),
        lease_dates: SlotDates::default(),
    })
}

fn message(epoch: u64, content: PeerPayload) -> Box<PeerMessage> {
    Box::new(PeerMessage {
        incarnation: Incarnation(1),
        table_version: TableVersion::default(),
        epoch: Epoch(epoch),
        slot: Slot(0),
        content,
    })
}

/// Queues the payloads a millisecond apart.
fn queue_of(payloads: impl IntoIterator<Item = PeerPayload>) -> SendQueue {
    let mut queue = SendQueue::default();
    for (millis, content) in (0..).zip(payloads) {
        queue.push(START + Duration::from_millis(millis), message(1, content));
    }
    queue
}

fn drain(mut queue: SendQueue) -> Vec<PeerPayload> {
    std::iter::from_fn(|| queue.pop()).map(|it| it.content).collect()
}

/// What a link sends that has fallen behind these payloads.
fn merged(payloads: impl IntoIterator<Item = PeerPayload>) -> Vec<PeerPayload> {
    let mut queue = queue_of(payloads);
    let backlog = queue.check(START + limits::PEER_OUTBOX_MERGE_AFTER, 0);
    let bytes = backlog.expect("it is within the limits").bytes;
    let sent = drain(queue);
    let sizes = sent.iter().map(|it| Size::of_message(&message(1, it.clone())).bytes);
    assert_eq!(bytes, sizes.sum::<usize>(), "the backlog is what the link then sends");
    sent
}

#[test]
fn a_link_that_keeps_up_merges_nothing() {
    let payloads = [put(1), put(2), notice("s", 7, 8, &[]), notice("s", 8, 9, &[])];

    assert_eq!(drain(queue_of(payloads.clone())), payloads);
}

#[test]
fn only_the_newest_version_of_a_list_waits_and_it_keeps_its_place() {
    let other = notice("other", 7, 8, &[removed("r")]);
    let first = notice("s", 7, 8, &[changed("gone", 1), changed("q", 1)]);
    let later =
        (8..1_000).map(|at| notice("s", at, at + 1, &[removed("gone"), changed("p", at as i64)]));

    let sent = merged([first, other.clone()].into_iter().chain(later));

    let mut changes = [removed("gone"), changed("p", 999), changed("q", 1)];
    changes.sort_by_key(|it| match it {
        DatumChange::Put(publisher) => publisher.register_id.clone(),
        DatumChange::Removed(id) => id.clone(),
    });
    assert_eq!(sent, [notice("s", 7, 1_000, &changes), other]);
}

#[test]
fn a_snapshot_replaces_earlier_messages_and_absorbs_later_changes() {
    let list = snapshot("s", 9, &[publisher("p", 1), publisher("q", 1)]);
    let overlapping = notice("s", 8, 10, &[removed("q"), changed("p", 2)]);

    let sent = merged([notice("s", 7, 8, &[]), list.clone(), list, overlapping]);

    assert_eq!(sent, [snapshot("s", 10, &[publisher("p", 2)])]);
}

#[test]
fn nothing_is_merged_across_a_gap_or_an_epoch() {
    let with_gaps =
        [notice("s", 7, 8, &[]), notice("s", 9, 10, &[]), entries(0, 1, &[]), entries(2, 3, &[])];
    assert_eq!(merged(with_gaps.clone()), with_gaps);

    let mut queue = queue_of([notice("s", 7, 8, &[])]);
    queue.push(START + Duration::from_secs(1), message(2, notice("s", 8, 9, &[])));
    assert_eq!(drain(queue).len(), 2);
}

#[test]
fn a_replica_gets_the_last_state_of_each_registration_and_an_owner_the_last_position() {
    let ack = |position| PeerPayload::ReplicaAck { attempt: 1, position: Position(position) };
    let [old, new, other] = [publisher("p", 1), publisher("p", 2), publisher("q", 1)];

    let sent = merged([
        entries(6, 7, &[old, Arc::clone(&other)]),
        ack(1),
        entries(7, 8, &[Arc::clone(&new)]),
        ack(2),
    ]);

    assert_eq!(sent, [entries(6, 8, &[new, other]), ack(2)]);
}

#[test]
fn a_registration_replaces_its_predecessor_unless_a_resync_is_between_them() {
    let resync = || PeerPayload::Resync(Resync::default());

    let sent = merged([put(1), put(2), resync(), put(3), resync(), put(4), put(4)]);

    assert_eq!(sent, [put(2), resync(), put(4)]);
}

#[test]
fn no_registration_moves_before_a_batch_of_its_service() {
    let batch = Box::new(Batch {
        holder: Holder::RESTORED,
        stored: vec![publisher("p", 2)],
        reserved: Vec::new(),
        dropped: Vec::new(),
        keeps_others: false,
    });
    let of = |name| {
        let (data_info_id, batch) = (service(name), batch.clone());
        PeerPayload::ToData(ToData::Batch { data_info_id, token: Token(2), batch })
    };

    assert_eq!(merged([put(1), of("s"), put(3), put(4)]), [put(1), of("s"), put(4)]);
    assert_eq!(merged([put(1), of("other"), put(3)]), [put(3), of("other")]);
}

#[test]
fn a_repeated_request_waits_once_unless_it_was_cancelled() {
    let data_info_id = service("s");
    let cancel = PeerPayload::ToData(ToData::NoInterest { data_info_id: data_info_id.clone() });
    let ask = PeerPayload::ToData(ToData::Interest { data_info_id, have: DatumVersion::UNKNOWN });

    let sent = merged([&ask, &ask, &cancel, &ask, &ask].map(Clone::clone));

    assert_eq!(sent, [ask.clone(), cancel, ask]);
}

#[test]
fn a_message_that_the_link_has_taken_is_not_merged_into_and_counts_until_it_is_written() {
    let (mut queue, now) =
        (queue_of([put(1), notice("s", 7, 8, &[])]), START + Duration::from_secs(1));
    queue.push(now, message(1, put(2)));

    assert_eq!(queue.pop().map(|it| it.content), Some(put(2)));
    queue.push(now, message(1, put(3)));

    assert_eq!(queue.check(now, 0).map(|it| it.since), Ok(Some(START)));
    assert!(queue.pop().is_some() && queue.pop().is_some());
    queue.on_written();
    assert_eq!(queue.check(now, 0), Ok(Backlog::default()));
}

#[test]
fn a_large_state_on_a_slow_link_exceeds_no_limit() {
    let list = vec![publisher("p", 1); limits::PEER_OUTBOX_OBSOLETE_BYTES_MAX / TEXT_BYTES];
    let mut queue = queue_of(["a", "b", "c"].map(|name| snapshot(name, 7, &list)));

    for seconds in 1..1_000 {
        let backlog = queue.check(START + Duration::from_secs(seconds), seconds * 2_000);
        assert!(backlog.is_ok_and(|it| it.bytes > 3 * limits::PEER_OUTBOX_OBSOLETE_BYTES_MAX));
    }
}

#[test]
fn obsolete_data_is_bounded() {
    let (mut queue, now) = (queue_of([notice("s", 6, 7, &[])]), START + Duration::from_secs(1));
    let id_bytes = 64 << 10;

    let overload =
        (7..(limits::PEER_OUTBOX_OBSOLETE_BYTES_MAX / id_bytes) as u64 + 8).find_map(|at| {
            let id = format!("{at}{}", "x".repeat(id_bytes));
            queue.push(now, message(1, notice("s", at, at + 1, &[removed(&id)])));
            queue.check(now, 0).err()
        });

    assert_eq!(overload, Some(Overload::Bytes));
}

#[test]
fn an_old_message_closes_a_link_that_sends_only_heartbeats() {
    let mut queue = queue_of([put(1)]);
    let limit = START + limits::PEER_OUTBOX_AGE_MAX;

    assert!(queue.check(limit - Duration::from_millis(1), 580).is_ok());
    assert_eq!(queue.check(limit, 600), Err(Overload::Age));
}

#[test]
fn a_message_is_a_backlog_until_it_is_written() {
    let mut queue = SendQueue::default();

    queue.push(START, message(1, put(1)));
    assert!(queue.has_backlog());
    assert!(queue.pop().is_some() && queue.has_backlog());
    queue.on_written();
    assert!(!queue.has_backlog());
}

#[test]
fn merged_entries_have_the_latest_dates_of_leases() {
    let dated = |after, to, (latest, ended)| {
        let mut payload = entries(after, to, &[]);
        if let PeerPayload::ToReplica(ToReplica::Entries { lease_dates, .. }) = &mut payload {
            let (latest, ended) = (LeaseDate(latest), LeaseDate(ended));
            *lease_dates = SlotDates { latest, ended, ended_age_s: 0 };
        }
        payload
    };

    let sent = merged([dated(1, 2, (5, 3)), dated(2, 3, (7, 6)), dated(3, 4, (0, 0))]);

    assert_eq!(sent, [dated(1, 4, (7, 6))]);
}

#[test]
fn the_calls_about_a_lease_are_not_merged() {
    let call = Arc::new(LeaseCall {
        id: RegisterId::new("p"),
        unscoped_id: None,
        service: service("s"),
        caller: Caller::anonymous(SocketAddr::from(([10, 0, 0, 1], 12_200)), Protocol::V1),
        action: LeaseAction::End,
    });
    let calls = [1, 2].map(|number| {
        PeerPayload::ToData(ToData::Lease {
            token: Token(number),
            sent: SentCall {
                call: Arc::clone(&call),
                standing: Standing::Waiting { ticket: LeaseDate(number) },
            },
        })
    });

    assert_eq!(merged(calls.clone()), calls);
}
