//! The state that meta nodes replicate: the cluster's identity, its nodes, the slot table and the
//! admin settings.
//!
//! It changes only through commands, which every node applies in the same order. A command is
//! atomic: it is either applied, or refused everywhere for the same reason.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use super::{Applied, MetaCommand, MetaState, Refusal};
use crate::cluster::link::{Advertised, Roles};
use crate::cluster::slots::{self, Change, Epoch, NodeState, SlotCount, Table};
use crate::limits;
use crate::model::names::{Incarnation, Name, NodeId};

/// The permanent id of a cluster, independent of its name. The bootstrapping node chooses it at
/// random.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterId(pub u64);

/// A change to the replicated cluster state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterCommand {
    /// Bootstraps the cluster. Only the first such command takes effect.
    Founded {
        /// The cluster id.
        cluster: ClusterId,
        /// The number of slots, which never changes.
        slots: SlotCount,
    },
    /// Adds a node, or replaces its previous incarnation.
    NodeJoined(Node),
    /// Removes an incarnation that is down.
    NodeLeft {
        /// The node.
        id: NodeId,
        /// The incarnation. A later one of the same node is not affected.
        incarnation: u64,
    },
    /// Changes the owners or replicas of slots.
    Slots(Change),
    /// Changes the admin settings.
    Operators(MetaCommand),
    /// Imports the admin settings of a standalone node. Accepted only if the cluster has none yet.
    Adopt(Box<MetaState>),
}

/// A cluster node, as its current incarnation described itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// The node id.
    pub id: NodeId,
    /// The random number that the process chose at startup.
    pub incarnation: u64,
    /// The human-readable node name.
    pub name: Name,
    /// The node's roles.
    pub roles: Roles,
    /// The node's advertised addresses.
    pub advertised: Advertised,
    /// The node's zone.
    pub zone: Name,
    /// The node's relative share of the slots: its number of data cores.
    pub weight: u16,
    /// The Rollcall version that the node runs.
    pub version: Name,
    /// Whether this incarnation has the previous one's data, restored from the journal or retained
    /// in memory.
    pub remembers: bool,
}

impl Node {
    /// Returns the node's entry for the slot table.
    fn member(&self) -> slots::Node {
        slots::Node {
            id: self.id,
            incarnation: Incarnation(self.incarnation),
            roles: self.roles,
            weight: self.weight,
            state: NodeState::Join,
            remembers: self.remembers,
        }
    }
}

/// The result of an accepted cluster command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Done {
    /// The cluster was bootstrapped, or its nodes or slots changed.
    Changed {
        /// The new state version, which increases by one with each such change.
        epoch: u64,
    },
    /// The command had no effect.
    Unchanged,
    /// The admin settings changed.
    Operators(Applied),
    /// A standalone node's admin settings were imported.
    Adopted,
}

/// Why a cluster command was refused. The state is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ClusterRefusal {
    /// The cluster was already bootstrapped with another id.
    #[error("the cluster already exists, with id {:016x}", (.0).0)]
    Founded(ClusterId),
    /// The incarnation was declared down, or a later one has joined.
    #[error("incarnation {incarnation:016x} of this node was already marked as down")]
    Ended {
        /// The ended incarnation.
        incarnation: u64,
    },
    /// The maximum number of nodes is reached.
    #[error("the cluster has reached the limit of {limit} nodes")]
    TooManyNodes {
        /// The maximum number of nodes.
        limit: usize,
    },
    /// The change to the admin settings was refused.
    #[error(transparent)]
    Operators(Refusal),
    /// The cluster already has admin settings, which take precedence.
    #[error("the cluster already has admin settings")]
    NotEmpty,
}

/// The result of a command, which is the same on every node.
pub type Outcome = Result<Done, ClusterRefusal>;

/// The complete replicated state of the meta nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterState {
    founded: Option<Founding>,
    epoch: u64,
    nodes: BTreeMap<NodeId, Node>,
    /// The slot table, once the first data node has joined.
    slots: Option<Table>,
    /// Ended incarnations, oldest first, so that a delayed join cannot revive one.
    ended: VecDeque<u64>,
    operators: MetaState,
}

/// The parameters fixed when the cluster was bootstrapped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founding {
    /// The cluster id.
    pub cluster: ClusterId,
    /// The number of slots.
    pub slots: SlotCount,
}

