//! Tests of several nodes that own, replicate and hand over one slot. The test controls when their
//! messages arrive.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

mod copies;
mod deadlines;
mod history;
mod invalid;
mod lost_copies;
mod moves;
mod power_loss;
mod repairs;
mod sessions;

use rollcall_cluster::digest::{ClaimDigest, SlotDigests};
use rollcall_cluster::exchange::{Removal, ToData, ToSession, Token};
use rollcall_cluster::link::Roles;
use rollcall_cluster::peer_message::{PeerMessage, PeerPayload};
use rollcall_cluster::resync::{Resync, VisibleList};
use rollcall_cluster::slots::{
    Completeness, NodeState, OwnerReport, PreviousReplica, SessionNode, Slot, SlotFollower,
    SlotRow, SlotTable, SlotTableNode, TableVersion,
};
use rollcall_protocol::machine::{Instant, Machine, Now};
use rollcall_protocol::model::names::{CoreId, Incarnation, NodeCore, NodeId, RegisterId};
use rollcall_protocol::model::publisher::{Holder, Publisher};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::support::tables::Seed;

use super::journal::{JournaledShard, ShardTestDisk, replay};
use super::{id, order, publisher};
use crate::data::journal::Journal;
use crate::data::journal::replay::ReplayedService;
use crate::data::{Data, DataReport, Effect, Event, ShardIdentity};
use crate::limits;

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);
const ALL: [NodeId; 3] = [A, B, C];
/// The incarnation of every process, unless a test starts another.
const INCARNATION: Incarnation = Incarnation(7);

struct TestDataNodes {
    shards: Vec<Data>,
    now: Now,
    table_version: u64,
    row: SlotRow,
    incarnations: Vec<(NodeId, Incarnation)>,
    /// All session nodes are down.
    has_no_sessions: bool,
    /// Messages in flight: sender, receiver, message.
    net: VecDeque<(NodeId, NodeId, Box<PeerMessage>)>,
    /// Messages to sessions: owner, session, message.
    to_sessions: Vec<(NodeId, NodeId, ToSession)>,
    reports: Vec<OwnerReport>,
    /// The sessions that were asked to resync.
    resync_requests: Vec<NodeId>,
    /// The disk of `B`, if a test gives it a journal. Its operations complete at once.
    disk_of_b: ShardTestDisk,
}

impl TestDataNodes {
    /// `A` owns the slot, and `B` is the first replica. All sessions have sent an empty resync.
    fn new() -> Self {
        let mut nodes = Self {
            shards: Vec::new(),
            now: Now { monotonic: Instant(1), wall_ms: 1_800_000_000_000 },
            table_version: 0,
            row: SlotRow { first_replica: Some(B), ..SlotRow::owned_by(A) },
            incarnations: ALL.map(|node| (node, INCARNATION)).into(),
            has_no_sessions: false,
            net: VecDeque::new(),
            to_sessions: Vec::new(),
            reports: Vec::new(),
            resync_requests: Vec::new(),
            disk_of_b: ShardTestDisk::default(),
        };
        for node in ALL {
            let data = Data::new(Seed(1), DatumVersion::UNKNOWN, Journal::off());
            nodes.shards.push(data);
            nodes.join(node, INCARNATION);
        }
        for session in ALL {
            nodes.resync(session, Vec::new());
        }
        nodes.deliver();
        nodes
    }

    fn join(&mut self, node: NodeId, incarnation: Incarnation) {
        let identity =
            ShardIdentity { me: NodeCore { node, core: CoreId(0) }, incarnation, cores: 1 };
        let (now, table) = (self.now, self.table());
        let mut out = Vec::new();
        self.data_mut(node).join(now, identity, table, &mut out);
        self.collect(node, out);
    }

    fn table(&self) -> Arc<SlotTable> {
        let nodes = self.incarnations.iter().map(|&(id, incarnation)| SlotTableNode {
            id,
            incarnation,
            roles: Roles::ALL,
            weight: 1,
            state: NodeState::Working,
            has_previous_data: true,
        });
        let sessions =
            self.incarnations.iter().map(|&(node, incarnation)| SessionNode { node, incarnation });
        let sessions = sessions.filter(|_| !self.has_no_sessions);
        let epoch = TableVersion { generation: 0, number: self.table_version };
        let rows = vec![self.row.clone(); 2];
        Arc::new(SlotTable::new(epoch, nodes.collect(), sessions.collect(), rows))
    }

