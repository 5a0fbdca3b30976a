//! Changes to the slot table, which meta commits in sequence.
//!
//! The leader proposes a change, and every node applies it in the same order. The table may have
//! changed since the proposal, so each part is validated against the current table and skipped if
//! it is obsolete. A change with no valid part produces no new table.

use serde::{Deserialize, Serialize};

use super::table::{
    Counter, Epoch, Follower, Keeper, Kept, Node, NodeState, Row, SessionNode, Table,
};
use super::{Slot, SlotCount};
use crate::limits;
use crate::model::names::{Incarnation, NodeId, mix};

/// A change to the slot table, proposed by the meta leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Sets a node's state.
    State {
        /// The node.
        node: NodeId,
        /// Its new state.
        state: NodeState,
    },
    /// Adds a node as an asynchronous replica of these slots.
    Follow {
        /// The node.
        node: NodeId,
        /// The slots.
        slots: Vec<Slot>,
    },
    /// Makes a node a learner of these slots: it catches up with the owner to become the first
    /// replica. It may already be a follower.
    Learn {
        /// The node.
        node: NodeId,
        /// The slots.
        slots: Vec<Slot>,
    },
    /// Removes a node's replica of these slots: a learner that is not needed, or a surplus replica.
    Release {
        /// The node.
        node: NodeId,
        /// The slots.
        slots: Vec<Slot>,
    },
    /// Owners report that learners are in sync. The owners already wait for them, and they become
    /// first replicas.
    Level(Vec<Level>),
    /// Hands these slots over from their owners to their first replicas.
    Move(Vec<Slot>),
    /// Owners report finished takeovers: they have everything that the previous owners sent out, or
    /// every session's resync.
    Complete(Vec<Complete>),
    /// Forgets the previous replicas of these slots, whose owners and first replicas have been
    /// stable for long enough.
    Settled(Vec<Slot>),
}

/// An owner's report that a learner has acknowledged every entry, and that the owner sends out
/// nothing more until the learner has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Level {
    /// The slot.
    pub slot: Slot,
    /// The slot's ownership epoch.
    pub counter: Counter,
    /// The learner that is in sync.
    pub learner: NodeId,
    /// The learner's incarnation. A later incarnation has none of the data.
    pub incarnation: Incarnation,
    /// The table version that made the node a learner. A node that was removed and added again
    /// starts over.
    pub since: Epoch,
}

/// An owner's report that it has finished taking over a slot and can serve it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Complete {
    /// The slot.
    pub slot: Slot,
    /// The slot's ownership epoch.
    pub counter: Counter,
}

/// A report from a slot's owner to meta. It is resent until a slot table reflects it or makes it
/// obsolete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnerReport {
    /// The owner has finished its takeover, so the slot may be moved again.
    Complete(Complete),
    /// A learner is in sync and the owner waits for it, so it may become the first replica.
    Level(Level),
}

impl Table {
    /// Creates the first table. The first data node owns all slots, since it has any data from
    /// before other nodes joined.
    pub fn first(epoch: Epoch, count: SlotCount, node: Node) -> Self {
        let row = Row {
            counter: Counter::first_of(epoch.generation),
            ..Row::of(node.id)
        };
        let rows = vec![row; usize::from(count.get())];
        let node = Node {
            state: NodeState::Working,
            ..node
        };
        let sessions = session_of(&node).into_iter().collect();
        Self::new(epoch, vec![node], sessions, rows)
    }

