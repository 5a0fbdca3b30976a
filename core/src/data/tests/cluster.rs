//! Tests of several nodes that own, replicate and hand over one slot. The test controls when their
//! messages arrive.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

mod invalid;
mod sessions;

use super::{id, order, publisher};
use crate::cluster::digest::{Digest, Digests};
use crate::cluster::exchange::{Removal, ToData, ToSession, Token};
use crate::cluster::link::Roles;
use crate::cluster::peer_message::{Content, Parcel};
use crate::cluster::resync::Declare;
use crate::cluster::slots::{
    Epoch, Follower, Keeper, Kept, Node, NodeState, Row, SessionNode, Slot, Table,
};
use crate::data::journal::Journal;
use crate::data::journal::replay::ReplayedService;
use crate::data::{Data, Effect, Event, OwnerReport, Place};
use crate::limits;
use crate::machine::{Instant, Machine, Now};
use crate::model::names::{CoreId, Incarnation, Member, NodeId, RegisterId};
use crate::model::publisher::{Holder, Publisher};
use crate::model::version::DatumVersion;
use crate::support::tables::Seed;

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);
const ALL: [NodeId; 3] = [A, B, C];
/// The incarnation of every process, unless a test starts another.
const LIFE: Incarnation = Incarnation(7);

struct Nodes {
    datas: Vec<Data>,
    now: Now,
    epoch: u64,
    row: Row,
    lives: Vec<(NodeId, Incarnation)>,
    /// Messages in flight: sender, receiver, message.
    net: VecDeque<(NodeId, NodeId, Box<Parcel>)>,
    /// Messages to sessions: owner, session, message.
    said: Vec<(NodeId, NodeId, ToSession)>,
    reports: Vec<OwnerReport>,
    /// The sessions that were asked to resync.
    asked: Vec<NodeId>,
}

impl Nodes {
    /// `A` owns the slot, and `B` is the first replica. All sessions have sent an empty resync.
    fn new() -> Self {
        let mut nodes = Self {
            datas: Vec::new(),
            now: Now {
                monotonic: Instant(1),
                wall_ms: 1_800_000_000_000,
            },
            epoch: 0,
            row: Row {
                first_replica: Some(B),
                ..Row::of(A)
            },
            lives: ALL.map(|node| (node, LIFE)).into(),
            net: VecDeque::new(),
            said: Vec::new(),
            reports: Vec::new(),
            asked: Vec::new(),
        };
        for node in ALL {
            let data = Data::new(Seed(1), DatumVersion::NOTHING_KNOWN, Journal::off());
            nodes.datas.push(data);
            nodes.join(node, LIFE);
        }
        for session in ALL {
            nodes.declare(session, Vec::new());
        }
        nodes.deliver();
        nodes
    }

    fn join(&mut self, node: NodeId, incarnation: Incarnation) {
        let place = Place {
            me: Member {
                node,
                core: CoreId(0),
            },
            incarnation,
            cores: 1,
        };
        let (now, table) = (self.now, self.table());
        let mut out = Vec::new();
        self.data_mut(node).join(now, place, table, &mut out);
        self.take(node, out);
    }

    fn table(&self) -> Arc<Table> {
        let nodes = self.lives.iter().map(|&(id, incarnation)| Node {
            id,
            incarnation,
            roles: Roles::ALL,
            weight: 1,
            state: NodeState::Working,
            remembers: true,
        });
        let sessions = self
            .lives
            .iter()
            .map(|&(node, incarnation)| SessionNode { node, incarnation });
        let epoch = Epoch {
            generation: 0,
            number: self.epoch,
        };
        let rows = vec![self.row.clone(); 2];
        Arc::new(Table::new(epoch, nodes.collect(), sessions.collect(), rows))
    }

    /// Commits a table, and delivers it to the given nodes.
    fn commit(&mut self, learn: &[NodeId], change: impl FnOnce(&mut Row)) {
        change(&mut self.row);
        self.epoch += 1;
        for &node in learn {
            let table = self.table();
            self.tell(node, Event::Table(table));
        }
    }

    fn data(&self, node: NodeId) -> &Data {
        &self.datas[node.0 as usize - 1]
    }

