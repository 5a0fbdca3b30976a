//! Changes to the slot table, which meta commits in sequence.
//!
//! The leader proposes a change, and every node applies it in the same order. The table may have
//! changed since the proposal, so each part is validated against the current table and skipped if
//! it is obsolete. A change with no valid part produces no new table.

use serde::{Deserialize, Serialize};

use super::table::{
    Completeness, Epoch, NodeState, PreviousReplica, SessionNode, SlotFollower, SlotRow, SlotTable,
    SlotTableNode, TableVersion,
};
use super::{Slot, SlotCount};
use crate::limits;
use rollcall_protocol::model::names::{Incarnation, NodeId, mix};

/// A change to the slot table, proposed by the meta leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Change")]
pub enum TableChange {
    /// Sets a node's state.
    State { node: NodeId, state: NodeState },
    /// Adds a node as an asynchronous replica of these slots.
    Follow { node: NodeId, slots: Vec<Slot> },
    /// Makes a node a learner of these slots: it catches up with the owner to become the first
    /// replica. It may already be a follower.
    Learn { node: NodeId, slots: Vec<Slot> },
    /// Removes a node's replica of these slots: a learner that is not needed, or a surplus replica.
    Release { node: NodeId, slots: Vec<Slot> },
    /// Owners report that learners are in sync. The owners already wait for them, and they become
    /// first replicas.
    #[serde(rename = "Level")]
    InSync(Vec<InSyncReport>),
    /// Hands these slots over from their owners to their first replicas.
    Move(Vec<Slot>),
    /// Owners report finished takeovers: they have everything that the previous owners sent out, or
    /// every session's resync.
    Complete(Vec<TakeoverReport>),
    /// Forgets the previous replicas of these slots, whose owners and first replicas have been
    /// stable for long enough.
    Settled(Vec<Slot>),
}

/// An owner's report that a learner has acknowledged every entry, and that the owner sends out
/// nothing more until the learner has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Level")]
pub struct InSyncReport {
    pub slot: Slot,
    /// The slot's ownership epoch.
    #[serde(rename = "counter")]
    pub epoch: Epoch,
    pub learner: NodeId,
    /// The learner's incarnation. A later incarnation has none of the data.
    pub incarnation: Incarnation,
    /// The table version that made the node a learner. A node that was removed and added again
    /// starts over.
    pub since: TableVersion,
}

/// An owner's report that it has finished taking over a slot and can serve it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Complete")]
pub struct TakeoverReport {
    pub slot: Slot,
    /// The slot's ownership epoch.
    #[serde(rename = "counter")]
    pub epoch: Epoch,
}

/// A report from a slot's owner to meta. It is resent until a slot table reflects it or makes it
/// obsolete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnerReport {
    /// The owner has finished its takeover, so the slot may be moved again.
    Complete(TakeoverReport),
    /// A learner is in sync and the owner waits for it, so it may become the first replica.
    InSync(InSyncReport),
}

impl SlotTable {
    /// Creates the first table. The first data node owns all slots, since it has any data from
    /// before other nodes joined.
    pub fn first(version: TableVersion, count: SlotCount, node: SlotTableNode) -> Self {
        let row =
            SlotRow { epoch: Epoch::first_of(version.generation), ..SlotRow::owned_by(node.id) };
        let rows = vec![row; usize::from(count.get())];
        let node = SlotTableNode { state: NodeState::Working, ..node };
        let sessions = session_of(&node).into_iter().collect();
        Self::new(version, vec![node], sessions, rows)
    }

