//! The slot table that meta commits: the live nodes and sessions, and the assignment of each slot.
//!
//! Every node acts only on the latest table it knows, and may have skipped any number of earlier
//! ones. Peer messages are fenced by their slot's epoch, never by the table version, because most
//! tables leave most slots unchanged.

use serde::{Deserialize, Serialize};

use super::assigner::TargetAssignment;
use super::{InvalidSlotCount, Slot, SlotCount};
use crate::history::SlotOwners;
use crate::link::Roles;
use rollcall_protocol::model::names::{DataInfoId, Incarnation, NodeId};

mod by_node;
mod rows;
mod wire;

pub use by_node::SlotsOfNode;
use rows::SharedRows;

/// The version of a slot table. A higher version replaces a lower one.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename = "Epoch")]
pub struct TableVersion {
    /// Increases when an operator recovers the cluster from one node. This fences the lost meta
    /// nodes.
    pub generation: u32,
    /// Increases with each table within a generation.
    pub number: u64,
}

/// A slot's ownership epoch, which fences all messages about the slot. It increases whenever the
/// slot moves to another node or to a new incarnation of its owner.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename = "Counter")]
pub struct Epoch(pub u64);

/// The membership state of a node. A node that is down is not in the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeState {
    /// Owns nothing until slots are moved to it.
    Join,
    /// Has its share of the slots.
    Working,
    /// Is handing its slots over, and gets no new ones.
    Leaving,
}

/// A live node in the slot table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Node")]
pub struct SlotTableNode {
    pub id: NodeId,
    pub incarnation: Incarnation,
    pub roles: Roles,
    /// The node's relative share of the slots: its number of data cores.
    pub weight: u16,
    /// The membership state.
    pub state: NodeState,
    /// Whether this incarnation has the previous one's data, restored from the journal or retained
    /// in memory. After a power loss, that data may lack the last changes.
    #[serde(rename = "remembers")]
    pub has_previous_data: bool,
}

/// A live session. A new owner waits for its resync, and messages from its other incarnations are
/// refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionNode {
    pub node: NodeId,
    pub incarnation: Incarnation,
}

/// An asynchronous replica of a slot. The owner does not wait for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SlotFollower {
    /// The replica's node.
    pub node: NodeId,
    /// The table version that gave the node this role. A report from before it cannot promote the
    /// node.
    pub since: TableVersion,
    /// Whether the node is catching up to become the first replica. Other followers lag slightly.
    pub is_learner: bool,
}

/// A node that had a slot when it went down, and may still have the data when it returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PreviousReplica {
    pub node: NodeId,
    /// How much of the data it had.
    #[serde(rename = "has")]
    pub completeness: Completeness,
}

/// How much of a slot's data a node had when it went down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename = "Kept")]
pub enum Completeness {
    /// Everything that was ever sent to sessions.
    All,
    /// Everything sent to sessions until then, but the owner appeared to continue.
    Most,
    /// Slightly less, because it was an asynchronous follower.
    Some,
}

/// The assignment of one slot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SlotRow {
    /// The node that applies changes to the slot's services.
    pub owner: NodeId,
    /// The ownership epoch.
    #[serde(rename = "counter")]
    pub epoch: Epoch,
    /// Whether the owner was first replica when it took over, and so has everything that was ever
    /// sent to sessions.
    #[serde(rename = "is_whole")]
    pub is_clean_takeover: bool,
    /// Whether the owner has reported that it serves the slot: it has everything from the previous
    /// owners, or every session's resync.
    pub is_complete: bool,
    /// The node that is handing the slot over. `None` once the owner has finished the takeover, or
    /// if that node is down.
    #[serde(rename = "from")]
    pub handoff_from: Option<NodeId>,
    /// The synchronous replica. It has each change before any session does, and is the only node
    /// that can take over cleanly.
    pub first_replica: Option<NodeId>,
    /// The asynchronous replicas and the learner.
    pub followers: Vec<SlotFollower>,
    /// The nodes that had the slot before, most complete first. They are needed if the last
    /// complete owner leaves no replica. Cleared once an owner or a new first replica has
    /// everything.
    #[serde(rename = "keepers")]
    pub previous_replicas: Vec<PreviousReplica>,
}

