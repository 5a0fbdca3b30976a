//! The table that meta commits: which nodes and sessions there are, and who has each slot.
//!
//! Every node acts on the newest table it knows, and on nothing older; it may have missed any number before. What a message between nodes is
//! judged by is its slot's counter, never the epoch: most tables change nothing about most slots.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::assigner::Wanted;
use super::{InvalidSlotCount, Slot, SlotCount};
use crate::cluster::link::Roles;
use crate::model::names::{DataInfoId, Incarnation, NodeId};

mod wire;

/// The number of a table: higher ones replace lower ones.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Epoch {
    /// Grows when an operator begins anew from one node after a disaster: what the lost metas still say is refused.
    pub generation: u32,
    /// Grows with each table of a generation.
    pub number: u64,
}

/// The number of a slot's ownership: grows whenever the slot goes to another node, back, or to a new life of its owner. It is the fence of
/// all that nodes say about a slot.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Counter(pub u64);

/// How far a node is in the cluster. One that is down is in no table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeState {
    /// Owns nothing until slots are moved to it.
    Join,
    /// Has its part.
    Working,
    /// Hands its slots over, and gets no more.
    Leaving,
}

/// A node that is up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Which.
    pub id: NodeId,
    /// Which of its lives.
    pub incarnation: Incarnation,
    /// What it does.
    pub roles: Roles,
    /// Its part of the slots beside the others': its data cores.
    pub weight: u16,
    /// How far it is.
    pub state: NodeState,
    /// Its process went on with all that its former life had written down, or had all the time.
    pub remembers: bool,
}

/// A session that is up: an owner that takes over waits for its word, and what another life of it says is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionNode {
    /// On which node.
    pub node: NodeId,
    /// Which of its lives.
    pub incarnation: Incarnation,
}

/// A node that follows the owner of a slot without being waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Follower {
    /// Which.
    pub node: NodeId,
    /// The table that made it what it is: a report about an earlier time promotes nobody.
    pub since: Epoch,
    /// It is being brought level to become the first replica; the others stay a little behind.
    pub is_learner: bool,
}

/// A node that had a slot when it went down, and may still have it when it is back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keeper {
    /// Which.
    pub node: NodeId,
    /// How much of it.
    pub has: Kept,
}

/// How much of a slot a node had when it went down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Kept {
    /// All that was ever told.
    All,
    /// All that was told until then, while the owner seemed to go on.
    Most,
    /// A little less: it followed without being waited for.
    Some,
}

/// Who has one slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    /// Who decides about its services.
    pub owner: NodeId,
    /// The number of this ownership.
    pub counter: Counter,
    /// The owner was first replica when it took over: it has all that was ever told.
    pub is_whole: bool,
    /// The owner has reported that it has all that the former owners told, or all that sessions declared: it answers for the slot.
    pub is_complete: bool,
    /// Who hands the slot over to the owner; nobody once the owner has reported that it is complete, or if this one is down.
    pub from: Option<NodeId>,
    /// Has everything before anybody is told, and alone succeeds as whole.
    pub first_replica: Option<NodeId>,
    /// Further replicas and learners.
    pub followers: Vec<Follower>,
    /// Who else had it, the best first: needed where the last owner that had everything leaves no copy behind. Nobody once an owner, or another
    /// first replica, has everything.
    pub keepers: Vec<Keeper>,
}

/// Who is up and who has what.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "wire::Parts", into = "wire::Parts")]
pub struct Table {
    pub(super) epoch: Epoch,
    /// In the order of their ids.
    pub(super) nodes: Vec<Node>,
    /// In the order of their nodes.
    pub(super) sessions: Vec<SessionNode>,
    pub(super) count: SlotCount,
    /// One for each slot, in parts of [`PART`]. A change touches few, and every core has a table: what is the same is there once.
    rows: Vec<Arc<[Row]>>,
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

/// Rows of a table that the next one shares if none of them changed.
const PART: usize = 64;

impl Epoch {
    /// Of the next table.
    pub fn next(self) -> Self {
        Self {
            number: self.number.saturating_add(1),
            ..self
        }
    }
}

impl Counter {
    /// Of the first ownership there is.
    pub const FIRST: Self = Self(1);

    /// Of the next ownership.
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// Of a slot's first ownership in this generation: above all that earlier ones gave.
    pub fn first_of(generation: u32) -> Self {
        match generation {
            0 => Self::FIRST,
            _ => Self(u64::from(generation) << u32::BITS),
        }
    }
}

impl Row {
    /// Of a slot that this node has from the beginning, alone.
    pub fn of(owner: NodeId) -> Self {
        Self {
            owner,
            counter: Counter::FIRST,
            is_whole: true,
            is_complete: true,
            from: None,
            first_replica: None,
            followers: Vec::new(),
            keepers: Vec::new(),
        }
    }