    /// Applies a change and sets the table's version to `since`. Returns false, leaving the table
    /// unchanged, if no part of the change is valid.
    pub fn apply(&mut self, change: &TableChange, since: TableVersion) -> bool {
        let changed = match change {
            TableChange::State { node, state } => self.set_state(*node, *state),
            TableChange::Follow { node, slots } => {
                self.may_replicate(*node) && self.change_rows(slots, |row| row.follow(*node, since))
            }
            TableChange::Learn { node, slots } => {
                self.may_replicate(*node) && self.change_rows(slots, |row| row.learn(*node, since))
            }
            TableChange::Release { node, slots } => {
                self.change_rows(slots, |row| row.release(*node))
            }
            TableChange::InSync(reports) => {
                let is_alive =
                    |it: &&InSyncReport| self.incarnation_of(it.learner) == Some(it.incarnation);
                let alive: Vec<_> =
                    reports.iter().filter(is_alive).map(|it| (it.slot, it)).collect();
                self.rows.update(alive, |row, report| row.promote(report, since))
            }
            TableChange::Move(slots) => self.change_rows(slots, SlotRow::hand_over),
            TableChange::Settled(slots) => {
                self.change_rows(slots, SlotRow::forget_previous_replicas)
            }
            TableChange::Complete(reports) => {
                self.rows.update(reports.iter().map(|it| (it.slot, it.epoch)), SlotRow::complete)
            }
        };
        self.set_version_if(since, changed)
    }

    /// Sets the table's version if anything changed.
    fn set_version_if(&mut self, version: TableVersion, changed: bool) -> bool {
        if changed {
            self.version = version;
        }
        changed
    }

    /// Returns a node's incarnation, if it is up.
    fn incarnation_of(&self, node: NodeId) -> Option<Incarnation> {
        self.node(node).map(|node| node.incarnation)
    }

    fn may_replicate(&self, node: NodeId) -> bool {
        self.node(node).is_some_and(|node| node.roles.data && node.state != NodeState::Leaving)
    }

    fn change_rows(
        &mut self,
        slots: &[Slot],
        mut change: impl FnMut(&mut SlotRow) -> bool,
    ) -> bool {
        self.rows.update(slots.iter().map(|&slot| (slot, ())), |row, ()| change(row))
    }

    fn change_all_rows(&mut self, mut change: impl FnMut(&mut SlotRow, Slot)) {
        self.rows.update(self.count.slots().map(|slot| (slot, slot)), |row, slot| {
            change(row, slot);
            true
        });
    }

    /// Adds a node's incarnation, and sets the table's version to `since`. Any earlier incarnation
    /// of the node is treated as down.
    pub fn join(&mut self, node: SlotTableNode, since: TableVersion) -> bool {
        if let Some(former) = self.node(node.id) {
            if former.incarnation == node.incarnation {
                return false;
            }
            self.remove(node.id, since);
        }
        let is_alone = node.roles.data && !self.nodes.iter().any(|other| other.roles.data);
        if let Some(session) = session_of(&node) {
            let index = self.sessions.partition_point(|it| it.node < node.id);
            self.sessions.insert(index, session);
        }
        self.change_all_rows(|row, _| {
            if is_alone {
                // The last owner left no successor, so the new node must resync with all sessions.
                row.set_owner(node.id, false);
            }
            if !(node.roles.data && node.has_previous_data) {
                row.previous_replicas.retain(|previous| previous.node != node.id);
            } else if row.had_more(node.id) {
                // The current owner of such a slot has not served it yet.
                row.set_owner(node.id, false);
            }
        });
        let index = self.nodes.partition_point(|other| other.id < node.id);
        let state = if is_alone { NodeState::Working } else { node.state };
        self.nodes.insert(index, SlotTableNode { state, ..node });
        self.set_version_if(since, true)
    }

    /// Starts a new generation after disaster recovery from one meta node, whose table may be
    /// outdated. Each slot stays with its owner as after a failover, and all replicas become
    /// followers.
    pub fn start_generation(&mut self, since: TableVersion) {
        self.change_all_rows(|row, _| {
            row.set_owner(row.owner, false);
            row.epoch = Epoch::first_of(since.generation);
            let replicas: Vec<_> = row.holders().skip(1).collect();
            let follow = |(index, node)| SlotFollower { node, since, is_learner: index == 0 };
            row.first_replica = None;
            row.followers = replicas.into_iter().enumerate().map(follow).collect();
        });
        self.version = since;
    }