    /// Applies a change and sets the table's version to `since`. Returns false, leaving the table
    /// unchanged, if no part of the change is valid.
    pub fn apply(&mut self, change: &Change, since: Epoch) -> bool {
        let changed = match change {
            Change::State { node, state } => self.set_state(*node, *state),
            Change::Follow { node, slots } => {
                self.may_copy(*node) && self.each(slots, |row| row.follow(*node, since))
            }
            Change::Learn { node, slots } => {
                self.may_copy(*node) && self.each(slots, |row| row.learn(*node, since))
            }
            Change::Release { node, slots } => self.each(slots, |row| row.release(*node)),
            Change::Level(levels) => {
                let mut changed = false;
                for level in levels {
                    let is_alive = self.life(level.learner) == Some(level.incarnation);
                    let row = self.row_mut(level.slot);
                    changed |= is_alive && row.is_some_and(|row| row.promote(level, since));
                }
                changed
            }
            Change::Move(slots) => self.each(slots, Row::hand_over),
            Change::Settled(slots) => self.each(slots, Row::forget_keepers),
            Change::Complete(reports) => {
                let mut changed = false;
                for report in reports {
                    let row = self.row_mut(report.slot);
                    changed |= row.is_some_and(|row| row.complete(report.counter));
                }
                changed
            }
        };
        self.is_now(since, changed)
    }

    /// Sets the table's version if anything changed.
    fn is_now(&mut self, epoch: Epoch, changed: bool) -> bool {
        if changed {
            self.epoch = epoch;
        }
        changed
    }

    /// Returns a node's incarnation, if it is up.
    fn life(&self, node: NodeId) -> Option<Incarnation> {
        self.node(node).map(|node| node.incarnation)
    }

    fn may_copy(&self, node: NodeId) -> bool {
        self.node(node)
            .is_some_and(|node| node.roles.data && node.state != NodeState::Leaving)
    }

    fn each(&mut self, slots: &[Slot], mut change: impl FnMut(&mut Row) -> bool) -> bool {
        let mut changed = false;
        for slot in slots {
            let row = self.row_mut(*slot);
            changed |= row.is_some_and(&mut change);
        }
        changed
    }

    /// Adds a node's incarnation, and sets the table's version to `since`. Any earlier incarnation
    /// of the node is treated as down.
    pub fn join(&mut self, node: Node, since: Epoch) -> bool {
        if let Some(former) = self.node(node.id) {
            if former.incarnation == node.incarnation {
                return false;
            }
            self.remove(node.id, since);
        }
        let is_alone = node.roles.data && !self.nodes.iter().any(|other| other.roles.data);
        if let Some(session) = session_of(&node) {
            let place = self.sessions.partition_point(|it| it.node < node.id);
            self.sessions.insert(place, session);
        }
        if is_alone {
            // The last owner left no successor, so the new node must resync with all sessions.
            for row in self.rows_mut() {
                row.fall_to(node.id, false);
            }
        }
        let rows = self.rows_mut();
        if node.roles.data && node.remembers {
            // The current owner of such a slot has not served it yet.
            rows.filter(|row| row.had_more(node.id))
                .for_each(|row| row.fall_to(node.id, false));
        } else {
            rows.for_each(|row| row.keepers.retain(|keeper| keeper.node != node.id));
        }
        let place = self.nodes.partition_point(|other| other.id < node.id);
        let state = if is_alone {
            NodeState::Working
        } else {
            node.state
        };
        self.nodes.insert(place, Node { state, ..node });
        self.is_now(since, true)
    }

    /// Starts a new generation after disaster recovery from one meta node, whose table may be
    /// outdated. Each slot stays with its owner as after a failover, and all replicas become
    /// followers.
    pub fn begin_anew(&mut self, since: Epoch) {
        for row in self.rows_mut() {
            row.fall_to(row.owner, false);
            row.counter = Counter::first_of(since.generation);
            let copies: Vec<_> = row.holders().skip(1).collect();
            let follow = |(place, node)| Follower {
                node,
                since,
                is_learner: place == 0,
            };
            row.first_replica = None;
            row.followers = copies.into_iter().enumerate().map(follow).collect();
        }
        self.epoch = since;
    }

    /// Removes an incarnation that is down, reassigns its slots, and sets the table's version to
    /// `since`. A later incarnation of the node is not affected.
    pub fn lose(&mut self, node: NodeId, incarnation: Incarnation, since: Epoch) -> bool {
        if self.life(node) != Some(incarnation) {
            return false;
        }
        self.remove(node, since);
        self.is_now(since, true)
    }

