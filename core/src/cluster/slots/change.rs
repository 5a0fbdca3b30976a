//! What meta commits: one change after the other makes one table after the other.
//!
//! A change is proposed by who leads and applied by everybody, in one order. Meanwhile the table may have moved on: each part of a change is
//! judged by the table it meets, what does not fit any more is left out, and a change of which nothing is left makes no table.

use serde::{Deserialize, Serialize};

use super::table::{
    Counter, Epoch, Follower, Keeper, Kept, Node, NodeState, Row, SessionNode, Table,
};
use super::{Slot, SlotCount};
use crate::limits;
use crate::model::names::{Incarnation, NodeId, mix};

/// A wish of whoever leads meta.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// How far a node is.
    State {
        /// Which.
        node: NodeId,
        /// As far as that.
        state: NodeState,
    },
    /// A node gets a copy of these slots, without being waited for.
    Follow {
        /// Which.
        node: NodeId,
        /// Of those.
        slots: Vec<Slot>,
    },
    /// A node is brought level with the owner of these slots, to become their first replica. It may follow already.
    Learn {
        /// Which.
        node: NodeId,
        /// Of those.
        slots: Vec<Slot>,
    },
    /// A node gives its copy of these slots up: a learner that is not wanted any more, or a copy more than there should be.
    Release {
        /// Which.
        node: NodeId,
        /// Of those.
        slots: Vec<Slot>,
    },
    /// Owners report that learners are level: they are waited for already, and become first replicas.
    Level(Vec<Level>),
    /// Owners hand these slots over to their first replicas.
    Move(Vec<Slot>),
    /// Owners report that they are complete: they have all that the former ones told, or all that sessions declared.
    Complete(Vec<Complete>),
    /// Nobody need keep what it had of these slots: their owners have been there for long enough, and so have their first replicas.
    Settled(Vec<Slot>),
}

/// An owner's report: all that it issued has been acknowledged by the learner, and nothing more is told that the learner does not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Level {
    /// Of which slot.
    pub slot: Slot,
    /// In which ownership.
    pub counter: Counter,
    /// Who is level.
    pub learner: NodeId,
    /// In which of its lives: a later one has nothing of it.
    pub incarnation: Incarnation,
    /// Since which table it learns: one that was taken out and added again begins anew.
    pub since: Epoch,
}

/// An owner's report that it can answer for a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Complete {
    /// For which.
    pub slot: Slot,
    /// In which ownership.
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
    /// The first table: all slots are those of the first data node, which has whatever there was before there were others.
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

    /// Applies a change, which makes the table with this number, unless nothing of the change fits. False then.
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

    /// The table with this number, if anything changed.
    fn is_now(&mut self, epoch: Epoch, changed: bool) -> bool {
        if changed {
            self.epoch = epoch;
        }
        changed
    }

    /// The life in which a node is up.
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

    /// A process of a node is there: the table with this number has it. A former one is down by that, whatever anybody thought of it.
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
            // The last owner left nobody to follow it: whoever comes has to ask all sessions.
            for row in self.rows_mut() {
                row.fall_to(node.id, false);
            }
        }
        let rows = self.rows_mut();
        if node.roles.data && node.remembers {
            // Whoever has such a slot shows nobody anything yet.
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

    /// The cluster begins anew from what one meta node knew, which may not be the newest table: every slot stays with its owner, as if it had
    /// fallen to it, and whoever has a copy follows from here on.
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

    /// A process is gone, or taken for gone: in the table with this number all that it had is others'. A later process of its node is not meant.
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

/// Who is up and may get slots that their owner left without a first replica.
struct Heirs {
    /// Those that work, unless there are none.
    all: Vec<NodeId>,
    /// Those that may have what they had before they were down.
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

    /// One for a slot that nobody has: not the same for all slots.
    fn any_for(&self, slot: Slot) -> Option<NodeId> {
        let nodes = self.all.iter().copied();
        nodes.max_by_key(|node| mix(node.0 ^ mix(u64::from(slot.0) + 1)))
    }
}

impl Row {
    /// Another node is the owner from here on. Nobody hands anything over to it.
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

    /// A node that goes down may be needed for what it has.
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
            // What was shown last is in its journal for certain.
            self.keepers.sort_by_key(|keeper| keeper.node != node);
        }
    }

    fn add_keeper(&mut self, node: NodeId, has: Kept) {
        self.keepers.retain(|keeper| keeper.node != node);
        let place = self.keepers.partition_point(|keeper| keeper.has <= has);
        self.keepers.insert(place, Keeper { node, has });
        self.keepers.truncate(limits::KEEPERS_MAX);
    }

    /// Who takes the slot over where no first replica is left: a node that is back and had everything, a copy, a node that is back and had less,
    /// anybody.
    fn find_heir(&mut self, slot: Slot, heirs: &Heirs) -> Option<NodeId> {
        let is_back = |keeper: &&Keeper| heirs.remembering.contains(&keeper.node);
        let back = self.keepers.iter().find(is_back).copied();
        if let Some(keeper) = back.filter(|keeper| keeper.has == Kept::All) {
            self.followers.retain(|it| it.node != keeper.node);
            return Some(keeper.node);
        }
        if let Some(node) = self.take_best_follower() {
            // Whether its copy is whole it knows itself.
            self.add_keeper(node, Kept::Some);
            return Some(node);
        }
        back.map_or_else(|| heirs.any_for(slot), |keeper| Some(keeper.node))
    }

    /// Who has most of the slot's history beside the first replica: who is being brought level, else who has followed for longest.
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

    /// Who hands the slot over keeps its copy until that is done.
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
        // Only a complete owner has anybody level; its word on that may come later.
        self.complete(level.counter);
        self.keepers.clear();
        self.release(level.learner);
        if let Some(former) = self.first_replica.replace(level.learner) {
            // What it had it still has: it follows on without being waited for.
            self.follow(former, since);
        }
        true
    }

    /// The owner hands over to the first replica, and becomes that of its successor.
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