    /// Removes an incarnation that is down, reassigns its slots, and sets the table's version to
    /// `since`. A later incarnation of the node is not affected.
    pub fn mark_down(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        since: TableVersion,
    ) -> bool {
        if self.incarnation_of(node) != Some(incarnation) {
            return false;
        }
        self.remove(node, since);
        self.set_version_if(since, true)
    }

    fn remove(&mut self, node: NodeId, since: TableVersion) {
        self.nodes.retain(|other| other.id != node);
        self.sessions.retain(|session| session.node != node);
        let successors = Successors::of(&self.nodes);
        self.change_all_rows(|row, slot| row.on_node_down(node, since, slot, &successors));
    }

    fn set_state(&mut self, id: NodeId, state: NodeState) -> bool {
        let found = self.nodes.binary_search_by_key(&id, |node| node.id);
        let Ok(index) = found else { return false };
        std::mem::replace(&mut self.nodes[index].state, state) != state
    }
}

/// The live nodes that may take over slots that have no first replica.
struct Successors {
    /// The working data nodes, or all data nodes if none is working.
    all: Vec<NodeId>,
    /// The data nodes that may still have their data from before they went down.
    with_data: Vec<NodeId>,
}

impl Successors {
    fn of(nodes: &[SlotTableNode]) -> Self {
        let data = || nodes.iter().filter(|node| node.roles.data);
        let has_working = data().any(|node| node.state == NodeState::Working);
        let may = |node: &&SlotTableNode| !has_working || node.state == NodeState::Working;
        Self {
            all: data().filter(may).map(|node| node.id).collect(),
            with_data: data().filter(|node| node.has_previous_data).map(|node| node.id).collect(),
        }
    }

    /// Picks a node for a slot that no node has, spreading such slots by rendezvous hashing.
    fn any_for(&self, slot: Slot) -> Option<NodeId> {
        let nodes = self.all.iter().copied();
        nodes.max_by_key(|node| mix(node.0 ^ mix(u64::from(slot.0) + 1)))
    }
}

impl SlotRow {
    /// Makes a node the owner in a new epoch, without a handoff.
    fn set_owner(&mut self, owner: NodeId, is_clean_takeover: bool) {
        self.owner = owner;
        self.epoch = self.epoch.next();
        self.is_clean_takeover = is_clean_takeover;
        self.is_complete = false;
        self.handoff_from = None;
    }