    /// Commits a table, and delivers it to the given nodes.
    fn commit(&mut self, learn: &[NodeId], change: impl FnOnce(&mut SlotRow)) {
        change(&mut self.row);
        self.table_version += 1;
        for &node in learn {
            let table = self.table();
            self.handle(node, Event::Table(table));
        }
    }

    fn data(&self, node: NodeId) -> &Data {
        &self.shards[node.0 as usize - 1]
    }

    fn data_mut(&mut self, node: NodeId) -> &mut Data {
        &mut self.shards[node.0 as usize - 1]
    }

    fn handle(&mut self, node: NodeId, event: Event) {
        let (now, mut out) = (self.now, Vec::new());
        self.data_mut(node).handle(now, event, &mut out);
        self.collect(node, out);
    }

    fn collect(&mut self, node: NodeId, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::ToSession { session, message } => {
                    self.to_sessions.push((node, session.node, message));
                }
                Effect::ToNode { node: to, message: peer_message } => match &peer_message.content {
                    PeerPayload::ToSession(message) => {
                        self.to_sessions.push((node, to, message.clone()));
                    }
                    PeerPayload::ResyncRequest => self.resync_requests.push(to),
                    PeerPayload::LeaseDates(_) => {}
                    _ => self.net.push_back((node, to, peer_message)),
                },
                Effect::ToMeta(report) => self.reports.push(report),
                Effect::Disk { queue, operation } if node == B => {
                    let (result, buffer) = self.disk_of_b.perform(operation);
                    let done = Event::Disk { queue, result, buffer };
                    self.handle(node, done);
                }
                Effect::Report(
                    DataReport::RestartGraceEnded { .. } | DataReport::RestartGraceExtended { .. },
                ) => {}
                effect => panic!("there is no disk: {effect:?}"),
            }
        }
    }

    fn turn(&mut self, node: NodeId) {
        let (now, mut out) = (self.now, Vec::new());
        self.data_mut(node).handle_timeout(now, &mut out);
        self.collect(node, out);
    }

    /// Ends the turn on all nodes, and delivers messages until none is left.
    fn deliver(&mut self) {
        ALL.into_iter().for_each(|node| self.turn(node));
        while let Some((from, to, peer_message)) = self.net.pop_front() {
            self.handle(to, Event::FromNode { node: from, message: peer_message });
            self.turn(to);
        }
    }

    fn slot(&self) -> Slot {
        self.table().slot_of(&id("s"))
    }

    /// Sends a message from a node's session to an owner.
    fn send(&mut self, session: NodeId, owner: NodeId, content: PeerPayload) {
        let (slot, member) = (self.slot(), NodeCore { node: session, core: CoreId(0) });
        let event = match content {
            PeerPayload::ToData(message) if session == owner => {
                Event::FromSession { session: member, message }
            }
            PeerPayload::Resync(resync) if session == owner => {
                Event::Resync { session: member, slot, resync: Box::new(resync) }
            }
            content => {
                let incarnations = self.incarnations.iter().find(|(node, _)| *node == session);
                let peer_message = PeerMessage {
                    slot,
                    epoch: self.row.epoch,
                    incarnation: incarnations.map_or(INCARNATION, |&(_, incarnation)| incarnation),
                    table_version: self.table().version(),
                    content,
                };
                Event::FromNode { node: session, message: Box::new(peer_message) }
            }
        };
        self.handle(owner, event);
    }

    fn resync(&mut self, session: NodeId, claims: Vec<Publisher>) {
        let claims = claims.into_iter().map(|it| (id("s"), Arc::new(it)));
        let resync = Resync { claims: claims.collect(), ..Resync::default() };
        self.send(session, self.row.owner, PeerPayload::Resync(resync));
    }

    fn put(&mut self, session: NodeId, owner: NodeId, register_id: &str, version: i64) {
        let put = ToData::Put {
            data_info_id: id("s"),
            publisher: Arc::new(published(session, register_id, version)),
            token: Token(version as u64),
        };
        self.send(session, owner, PeerPayload::ToData(put));
    }

    fn close(&mut self, session: NodeId, register_id: &str, version: i64) {
        let published = published(session, register_id, version);
        let remove = ToData::Remove {
            data_info_id: id("s"),
            register_id: RegisterId::new(register_id),
            removal: Box::new(Removal {
                holder: published.holder,
                precedence: published.precedence,
                may_return: true,
                successor: None,
            }),
            token: Token(99),
        };
        self.send(session, self.row.owner, PeerPayload::ToData(remove));
    }

    /// Sends a session's digests for a range of slots.
    fn send_digests(&mut self, session: NodeId, slots: [Slot; 2], published: &[Publisher]) {
        let mut digest = ClaimDigest::default();
        published.iter().for_each(|publisher| digest += publisher);
        let digests = SlotDigests {
            core: CoreId(0),
            cores: 1,
            first: slots[0],
            last: slots[1],
            slots: vec![(self.slot(), digest)],
        };
        self.send(session, self.row.owner, PeerPayload::Digests(digests));
    }

    fn interest(&mut self, session: NodeId) {
        let interest = ToData::Interest { data_info_id: id("s"), have: DatumVersion::UNKNOWN };
        self.send(session, self.row.owner, PeerPayload::ToData(interest));
    }

    fn stored(&self, node: NodeId) -> Vec<String> {
        let datum = self.data(node).datum(&id("s"));
        let publishers = datum.into_iter().flat_map(|datum| datum.publishers().iter());
        publishers.map(|it| it.register_id.to_string()).collect()
    }

    /// The tokens that this owner has acknowledged. Clears the recorded messages.
    fn done(&mut self, owner: NodeId) -> Vec<u64> {
        let sent = std::mem::take(&mut self.to_sessions).into_iter();
        let done = sent.filter_map(|(from, _, message)| match message {
            ToSession::Done { token, .. } if from == owner => Some(token.0),
            _ => None,
        });
        done.collect()
    }

    /// `A` is down, and `B` takes over.
    fn a_is_down(&mut self, learn: &[NodeId]) {
        self.incarnations.retain(|(node, _)| *node != A);
        self.commit(learn, |row| {
            row.owner = B;
            row.epoch = row.epoch.next();
            row.first_replica = None;
        });
    }
}