    fn remove(&mut self, node: NodeId, since: Epoch) {
        self.nodes.retain(|other| other.id != node);
        self.sessions.retain(|session| session.node != node);
        let heirs = Heirs::of(&self.nodes);
        for (slot, row) in self.count().slots().zip(self.rows_mut()) {
            row.lose(node, since, slot, &heirs);
        }
    }

    fn set_state(&mut self, id: NodeId, state: NodeState) -> bool {
        let found = self.nodes.binary_search_by_key(&id, |node| node.id);
        let Ok(place) = found else { return false };
        std::mem::replace(&mut self.nodes[place].state, state) != state
    }
}

/// The live nodes that may take over slots that have no first replica.
struct Heirs {
    /// The working data nodes, or all data nodes if none is working.
    all: Vec<NodeId>,
    /// The data nodes that may still have their data from before they went down.
    remembering: Vec<NodeId>,
}

impl Heirs {
    fn of(nodes: &[Node]) -> Self {
        let data = || nodes.iter().filter(|node| node.roles.data);
        let has_working = data().any(|node| node.state == NodeState::Working);
        let may = |node: &&Node| !has_working || node.state == NodeState::Working;
        Self {
            all: data().filter(may).map(|node| node.id).collect(),
            remembering: data()
                .filter(|node| node.remembers)
                .map(|node| node.id)
                .collect(),
        }
    }

    /// Picks a node for a slot that no node has, spreading such slots by rendezvous hashing.
    fn any_for(&self, slot: Slot) -> Option<NodeId> {
        let nodes = self.all.iter().copied();
        nodes.max_by_key(|node| mix(node.0 ^ mix(u64::from(slot.0) + 1)))
    }
}

impl Row {
    /// Makes a node the owner in a new epoch, without a handoff.
    fn fall_to(&mut self, owner: NodeId, is_whole: bool) {
        self.owner = owner;
        self.counter = self.counter.next();
        self.is_whole = is_whole;
        self.is_complete = false;
        self.from = None;
    }

    fn lose(&mut self, node: NodeId, since: Epoch, slot: Slot, heirs: &Heirs) {
        self.note_keeper(node);
        self.followers.retain(|follower| follower.node != node);
        if self.from == Some(node) {
            self.from = None;
        }
        if self.first_replica == Some(node) {
            self.first_replica = None;
        }
        if self.owner == node {
            if let Some(first) = self.first_replica.take() {
                self.fall_to(first, true);
            } else if let Some(heir) = self.find_heir(slot, heirs) {
                self.fall_to(heir, false);
            }
        }
        if self.first_replica.is_none()
            && self.learner().is_none()
            && let Some(next) = self.followers.first_mut()
        {
            (next.is_learner, next.since) = (true, since);
        }
    }

    /// Records a node that goes down as a previous replica, since its data may be needed.
    fn note_keeper(&mut self, node: NodeId) {
        if self.is_kept_by(node) {
            return;
        }
        let has = if self.owner == node {
            if !self.is_complete && !self.is_whole {
                return;
            }
            Kept::All
        } else if self.first_replica == Some(node) {
            // A complete owner continues without this replica, which then falls behind.
            if self.is_complete {
                Kept::Most
            } else {
                Kept::All
            }
        } else if self.is_copied_by(node) {
            Kept::Some
        } else {
            return;
        };
        self.add_keeper(node, has);
        if self.owner == node && self.is_complete {
            // The owner's journal certainly has the last visible state, so it ranks first.
            self.keepers.sort_by_key(|keeper| keeper.node != node);
        }
    }

    fn add_keeper(&mut self, node: NodeId, has: Kept) {
        self.keepers.retain(|keeper| keeper.node != node);
        let place = self.keepers.partition_point(|keeper| keeper.has <= has);
        self.keepers.insert(place, Keeper { node, has });
        self.keepers.truncate(limits::KEEPERS_MAX);
    }