/// The live nodes and the assignment of every slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "wire::WireTable", into = "wire::WireTable")]
pub struct SlotTable {
    #[serde(rename = "epoch")]
    pub(super) version: TableVersion,
    /// Sorted by id.
    pub(super) nodes: Vec<SlotTableNode>,
    /// Sorted by node id.
    pub(super) sessions: Vec<SessionNode>,
    pub(super) count: SlotCount,
    pub(super) rows: SharedRows,
}

/// Why the parts of a slot table do not form a valid table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSlotTable {
    /// A node id is listed twice.
    #[error("node {0} appears twice in the slot table")]
    DuplicateNode(u64),
    /// Two sessions have the same node id.
    #[error("the session of node {0} appears twice in the slot table")]
    DuplicateSession(u64),
    /// A serialized row refers to a node that is not listed.
    #[error("a slot table row refers to node index {index}, but only {listed} nodes are listed")]
    UnknownNode {
        /// The index in the row.
        index: u16,
        /// The number of listed nodes.
        listed: usize,
    },
    /// The number of rows is not a valid slot count.
    #[error(transparent)]
    SlotCount(#[from] InvalidSlotCount),
}

impl TableVersion {
    pub fn next(self) -> Self {
        Self { number: self.number.saturating_add(1), ..self }
    }
}

impl Epoch {
    pub const FIRST: Self = Self(1);

    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// Returns a slot's first epoch in this generation, which exceeds all epochs of earlier
    /// generations.
    pub fn first_of(generation: u32) -> Self {
        match generation {
            0 => Self::FIRST,
            _ => Self(u64::from(generation) << u32::BITS),
        }
    }
}

impl SlotRow {
    /// Creates the row of a slot that this node has owned from the start, without replicas.
    pub fn owned_by(owner: NodeId) -> Self {
        Self {
            owner,
            epoch: Epoch::FIRST,
            is_clean_takeover: true,
            is_complete: true,
            handoff_from: None,
            first_replica: None,
            followers: Vec::new(),
            previous_replicas: Vec::new(),
        }
    }

    /// Returns whether this node had the slot and may still have its data.
    pub fn has_previous_replica_on(&self, node: NodeId) -> bool {
        self.completeness_of(node).is_some()
    }

    fn completeness_of(&self, node: NodeId) -> Option<Completeness> {
        let previous = self.previous_replicas.iter().find(|previous| previous.node == node);
        previous.map(|previous| previous.completeness)
    }

    /// Returns whether the owner serves the slot and a first replica could take it over.
    pub fn is_settled(&self) -> bool {
        self.is_complete && self.first_replica.is_some()
    }

    /// Returns whether the owner waits for every session's resync, because it took over without a
    /// handoff.
    pub fn awaits_sessions(&self) -> bool {
        !self.is_complete && self.handoff_from.is_none()
    }

    /// Returns whether this node had more of the slot's data than an owner that is still
    /// recovering.
    pub(super) fn had_more(&self, node: NodeId) -> bool {
        let of_owner = self.completeness_of(self.owner);
        let had_more = |had: Completeness| of_owner.is_none_or(|has| had < has);
        !self.is_complete
            && !self.is_clean_takeover
            && self.completeness_of(node).is_some_and(had_more)
    }