    fn data_mut(&mut self, node: NodeId) -> &mut Data {
        &mut self.datas[node.0 as usize - 1]
    }

    fn tell(&mut self, node: NodeId, event: Event) {
        let (now, mut out) = (self.now, Vec::new());
        self.data_mut(node).handle(now, event, &mut out);
        self.take(node, out);
    }

    fn take(&mut self, node: NodeId, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::ToSession { session, message } => {
                    self.said.push((node, session.node, message));
                }
                Effect::ToNode { node: to, parcel } => match &parcel.content {
                    Content::ToSession(message) => {
                        self.said.push((node, to, message.clone()));
                    }
                    Content::DeclareWanted => self.asked.push(to),
                    _ => self.net.push_back((node, to, parcel)),
                },
                Effect::ToMeta(report) => self.reports.push(report),
                effect => panic!("there is no disk: {effect:?}"),
            }
        }
    }

    fn turn(&mut self, node: NodeId) {
        let (now, mut out) = (self.now, Vec::new());
        self.data_mut(node).handle_timeout(now, &mut out);
        self.take(node, out);
    }

    /// Ends the turn on all nodes, and delivers messages until none is left.
    fn deliver(&mut self) {
        ALL.into_iter().for_each(|node| self.turn(node));
        while let Some((from, to, parcel)) = self.net.pop_front() {
            self.tell(to, Event::FromNode { node: from, parcel });
            self.turn(to);
        }
    }

    fn slot(&self) -> Slot {
        self.table().slot_of(&id("s"))
    }

    /// Sends a message from a node's session to an owner.
    fn say(&mut self, session: NodeId, owner: NodeId, content: Content) {
        let (slot, member) = (
            self.slot(),
            Member {
                node: session,
                core: CoreId(0),
            },
        );
        let event = match content {
            Content::ToData(message) if session == owner => Event::FromSession {
                session: member,
                message,
            },
            Content::Declare(declare) if session == owner => Event::Declared {
                session: member,
                slot,
                declare: Box::new(declare),
            },
            content => {
                let lives = self.lives.iter().find(|(node, _)| *node == session);
                let parcel = Parcel {
                    slot,
                    counter: self.row.counter,
                    incarnation: lives.map_or(LIFE, |&(_, life)| life),
                    epoch: self.table().epoch(),
                    content,
                };
                Event::FromNode {
                    node: session,
                    parcel: Box::new(parcel),
                }
            }
        };
        self.tell(owner, event);
    }

    fn declare(&mut self, session: NodeId, claims: Vec<Publisher>) {
        let claims = claims.into_iter().map(|it| (id("s"), Arc::new(it)));
        let declare = Declare {
            claims: claims.collect(),
            ..Declare::default()
        };
        self.say(session, self.row.owner, Content::Declare(declare));
    }

    fn put(&mut self, session: NodeId, owner: NodeId, register_id: &str, version: i64) {
        let put = ToData::Put {
            data_info_id: id("s"),
            publisher: Arc::new(published(session, register_id, version)),
            token: Token(version as u64),
        };
        self.say(session, owner, Content::ToData(put));
    }

    fn close(&mut self, session: NodeId, register_id: &str, version: i64) {
        let published = published(session, register_id, version);
        let remove = ToData::Remove {
            data_info_id: id("s"),
            register_id: RegisterId::new(register_id),
            removal: Box::new(Removal {
                holder: published.holder,
                order: published.order,
                may_return: true,
                successor: None,
            }),
            token: Token(99),
        };
        self.say(session, self.row.owner, Content::ToData(remove));
    }

    /// Sends a session's digests for a range of slots.
    fn compare(&mut self, session: NodeId, slots: [Slot; 2], published: &[Publisher]) {
        let mut digest = Digest::default();
        published.iter().for_each(|publisher| digest += publisher);
        let digests = Digests {
            core: CoreId(0),
            cores: 1,
            first: slots[0],
            last: slots[1],
            slots: vec![(self.slot(), digest)],
        };
        self.say(session, self.row.owner, Content::Digests(digests));
    }

    fn interest(&mut self, session: NodeId) {
        let interest = ToData::Interest {
            data_info_id: id("s"),
            have: DatumVersion::NOTHING_KNOWN,
        };
        self.say(session, self.row.owner, Content::ToData(interest));
    }

    fn stored(&self, node: NodeId) -> Vec<String> {
        let datum = self.data(node).datum(&id("s"));
        let publishers = datum
            .into_iter()
            .flat_map(|datum| datum.publishers().iter());
        publishers.map(|it| it.register_id.to_string()).collect()
    }

    /// The tokens that this owner has acknowledged. Clears the recorded messages.
    fn done(&mut self, owner: NodeId) -> Vec<u64> {
        let said = std::mem::take(&mut self.said).into_iter();
        let done = said.filter_map(|(from, _, message)| match message {
            ToSession::Done { token, .. } if from == owner => Some(token.0),
            _ => None,
        });
        done.collect()
    }

    /// `A` is down, and `B` takes over.
    fn a_is_down(&mut self, learn: &[NodeId]) {
        self.lives.retain(|(node, _)| *node != A);
        self.commit(learn, |row| {
            row.owner = B;
            row.counter = row.counter.next();
            row.first_replica = None;
        });
    }
}

