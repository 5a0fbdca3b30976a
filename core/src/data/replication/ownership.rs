//! The state of a slot that this node owns: the phase of its takeover, its replicas, and the
//! messages that wait for the first replica.
//!
//! ```text
//! failover:     resyncing ──► complete    once every live session has resent its claims
//! planned move: following ──► complete    once the previous owner's sealed stream has fully arrived
//! ```
//!
//! Only a complete owner sends anything to sessions, and only what the first replica has. The next
//! owner therefore has everything that was ever sent.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use rollcall_cluster::digest::ClaimDigest;
use rollcall_cluster::exchange::{ToData, ToSession};
use rollcall_cluster::replication::{Position, StreamPoint, StreamResume};
use rollcall_cluster::resync::Resync;
use rollcall_cluster::slots::{Epoch, InSyncReport, Slot, SlotRow, SlotTable, TableVersion};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{DataInfoId, Incarnation, NodeCore, NodeId};
use rollcall_protocol::model::version::DatumVersion;

use super::dirty::{DirtyEntries, DirtyEntry, RetainedPut};
use super::previous_replicas::{OwnCopy, PreviousReplicaQuery};
use super::survivors::SurvivorReports;
use super::unreplicated::UnreplicatedMessages;
use crate::data::leases::Inheritance;
use crate::data::outbox::PendingInterest;
use crate::limits;

/// The phase of a slot's owner.
#[derive(Debug)]
pub(super) enum OwnerPhase {
    /// The owner waits for a resync from every live session.
    Resyncing {
        /// The sessions that have resynced, with their incarnations.
        resynced: BTreeMap<NodeId, Incarnation>,
        /// When the deadlines are checked next.
        retry_at: Instant,
        /// From then on, an owner that has everything ever sent stops waiting for them.
        deadline: Instant,
    },
    /// The owner waits for the rest of the previous owner's stream.
    Following {
        /// The end of that stream, once it is known.
        sealed: Option<Position>,
    },
    /// The owner has all data, and serves the slot.
    Complete,
}

/// Input from a session, which may have to wait until the owner is complete.
#[derive(Debug)]
pub(super) enum SessionInput {
    Request(ToData),
    Resync(Resync),
    /// A digest of everything that the session would resync.
    Digest(ClaimDigest),
}

/// One slot that this node owns.
#[derive(Debug)]
pub(super) struct Ownership {
    pub(super) epoch: Epoch,
    pub(super) phase: OwnerPhase,
    /// This node was the first replica at the takeover, so it has everything that was ever sent.
    pub(super) was_first_replica: bool,
    /// This node had received the whole slot before the takeover.
    pub(super) had_replica: bool,
    /// The first replica has all lists of the slot up to this version.
    pub(super) replicated_version: DatumVersion,
    /// When this node learned that it owns the slot.
    pub(super) started_at: Instant,
    /// The point in a predecessor's stream that equals the first position of this one. `None` if
    /// this node may lack updates.
    pub(super) base: Option<StreamPoint>,
    /// How far this node could rely on its data at the takeover.
    pub(super) own_copy: OwnCopy,
    /// The nodes that had the slot before, and may have newer data.
    pub(super) previous_replicas: PreviousReplicaQuery,
    /// The current position of the replication stream.
    position: Position,
    /// The registrations and service versions that changed since that position.
    pub(super) dirty: DirtyEntries,
    pub(super) streams: ReplicaStreams,
    /// Session input that waits until the owner is complete.
    queued_input: VecDeque<(Instant, NodeCore, SessionInput)>,
    /// What other nodes have reported, if this node may lack updates.
    pub(super) reports: SurvivorReports,
    /// The versions that this node had at the takeover, if it may lack updates.
    pub(super) inherited: BTreeMap<DataInfoId, DatumVersion>,
    pub(super) leases: Inheritance,
    /// Requests for lists that arrived before the owner was complete.
    pub(super) pending_interests: Vec<PendingInterest>,
    /// Messages to sessions, each waiting until the first replica has its position.
    unreplicated: UnreplicatedMessages,
    /// Services that changed while a notice was waiting. Their changes are merged into the next
    /// one.
    pub(super) deferred_notices: BTreeSet<DataInfoId>,
}