    /// Returns the nodes that had at least as much of the slot's data as an owner that is still
    /// recovering. The table does not show which of them served the slot last.
    pub fn recovery_sources(&self) -> impl Iterator<Item = NodeId> + '_ {
        let of_owner = self.completeness_of(self.owner);
        let is_source = move |previous: &&PreviousReplica| {
            previous.node != self.owner && of_owner.is_none_or(|has| previous.completeness <= has)
        };
        let has_all = self.is_complete || self.is_clean_takeover;
        let sources = self.previous_replicas.iter().filter(is_source);
        sources.filter(move |_| !has_all).map(|previous| previous.node)
    }

    /// Returns this node's entry if it is an asynchronous follower or the learner.
    pub fn follower(&self, node: NodeId) -> Option<&SlotFollower> {
        self.followers.iter().find(|follower| follower.node == node)
    }

    /// Returns this node's entry if it is a follower that the owner does not wait for.
    #[inline]
    pub fn asynchronous_follower(&self, node: NodeId) -> Option<&SlotFollower> {
        self.follower(node).filter(|follower| !follower.is_learner)
    }

    /// Returns the follower that is catching up to become the first replica.
    pub fn learner(&self) -> Option<&SlotFollower> {
        self.followers.iter().find(|follower| follower.is_learner)
    }

    /// Returns whether this node has or is receiving a replica. The owner does not count.
    #[inline]
    pub fn has_replica_on(&self, node: NodeId) -> bool {
        self.first_replica == Some(node) || self.follower(node).is_some()
    }

    /// Iterates over all nodes that have the slot: the owner, the first replica, then the
    /// followers.
    pub fn holders(&self) -> impl Iterator<Item = NodeId> + Clone + '_ {
        let followers = self.followers.iter().map(|follower| follower.node);
        [self.owner].into_iter().chain(self.first_replica).chain(followers)
    }
}

impl SlotOwners for SlotTable {
    fn of(&self, service: &DataInfoId) -> NodeId {
        self.row(self.slot_of(service)).owner
    }
}

impl SlotTable {
    /// Creates a table. Nodes and sessions may be in any order; `rows` has one row per slot, in
    /// slot order.
    ///
    /// # Panics
    /// If the number of rows is not a valid [`SlotCount`], or a node or session appears twice.
    pub fn new(
        version: TableVersion,
        nodes: Vec<SlotTableNode>,
        sessions: Vec<SessionNode>,
        rows: Vec<SlotRow>,
    ) -> Self {
        match Self::checked(version, nodes, sessions, rows) {
            Ok(table) => table,
            Err(error) => panic!("{error}"),
        }
    }

    /// Creates a table directly from a target assignment. All replicas are in sync, since there is
    /// no data yet.
    ///
    /// # Panics
    /// As [`Self::new`] does.
    pub fn from_targets(
        nodes: Vec<SlotTableNode>,
        sessions: Vec<SessionNode>,
        targets: &[TargetAssignment],
    ) -> Self {
        let version = TableVersion::default();
        let rows = targets.iter().map(|TargetAssignment { owner, replicas }| SlotRow {
            first_replica: replicas.first().copied(),
            followers: replicas
                .iter()
                .skip(1)
                .map(|&node| SlotFollower { node, since: version, is_learner: false })
                .collect(),
            ..SlotRow::owned_by(*owner)
        });
        Self::new(version, nodes, sessions, rows.collect())
    }

    pub fn version(&self) -> TableVersion {
        self.version
    }

    /// Returns the live nodes, sorted by id.
    pub fn nodes(&self) -> &[SlotTableNode] {
        &self.nodes
    }

    /// Returns the node with this id, if it is up.
    pub fn node(&self, id: NodeId) -> Option<&SlotTableNode> {
        let index = self.nodes.binary_search_by_key(&id, |node| node.id).ok()?;
        Some(&self.nodes[index])
    }

    /// Returns the live sessions, sorted by node id.
    pub fn sessions(&self) -> &[SessionNode] {
        &self.sessions
    }

    /// Returns the incarnation of a node's session, if it is up.
    #[inline]
    pub fn session(&self, node: NodeId) -> Option<Incarnation> {
        let found = self.sessions.binary_search_by_key(&node, |session| session.node);
        Some(self.sessions[found.ok()?].incarnation)
    }

    /// Returns the number of slots.
    pub fn count(&self) -> SlotCount {
        self.count
    }

    /// Returns the slot of a service.
    pub fn slot_of(&self, data_info_id: &DataInfoId) -> Slot {
        self.count.slot_of(data_info_id.ring_hash())
    }

