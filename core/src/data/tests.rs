//! Tests of a data shard: feed it session requests at a simulated time, and check its output.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::exchange::{DatumChange, Removal, ToData, ToSession, Token};
use rollcall_cluster::lease::{
    LeaseAction, LeaseCall, LeaseDate, LeaseTerms, LeaseTimers, SentCall, Standing,
};
use rollcall_protocol::machine::{Instant, Machine, Now};
use rollcall_protocol::model::caller::{Caller, Protocol};
use rollcall_protocol::model::lifetime::Registered;
use rollcall_protocol::model::names::{
    ConnectId, CoreId, DataInfoId, NodeCore, NodeId, RegisterId,
};
use rollcall_protocol::model::publisher::{Holder, Precedence, Publisher};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::sofa::Boxes;
use rollcall_protocol::support::tables::Seed;

use super::journal::Journal;
use super::{Data, Effect, Event};
use crate::limits;

const SESSION: NodeCore = NodeCore { node: NodeId(1), core: CoreId(0) };
const OTHER: NodeCore = NodeCore { node: NodeId(2), core: CoreId(0) };

mod claims;
mod cluster;
mod disk_failure;
mod journal;
mod leases;
mod lifetimes;
mod memory;
mod persistent;
mod protection;
mod restart;
mod seal;
mod totals;

struct TestShard {
    data: Data,
    now: Now,
    out: Vec<(NodeCore, ToSession)>,
}

impl TestShard {
    fn new() -> Self {
        Self::above(DatumVersion::UNKNOWN)
    }

    fn above(floor: DatumVersion) -> Self {
        Self {
            data: Data::new(Seed(1), floor, Journal::off()),
            now: Now { monotonic: Instant(1), wall_ms: 1_800_000_000_000 },
            out: Vec::new(),
        }
    }

    fn send(&mut self, session: NodeCore, message: ToData) {
        let mut out = Vec::new();
        let event = Event::FromSession { session, message };
        self.data.handle(self.now, event, &mut out);
        self.collect(out);
    }

    /// Ends the turn, and returns the messages sent in it.
    fn turn(&mut self) -> Vec<(NodeCore, ToSession)> {
        let mut out = Vec::new();
        self.data.handle_timeout(self.now, &mut out);
        self.collect(out);
        std::mem::take(&mut self.out)
    }

    fn collect(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            let Effect::ToSession { session, message } = effect else {
                panic!("without a journal there is nothing else to do: {effect:?}");
            };
            self.out.push((session, message));
        }
    }

    fn put(&mut self, publisher: Publisher) {
        self.put_to("s", publisher);
    }

    fn put_to(&mut self, service: &str, publisher: Publisher) {
        let put = ToData::Put {
            data_info_id: id(service),
            publisher: Arc::new(publisher),
            token: Token(1),
        };
        self.send(SESSION, put);
    }

    fn remove(&mut self, register_id: &str, removal: Removal) {
        let remove = ToData::Remove {
            data_info_id: id("s"),
            register_id: RegisterId::new(register_id),
            removal: Box::new(removal),
            token: Token(2),
        };
        self.send(SESSION, remove);
    }

    fn interest(&mut self, session: NodeCore, have: DatumVersion) {
        let data_info_id = id("s");
        self.send(session, ToData::Interest { data_info_id, have });
    }

    fn no_interest(&mut self, session: NodeCore) {
        let data_info_id = id("s");
        self.send(session, ToData::NoInterest { data_info_id });
    }

    fn version(&self) -> DatumVersion {
        self.data.datum(&id("s")).map_or(DatumVersion::UNKNOWN, super::Datum::version)
    }

    fn stored(&self) -> Vec<String> {
        let datum = self.data.datum(&id("s"));
        let publishers = datum.into_iter().flat_map(|datum| datum.publishers().iter());
        publishers.map(|publisher| publisher.register_id.to_string()).collect()
    }

    fn advance(&mut self, time: Duration) {
        self.now.monotonic = self.now.monotonic + time;
    }
}

fn id(name: &str) -> DataInfoId {
    DataInfoId::new(name, "", "")
}