/// The replication streams of a slot.
#[derive(Debug, Default)]
pub(super) struct ReplicaStreams {
    all: Vec<ReplicaStream>,
    first_replica: Option<NodeId>,
    learner: Option<(NodeId, TableVersion)>,
    /// The learner has caught up, so messages wait for it as well as for the first replica.
    waits_for_learner: bool,
    attempts: u64,
    /// The requests to continue without a snapshot that their replicas have not acknowledged. Bounded
    /// by the streams.
    resumes: Vec<StreamResume>,
}

/// The replication stream to one node.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReplicaStream {
    pub(super) node: NodeId,
    pub(super) incarnation: Incarnation,
    pub(super) attempt: u64,
    /// The snapshot was sent, so the node gets every later change.
    is_snapshot_sent: bool,
    acked: Option<Position>,
}

impl Ownership {
    /// The number of messages that wait for a replica.
    pub(super) fn unreplicated_count(&self) -> usize {
        self.unreplicated.len()
    }

    /// Whether a refusal for a session on this node is still waiting for the replicas.
    pub(super) fn owes_refusal_to(&self, node: NodeId) -> bool {
        self.unreplicated.has_refusal_for(node)
    }

    /// Starts an ownership. `has_replica` is whether this node was following the previous owner.
    pub(super) fn new(now: Instant, row: &SlotRow, has_replica: bool) -> Self {
        Self {
            epoch: row.epoch,
            was_first_replica: row.is_clean_takeover,
            had_replica: has_replica,
            replicated_version: DatumVersion::UNKNOWN,
            started_at: now,
            base: None,
            own_copy: OwnCopy::AsRecorded,
            previous_replicas: PreviousReplicaQuery::new(now, has_replica),
            phase: match row.handoff_from {
                Some(_) => OwnerPhase::Following { sealed: None },
                None => OwnerPhase::resyncing(now),
            },
            position: Position::default(),
            dirty: DirtyEntries::default(),
            streams: ReplicaStreams::default(),
            queued_input: VecDeque::new(),
            reports: SurvivorReports::default(),
            inherited: BTreeMap::new(),
            leases: Inheritance::default(),
            pending_interests: Vec::new(),
            unreplicated: UnreplicatedMessages::default(),
            deferred_notices: BTreeSet::new(),
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        matches!(self.phase, OwnerPhase::Complete)
    }

    /// Whether the owner may stop waiting for resyncs. One that was not the first replica never
    /// may, because it can lack what only those sessions know.
    pub(super) fn has_waited_enough(&self, now: Instant) -> bool {
        match self.phase {
            OwnerPhase::Resyncing { deadline, .. } => self.was_first_replica && deadline <= now,
            OwnerPhase::Following { .. } | OwnerPhase::Complete => false,
        }
    }

    /// Whether every live session has resynced, and no previous replica is still awaited.
    pub(super) fn has_all_responses(&self, now: Instant, table: &SlotTable) -> bool {
        self.is_resyncing()
            && self.previous_replicas.is_finished(now)
            && self.phase.pending_sessions(table).is_empty()
    }

    pub(super) fn is_resyncing(&self) -> bool {
        matches!(self.phase, OwnerPhase::Resyncing { .. })
    }

    pub(super) fn is_following(&self) -> bool {
        matches!(self.phase, OwnerPhase::Following { .. })
    }

    /// Whether further session input would be dropped instead of queued.
    pub(super) fn is_input_full(&self) -> bool {
        self.queued_input.len() >= limits::HELD_PER_SLOT_MAX
    }

    /// Queues session input until the owner is complete, unless the queue is full.
    pub(super) fn queue_input(&mut self, now: Instant, session: NodeCore, input: SessionInput) {
        if !self.is_input_full() {
            // Bounded by `is_input_full`.
            self.queued_input.push_back((now, session, input));
        }
    }

    /// Marks the owner as complete, and returns the queued input.
    pub(super) fn complete(&mut self, now: Instant) -> VecDeque<(NodeCore, SessionInput)> {
        self.phase = OwnerPhase::Complete;
        self.take_queued_input(now)
    }

    /// Takes the queued input, to be handled again.
    pub(super) fn take_queued_input(&mut self, now: Instant) -> VecDeque<(NodeCore, SessionInput)> {
        let queued = std::mem::take(&mut self.queued_input).into_iter();
        VecDeque::from_iter(queued.map(|(at, session, mut input)| {
            let writes = match &mut input {
                SessionInput::Request(ToData::Lease { sent, .. }) => std::slice::from_mut(sent),
                SessionInput::Resync(resync) => &mut resync.leases[..],
                SessionInput::Request(_) | SessionInput::Digest(_) => &mut [],
            };
            writes.iter_mut().for_each(|it| it.on_waited(now.since(at)));
            (session, input)
        }))
    }

    /// The current position of the replication stream.
    pub(super) fn position(&self) -> Position {
        self.position
    }

    /// The current position, with the epoch.
    pub(super) fn point(&self) -> StreamPoint {
        StreamPoint { epoch: self.epoch, position: self.position }
    }

    /// Advances the position. Returns the previous position, and what changed since then.
    pub(super) fn advance(&mut self) -> (Position, Vec<DirtyEntry>) {
        let after = self.position;
        self.position = after.next();
        (after, self.dirty.take())
    }

    /// Notes that a session retains the request that has just been handled. It does so until the
    /// response arrives, so that only helps if the response waits for the next position.
    pub(super) fn on_retained(&mut self, put: RetainedPut) {
        if self.is_complete() && !self.streams.is_replicated(self.position.next()) {
            self.dirty.attach(put);
        }
    }

    /// The position that includes all changes so far.
    pub(super) fn latest_position(&self) -> Position {
        if self.dirty.is_empty() { self.position } else { self.position.next() }
    }

    /// Returns the message if it may be sent at once. Otherwise queues it until the replicas have
    /// caught up.
    pub(super) fn send_or_queue(&mut self, to: NodeCore, message: ToSession) -> Option<ToSession> {
        let position = self.latest_position();
        if self.unreplicated.is_empty() && self.streams.is_replicated(position) {
            return Some(message);
        }
        self.unreplicated.push(position, to, message);
        None
    }

    /// Notes the shard's highest version, if the replicas have all changes of the slot.
    pub(super) fn note_replicated(&mut self, highest: DatumVersion) {
        if self.streams.is_replicated(self.latest_position()) {
            self.replicated_version = highest;
        }
    }

    /// Whether a notice waits for a replica.
    pub(super) fn has_notice_waiting(&self) -> bool {
        self.unreplicated.has_notice()
    }

    /// Takes the next message that does not need to wait any more.
    pub(super) fn pop_replicated(&mut self) -> Option<(NodeCore, ToSession)> {
        let position = self.unreplicated.next_position()?;
        if position > self.position || !self.streams.is_replicated(position) {
            return None;
        }
        self.unreplicated.pop()
    }

    /// Returns a report the first time that the learner is in sync. Messages wait for the learner
    /// from then on.
    pub(super) fn poll_learner_in_sync(&mut self, slot: Slot) -> Option<InSyncReport> {
        let (node, since) = self.streams.learner?;
        let stream = *self.streams.find(node)?;
        let is_in_sync =
            self.is_complete() && self.dirty.is_empty() && stream.acked == Some(self.position);
        (is_in_sync && !std::mem::replace(&mut self.streams.waits_for_learner, true)).then_some(
            InSyncReport {
                slot,
                epoch: self.epoch,
                learner: node,
                incarnation: stream.incarnation,
                since,
            },
        )
    }
}

impl OwnerPhase {
    pub(super) fn resyncing(now: Instant) -> Self {
        Self::Resyncing {
            resynced: BTreeMap::new(),
            retry_at: now + limits::RESYNC_REQUEST_INTERVAL,
            deadline: now + limits::RESYNC_TIMEOUT,
        }
    }

