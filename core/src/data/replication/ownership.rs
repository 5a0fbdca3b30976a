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

use crate::cluster::digest::Digest;
use crate::cluster::exchange::{ToData, ToSession};
use crate::cluster::replication::Position;
use crate::cluster::resync::{Declare, Shown};
use crate::cluster::slots::{Counter, Epoch, Level, Row, Slot, Table};
use crate::limits;
use crate::machine::Instant;
use crate::model::names::{DataInfoId, Incarnation, Member, NodeId, RegisterId};
use crate::model::version::DatumVersion;

use super::previous_replicas::Keepers;
use crate::data::outbox::PendingInterest;

/// The phase of a slot's owner.
#[derive(Debug)]
pub(super) enum Mode {
    /// The owner waits for a resync from every live session.
    Declaring {
        /// The sessions that have resynced, with their incarnations.
        declared: BTreeMap<NodeId, Incarnation>,
        /// When the others are asked again.
        ask_at: Instant,
        /// From then on, an owner that has everything ever sent stops waiting for them.
        until: Instant,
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
pub(super) enum Said {
    Told(ToData),
    Declared(Declare),
    /// A digest of everything that the session would resync.
    Summed(Digest),
}

/// One slot that this node owns.
#[derive(Debug)]
pub(super) struct Ownership {
    pub(super) counter: Counter,
    pub(super) mode: Mode,
    /// This node was the first replica at the takeover, so it has everything that was ever sent.
    pub(super) is_whole: bool,
    /// The nodes that had the slot before, and may have newer data.
    pub(super) keepers: Keepers,
    /// The current position of the replication stream.
    position: Position,
    /// The registrations and service versions that changed since that position.
    pub(super) dirty: BTreeSet<(DataInfoId, Option<RegisterId>)>,
    pub(super) streams: Streams,
    /// Session input that waits until the owner is complete.
    held: VecDeque<(Member, Said)>,
    /// The newest lists reported by other nodes, if this node may lack updates.
    shown: BTreeMap<DataInfoId, Shown>,
    /// The versions that this node had at the takeover, if it may lack updates.
    pub(super) inherited: BTreeMap<DataInfoId, DatumVersion>,
    /// Requests for lists that arrived before the owner was complete.
    pub(super) asking: Vec<PendingInterest>,
    /// Messages to sessions, each waiting until the first replica has its position.
    waiting: VecDeque<(Position, Member, ToSession)>,
    /// The number of notices among them.
    notices_waiting: usize,
    /// Services that changed while a notice was waiting. Their changes are merged into the next
    /// one.
    pub(super) untold: BTreeSet<DataInfoId>,
}

/// The replication streams of a slot.
#[derive(Debug, Default)]
pub(super) struct Streams {
    all: Vec<Stream>,
    first: Option<NodeId>,
    learner: Option<(NodeId, Epoch)>,
    /// The learner has caught up, so messages wait for it as well as for the first replica.
    waits_for_both: bool,
    attempts: u64,
}

/// The replication stream to one node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stream {
    pub(super) node: NodeId,
    pub(super) incarnation: Incarnation,
    pub(super) attempt: u64,
    /// The snapshot was sent, so the node gets every later change.
    is_sent: bool,
    has: Option<Position>,
}

impl Ownership {
    /// The number of messages that wait for a replica.
    pub(super) fn unreplicated_count(&self) -> usize {
        self.waiting.len()
    }