fn connect_id(slot: u32) -> ConnectId {
    ConnectId { core: CoreId(0), slot, generation: 0 }
}

fn holder(slot: u32) -> Holder {
    Holder { node: NodeId(1), incarnation: 7, connect_id: connect_id(slot) }
}

fn order(version: i64, slot: u32) -> Precedence {
    Precedence { version, stamp: u64::from(slot), timestamp: 0 }
}

/// A publisher on the connection in `slot`, whose stamp is the same number.
fn publisher(register_id: &str, version: i64, slot: u32, text: &str) -> Publisher {
    Publisher {
        register_id: RegisterId::new(register_id),
        holder: holder(slot),
        precedence: order(version, slot),
        zone: "z".into(),
        app: "app".into(),
        address: SocketAddr::from(([10, 0, 0, 1], 4000)).into(),
        registered: Registered(0),
        boxes: Boxes::from_iter([text]),
    }
}

/// Registers a provider of the service `s`, with a ticket that is never stale.
fn put_lease(ttl: Duration) -> ToData {
    let timers = LeaseTimers { unhealthy_after: None, removed_after: ttl, interval_ms: 1_000 };
    let terms =
        LeaseTerms { boxes: Boxes::from_text("here"), zone: "z".into(), timers, is_healthy: true };
    let call = Arc::new(LeaseCall {
        id: RegisterId::new("p"),
        unscoped_id: None,
        service: id("s"),
        caller: Caller::anonymous(SocketAddr::from(([10, 0, 0, 1], 4000)), Protocol::V1),
        action: LeaseAction::Put(terms),
    });
    let standing = Standing::Waiting { ticket: LeaseDate(u64::MAX) };
    ToData::Lease { token: Token(1), sent: SentCall { call, standing } }
}

fn closed(version: i64, slot: u32) -> Removal {
    Removal {
        holder: holder(slot),
        precedence: order(version, slot),
        may_return: true,
        successor: None,
    }
}

fn unregistered(version: i64, slot: u32) -> Removal {
    Removal { may_return: false, ..closed(version, slot) }
}

#[test]
fn every_change_is_confirmed_and_sent_once_to_each_interested_session() {
    let mut shard = TestShard::new();
    for session in [SESSION, OTHER, SESSION] {
        shard.interest(session, DatumVersion::UNKNOWN);
    }
    shard.turn();

    for index in 0..400 {
        shard.put(publisher(&format!("pub-{index:03}"), 1, 1, "here"));
    }
    let sent = shard.turn();

    let done = sent.iter().filter(|(_, message)| {
        matches!(message, ToSession::Done { token: Token(1), refused: None })
    });
    assert_eq!(done.count(), 400);
    let notices: Vec<_> = sent
        .iter()
        .filter_map(|(to, message)| match message {
            ToSession::Notice { from, to: version, changes, .. } => {
                Some((*to, *from, *version, changes.len()))
            }
            _ => None,
        })
        .collect();
    let nothing = DatumVersion::UNKNOWN;
    let expected = [SESSION, OTHER].map(|session| (session, nothing, shard.version(), 400));
    assert_eq!(notices, expected);
    assert!(shard.turn().is_empty());
}

#[test]
fn a_notice_carries_what_changed_and_where_it_starts() {
    let mut shard = TestShard::new();
    shard.interest(SESSION, DatumVersion::UNKNOWN);
    shard.put(publisher("a", 1, 1, "one"));
    shard.turn();
    let before = shard.version();

    shard.put(publisher("b", 1, 1, "two"));
    shard.remove("a", closed(1, 1));

    let sent = shard.turn();
    let expected = ToSession::Notice {
        data_info_id: id("s"),
        from: before,
        to: shard.version(),
        changes: Arc::new([
            DatumChange::Put(Arc::new(publisher("b", 1, 1, "two"))),
            DatumChange::Removed(RegisterId::new("a")),
        ]),
    };
    assert_eq!(sent.last(), Some(&(SESSION, expected)));
}