    /// The sessions that have not resynced yet.
    pub(super) fn pending_sessions(&self, table: &SlotTable) -> Vec<NodeId> {
        let Self::Resyncing { resynced, .. } = self else {
            return Vec::new();
        };
        let sessions = table.sessions().iter();
        sessions
            .filter(|session| resynced.get(&session.node) != Some(&session.incarnation))
            .map(|session| session.node)
            .collect()
    }
}

impl ReplicaStream {
    fn restart(&mut self, attempt: u64) {
        self.attempt = attempt;
        self.is_snapshot_sent = false;
        self.acked = None;
    }
}

impl ReplicaStreams {
    /// Updates the streams from the table, and returns the nodes that need a snapshot.
    /// `previous_version` is that of the table applied before. A node that has been a follower only
    /// since a later table may have been absent from one in between, and dropped its data.
    pub(super) fn apply_row(
        &mut self,
        row: &SlotRow,
        table: &SlotTable,
        previous_version: TableVersion,
    ) -> Vec<NodeId> {
        let has_seen_all = table.version() <= previous_version.next();
        let may_have_dropped = |node| {
            let mut followers = row.followers.iter();
            !has_seen_all && followers.any(|it| it.node == node && it.since > previous_version)
        };
        let replica_count = row.holders().count() - 1;
        let previous = std::mem::replace(&mut self.all, Vec::with_capacity(replica_count));
        let mut started = Vec::new();
        for node in row.holders().skip(1) {
            let Some(incarnation) = table.node(node).map(|node| node.incarnation) else {
                continue;
            };
            let existing = previous
                .iter()
                .find(|stream| (stream.node, stream.incarnation) == (node, incarnation))
                .filter(|_| !may_have_dropped(node));
            self.all.push(existing.copied().unwrap_or_else(|| {
                self.attempts += 1;
                let stream = ReplicaStream {
                    node,
                    incarnation,
                    attempt: self.attempts,
                    is_snapshot_sent: false,
                    acked: None,
                };
                started.push(node);
                stream
            }));
        }
        let learner = row.learner().map(|learner| (learner.node, learner.since));
        self.first_replica = row.first_replica;
        if self.learner != learner {
            self.learner = learner;
            self.waits_for_learner = false;
        }
        started
    }