    /// Whether this node had the slot and may still have it.
    pub fn is_kept_by(&self, node: NodeId) -> bool {
        self.kept_by(node).is_some()
    }

    fn kept_by(&self, node: NodeId) -> Option<Kept> {
        let keeper = self.keepers.iter().find(|keeper| keeper.node == node);
        keeper.map(|keeper| keeper.has)
    }

    /// Whether somebody answers for the slot, and somebody else could take it over.
    pub fn is_settled(&self) -> bool {
        self.is_complete && self.first_replica.is_some()
    }

    /// Whether the owner waits for the word of every session: it took over, and nobody hands it what the last owner had.
    pub fn awaits_sessions(&self) -> bool {
        !self.is_complete && self.from.is_none()
    }

    /// Whether this node had more of the slot than its owner, which has not got everything yet.
    pub(super) fn had_more(&self, node: NodeId) -> bool {
        let of_owner = self.kept_by(self.owner);
        let had_more = |had: Kept| of_owner.is_none_or(|has| had < has);
        !self.is_complete && !self.is_whole && self.kept_by(node).is_some_and(had_more)
    }

    /// Who had as much of the slot as its owner, which has not got everything yet, or more: which of them was the last to tell anything is not
    /// known here.
    pub fn rivals(&self) -> impl Iterator<Item = NodeId> + '_ {
        let of_owner = self.kept_by(self.owner);
        let is_rival = move |keeper: &&Keeper| {
            keeper.node != self.owner && of_owner.is_none_or(|has| keeper.has <= has)
        };
        let has_all = self.is_complete || self.is_whole;
        let rivals = self.keepers.iter().filter(is_rival);
        rivals.filter(move |_| !has_all).map(|keeper| keeper.node)
    }

    /// The part of a node that follows the owner, without being the first replica.
    pub fn follower(&self, node: NodeId) -> Option<&Follower> {
        self.followers.iter().find(|follower| follower.node == node)
    }

    /// Who is being brought level.
    pub fn learner(&self) -> Option<&Follower> {
        self.followers.iter().find(|follower| follower.is_learner)
    }

    /// Whether a node has a copy, or is getting one; the owner has the original.
    pub fn is_copied_by(&self, node: NodeId) -> bool {
        self.first_replica == Some(node) || self.follower(node).is_some()
    }

    /// All nodes that have the slot: the owner, the first replica, the others.
    pub fn holders(&self) -> impl Iterator<Item = NodeId> + '_ {
        let followers = self.followers.iter().map(|follower| follower.node);
        [self.owner]
            .into_iter()
            .chain(self.first_replica)
            .chain(followers)
    }
}

impl Table {
    /// A table of these parts, in any order; a row for each slot, in theirs.
    ///
    /// # Panics
    /// If the number of rows is none that [`SlotCount`] can be, or a node or session is there twice.
    pub fn new(epoch: Epoch, nodes: Vec<Node>, sessions: Vec<SessionNode>, rows: Vec<Row>) -> Self {
        match Self::checked(epoch, nodes, sessions, rows) {
            Ok(table) => table,
            Err(error) => panic!("{error}"),
        }
    }

    /// The first table: each slot as it is wanted, with all its holders level, as nobody has anything yet.
    ///
    /// # Panics
    /// As [`Self::new`].
    pub fn founded(nodes: Vec<Node>, sessions: Vec<SessionNode>, wanted: &[Wanted]) -> Self {
        let epoch = Epoch::default();
        let rows = wanted.iter().map(|Wanted { owner, copies }| Row {
            first_replica: copies.first().copied(),
            followers: copies
                .iter()
                .skip(1)
                .map(|&node| Follower {
                    node,
                    since: epoch,
                    is_learner: false,
                })
                .collect(),
            ..Row::of(*owner)
        });
        Self::new(epoch, nodes, sessions, rows.collect())
    }

    /// Its number.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Every node that is up, in the order of their ids.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// The node with this id, if it is up.
    pub fn node(&self, id: NodeId) -> Option<&Node> {
        let place = self.nodes.binary_search_by_key(&id, |node| node.id).ok()?;
        Some(&self.nodes[place])
    }

    /// Every session that is up, in the order of their nodes.
    pub fn sessions(&self) -> &[SessionNode] {
        &self.sessions
    }

    /// The life in which a node's session is up.
    pub fn session(&self, node: NodeId) -> Option<Incarnation> {
        let found = self
            .sessions
            .binary_search_by_key(&node, |session| session.node);
        Some(self.sessions[found.ok()?].incarnation)
    }