#[test]
fn an_equal_registration_moves_the_holder_without_a_notice() {
    let mut shard = TestShard::new();
    shard.interest(SESSION, DatumVersion::UNKNOWN);
    shard.put(publisher("a", 1, 1, "same"));
    shard.turn();
    let version = shard.version();

    shard.put(publisher("a", 1, 2, "same"));

    assert_eq!(shard.turn().len(), 1, "done and no notice");
    assert_eq!(shard.version(), version);
    shard.remove("a", closed(1, 2));
    assert!(shard.stored().is_empty());
}

#[test]
fn a_tombstone_outlives_its_removal_but_not_for_ever() {
    let mut shard = TestShard::new();
    shard.put(publisher("a", 1, 1, "here"));
    shard.remove("a", unregistered(2, 1));

    shard.put(publisher("a", 1, 9, "late"));
    assert!(shard.stored().is_empty());
    shard.put(publisher("a", 3, 1, "anew"));
    assert_eq!(shard.stored(), ["a"]);

    shard.remove("a", unregistered(4, 1));
    shard.advance(limits::TOMBSTONE_TTL);
    shard.turn();
    shard.put(publisher("a", 1, 9, "forgotten"));
    assert_eq!(shard.stored(), ["a"]);
}

#[test]
fn a_close_takes_what_an_older_connection_of_its_session_left() {
    let mut shard = TestShard::new();
    shard.put(publisher("a", 1, 1, "one"));
    let mut elsewhere = publisher("b", 1, 1, "two");
    elsewhere.holder.node = NodeId(2);
    shard.put(elsewhere);

    shard.remove("a", closed(1, 2));
    shard.remove("b", closed(1, 2));

    assert_eq!(shard.stored(), ["b"]);
}

#[test]
fn a_successor_replaces_the_closed_publisher() {
    let mut shard = TestShard::new();
    shard.put(publisher("a", 1, 2, "two"));
    let successor =
        Removal { successor: Some(Arc::new(publisher("a", 1, 1, "one"))), ..closed(1, 2) };

    shard.remove("a", successor);

    let datum = shard.data.datum(&id("s")).expect("a datum");
    let held = datum.find(&RegisterId::new("a")).expect("a publisher");
    assert_eq!(held.holder, holder(1));
    shard.put(publisher("a", 1, 1, "one"));
    assert_eq!(shard.stored(), ["a"]);
}

#[test]
fn an_equal_successor_causes_no_notice() {
    let mut shard = TestShard::new();
    shard.put(publisher("a", 1, 2, "same"));
    shard.turn();
    let version = shard.version();
    let successor =
        Removal { successor: Some(Arc::new(publisher("a", 1, 1, "same"))), ..closed(1, 2) };

    shard.remove("a", successor);

    assert_eq!(shard.version(), version);
}

#[test]
fn an_interest_is_always_answered() {
    let mut shard = TestShard::new();
    shard.interest(SESSION, DatumVersion::UNKNOWN);
    let (_, nothing) = &shard.turn()[0];
    assert!(matches!(
        nothing,
        ToSession::Snapshot { version: DatumVersion::UNKNOWN, publishers, .. } if publishers.is_empty()
    ));
    shard.put(publisher("a", 1, 1, "here"));
    shard.turn();

    let version = shard.version();
    shard.interest(SESSION, version);
    shard.interest(OTHER, DatumVersion::UNKNOWN);

    let sent = shard.turn();
    let data_info_id = id("s");
    let unchanged = ToSession::Unchanged { data_info_id: data_info_id.clone(), version };
    let snapshot = ToSession::Snapshot {
        data_info_id,
        version,
        publishers: vec![Arc::new(publisher("a", 1, 1, "here"))],
    };
    assert_eq!(sent, [(SESSION, unchanged), (OTHER, snapshot)]);
}

#[test]
fn versions_are_above_the_floor_and_above_what_sessions_hold() {
    let floor = DatumVersion::new(1 << 57);
    let mut shard = TestShard::above(floor);
    shard.put(publisher("a", 1, 1, "here"));
    assert!(shard.version() > floor);

    let session_version = DatumVersion::new(1 << 58);
    shard.interest(SESSION, session_version);
    shard.put(publisher("a", 2, 1, "there"));

    assert!(shard.version() > session_version);
}