    /// Restarts all streams, and returns the nodes that need a snapshot.
    pub(super) fn restart_all(&mut self) -> Vec<NodeId> {
        for stream in &mut self.all {
            self.attempts += 1;
            stream.restart(self.attempts);
        }
        self.all.iter().map(|stream| stream.node).collect()
    }

    /// Restarts the stream to a node, if there is one.
    pub(super) fn restart(&mut self, node: NodeId) -> Option<NodeId> {
        self.attempts += 1;
        let stream = self.all.iter_mut().find(|stream| stream.node == node)?;
        stream.restart(self.attempts);
        Some(node)
    }

    /// Marks the node's snapshot as sent and returns its stream, if it was waiting for one.
    pub(super) fn mark_snapshot_sent(&mut self, node: NodeId) -> Option<ReplicaStream> {
        let mut streams = self.all.iter_mut();
        let stream = streams.find(|stream| stream.node == node && !stream.is_snapshot_sent)?;
        stream.is_snapshot_sent = true;
        Some(*stream)
    }

    /// Records the request that starts a stream.
    pub(super) fn on_resume_sent(&mut self, resume: StreamResume) {
        let is_current = |attempt| self.all.iter().any(|it| it.attempt == attempt);
        self.resumes.retain(|it| is_current(it.attempt));
        self.resumes.push(resume);
    }