impl ClusterState {
    /// Applies a command, or returns why it is refused.
    pub fn apply(&mut self, command: ClusterCommand) -> Outcome {
        match command {
            ClusterCommand::Founded { cluster, slots } => self.found(Founding { cluster, slots }),
            ClusterCommand::NodeJoined(node) => self.join(node),
            ClusterCommand::NodeLeft { id, incarnation } => Ok(self.leave(id, incarnation)),
            ClusterCommand::Slots(change) => Ok(self.change_slots(&change)),
            ClusterCommand::Operators(command) => {
                let applied = self.operators.apply(command);
                applied
                    .map(Done::Operators)
                    .map_err(ClusterRefusal::Operators)
            }
            ClusterCommand::Adopt(state) => self.adopt(*state),
        }
    }

    /// Returns the bootstrap parameters, or `None` before the cluster is bootstrapped.
    pub fn founding(&self) -> Option<Founding> {
        self.founded
    }

    /// Returns the slot table, or `None` before a data node has joined.
    pub fn slots(&self) -> Option<&Table> {
        self.slots.as_ref()
    }

    /// Returns the state version, which increases whenever nodes or slots change.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Returns how often the cluster has been recovered after losing its meta nodes.
    pub fn generation(&self) -> u32 {
        epoch(self.epoch).generation
    }

    /// Starts a new generation from this state. Its versions exceed any that the lost meta nodes
    /// may have issued.
    pub fn begin_anew(&mut self) {
        self.epoch = next_generation(self.epoch);
        if let Some(table) = &mut self.slots {
            table.begin_anew(epoch(self.epoch));
        }
    }

    /// Iterates over the nodes in id order.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values()
    }

    /// Returns the node with this id.
    pub fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes.get(&id)
    }

    /// Returns the admin settings.
    pub fn operators(&self) -> &MetaState {
        &self.operators
    }

    fn adopt(&mut self, state: MetaState) -> Outcome {
        match self.operators {
            ref held if *held == state => Ok(Done::Unchanged),
            ref held if *held != MetaState::default() => Err(ClusterRefusal::NotEmpty),
            _ => {
                self.operators = state;
                Ok(Done::Adopted)
            }
        }
    }

    fn found(&mut self, founding: Founding) -> Outcome {
        match self.founded {
            None => {
                self.founded = Some(founding);
                Ok(self.changed())
            }
            Some(held) if held == founding => Ok(Done::Unchanged),
            Some(held) => Err(ClusterRefusal::Founded(held.cluster)),
        }
    }

    fn join(&mut self, node: Node) -> Outcome {
        let incarnation = node.incarnation;
        if self.ended.contains(&incarnation) {
            return Err(ClusterRefusal::Ended { incarnation });
        }
        match self.nodes.get(&node.id) {
            Some(held) if *held == node => return Ok(Done::Unchanged),
            Some(held) if held.incarnation != incarnation => self.end(held.incarnation),
            Some(_) => {}
            None if self.nodes.len() >= limits::NODES_MAX => {
                let limit = limits::NODES_MAX;
                return Err(ClusterRefusal::TooManyNodes { limit });
            }
            None => {}
        }
        self.nodes.insert(node.id, node.clone());
        self.give_slots(&node);
        Ok(self.changed())
    }

    /// Adds a node to the slot table. The first data node creates the table and owns all slots.
    fn give_slots(&mut self, node: &Node) {
        let epoch = self.next_epoch();
        if let Some(table) = &mut self.slots {
            table.join(node.member(), epoch);
            return;
        }
        let Some(founding) = self.founded.filter(|_| node.roles.data) else {
            return;
        };
        let mut table = Table::first(epoch, founding.slots, node.member());
        for other in self.nodes.values() {
            table.join(other.member(), epoch);
        }
        self.slots = Some(table);
    }

    fn change_slots(&mut self, change: &Change) -> Done {
        let epoch = self.next_epoch();
        let table = self.slots.as_mut();
        if table.is_some_and(|table| table.apply(change, epoch)) {
            self.changed()
        } else {
            Done::Unchanged
        }
    }

    fn next_epoch(&self) -> Epoch {
        epoch(self.epoch.saturating_add(1))
    }

    fn leave(&mut self, id: NodeId, incarnation: u64) -> Done {
        let is_present = |node: &Node| node.incarnation == incarnation;
        if !self.nodes.get(&id).is_some_and(is_present) {
            return Done::Unchanged;
        }
        self.nodes.remove(&id);
        self.end(incarnation);
        let epoch = self.next_epoch();
        if let Some(table) = &mut self.slots {
            table.lose(id, Incarnation(incarnation), epoch);
        }
        self.changed()
    }

    fn end(&mut self, incarnation: u64) {
        if self.ended.len() >= limits::ENDED_INCARNATIONS_MAX {
            self.ended.pop_front();
        }
        self.ended.push_back(incarnation);
    }

    fn changed(&mut self) -> Done {
        self.epoch = self.epoch.saturating_add(1);
        Done::Changed { epoch: self.epoch }
    }
}