/// A shard recovered from the journal of a killed process.
fn replayed(version: i64) -> Data {
    let mut data = Data::new(Seed(1), DatumVersion::NOTHING_KNOWN, Journal::off());
    let publisher = Publisher {
        holder: Holder::NOBODY,
        ..published(C, "p", version)
    };
    let service = ReplayedService {
        data_info_id: id("s"),
        version: DatumVersion::new(8 * version.unsigned_abs()),
        publishers: vec![Arc::new(publisher)],
    };
    data.recover(Instant(1), limits::GRACE, vec![service]);
    data
}

fn published(session: NodeId, register_id: &str, version: i64) -> Publisher {
    let publisher = publisher(register_id, version, 1, &format!("{register_id} {version}"));
    Publisher {
        holder: Holder {
            node: session,
            incarnation: LIFE.0,
            ..publisher.holder
        },
        order: order(version, 1),
        ..publisher
    }
}

#[test]
fn a_registration_is_answered_and_told_once_the_first_replica_has_it() {
    let mut nodes = Nodes::new();
    nodes.interest(C);
    nodes.deliver();
    nodes.said.clear();

    nodes.put(C, A, "p", 1);
    nodes.turn(A);
    assert!(nodes.said.is_empty());
    nodes.deliver();

    assert_eq!(nodes.said.len(), 2, "an answer and a notice");
    assert_eq!(nodes.stored(B), ["p"]);
    assert_eq!(nodes.done(A), [1]);
}

#[test]
fn changes_behind_a_notice_that_waits_are_one_notice() {
    let mut nodes = Nodes::new();
    nodes.interest(C);
    nodes.deliver();
    nodes.said.clear();

    for version in 1..10 {
        nodes.put(C, A, "p", version);
        nodes.turn(A);
    }
    nodes.deliver();

    let is_notice =
        |(_, _, message): &&(_, _, ToSession)| matches!(message, ToSession::Notice { .. });
    assert_eq!(nodes.said.iter().filter(is_notice).count(), 2);
}

#[test]
fn an_owner_answers_nobody_before_all_sessions_have_declared() {
    let mut nodes = Nodes::new();
    nodes.put(C, A, "p", 1);
    nodes.put(A, A, "gone", 1);
    nodes.deliver();
    nodes.said.clear();
    nodes.reports.clear();

    nodes.a_is_down(&[B, C]);
    nodes.interest(B);
    nodes.put(B, B, "q", 2);
    nodes.declare(B, Vec::new());
    nodes.deliver();
    assert!(nodes.said.is_empty() && nodes.reports.is_empty());

    nodes.declare(C, vec![published(C, "p", 1)]);
    nodes.deliver();

    assert!(matches!(nodes.reports[..], [OwnerReport::Complete(_)]));
    assert_eq!(nodes.stored(B), ["gone", "p", "q"]);
    assert_eq!(nodes.done(B), [2]);
}