    /// The row of a slot, or `None` if the table has fewer slots. Use this for slot numbers from outside.
    pub fn find_row(&self, slot: Slot) -> Option<&SlotRow> {
        self.rows.get(slot)
    }

    /// The row of a slot that is known to be in the table.
    pub fn row(&self, slot: Slot) -> &SlotRow {
        &self.rows[slot]
    }

    /// Iterates over the slots and their rows, in order.
    pub fn rows(&self) -> impl Iterator<Item = (Slot, &SlotRow)> {
        self.count.slots().zip(self.rows.iter())
    }

    /// Iterates over the slots whose rows differ from `former`, a table with the same slot count.
    pub fn changed_since<'a>(&'a self, former: &'a Self) -> impl Iterator<Item = Slot> + 'a {
        self.rows.changed_since(&former.rows)
    }

    fn checked(
        version: TableVersion,
        mut nodes: Vec<SlotTableNode>,
        mut sessions: Vec<SessionNode>,
        rows: Vec<SlotRow>,
    ) -> Result<Self, InvalidSlotTable> {
        let count = u16::try_from(rows.len()).unwrap_or_default();
        nodes.sort_unstable_by_key(|node| node.id);
        sessions.sort_unstable_by_key(|session| session.node);
        if let Some(pair) = nodes.windows(2).find(|pair| pair[0].id == pair[1].id) {
            return Err(InvalidSlotTable::DuplicateNode(pair[0].id.0));
        }
        if let Some(pair) = sessions.windows(2).find(|pair| pair[0].node == pair[1].node) {
            return Err(InvalidSlotTable::DuplicateSession(pair[0].node.0));
        }
        Ok(Self {
            version,
            nodes,
            sessions,
            count: SlotCount::try_from(count)?,
            rows: SharedRows::new(rows),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn node(id: u64) -> SlotTableNode {
        SlotTableNode {
            id: NodeId(id),
            incarnation: Incarnation(id * 100),
            roles: Roles { session: true, data: true, meta: false },
            weight: 2,
            state: NodeState::Working,
            has_previous_data: true,
        }
    }

    pub(super) fn table() -> SlotTable {
        let mut rows: Vec<_> = (0..8).map(|slot| SlotRow::owned_by(NodeId(slot % 3))).collect();
        rows[5].first_replica = Some(NodeId(0));
        rows[5].followers.push(SlotFollower {
            node: NodeId(1),
            since: TableVersion::default(),
            is_learner: true,
        });
        let sessions = [2, 0]
            .map(|node| SessionNode { node: NodeId(node), incarnation: Incarnation(node + 7) });
        SlotTable::new(TableVersion::default(), [2, 0, 1].map(node).into(), sessions.into(), rows)
    }

    #[test]
    fn everything_is_found_by_its_id() {
        let table = table();

        assert_eq!(table.node(NodeId(1)), Some(&node(1)));
        assert_eq!(table.node(NodeId(3)), None);
        assert_eq!(table.session(NodeId(2)), Some(Incarnation(9)));
        assert_eq!(table.session(NodeId(1)), None);
        assert_eq!(table.row(Slot(4)).owner, NodeId(1));
        let id = DataInfoId::new("com.example.Service", "", "");
        assert_eq!(table.slot_of(&id).index(), (id.ring_hash() >> 61) as usize);
    }

    #[test]
    fn a_row_lists_the_holders_of_its_slot() {
        let table = table();
        let row = table.row(Slot(5));

        assert_eq!(row.holders().map(|node| node.0).collect::<Vec<_>>(), [2, 0, 1]);
        assert_eq!(row.learner().map(|learner| learner.node), Some(NodeId(1)));
        assert!(row.has_replica_on(NodeId(0)) && row.has_replica_on(NodeId(1)));
        assert!(!row.has_replica_on(NodeId(2)), "it owns it");
    }

    #[test]
    fn epochs_grow_over_generations() {
        assert!(Epoch::FIRST.next() > Epoch::FIRST);
        assert!(Epoch::first_of(1) > Epoch(u64::from(u32::MAX)));
        assert!(Epoch::first_of(2) > Epoch::first_of(1));
    }
}