/// A shard recovered from the journal of a killed process.
fn replayed(version: i64) -> Data {
    let mut data = Data::new(Seed(1), DatumVersion::UNKNOWN, Journal::off());
    let publisher = Publisher { holder: Holder::RESTORED, ..published(C, "p", version) };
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
        holder: Holder { node: session, incarnation: INCARNATION.0, ..publisher.holder },
        precedence: order(version, 1),
        ..publisher
    }
}

#[test]
fn a_registration_is_acknowledged_and_pushed_once_the_first_replica_has_it() {
    let mut nodes = TestDataNodes::new();
    nodes.interest(C);
    nodes.deliver();
    nodes.to_sessions.clear();

    nodes.put(C, A, "p", 1);
    nodes.turn(A);
    assert!(nodes.to_sessions.is_empty());
    nodes.deliver();

    assert_eq!(nodes.to_sessions.len(), 2, "an answer and a notice");
    assert_eq!(nodes.stored(B), ["p"]);
    assert_eq!(nodes.done(A), [1]);
}

#[test]
fn changes_behind_a_notice_that_waits_are_one_notice() {
    let mut nodes = TestDataNodes::new();
    nodes.interest(C);
    nodes.deliver();
    nodes.to_sessions.clear();

    for version in 1..10 {
        nodes.put(C, A, "p", version);
        nodes.turn(A);
    }
    nodes.deliver();

    let is_notice =
        |(_, _, message): &&(_, _, ToSession)| matches!(message, ToSession::Notice { .. });
    assert_eq!(nodes.to_sessions.iter().filter(is_notice).count(), 2);
}