#[test]
fn a_silent_session_is_waited_for_only_by_who_may_lack_something() {
    for is_whole in [true, false] {
        let mut nodes = Nodes::new();
        nodes.put(C, A, "p", 1);
        nodes.deliver();
        nodes.row.is_whole = is_whole;
        nodes.a_is_down(&[B, C]);
        nodes.declare(B, Vec::new());

        nodes.now.monotonic = nodes.now.monotonic + limits::DECLARE_TIMEOUT;
        nodes.deliver();

        assert_eq!(nodes.data(B).is_complete(&id("s")), is_whole);
        assert_eq!(nodes.stored(B), ["p"], "nothing of it goes");
    }
}

/// All nodes were killed. `B` is back and owns the slot. `A`, which had newer data, is still down.
fn killed() -> Nodes {
    let mut nodes = Nodes::new();
    nodes.datas = vec![replayed(2), replayed(1), replayed(1)];
    let has = Kept::All;
    nodes.row = Row {
        is_whole: false,
        is_complete: false,
        keepers: [A, B].map(|node| Keeper { node, has }).into(),
        ..Row::of(B)
    };
    nodes.lives.retain(|(node, _)| *node != A);
    nodes.join(B, LIFE);
    nodes.join(C, LIFE);
    for session in [B, C] {
        nodes.declare(session, Vec::new());
    }
    nodes.deliver();
    nodes
}

#[test]
fn after_all_were_killed_an_owner_shows_what_any_of_them_told_last() {
    let mut nodes = killed();
    assert!(!nodes.data(B).is_complete(&id("s")), "A may have more");

    nodes.lives.push((A, LIFE));
    nodes.join(A, LIFE);
    nodes.commit(&ALL, |_| {});
    nodes.declare(A, Vec::new());
    nodes.deliver();

    assert!(nodes.data(B).is_complete(&id("s")));
    let datum = nodes.data(B).datum(&id("s")).expect("it was replayed");
    let shown = datum.publishers().iter().map(|it| it.order.version);
    assert_eq!(shown.collect::<Vec<_>>(), [2]);
}

#[test]
fn who_had_a_slot_and_stays_away_is_not_waited_for_long() {
    let mut nodes = killed();

    nodes.now.monotonic = nodes.now.monotonic + limits::KEEPERS_AWAITED;
    nodes.deliver();

    assert!(nodes.data(B).is_complete(&id("s")));
}

#[test]
fn versions_grow_over_a_takeover_and_name_the_ownership() {
    let mut nodes = Nodes::new();
    nodes.put(C, A, "p", 1);
    nodes.deliver();
    let version = |nodes: &Nodes, node| {
        let datum = nodes.data(node).datum(&id("s"));
        datum.expect("it is there").version()
    };
    let before = version(&nodes, A);
    assert_eq!(before.number() % 8, 1);
    assert_eq!(version(&nodes, B), before);

    nodes.a_is_down(&[B, C]);
    nodes.declare(B, Vec::new());
    nodes.declare(C, vec![published(C, "p", 1)]);
    nodes.deliver();

    assert!(version(&nodes, B) > before);
    assert_eq!(version(&nodes, B).number() % 8, 2);
}

#[test]
fn an_owner_that_is_declared_down_and_lives_tells_nothing_new() {
    let mut nodes = Nodes::new();
    nodes.a_is_down(&[B]);
    nodes.lives.push((A, LIFE));

    nodes.put(A, A, "p", 1);
    nodes.deliver();

    assert!(nodes.done(A).is_empty());
    assert!(nodes.stored(B).is_empty());
}

#[test]
fn a_planned_move_hands_everything_over() {
    let mut nodes = Nodes::new();
    nodes.put(C, A, "p", 1);
    nodes.turn(A);
    nodes.said.clear();

    nodes.commit(&ALL, |row| {
        row.owner = B;
        row.from = Some(A);
        row.first_replica = Some(A);
        row.counter = row.counter.next();
    });
    nodes.put(C, B, "q", 2);
    assert!(nodes.done(B).is_empty());
    nodes.deliver();

    assert_eq!(nodes.stored(B), ["p", "q"]);
    assert_eq!(nodes.stored(A), ["p", "q"]);
    assert_eq!(nodes.done(B), [2]);
}