    /// How many slots there are.
    pub fn count(&self) -> SlotCount {
        self.count
    }

    /// The slot of a service.
    pub fn slot_of(&self, data_info_id: &DataInfoId) -> Slot {
        self.count.slot_of(data_info_id.ring_hash())
    }

    /// The row of a slot, or `None` if the table has fewer slots. Use this for slot numbers from outside.
    pub fn find_row(&self, slot: Slot) -> Option<&Row> {
        self.rows.get(slot.index() / PART)?.get(slot.index() % PART)
    }

    /// The row of a slot that is known to be in the table.
    pub fn row(&self, slot: Slot) -> &Row {
        &self.rows[slot.index() / PART][slot.index() % PART]
    }

    /// Who has which slot, in order.
    pub fn rows(&self) -> impl Iterator<Item = (Slot, &Row)> {
        self.count
            .slots()
            .zip(self.rows.iter().flat_map(|part| &**part))
    }

    /// The slots of which something else is true here than in a table of as many; those that both share are not looked at.
    pub fn changed_since<'a>(&'a self, former: &'a Self) -> impl Iterator<Item = Slot> + 'a {
        let parts = self.rows.iter().zip(&former.rows).enumerate();
        let parts = parts.filter(|(_, (part, before))| !Arc::ptr_eq(part, before));
        parts.flat_map(|(place, (part, before))| {
            let slots = (place * PART..).map(|slot| Slot(slot as u16));
            let rows = slots.zip(part.iter().zip(&**before));
            rows.filter(|(_, (row, before))| row != before)
                .map(|(slot, _)| slot)
        })
    }

    pub(super) fn row_mut(&mut self, slot: Slot) -> Option<&mut Row> {
        let part = self.rows.get_mut(slot.index() / PART)?;
        Arc::make_mut(part).get_mut(slot.index() % PART)
    }

    pub(super) fn rows_mut(&mut self) -> impl Iterator<Item = &mut Row> {
        self.rows.iter_mut().flat_map(Arc::make_mut)
    }

    fn checked(
        epoch: Epoch,
        mut nodes: Vec<Node>,
        mut sessions: Vec<SessionNode>,
        rows: Vec<Row>,
    ) -> Result<Self, InvalidSlotTable> {
        let count = u16::try_from(rows.len()).unwrap_or_default();
        nodes.sort_unstable_by_key(|node| node.id);
        sessions.sort_unstable_by_key(|session| session.node);
        if let Some(pair) = nodes.windows(2).find(|pair| pair[0].id == pair[1].id) {
            return Err(InvalidSlotTable::DuplicateNode(pair[0].id.0));
        }
        if let Some(pair) = sessions
            .windows(2)
            .find(|pair| pair[0].node == pair[1].node)
        {
            return Err(InvalidSlotTable::DuplicateSession(pair[0].node.0));
        }
        Ok(Self {
            epoch,
            nodes,
            sessions,
            count: SlotCount::try_from(count)?,
            rows: rows.chunks(PART).map(Arc::from).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn node(id: u64) -> Node {
        Node {
            id: NodeId(id),
            incarnation: Incarnation(id * 100),
            roles: Roles {
                session: true,
                data: true,
                meta: false,
            },
            weight: 2,
            state: NodeState::Working,
            remembers: true,
        }
    }

    pub(super) fn table() -> Table {
        let mut rows: Vec<_> = (0..8).map(|slot| Row::of(NodeId(slot % 3))).collect();
        rows[5].first_replica = Some(NodeId(0));
        rows[5].followers.push(Follower {
            node: NodeId(1),
            since: Epoch::default(),
            is_learner: true,
        });
        let sessions = [2, 0].map(|node| SessionNode {
            node: NodeId(node),
            incarnation: Incarnation(node + 7),
        });
        Table::new(
            Epoch::default(),
            [2, 0, 1].map(node).into(),
            sessions.into(),
            rows,
        )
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
    fn a_row_knows_who_has_the_slot() {
        let table = table();
        let row = table.row(Slot(5));

        assert_eq!(
            row.holders().map(|node| node.0).collect::<Vec<_>>(),
            [2, 0, 1]
        );
        assert_eq!(row.learner().map(|learner| learner.node), Some(NodeId(1)));
        assert!(row.is_copied_by(NodeId(0)) && row.is_copied_by(NodeId(1)));
        assert!(!row.is_copied_by(NodeId(2)), "it owns it");
    }

    #[test]
    fn counters_grow_over_generations() {
        assert!(Counter::FIRST.next() > Counter::FIRST);
        assert!(Counter::first_of(1) > Counter(u64::from(u32::MAX)));
        assert!(Counter::first_of(2) > Counter::first_of(1));
    }
}