#[test]
fn an_owner_sends_nothing_before_all_sessions_have_resynced() {
    let mut nodes = TestDataNodes::new();
    nodes.put(C, A, "p", 1);
    nodes.put(A, A, "gone", 1);
    nodes.deliver();
    nodes.to_sessions.clear();
    nodes.reports.clear();

    nodes.a_is_down(&[B, C]);
    nodes.interest(B);
    nodes.put(B, B, "q", 2);
    nodes.resync(B, Vec::new());
    nodes.deliver();
    assert!(nodes.to_sessions.is_empty() && nodes.reports.is_empty());

    nodes.resync(C, vec![published(C, "p", 1)]);
    nodes.deliver();

    assert!(matches!(nodes.reports[..], [OwnerReport::Complete(_)]));
    assert_eq!(nodes.stored(B), ["gone", "p", "q"]);
    assert_eq!(nodes.done(B), [2]);
}

#[test]
fn only_an_owner_that_may_lack_updates_waits_for_a_silent_session() {
    for is_whole in [true, false] {
        let mut nodes = TestDataNodes::new();
        nodes.put(C, A, "p", 1);
        nodes.deliver();
        nodes.row.is_clean_takeover = is_whole;
        nodes.a_is_down(&[B, C]);
        nodes.resync(B, Vec::new());

        nodes.now.monotonic = nodes.now.monotonic + limits::RESYNC_TIMEOUT;
        nodes.deliver();

        assert_eq!(nodes.data(B).is_complete(&id("s")), is_whole);
        assert_eq!(nodes.stored(B), ["p"], "nothing of it goes");
    }
}

/// All nodes were killed. `B` is back and owns the slot. `A`, which had newer data, is still down.
fn killed() -> TestDataNodes {
    let mut nodes = TestDataNodes::new();
    nodes.shards = vec![replayed(2), replayed(1), replayed(1)];
    let completeness = Completeness::All;
    nodes.row = SlotRow {
        is_clean_takeover: false,
        is_complete: false,
        previous_replicas: [A, B].map(|node| PreviousReplica { node, completeness }).into(),
        ..SlotRow::owned_by(B)
    };
    nodes.incarnations.retain(|(node, _)| *node != A);
    nodes.join(B, INCARNATION);
    nodes.join(C, INCARNATION);
    for session in [B, C] {
        nodes.resync(session, Vec::new());
    }
    nodes.deliver();
    nodes
}

#[test]
fn after_all_nodes_were_killed_an_owner_serves_the_newest_list_of_any() {
    let mut nodes = killed();
    assert!(!nodes.data(B).is_complete(&id("s")), "A may have more");

    nodes.incarnations.push((A, INCARNATION));
    nodes.join(A, INCARNATION);
    nodes.commit(&ALL, |_| {});
    nodes.resync(A, Vec::new());
    nodes.deliver();

    assert!(nodes.data(B).is_complete(&id("s")));
    let datum = nodes.data(B).datum(&id("s")).expect("it was replayed");
    let listed = datum.publishers().iter().map(|it| it.precedence.version);
    assert_eq!(listed.collect::<Vec<_>>(), [2]);
}

#[test]
fn the_wait_for_a_previous_replica_times_out() {
    let mut nodes = killed();

    nodes.now.monotonic = nodes.now.monotonic + limits::PREVIOUS_REPLICA_TIMEOUT;
    nodes.deliver();

    assert!(nodes.data(B).is_complete(&id("s")));
}

#[test]
fn versions_grow_over_a_takeover_and_name_the_ownership() {
    let mut nodes = TestDataNodes::new();
    nodes.put(C, A, "p", 1);
    nodes.deliver();
    let version = |nodes: &TestDataNodes, node| {
        let datum = nodes.data(node).datum(&id("s"));
        datum.expect("it is there").version()
    };
    let before = version(&nodes, A);
    assert_eq!(before.number() % 8, 1);
    assert_eq!(version(&nodes, B), before);

    nodes.a_is_down(&[B, C]);
    nodes.resync(B, Vec::new());
    nodes.resync(C, vec![published(C, "p", 2)]);
    nodes.deliver();

    assert!(version(&nodes, B) > before);
    assert_eq!(version(&nodes, B).number() % 8, 2);
}