    /// Starts an ownership. `has_replica` is whether this node was following the previous owner.
    pub(super) fn new(now: Instant, row: &Row, has_copy: bool) -> Self {
        Self {
            counter: row.counter,
            is_whole: row.is_whole,
            keepers: Keepers::new(now, has_copy),
            mode: match row.from {
                Some(_) => Mode::Following { sealed: None },
                None => Mode::declaring(now),
            },
            position: Position::default(),
            dirty: BTreeSet::new(),
            streams: Streams::default(),
            held: VecDeque::new(),
            shown: BTreeMap::new(),
            inherited: BTreeMap::new(),
            asking: Vec::new(),
            waiting: VecDeque::new(),
            notices_waiting: 0,
            untold: BTreeSet::new(),
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        matches!(self.mode, Mode::Complete)
    }

    /// Whether the owner may stop waiting for resyncs. One that was not the first replica never
    /// may, because it can lack what only those sessions know.
    pub(super) fn has_waited_enough(&self, now: Instant) -> bool {
        match self.mode {
            Mode::Declaring { until, .. } => self.is_whole && until <= now,
            Mode::Following { .. } | Mode::Complete => false,
        }
    }

    /// Whether every live session has resynced, and no previous replica is still awaited.
    pub(super) fn has_all_there_is(&self, now: Instant, table: &Table) -> bool {
        self.is_declaring() && self.keepers.are_heard(now) && self.mode.undeclared(table).is_empty()
    }

    pub(super) fn is_declaring(&self) -> bool {
        matches!(self.mode, Mode::Declaring { .. })
    }

    pub(super) fn is_following(&self) -> bool {
        matches!(self.mode, Mode::Following { .. })
    }

    /// Queues session input until the owner is complete. Input beyond the limit is dropped, and the
    /// session resends it.
    pub(super) fn hold(&mut self, session: Member, said: Said) {
        if self.held.len() < limits::HELD_PER_SLOT_MAX {
            self.held.push_back((session, said));
        }
    }

    /// Merges lists reported by a session or a previous replica, keeping the newest of each
    /// service.
    pub(super) fn compare(&mut self, shown: Vec<Shown>) {
        for list in shown {
            let newest = self.shown.get(&list.data_info_id).map(|it| it.version);
            if newest < Some(list.version) {
                // Bounded by the services that are watched.
                self.shown.insert(list.data_info_id.clone(), list);
            }
        }
    }

    /// Takes the newest reported list of each service, with the version that this node had at the
    /// takeover.
    pub(super) fn take_shown(&mut self) -> Vec<(Shown, DatumVersion)> {
        let inherited = std::mem::take(&mut self.inherited);
        let shown = std::mem::take(&mut self.shown).into_values();
        let had = |id: &DataInfoId| inherited.get(id).copied();
        shown
            .map(|it| {
                let had = had(&it.data_info_id).unwrap_or(DatumVersion::NOTHING_KNOWN);
                (it, had)
            })
            .collect()
    }

    /// Marks the owner as complete, and returns the queued input.
    pub(super) fn complete(&mut self) -> VecDeque<(Member, Said)> {
        self.mode = Mode::Complete;
        self.take_held()
    }

    /// Takes the queued input, to be handled again.
    pub(super) fn take_held(&mut self) -> VecDeque<(Member, Said)> {
        std::mem::take(&mut self.held)
    }

    /// The current position of the replication stream.
    pub(super) fn position(&self) -> Position {
        self.position
    }

    /// Advances the position. Returns the previous position, and what changed since then.
    pub(super) fn step(&mut self) -> (Position, BTreeSet<(DataInfoId, Option<RegisterId>)>) {
        let after = self.position;
        self.position = after.next();
        (after, std::mem::take(&mut self.dirty))
    }

    /// Returns the message if it may be sent at once. Otherwise queues it until the replicas have
    /// caught up.
    pub(super) fn say(&mut self, to: Member, message: ToSession) -> Option<ToSession> {
        let position = if self.dirty.is_empty() {
            self.position
        } else {
            self.position.next()
        };
        if self.waiting.is_empty() && self.streams.all_have(position) {
            return Some(message);
        }
        self.notices_waiting += usize::from(message.is_notice());
        // Bounded by the unanswered requests that sessions may have, and by one notice per datum
        // and session.
        self.waiting.push_back((position, to, message));
        None
    }

    /// Whether a notice waits for a replica.
    pub(super) fn has_notice_waiting(&self) -> bool {
        self.notices_waiting > 0
    }

    /// Takes the next message that does not need to wait any more.
    pub(super) fn pop_said(&mut self) -> Option<(Member, ToSession)> {
        let &(position, ..) = self.waiting.front()?;
        if position > self.position || !self.streams.all_have(position) {
            return None;
        }
        let (_, to, message) = self.waiting.pop_front()?;
        self.notices_waiting -= usize::from(message.is_notice());
        Some((to, message))
    }

    /// Returns a report the first time that the learner is in sync. Messages wait for the learner
    /// from then on.
    pub(super) fn find_level(&mut self, slot: Slot) -> Option<Level> {
        let (node, since) = self.streams.learner?;
        let stream = *self.streams.find(node)?;
        let is_level =
            self.is_complete() && self.dirty.is_empty() && stream.has == Some(self.position);
        (is_level && !std::mem::replace(&mut self.streams.waits_for_both, true)).then_some(Level {
            slot,
            counter: self.counter,
            learner: node,
            incarnation: stream.incarnation,
            since,
        })
    }
}

impl Mode {
    pub(super) fn declaring(now: Instant) -> Self {
        Self::Declaring {
            declared: BTreeMap::new(),
            ask_at: now + limits::DECLARE_ASKED_EVERY,
            until: now + limits::DECLARE_TIMEOUT,
        }
    }