    /// The request that started the stream to a node, if it may have been lost.
    pub(super) fn unacknowledged_resume(&self, node: NodeId) -> Option<StreamResume> {
        let attempt = self.find(node)?.attempt;
        self.resumes.iter().copied().find(|it| it.attempt == attempt)
    }

    /// The streams that get every change.
    pub(super) fn active(&self) -> impl Iterator<Item = &ReplicaStream> {
        self.all.iter().filter(|stream| stream.is_snapshot_sent)
    }

    pub(super) fn find(&self, node: NodeId) -> Option<&ReplicaStream> {
        self.all.iter().find(|stream| stream.node == node)
    }

    /// Records the position that a replica has acknowledged.
    pub(super) fn on_ack(&mut self, node: NodeId, attempt: u64, position: Position) {
        let mut streams = self.all.iter_mut();
        if let Some(stream) = streams.find(|it| (it.node, it.attempt) == (node, attempt)) {
            if stream.acked.is_none() {
                self.resumes.retain(|it| it.attempt != attempt);
                self.resumes.shrink_to_fit();
            }
            stream.acked = stream.acked.max(Some(position));
        }
    }

    /// Whether every replica that messages wait for has this position.
    pub(super) fn is_replicated(&self, position: Position) -> bool {
        let has = |node| self.find(node).is_some_and(|it| it.acked >= Some(position));
        let learner = self.learner.filter(|_| self.waits_for_learner);
        self.first_replica.is_none_or(has) && learner.is_none_or(|(node, _)| has(node))
    }
}

#[cfg(test)]
mod tests {
    use rollcall_cluster::exchange::Token;
    use rollcall_cluster::link::Roles;
    use rollcall_cluster::slots::{NodeState, SlotFollower, SlotTableNode};
    use rollcall_protocol::model::names::CoreId;

    use super::*;

    const FIRST: NodeId = NodeId(2);
    const LEARNER: NodeId = NodeId(3);
    const SLOT: Slot = Slot(0);
    const SESSION: NodeCore = NodeCore { node: NodeId(1), core: CoreId(0) };

    fn table_version(number: u64) -> TableVersion {
        TableVersion { generation: 0, number }
    }

    fn table(row: &SlotRow, number: u64) -> SlotTable {
        let nodes = [1, 2, 3].map(|id| SlotTableNode {
            id: NodeId(id),
            incarnation: Incarnation(id),
            roles: Roles::ALL,
            weight: 1,
            state: NodeState::Working,
            has_previous_data: true,
        });
        let rows = vec![row.clone(); 2];
        SlotTable::new(table_version(number), nodes.into(), Vec::new(), rows)
    }

    fn row() -> SlotRow {
        SlotRow { first_replica: Some(FIRST), ..SlotRow::owned_by(NodeId(1)) }
    }

    fn learning(since: u64) -> SlotRow {
        let mut row = row();
        row.followers.push(SlotFollower {
            node: LEARNER,
            since: table_version(since),
            is_learner: true,
        });
        row
    }

    fn complete(row: &SlotRow) -> Ownership {
        let mut owned = Ownership::new(Instant::default(), row, false);
        owned.streams.apply_row(row, &table(row, 0), table_version(0));
        owned.complete(Instant::default());
        owned
    }

    fn done() -> ToSession {
        ToSession::Done { token: Token(1), refused: None }
    }

    fn change(owned: &mut Ownership) {
        owned.dirty.insert(&DataInfoId::new("s", "", ""), None);
    }

    fn ack(owned: &mut Ownership, node: NodeId) {
        let attempt = owned.streams.find(node).expect("it follows").attempt;
        let position = owned.position();
        owned.streams.on_ack(node, attempt, position);
    }