#[test]
fn a_running_owner_that_was_declared_down_sends_nothing_new() {
    let mut nodes = TestDataNodes::new();
    nodes.a_is_down(&[B]);
    nodes.incarnations.push((A, INCARNATION));

    nodes.put(A, A, "p", 1);
    nodes.deliver();

    assert!(nodes.done(A).is_empty());
    assert!(nodes.stored(B).is_empty());
}

#[test]
fn a_planned_move_hands_everything_over() {
    let mut nodes = TestDataNodes::new();
    nodes.put(C, A, "p", 1);
    nodes.turn(A);
    nodes.to_sessions.clear();

    nodes.commit(&ALL, |row| {
        row.owner = B;
        row.handoff_from = Some(A);
        row.first_replica = Some(A);
        row.epoch = row.epoch.next();
    });
    nodes.put(C, B, "q", 2);
    assert!(nodes.done(B).is_empty());
    nodes.deliver();

    assert_eq!(nodes.stored(B), ["p", "q"]);
    assert_eq!(nodes.stored(A), ["p", "q"]);
    assert_eq!(nodes.done(B), [2]);
}

#[test]
fn a_seal_lost_with_a_link_is_sent_again() {
    let mut nodes = TestDataNodes::new();
    nodes.put(C, A, "p", 1);
    nodes.turn(A);
    nodes.reports.clear();
    nodes.commit(&ALL, |row| {
        row.owner = B;
        row.handoff_from = Some(A);
        row.first_replica = Some(A);
        row.epoch = row.epoch.next();
    });
    nodes.net.clear();

    nodes.handle(A, Event::Linked(B));
    nodes.handle(B, Event::Linked(A));
    nodes.deliver();

    assert!(matches!(nodes.reports[..], [OwnerReport::Complete(_)]));
    assert_eq!(nodes.stored(B), ["p"]);
}

#[test]
fn resyncs_apply_when_the_previous_owner_dies_before_its_seal() {
    let mut nodes = TestDataNodes::new();
    nodes.put(C, A, "p", 1);
    nodes.deliver();
    nodes.commit(&[B, C], |row| {
        row.owner = B;
        row.handoff_from = Some(A);
        row.first_replica = Some(A);
        row.epoch = row.epoch.next();
    });
    nodes.reports.clear();
    nodes.resync(C, vec![published(C, "p", 1)]);
    nodes.resync(B, Vec::new());
    nodes.deliver();
    assert!(nodes.reports.is_empty());

    nodes.incarnations.retain(|(node, _)| *node != A);
    nodes.commit(&[B, C], |row| {
        row.handoff_from = None;
        row.first_replica = None;
    });
    nodes.deliver();

    assert!(matches!(nodes.reports[..], [OwnerReport::Complete(_)]));
    assert_eq!(nodes.stored(B), ["p"]);
}

#[test]
fn a_learner_that_has_everything_is_reported_and_waited_for() {
    let mut nodes = TestDataNodes::new();
    nodes.put(C, A, "p", 1);
    nodes.deliver();
    nodes.reports.clear();

    nodes.commit(&ALL, |row| {
        row.followers.push(SlotFollower {
            node: C,
            since: TableVersion::default(),
            is_learner: true,
        });
    });
    nodes.deliver();

    let [OwnerReport::InSync(in_sync)] = nodes.reports[..] else {
        panic!("{:?}", nodes.reports);
    };
    assert_eq!((in_sync.learner, in_sync.incarnation), (C, INCARNATION));
    assert_eq!(nodes.stored(C), ["p"]);
    nodes.to_sessions.clear();
    nodes.put(A, A, "q", 2);
    nodes.turn(A);
    nodes.net.retain(|(_, to, _)| *to != C);
    nodes.deliver();
    assert!(nodes.done(A).is_empty(), "both are waited for");
}

#[test]
fn a_stream_with_a_gap_restarts() {
    let mut nodes = TestDataNodes::new();
    nodes.put(C, A, "p", 1);
    nodes.turn(A);
    nodes.net.clear();
    nodes.put(C, A, "q", 2);
    nodes.deliver();

    assert_eq!(nodes.stored(B), ["p", "q"]);
    assert_eq!(nodes.done(A), [1, 2]);
}