    /// The sessions that have not resynced yet.
    pub(super) fn undeclared(&self, table: &Table) -> Vec<NodeId> {
        let Self::Declaring { declared, .. } = self else {
            return Vec::new();
        };
        let sessions = table.sessions().iter();
        sessions
            .filter(|session| declared.get(&session.node) != Some(&session.incarnation))
            .map(|session| session.node)
            .collect()
    }
}

impl Stream {
    fn begin(&mut self, attempt: u64) {
        self.attempt = attempt;
        self.is_sent = false;
        self.has = None;
    }
}

impl Streams {
    /// Updates the streams from the table, and returns the nodes that need a snapshot.
    /// `previous_version` is that of the table applied before. A node that has been a follower only
    /// since a later table may have been absent from one in between, and dropped its data.
    pub(super) fn follow(&mut self, row: &Row, table: &Table, seen: Epoch) -> Vec<NodeId> {
        let has_seen_all = table.epoch() <= seen.next();
        let may_have_dropped = |node| {
            let mut followers = row.followers.iter();
            !has_seen_all && followers.any(|it| it.node == node && it.since > seen)
        };
        let former = std::mem::take(&mut self.all);
        let mut begun = Vec::new();
        for node in row.holders().skip(1) {
            let Some(incarnation) = table.node(node).map(|node| node.incarnation) else {
                continue;
            };
            let kept = former
                .iter()
                .find(|stream| (stream.node, stream.incarnation) == (node, incarnation))
                .filter(|_| !may_have_dropped(node));
            self.all.push(kept.copied().unwrap_or_else(|| {
                self.attempts += 1;
                let stream = Stream {
                    node,
                    incarnation,
                    attempt: self.attempts,
                    is_sent: false,
                    has: None,
                };
                begun.push(node);
                stream
            }));
        }
        let learner = row.learner().map(|learner| (learner.node, learner.since));
        self.first = row.first_replica;
        if self.learner != learner {
            self.learner = learner;
            self.waits_for_both = false;
        }
        begun
    }

    /// Restarts all streams, and returns the nodes that need a snapshot.
    pub(super) fn begin_all(&mut self) -> Vec<NodeId> {
        for stream in &mut self.all {
            self.attempts += 1;
            stream.begin(self.attempts);
        }
        self.all.iter().map(|stream| stream.node).collect()
    }

    /// Restarts the stream to a node, if there is one.
    pub(super) fn begin(&mut self, node: NodeId) -> Option<NodeId> {
        self.attempts += 1;
        let stream = self.all.iter_mut().find(|stream| stream.node == node)?;
        stream.begin(self.attempts);
        Some(node)
    }

    /// Marks the node's snapshot as sent and returns its stream, if it was waiting for one.
    pub(super) fn send(&mut self, node: NodeId) -> Option<Stream> {
        let mut streams = self.all.iter_mut();
        let stream = streams.find(|stream| stream.node == node && !stream.is_sent)?;
        stream.is_sent = true;
        Some(*stream)
    }

    /// The streams that get every change.
    pub(super) fn sent(&self) -> impl Iterator<Item = &Stream> {
        self.all.iter().filter(|stream| stream.is_sent)
    }

    pub(super) fn find(&self, node: NodeId) -> Option<&Stream> {
        self.all.iter().find(|stream| stream.node == node)
    }

    /// Records the position that a replica has acknowledged.
    pub(super) fn on_has(&mut self, node: NodeId, attempt: u64, position: Position) {
        let mut streams = self.all.iter_mut();
        if let Some(stream) = streams.find(|it| (it.node, it.attempt) == (node, attempt)) {
            stream.has = stream.has.max(Some(position));
        }
    }