#[test]
fn a_version_from_a_peer_cannot_exhaust_the_range() {
    let mut shard = TestShard::new();

    shard.interest(SESSION, DatumVersion::new(u64::MAX));
    shard.put(publisher("a", 1, 1, "one"));
    let first = shard.version();
    shard.put(publisher("a", 2, 1, "two"));

    assert!(first < shard.version());
    assert!(shard.version().wire() < i64::MAX);
}

#[test]
fn a_datum_that_lost_its_last_publisher_keeps_its_version_for_a_day() {
    let mut shard = TestShard::new();
    shard.put(publisher("a", 1, 1, "here"));
    shard.remove("a", closed(1, 1));
    let version = shard.version();
    shard.turn();

    shard.advance(limits::EMPTY_DATUM_TTL - Duration::from_secs(1));
    shard.turn();
    assert_eq!(shard.version(), version);
    shard.advance(Duration::from_secs(1));
    shard.turn();

    assert_eq!(shard.version(), DatumVersion::UNKNOWN);
    shard.put(publisher("a", 1, 2, "anew"));
    assert!(shard.version() > version);
}

#[test]
fn the_day_begins_when_a_datum_was_emptied_last() {
    let mut shard = TestShard::new();
    shard.put(publisher("a", 1, 1, "here"));
    shard.remove("a", closed(1, 1));
    shard.advance(limits::EMPTY_DATUM_TTL / 2);
    shard.put(publisher("a", 1, 2, "here"));
    shard.remove("a", closed(1, 2));
    shard.turn();

    shard.advance(limits::EMPTY_DATUM_TTL / 2);
    shard.turn();

    assert_ne!(shard.version(), DatumVersion::UNKNOWN);
    shard.advance(limits::EMPTY_DATUM_TTL / 2);
    shard.turn();
    assert_eq!(shard.version(), DatumVersion::UNKNOWN);
}

#[test]
fn an_empty_datum_that_was_watched_is_forgotten_after_all() {
    let mut shard = TestShard::new();
    shard.interest(SESSION, DatumVersion::UNKNOWN);
    shard.put(publisher("a", 1, 1, "here"));
    shard.remove("a", closed(1, 1));
    shard.advance(limits::EMPTY_DATUM_TTL * 2);
    shard.turn();
    assert_ne!(shard.version(), DatumVersion::UNKNOWN);

    shard.no_interest(SESSION);
    shard.advance(limits::EMPTY_DATUM_TTL);
    shard.turn();

    assert!(shard.data.datum(&id("s")).is_none());
}

#[test]
fn an_unpublished_datum_is_dropped_with_its_last_interest() {
    let mut shard = TestShard::new();
    shard.interest(SESSION, DatumVersion::UNKNOWN);
    shard.interest(OTHER, DatumVersion::UNKNOWN);

    shard.no_interest(SESSION);
    assert!(shard.data.datum(&id("s")).is_some());
    shard.no_interest(OTHER);

    assert!(shard.data.datum(&id("s")).is_none());
}

#[test]
fn an_unsubscribed_session_gets_no_notice() {
    let mut shard = TestShard::new();
    shard.interest(SESSION, DatumVersion::UNKNOWN);
    shard.no_interest(SESSION);
    shard.turn();

    shard.put(publisher("a", 1, 1, "here"));

    assert_eq!(shard.turn().len(), 1, "done and no notice");
}

#[test]
fn notices_follow_the_order_of_first_change() {
    let mut shard = TestShard::new();
    for service in ["c", "a", "b"] {
        let data_info_id = id(service);
        let have = DatumVersion::UNKNOWN;
        shard.send(OTHER, ToData::Interest { data_info_id, have });
    }
    shard.turn();

    for service in ["b", "c", "a", "b"] {
        shard.put_to(service, publisher("p", 1, 1, "here"));
    }

    let sent = shard.turn();
    let notified: Vec<_> = sent
        .iter()
        .filter_map(|(_, message)| match message {
            ToSession::Notice { data_info_id, .. } => Some(data_info_id.data_id()),
            _ => None,
        })
        .collect();
    assert_eq!(notified, ["b", "c", "a"]);
}