/// Returns the first value of the next generation, for a number that increases within a cluster,
/// such as a state version or a log index.
pub fn next_generation(number: u64) -> u64 {
    ((number >> u32::BITS) + 1) << u32::BITS
}

/// Converts a state version to a table version. The upper 32 bits are the generation.
fn epoch(number: u64) -> Epoch {
    let generation = u32::try_from(number >> u32::BITS);
    Epoch {
        generation: generation.expect("half of 64 bits"),
        number: number & u64::from(u32::MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::Switch;

    fn node(id: u64, incarnation: u64) -> Node {
        Node {
            id: NodeId(id),
            incarnation,
            name: format!("n{id}").into(),
            roles: Roles::ALL,
            advertised: Advertised {
                links: "127.0.0.1:9614".into(),
                clients: None,
            },
            zone: "DEFAULT_ZONE".into(),
            weight: 2,
            version: "0.1.0".into(),
            remembers: true,
        }
    }

    fn joined(id: u64, incarnation: u64) -> ClusterCommand {
        ClusterCommand::NodeJoined(node(id, incarnation))
    }

    fn left(id: u64, incarnation: u64) -> ClusterCommand {
        ClusterCommand::NodeLeft {
            id: NodeId(id),
            incarnation,
        }
    }

    fn changed(epoch: u64) -> Outcome {
        Ok(Done::Changed { epoch })
    }

    #[test]
    fn a_cluster_begins_once() {
        let begin = |id| ClusterCommand::Founded {
            cluster: ClusterId(id),
            slots: SlotCount::DEFAULT,
        };
        let mut state = ClusterState::default();

        assert_eq!(state.apply(begin(7)), changed(1));
        assert_eq!(state.apply(begin(7)), Ok(Done::Unchanged));
        let refused = Err(ClusterRefusal::Founded(ClusterId(7)));
        assert_eq!(state.apply(begin(8)), refused);

        assert_eq!(
            state.founding().map(|held| held.cluster),
            Some(ClusterId(7))
        );
    }

    #[test]
    fn each_change_of_the_nodes_has_a_number_of_its_own_and_a_repetition_has_none() {
        let mut state = ClusterState::default();

        assert_eq!(state.apply(joined(1, 10)), changed(1));
        assert_eq!(state.apply(joined(2, 20)), changed(2));
        assert_eq!(state.apply(joined(1, 10)), Ok(Done::Unchanged));
        assert_eq!(state.apply(left(2, 20)), changed(3));
        assert_eq!(state.apply(left(2, 20)), Ok(Done::Unchanged));

        assert_eq!(state.nodes().count(), 1);
    }

    #[test]
    fn a_later_process_of_a_node_ends_the_former_whose_late_word_counts_for_nothing() {
        let mut state = ClusterState::default();
        state.apply(joined(1, 10)).expect("room");
        state.apply(joined(1, 11)).expect("room");

        let late = state.apply(joined(1, 10));
        let late_end = state.apply(left(1, 10));

        assert_eq!(late, Err(ClusterRefusal::Ended { incarnation: 10 }));
        assert_eq!(late_end, Ok(Done::Unchanged));
        let present = state.node(NodeId(1)).map(|node| node.incarnation);
        assert_eq!(present, Some(11));
    }

    #[test]
    fn who_was_declared_gone_joins_only_as_a_new_process() {
        let mut state = ClusterState::default();
        state.apply(joined(1, 10)).expect("room");
        state.apply(left(1, 10)).expect("it was there");

        let same = state.apply(joined(1, 10));
        let new = state.apply(joined(1, 11));

        assert_eq!(same, Err(ClusterRefusal::Ended { incarnation: 10 }));
        assert_eq!(new, changed(3));
    }

    #[test]
    fn nodes_and_what_is_remembered_of_them_have_their_bounds() {
        let mut state = ClusterState::default();
        for id in 0..limits::NODES_MAX as u64 {
            state.apply(joined(id, id)).expect("room");
        }

        let one_more = state.apply(joined(u64::MAX, 0));
        for incarnation in 0..2 * limits::ENDED_INCARNATIONS_MAX as u64 {
            let rejoined = state.apply(joined(0, incarnation + 1_000_000));
            rejoined.expect("the place of its former process");
        }

        let limit = limits::NODES_MAX;
        assert_eq!(one_more, Err(ClusterRefusal::TooManyNodes { limit }));
        assert_eq!(state.ended.len(), limits::ENDED_INCARNATIONS_MAX);
    }

    #[test]
    fn operators_commands_are_taken_and_refused_as_on_a_node_alone() {
        let mut state = ClusterState::default();
        let turn = MetaCommand::Turn {
            switch: Switch::StopPush,
            on: true,
            version: 5,
        };
        let reserved = MetaCommand::Remove {
            data_info_id: Switch::StopPush.data_info_id(),
            version: 6,
        };

        let taken = state.apply(ClusterCommand::Operators(turn));
        let refused = state.apply(ClusterCommand::Operators(reserved));

        assert!(matches!(taken, Ok(Done::Operators(_))), "{taken:?}");
        assert!(
            matches!(refused, Err(ClusterRefusal::Operators(_))),
            "{refused:?}"
        );
        assert!(state.operators().is_push_stopped());
    }

    #[test]
    fn what_a_node_alone_held_is_adopted_once_and_never_over_something() {
        let turned = |version| {
            let mut alone = MetaState::default();
            let turn = MetaCommand::Turn {
                switch: Switch::StopPush,
                on: true,
                version,
            };
            alone.apply(turn).expect("a switch");
            Box::new(alone)
        };
        let mut state = ClusterState::default();

        let first = state.apply(ClusterCommand::Adopt(turned(5)));
        let again = state.apply(ClusterCommand::Adopt(turned(5)));
        let other = state.apply(ClusterCommand::Adopt(turned(6)));

        assert_eq!(first, Ok(Done::Adopted));
        assert_eq!(again, Ok(Done::Unchanged));
        assert_eq!(other, Err(ClusterRefusal::NotEmpty));
        assert_eq!(*state.operators(), *turned(5));
    }

    /// Returns a bootstrapped cluster.
    fn founded() -> ClusterState {
        let mut state = ClusterState::default();
        let founded = state.apply(ClusterCommand::Founded {
            cluster: ClusterId(7),
            slots: SlotCount::new(8),
        });
        founded.expect("it begins");
        state
    }

    #[test]
    fn the_first_data_node_gets_all_slots_and_its_successor_what_it_leaves() {
        let mut state = founded();
        let mut session = node(1, 10);
        session.roles.data = false;
        state
            .apply(ClusterCommand::NodeJoined(session))
            .expect("room");
        assert!(state.slots().is_none());

        state.apply(joined(2, 20)).expect("room");
        state.apply(joined(3, 30)).expect("room");
        let owner = |state: &ClusterState| {
            let table = state.slots().expect("a data node is there");
            assert_eq!(table.epoch().number, state.epoch());
            assert_eq!(table.nodes().len(), state.nodes().count());
            table.row(slots::Slot(3)).owner
        };
        assert_eq!(owner(&state), NodeId(2));

        state.apply(left(2, 20)).expect("it was there");

        assert_eq!(owner(&state), NodeId(3));
    }

    #[test]
    fn begun_anew_all_numbers_are_above_those_of_the_lost_and_everything_else_stays() {
        let mut state = founded();
        state.apply(joined(1, 10)).expect("room");
        let mut lost = state.clone();
        lost.apply(joined(2, 20)).expect("room");

        state.begin_anew();

        let table = |state: &ClusterState| state.slots().expect("a data node is there").epoch();
        assert_eq!((lost.generation(), state.generation()), (0, 1));
        assert!(table(&state) > table(&lost));
        assert_eq!(state.nodes().count(), 1);
        assert_eq!(state.apply(joined(3, 30)), changed((1 << 32) + 1));
        assert_eq!(table(&state).next().number, 2);
        state.begin_anew();
        assert_eq!(state.generation(), 2);
    }

    #[test]
    fn slots_change_by_commands_with_numbers_of_the_same_row() {
        let mut state = founded();
        state.apply(joined(1, 10)).expect("room");
        state.apply(joined(2, 20)).expect("room");
        let learn = || {
            ClusterCommand::Slots(Change::Learn {
                node: NodeId(2),
                slots: vec![slots::Slot(3)],
            })
        };

        assert_eq!(state.apply(learn()), changed(4));
        assert_eq!(state.apply(learn()), Ok(Done::Unchanged));

        let table = state.slots().expect("a data node is there");
        let learner = table.row(slots::Slot(3)).learner().expect("it learns");
        assert_eq!(learner.since, table.epoch());
    }

    #[test]
    fn the_largest_epoch_of_a_snapshot_does_not_wrap_around() {
        let mut state = ClusterState {
            epoch: u64::MAX,
            ..ClusterState::default()
        };

        assert_eq!(state.apply(joined(1, 10)), changed(u64::MAX));
    }
}