#[test]
fn a_seal_that_a_cut_takes_is_sent_again() {
    let mut nodes = Nodes::new();
    nodes.put(C, A, "p", 1);
    nodes.turn(A);
    nodes.reports.clear();
    nodes.commit(&ALL, |row| {
        row.owner = B;
        row.from = Some(A);
        row.first_replica = Some(A);
        row.counter = row.counter.next();
    });
    nodes.net.clear();

    nodes.tell(A, Event::Linked(B));
    nodes.tell(B, Event::Linked(A));
    nodes.deliver();

    assert!(matches!(nodes.reports[..], [OwnerReport::Complete(_)]));
    assert_eq!(nodes.stored(B), ["p"]);
}

#[test]
fn what_sessions_declare_counts_when_the_last_owner_dies_before_its_seal() {
    let mut nodes = Nodes::new();
    nodes.put(C, A, "p", 1);
    nodes.deliver();
    nodes.commit(&[B, C], |row| {
        row.owner = B;
        row.from = Some(A);
        row.first_replica = Some(A);
        row.counter = row.counter.next();
    });
    nodes.reports.clear();
    nodes.declare(C, vec![published(C, "p", 1)]);
    nodes.declare(B, Vec::new());
    nodes.deliver();
    assert!(nodes.reports.is_empty());

    nodes.lives.retain(|(node, _)| *node != A);
    nodes.commit(&[B, C], |row| {
        row.from = None;
        row.first_replica = None;
    });
    nodes.deliver();

    assert!(matches!(nodes.reports[..], [OwnerReport::Complete(_)]));
    assert_eq!(nodes.stored(B), ["p"]);
}

#[test]
fn a_learner_that_has_everything_is_reported_and_waited_for() {
    let mut nodes = Nodes::new();
    nodes.put(C, A, "p", 1);
    nodes.deliver();
    nodes.reports.clear();

    nodes.commit(&ALL, |row| {
        row.followers.push(Follower {
            node: C,
            since: Epoch::default(),
            is_learner: true,
        });
    });
    nodes.deliver();

    let [OwnerReport::Level(level)] = nodes.reports[..] else {
        panic!("{:?}", nodes.reports);
    };
    assert_eq!((level.learner, level.incarnation), (C, LIFE));
    assert_eq!(nodes.stored(C), ["p"]);
    nodes.said.clear();
    nodes.put(A, A, "q", 2);
    nodes.turn(A);
    nodes.net.retain(|(_, to, _)| *to != C);
    nodes.deliver();
    assert!(nodes.done(A).is_empty(), "both are waited for");
}

#[test]
fn a_copy_that_a_cut_left_behind_begins_anew() {
    let mut nodes = Nodes::new();
    nodes.put(C, A, "p", 1);
    nodes.turn(A);
    nodes.net.clear();
    nodes.put(C, A, "q", 2);
    nodes.deliver();

    assert_eq!(nodes.stored(B), ["p", "q"]);
    assert_eq!(nodes.done(A), [1, 2]);
}

#[test]
fn a_removal_is_copied_with_what_it_forbids() {
    let mut nodes = Nodes::new();
    nodes.put(C, A, "p", 2);
    nodes.close(C, "p", 2);
    nodes.deliver();
    assert!(nodes.stored(B).is_empty());

    nodes.a_is_down(&[B, C]);
    nodes.declare(C, Vec::new());
    nodes.declare(B, vec![published(B, "p", 1)]);
    nodes.deliver();

    assert!(nodes.stored(B).is_empty(), "an older claim comes late");
}

#[test]
fn a_copy_that_comes_before_its_table_outlives_the_tables_in_between() {
    let mut nodes = Nodes::new();
    nodes.put(C, A, "p", 1);
    let learns = |since| Follower {
        node: C,
        since: Epoch {
            generation: 0,
            number: since,
        },
        is_learner: true,
    };
    nodes.commit(&ALL, |row| row.followers = vec![learns(1)]);
    nodes.deliver();
    // `C` learns only later that it was removed, and that it is a learner again.
    nodes.commit(&[A, B], |row| row.followers.clear());
    let out = nodes.table();
    nodes.commit(&[A, B], |row| row.followers = vec![learns(3)]);
    nodes.deliver();

    nodes.tell(C, Event::Table(out));
    nodes.deliver();
    assert_eq!(nodes.stored(C), ["p"]);

    nodes.commit(&ALL, |row| row.followers.clear());
    nodes.deliver();
    assert!(nodes.stored(C).is_empty());
}