    fn on_node_down(
        &mut self,
        node: NodeId,
        since: TableVersion,
        slot: Slot,
        successors: &Successors,
    ) {
        self.record_previous_replica(node);
        self.followers.retain(|follower| follower.node != node);
        if self.handoff_from == Some(node) {
            self.handoff_from = None;
        }
        if self.first_replica == Some(node) {
            self.first_replica = None;
        }
        if self.owner == node {
            if let Some(first) = self.first_replica.take() {
                self.set_owner(first, true);
            } else if let Some(successor) = self.find_successor(slot, successors) {
                self.set_owner(successor, false);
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
    fn record_previous_replica(&mut self, node: NodeId) {
        if self.has_previous_replica_on(node) {
            return;
        }
        let has = if self.owner == node {
            if !self.is_complete && !self.is_clean_takeover {
                return;
            }
            Completeness::All
        } else if self.first_replica == Some(node) {
            // A complete owner continues without this replica, which then falls behind.
            if self.is_complete { Completeness::Most } else { Completeness::All }
        } else if self.has_replica_on(node) {
            Completeness::Some
        } else {
            return;
        };
        self.add_previous_replica(node, has);
        if self.owner == node && self.is_complete {
            // The owner's journal certainly has the last visible state, so it ranks first.
            self.previous_replicas.sort_by_key(|previous| previous.node != node);
        }
    }

    fn add_previous_replica(&mut self, node: NodeId, completeness: Completeness) {
        self.previous_replicas.retain(|previous| previous.node != node);
        let index = self
            .previous_replicas
            .partition_point(|previous| previous.completeness <= completeness);
        self.previous_replicas.insert(index, PreviousReplica { node, completeness });
        self.previous_replicas.truncate(limits::PREVIOUS_REPLICAS_MAX);
    }

    /// Chooses the new owner when there is no first replica. In order of preference: a returned
    /// node that had everything, a follower, a returned node that had less, any node.
    fn find_successor(&mut self, slot: Slot, successors: &Successors) -> Option<NodeId> {
        let has_returned =
            |previous: &&PreviousReplica| successors.with_data.contains(&previous.node);
        let returned = self.previous_replicas.iter().find(has_returned).copied();
        if let Some(previous) =
            returned.filter(|previous| previous.completeness == Completeness::All)
        {
            self.followers.retain(|it| it.node != previous.node);
            return Some(previous.node);
        }
        if let Some(node) = self.take_best_follower() {
            // Only the follower itself knows whether its replica is complete.
            self.add_previous_replica(node, Completeness::Some);
            return Some(node);
        }
        returned.map_or_else(|| successors.any_for(slot), |previous| Some(previous.node))
    }

    /// Removes and returns the most up-to-date follower: the learner, or else the longest-standing
    /// one.
    fn take_best_follower(&mut self) -> Option<NodeId> {
        let best =
            self.followers.iter().enumerate().min_by_key(|(_, follower)| {
                (!follower.is_learner, follower.since, follower.node)
            })?;
        let (index, _) = best;
        Some(self.followers.remove(index).node)
    }

    fn follow(&mut self, node: NodeId, since: TableVersion) -> bool {
        let is_new = self.owner != node && !self.has_replica_on(node);
        if is_new {
            self.followers.push(SlotFollower { node, since, is_learner: false });
        }
        is_new
    }

    fn learn(&mut self, node: NodeId, since: TableVersion) -> bool {
        let is_first = self.first_replica == Some(node);
        if self.owner == node || is_first || self.learner().is_some() {
            return false;
        }
        self.followers.retain(|follower| follower.node != node);
        self.followers.push(SlotFollower { node, since, is_learner: true });
        true
    }

    /// Removes a replica. A node that is handing the slot over retains its replica until the
    /// handoff ends.
    fn release(&mut self, node: NodeId) -> bool {
        if self.handoff_from == Some(node) || !self.has_replica_on(node) {
            return false;
        }
        self.first_replica = self.first_replica.filter(|first| *first != node);
        self.followers.retain(|follower| follower.node != node);
        true
    }

    fn promote(&mut self, report: &InSyncReport, since: TableVersion) -> bool {
        let fits = |learner: &SlotFollower| {
            learner.is_learner && learner.node == report.learner && learner.since == report.since
        };
        if self.epoch != report.epoch || !self.followers.iter().any(fits) {
            return false;
        }
        // Only an owner that has finished its takeover has an in-sync learner. Its takeover report
        // may arrive later.
        self.complete(report.epoch);
        self.previous_replicas.clear();
        self.release(report.learner);
        if let Some(former) = self.first_replica.replace(report.learner) {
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
        self.set_owner(successor, true);
        self.first_replica = Some(former);
        self.handoff_from = Some(former);
        true
    }

    fn forget_previous_replicas(&mut self) -> bool {
        let needs_none = self.is_settled() && !self.previous_replicas.is_empty();
        if needs_none {
            self.previous_replicas.clear();
        }
        needs_none
    }

    fn complete(&mut self, epoch: Epoch) -> bool {
        if self.epoch != epoch || self.is_complete {
            return false;
        }
        self.is_complete = true;
        self.handoff_from = None;
        self.previous_replicas.clear();
        true
    }
}

fn session_of(node: &SlotTableNode) -> Option<SessionNode> {
    node.roles.session.then_some(SessionNode { node: node.id, incarnation: node.incarnation })
}

#[cfg(test)]
mod tests;