    /// Whether every replica that messages wait for has this position.
    fn all_have(&self, position: Position) -> bool {
        let has = |node| self.find(node).is_some_and(|it| it.has >= Some(position));
        let learner = self.learner.filter(|_| self.waits_for_both);
        self.first.is_none_or(has) && learner.is_none_or(|(node, _)| has(node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::exchange::Token;
    use crate::cluster::link::Roles;
    use crate::cluster::slots::{Follower, Node, NodeState};
    use crate::model::names::CoreId;

    const FIRST: NodeId = NodeId(2);
    const LEARNER: NodeId = NodeId(3);
    const SLOT: Slot = Slot(0);
    const SESSION: Member = Member {
        node: NodeId(1),
        core: CoreId(0),
    };

    fn epoch(number: u64) -> Epoch {
        Epoch {
            generation: 0,
            number,
        }
    }

    fn table(row: &Row, number: u64) -> Table {
        let nodes = [1, 2, 3].map(|id| Node {
            id: NodeId(id),
            incarnation: Incarnation(id),
            roles: Roles::ALL,
            weight: 1,
            state: NodeState::Working,
            remembers: true,
        });
        let rows = vec![row.clone(); 2];
        Table::new(epoch(number), nodes.into(), Vec::new(), rows)
    }

    fn row() -> Row {
        Row {
            first_replica: Some(FIRST),
            ..Row::of(NodeId(1))
        }
    }

    fn learning(since: u64) -> Row {
        let mut row = row();
        row.followers.push(Follower {
            node: LEARNER,
            since: epoch(since),
            is_learner: true,
        });
        row
    }

    fn complete(row: &Row) -> Ownership {
        let mut owned = Ownership::new(Instant::default(), row, false);
        owned.streams.follow(row, &table(row, 0), epoch(0));
        owned.complete();
        owned
    }

    fn done() -> ToSession {
        ToSession::Done {
            token: Token(1),
            refused: None,
        }
    }

    fn change(owned: &mut Ownership) {
        owned.dirty.insert((DataInfoId::new("s", "", ""), None));
    }

    fn has(owned: &mut Ownership, node: NodeId) {
        let attempt = owned.streams.find(node).expect("it follows").attempt;
        let position = owned.position();
        owned.streams.on_has(node, attempt, position);
    }

    #[test]
    fn without_a_replica_nothing_waits() {
        let mut owned = complete(&Row::of(NodeId(1)));
        change(&mut owned);

        assert_eq!(owned.say(SESSION, done()), Some(done()));
    }

    #[test]
    fn what_is_said_waits_until_the_first_replica_has_the_change() {
        let mut owned = complete(&row());
        has(&mut owned, FIRST);
        change(&mut owned);
        assert_eq!(owned.say(SESSION, done()), None);
        owned.step();
        assert_eq!(owned.pop_said(), None);

        has(&mut owned, FIRST);

        assert_eq!(owned.pop_said(), Some((SESSION, done())));
        assert_eq!(owned.say(SESSION, done()), Some(done()));
    }

    #[test]
    fn what_an_earlier_copy_had_counts_for_nothing() {
        let mut owned = complete(&row());
        let earlier = owned.streams.find(FIRST).expect("it follows").attempt;
        owned.streams.begin(FIRST);

        owned.streams.on_has(FIRST, earlier, Position(9));

        assert_eq!(owned.say(SESSION, done()), None);
    }

    #[test]
    fn a_learner_that_is_level_is_waited_for_from_then_on() {
        let mut owned = complete(&learning(1));
        has(&mut owned, FIRST);
        assert_eq!(owned.find_level(SLOT), None);
        has(&mut owned, LEARNER);
        let level = owned.find_level(SLOT).expect("it is level");
        assert_eq!(
            (level.learner, level.incarnation),
            (LEARNER, Incarnation(3))
        );
        assert_eq!(owned.find_level(SLOT), None, "it is reported once");

        change(&mut owned);
        owned.step();
        assert_eq!(owned.say(SESSION, done()), None);
        has(&mut owned, FIRST);
        assert_eq!(owned.pop_said(), None);
        has(&mut owned, LEARNER);
        assert_eq!(owned.pop_said(), Some((SESSION, done())));
    }

    #[test]
    fn a_learner_that_becomes_the_first_replica_keeps_its_copy() {
        let mut owned = complete(&learning(1));
        has(&mut owned, LEARNER);
        let promoted = Row {
            first_replica: Some(LEARNER),
            ..Row::of(NodeId(1))
        };

        let begun = owned
            .streams
            .follow(&promoted, &table(&promoted, 1), epoch(0));

        assert!(begun.is_empty());
        assert_eq!(owned.say(SESSION, done()), Some(done()));
    }

    #[test]
    fn a_learner_that_is_one_again_is_level_anew() {
        let mut owned = complete(&learning(1));
        has(&mut owned, LEARNER);
        owned.find_level(SLOT).expect("it is level");

        let again = learning(2);
        owned.streams.follow(&again, &table(&again, 2), epoch(1));

        let level = owned.find_level(SLOT).expect("it is level again");
        assert_eq!(level.since.number, 2);
    }

    #[test]
    fn whoever_may_have_dropped_its_copy_between_two_tables_gets_another() {
        let mut owned = complete(&learning(1));
        has(&mut owned, LEARNER);
        let again = learning(3);

        let begun = owned.streams.follow(&again, &table(&again, 3), epoch(1));

        assert_eq!(begun, [LEARNER]);
        assert_eq!(owned.find_level(SLOT), None);
    }

    #[test]
    fn what_is_held_is_bounded() {
        let mut owned = Ownership::new(Instant::default(), &row(), false);
        for _ in 0..limits::HELD_PER_SLOT_MAX + 1 {
            owned.hold(SESSION, Said::Declared(Declare::default()));
        }

        assert_eq!(owned.complete().len(), limits::HELD_PER_SLOT_MAX);
    }
}