#[test]
fn a_removal_is_replicated_with_its_tombstone() {
    let mut nodes = TestDataNodes::new();
    nodes.put(C, A, "p", 2);
    nodes.close(C, "p", 2);
    nodes.deliver();
    assert!(nodes.stored(B).is_empty());

    nodes.a_is_down(&[B, C]);
    nodes.resync(C, Vec::new());
    nodes.resync(B, vec![published(B, "p", 1)]);
    nodes.deliver();

    assert!(nodes.stored(B).is_empty(), "an older claim comes late");
}

#[test]
fn a_snapshot_that_arrives_before_its_table_survives_the_tables_in_between() {
    let mut nodes = TestDataNodes::new();
    nodes.put(C, A, "p", 1);
    let learns = |since| SlotFollower {
        node: C,
        since: TableVersion { generation: 0, number: since },
        is_learner: true,
    };
    nodes.commit(&ALL, |row| row.followers = vec![learns(1)]);
    nodes.deliver();
    // `C` learns only later that it was removed, and that it is a learner again.
    nodes.commit(&[A, B], |row| row.followers.clear());
    let out = nodes.table();
    nodes.commit(&[A, B], |row| row.followers = vec![learns(3)]);
    nodes.deliver();

    nodes.handle(C, Event::Table(out));
    nodes.deliver();
    assert_eq!(nodes.stored(C), ["p"]);

    nodes.commit(&ALL, |row| row.followers.clear());
    nodes.deliver();
    assert!(nodes.stored(C).is_empty());
}

#[test]
fn a_learner_that_dropped_its_data_in_a_table_that_the_owner_missed_gets_a_snapshot() {
    let mut nodes = TestDataNodes::new();
    nodes.put(C, A, "p", 1);
    let learner = |number| SlotFollower {
        node: C,
        since: TableVersion { generation: 0, number },
        is_learner: true,
    };
    nodes.commit(&ALL, |row| row.followers = vec![learner(1)]);
    nodes.deliver();
    nodes.commit(&[B, C], |row| row.followers.clear());
    nodes.deliver();
    assert!(nodes.stored(C).is_empty());

    nodes.commit(&ALL, |row| row.followers = vec![learner(3)]);
    nodes.deliver();

    assert_eq!(nodes.stored(C), ["p"]);
}

#[test]
fn a_publisher_adopted_from_a_list_outranks_a_resynced_removal_in_the_journal() {
    let mut shard = JournaledShard::new();
    shard.put("s", published(C, "p", 1));
    shard.settle();
    let shard = shard.kill();
    let inherited = shard.version("s");
    let mut nodes = TestDataNodes::new();
    (nodes.now, nodes.disk_of_b) = (shard.now, shard.disk);
    *nodes.data_mut(B) = shard.data;
    nodes.row = SlotRow { is_clean_takeover: false, is_complete: false, ..SlotRow::owned_by(B) };
    nodes.incarnations.retain(|(node, _)| *node != A);
    nodes.join(B, INCARNATION);

    // `B` has missed that the publisher was removed, and then registered again through `A`.
    let removal =
        Resync { removed: vec![(id("s"), RegisterId::new("p"), order(2, 1))], ..Resync::default() };
    nodes.send(C, B, PeerPayload::Resync(removal));
    assert!(nodes.stored(B).is_empty());
    let list = Resync {
        visible: vec![VisibleList {
            data_info_id: id("s"),
            version: inherited.successor(),
            publishers: vec![Arc::new(published(A, "p", 3))],
        }],
        ..Resync::default()
    };
    nodes.send(B, B, PeerPayload::Resync(list));
    nodes.deliver();
    nodes.now.monotonic = nodes.now.monotonic + limits::CLUSTER_BATCH_PERIOD;
    nodes.deliver();

    assert_eq!(nodes.stored(B), ["p"]);
    let (_, replayed) = replay(&nodes.disk_of_b);
    let publishers = replayed.services.iter().flat_map(|it| &it.publishers);
    let versions: Vec<_> = publishers.map(|it| it.precedence.version).collect();
    assert_eq!(versions, [3]);
}