    /// Chooses the new owner when there is no first replica. In order of preference: a returned
    /// node that had everything, a follower, a returned node that had less, any node.
    fn find_heir(&mut self, slot: Slot, heirs: &Heirs) -> Option<NodeId> {
        let is_back = |keeper: &&Keeper| heirs.remembering.contains(&keeper.node);
        let back = self.keepers.iter().find(is_back).copied();
        if let Some(keeper) = back.filter(|keeper| keeper.has == Kept::All) {
            self.followers.retain(|it| it.node != keeper.node);
            return Some(keeper.node);
        }
        if let Some(node) = self.take_best_follower() {
            // Only the follower itself knows whether its replica is complete.
            self.add_keeper(node, Kept::Some);
            return Some(node);
        }
        back.map_or_else(|| heirs.any_for(slot), |keeper| Some(keeper.node))
    }

    /// Removes and returns the most up-to-date follower: the learner, or else the longest-standing
    /// one.
    fn take_best_follower(&mut self) -> Option<NodeId> {
        let best = self
            .followers
            .iter()
            .enumerate()
            .min_by_key(|(_, follower)| (!follower.is_learner, follower.since, follower.node))?;
        let (place, _) = best;
        Some(self.followers.remove(place).node)
    }

    fn follow(&mut self, node: NodeId, since: Epoch) -> bool {
        let is_new = self.owner != node && !self.is_copied_by(node);
        if is_new {
            self.followers.push(Follower {
                node,
                since,
                is_learner: false,
            });
        }
        is_new
    }

    fn learn(&mut self, node: NodeId, since: Epoch) -> bool {
        let is_first = self.first_replica == Some(node);
        if self.owner == node || is_first || self.learner().is_some() {
            return false;
        }
        self.followers.retain(|follower| follower.node != node);
        self.followers.push(Follower {
            node,
            since,
            is_learner: true,
        });
        true
    }

    /// Removes a replica. A node that is handing the slot over retains its replica until the
    /// handoff ends.
    fn release(&mut self, node: NodeId) -> bool {
        if self.from == Some(node) || !self.is_copied_by(node) {
            return false;
        }
        self.first_replica = self.first_replica.filter(|first| *first != node);
        self.followers.retain(|follower| follower.node != node);
        true
    }

    fn promote(&mut self, level: &Level, since: Epoch) -> bool {
        let fits = |learner: &Follower| {
            learner.is_learner && learner.node == level.learner && learner.since == level.since
        };
        if self.counter != level.counter || !self.followers.iter().any(fits) {
            return false;
        }
        // Only an owner that has finished its takeover has an in-sync learner. Its takeover report
        // may arrive later.
        self.complete(level.counter);
        self.keepers.clear();
        self.release(level.learner);
        if let Some(former) = self.first_replica.replace(level.learner) {
            // The previous first replica still has its data, and continues as an asynchronous
            // follower.
            self.follow(former, since);
        }
        true
    }

    /// Hands the slot to the first replica. The previous owner becomes the first replica.
    fn hand_over(&mut self) -> bool {
        let Some(successor) = self.first_replica.filter(|_| self.is_complete) else {
            return false;
        };
        let former = self.owner;
        self.fall_to(successor, true);
        self.first_replica = Some(former);
        self.from = Some(former);
        true
    }

    fn forget_keepers(&mut self) -> bool {
        let needs_none = self.is_settled() && !self.keepers.is_empty();
        if needs_none {
            self.keepers.clear();
        }
        needs_none
    }

    fn complete(&mut self, counter: Counter) -> bool {
        if self.counter != counter || self.is_complete {
            return false;
        }
        self.is_complete = true;
        self.from = None;
        self.keepers.clear();
        true
    }
}

fn session_of(node: &Node) -> Option<SessionNode> {
    node.roles.session.then_some(SessionNode {
        node: node.id,
        incarnation: node.incarnation,
    })
}

#[cfg(test)]
mod tests;