    #[test]
    fn without_a_replica_nothing_waits() {
        let mut owned = complete(&SlotRow::owned_by(NodeId(1)));
        change(&mut owned);

        assert_eq!(owned.send_or_queue(SESSION, done()), Some(done()));
    }

    #[test]
    fn a_message_waits_until_the_first_replica_has_the_change() {
        let mut owned = complete(&row());
        ack(&mut owned, FIRST);
        change(&mut owned);
        assert_eq!(owned.send_or_queue(SESSION, done()), None);
        owned.advance();
        assert_eq!(owned.pop_replicated(), None);

        ack(&mut owned, FIRST);

        assert_eq!(owned.pop_replicated(), Some((SESSION, done())));
        assert_eq!(owned.send_or_queue(SESSION, done()), Some(done()));
    }

    #[test]
    fn an_ack_of_an_earlier_attempt_is_ignored() {
        let mut owned = complete(&row());
        let earlier = owned.streams.find(FIRST).expect("it follows").attempt;
        owned.streams.restart(FIRST);

        owned.streams.on_ack(FIRST, earlier, Position(9));

        assert_eq!(owned.send_or_queue(SESSION, done()), None);
    }

    #[test]
    fn a_learner_in_sync_is_waited_for_from_then_on() {
        let mut owned = complete(&learning(1));
        ack(&mut owned, FIRST);
        assert_eq!(owned.poll_learner_in_sync(SLOT), None);
        ack(&mut owned, LEARNER);
        let in_sync = owned.poll_learner_in_sync(SLOT).expect("it is level");
        assert_eq!((in_sync.learner, in_sync.incarnation), (LEARNER, Incarnation(3)));
        assert_eq!(owned.poll_learner_in_sync(SLOT), None, "it is reported once");

        change(&mut owned);
        owned.advance();
        assert_eq!(owned.send_or_queue(SESSION, done()), None);
        ack(&mut owned, FIRST);
        assert_eq!(owned.pop_replicated(), None);
        ack(&mut owned, LEARNER);
        assert_eq!(owned.pop_replicated(), Some((SESSION, done())));
    }

    #[test]
    fn a_learner_that_becomes_the_first_replica_keeps_its_stream() {
        let mut owned = complete(&learning(1));
        ack(&mut owned, LEARNER);
        let promoted = SlotRow { first_replica: Some(LEARNER), ..SlotRow::owned_by(NodeId(1)) };

        let started = owned.streams.apply_row(&promoted, &table(&promoted, 1), table_version(0));

        assert!(started.is_empty());
        assert_eq!(owned.send_or_queue(SESSION, done()), Some(done()));
    }

    #[test]
    fn a_learner_that_is_added_again_is_reported_again() {
        let mut owned = complete(&learning(1));
        ack(&mut owned, LEARNER);
        owned.poll_learner_in_sync(SLOT).expect("it is level");

        let again = learning(2);
        owned.streams.apply_row(&again, &table(&again, 2), table_version(1));

        let in_sync = owned.poll_learner_in_sync(SLOT).expect("it is level again");
        assert_eq!(in_sync.since.number, 2);
    }

    #[test]
    fn a_replica_that_may_have_dropped_its_data_between_two_tables_gets_a_snapshot() {
        let mut owned = complete(&learning(1));
        ack(&mut owned, LEARNER);
        let again = learning(3);

        let started = owned.streams.apply_row(&again, &table(&again, 3), table_version(1));

        assert_eq!(started, [LEARNER]);
        assert_eq!(owned.poll_learner_in_sync(SLOT), None);
    }

    #[test]
    fn queued_input_is_bounded() {
        let mut owned = Ownership::new(Instant::default(), &row(), false);
        for _ in 0..limits::HELD_PER_SLOT_MAX + 1 {
            owned.queue_input(Instant::default(), SESSION, SessionInput::Resync(Resync::default()));
        }

        assert_eq!(owned.complete(Instant::default()).len(), limits::HELD_PER_SLOT_MAX);
    }
}
