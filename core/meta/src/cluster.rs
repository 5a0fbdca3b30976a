//! The state that meta nodes replicate: the cluster's identity, its nodes, the slot table and the
//! admin settings.
//!
//! It changes only through commands, which every node applies in the same order. A command is
//! atomic: it is either applied, or refused everywhere for the same reason.

mod encoded;
mod encoding;
mod round;
mod uploads;

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use super::{AppliedCommand, MetaCommand, MetaRefusal, MetaState};
use crate::FileFormat;
use crate::limits;
use rollcall_cluster::link::{Advertised, Roles};
use rollcall_cluster::slots::assigner::NodeZones;
use rollcall_cluster::slots::{self, NodeState, SlotCount, SlotTable, TableChange, TableVersion};
use rollcall_protocol::model::names::{Incarnation, Name, NodeId};
use uploads::Uploads;

pub use encoded::EncodedState;
pub use round::TableRound;
pub use uploads::{CommandPiece, CommandPieces, CommitSize};

/// The permanent id of a cluster, independent of its name. The bootstrapping node chooses it at
/// random.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterId(pub u64);

/// A change to the replicated cluster state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterCommand {
    /// Bootstraps the cluster. Only the first such command takes effect.
    #[serde(rename = "Founded")]
    Bootstrap {
        cluster: ClusterId,
        /// The number of slots, which never changes.
        slots: SlotCount,
    },
    /// Adds a node, or replaces its previous incarnation.
    NodeJoined(NodeRecord),
    /// Removes an incarnation that is down.
    NodeLeft {
        id: NodeId,
        /// The incarnation. A later one of the same node is not affected.
        incarnation: u64,
    },
    /// Changes the owners or replicas of slots.
    Slots(TableChange),
    /// Changes the admin settings.
    #[serde(rename = "Operators")]
    Admin(MetaCommand),
    /// Imports the admin settings of a standalone node. Accepted only if the cluster has none yet.
    Adopt(Box<MetaState>),
    /// A piece of a large `Admin` command. The last one applies that command and has its result. It needs
    /// upgraded settings.
    Piece(CommandPiece),
    /// Adds nodes and changes slots in one step.
    Round(TableRound),
}

impl ClusterCommand {
    /// The format of the files that store the command.
    pub fn file_format(&self) -> FileFormat {
        match self {
            Self::Admin(command) => command.file_format(),
            Self::Piece(_) => FileFormat::Upgraded,
            Self::Round(_) => FileFormat::Rounds,
            _ => FileFormat::Settings,
        }
    }

    /// Returns whether the command can list many slots. It compresses well, and holds no secret.
    pub fn lists_slots(&self) -> bool {
        matches!(self, Self::Slots(_) | Self::Round(_))
    }

    /// The nodes that the command may add.
    pub fn joins(&self) -> &[NodeRecord] {
        match self {
            Self::NodeJoined(node) => std::slice::from_ref(node),
            Self::Round(round) => &round.joins,
            _ => &[],
        }
    }

    /// Returns whether the command is about config entries.
    pub fn is_config(&self) -> bool {
        matches!(self, Self::Admin(command) if command.is_config())
    }
}

/// A cluster node, as its current incarnation described itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Node")]
pub struct NodeRecord {
    pub id: NodeId,
    /// The random number that the process chose at startup.
    pub incarnation: u64,
    /// The human-readable node name.
    pub name: Name,
    pub roles: Roles,
    /// The node's advertised addresses.
    pub advertised: Advertised,
    pub zone: Name,
    /// The node's relative share of the slots: its number of data cores.
    pub weight: u16,
    /// The Rollcall version that the node runs, with its encryption key and its failure domain if they are set.
    /// Read them with [`Self::release`], [`Self::encryption_key`] and [`Self::failure_domain`].
    pub version: Name,
    /// Whether this incarnation has the previous one's data, restored from the journal or retained
    /// in memory.
    #[serde(rename = "remembers")]
    pub has_previous_data: bool,
}

/// Separates the failure domain from the version. The record cannot gain a field while it is shared
/// with earlier releases, and they only display the version.
const DOMAIN_MARK: &str = "+domain=";
/// Precedes the id of the encryption key there.
const KEY_MARK: &str = "+key=";

impl NodeRecord {
    /// Returns the value of `version` for a node with this encryption key and this failure domain, which may be empty.
    pub fn version_text(release: &str, key_id: Option<&str>, failure_domain: &str) -> Name {
        let key = key_id.map_or_else(String::new, |id| format!("{KEY_MARK}{id}"));
        let domain_mark = if failure_domain.is_empty() { "" } else { DOMAIN_MARK };
        format!("{release}{key}{domain_mark}{failure_domain}").into()
    }

    /// The Rollcall version that the node runs.
    pub fn release(&self) -> &str {
        self.release_and_key().0
    }

    /// The id of the key with which the node encrypts its data directory.
    pub fn encryption_key(&self) -> Option<&str> {
        self.release_and_key().1
    }

    fn release_and_key(&self) -> (&str, Option<&str>) {
        let text = self.version.split_once(DOMAIN_MARK).map_or(&*self.version, |it| it.0);
        text.split_once(KEY_MARK).map_or((text, None), |(release, key)| (release, Some(key)))
    }

    /// The group of nodes that may fail together with this one: its zone, unless another is set.
    pub fn failure_domain(&self) -> &str {
        let parts = self.version.split_once(DOMAIN_MARK);
        parts.map_or(&self.zone, |(_, domain)| domain)
    }

    /// How messages refer to the node: `n3 (10.0.0.3:9614)`.
    pub fn label(&self) -> String {
        format!("{} ({})", self.name, self.advertised.links)
    }

    /// Returns the node's entry for the slot table.
    fn to_table_node(&self) -> slots::SlotTableNode {
        slots::SlotTableNode {
            id: self.id,
            incarnation: Incarnation(self.incarnation),
            roles: self.roles,
            weight: self.weight,
            state: NodeState::Join,
            has_previous_data: self.has_previous_data,
        }
    }
}

/// The result of an accepted cluster command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Done")]
pub enum ClusterApplied {
    /// The cluster was bootstrapped, or its nodes or slots changed.
    Changed {
        /// The new state version, which increases by one with each such change.
        #[serde(rename = "epoch")]
        version: u64,
    },
    /// The command had no effect.
    Unchanged,
    /// The admin settings changed.
    #[serde(rename = "Operators")]
    Admin(AppliedCommand),
    /// A standalone node's admin settings were imported.
    Adopted,
}

/// Why a cluster command was refused. The state is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ClusterRefusal {
    /// The cluster was already bootstrapped with another id.
    #[error("the cluster already exists, with id {:016x}", (.0).0)]
    #[serde(rename = "Founded")]
    AlreadyBootstrapped(ClusterId),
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
    #[serde(rename = "Operators")]
    Admin(MetaRefusal),
    /// The cluster already has admin settings, which take precedence.
    #[error("the cluster already has operator settings")]
    NotEmpty,
    /// The earlier pieces of a command are gone, so it must be proposed from its start.
    #[error("the transfer of a large change was interrupted; retry")]
    Incomplete,
}

/// The result of a command, which is the same on every node.
pub type CommandResult = Result<ClusterApplied, ClusterRefusal>;

/// The complete replicated state of the meta nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterState {
    parameters: Option<ClusterParameters>,
    version: u64,
    nodes: BTreeMap<NodeId, NodeRecord>,
    /// The slot table, once the first data node has joined.
    slots: Option<SlotTable>,
    /// Ended incarnations, oldest first, so that a delayed join cannot revive one.
    ended: VecDeque<u64>,
    settings: MetaState,
    uploads: Uploads,
    uses_rounds: bool,
}

/// The parameters fixed when the cluster was bootstrapped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterParameters {
    pub cluster: ClusterId,
    /// The number of slots.
    pub slots: SlotCount,
}

impl ClusterState {
    /// Applies a command, or returns why it is refused.
    pub fn apply(&mut self, command: ClusterCommand) -> CommandResult {
        match command {
            ClusterCommand::Bootstrap { cluster, slots } => {
                self.bootstrap(ClusterParameters { cluster, slots })
            }
            ClusterCommand::NodeJoined(node) => self.join(node).map(|it| self.changed_if(it)),
            ClusterCommand::NodeLeft { id, incarnation } => Ok(self.leave(id, incarnation)),
            ClusterCommand::Slots(change) => {
                let is_changed = self.change_slots(&change);
                Ok(self.changed_if(is_changed))
            }
            ClusterCommand::Round(round) => Ok(round.apply_to(self)),
            ClusterCommand::Admin(command) => {
                let applied = self.settings.apply(command);
                applied.map(ClusterApplied::Admin).map_err(ClusterRefusal::Admin)
            }
            ClusterCommand::Adopt(state) => self.adopt(*state),
            ClusterCommand::Piece(_) => match self.assemble(command)? {
                Some(whole) => self.apply(whole),
                None => Ok(ClusterApplied::Unchanged),
            },
        }
    }

    /// Takes in a piece, and returns the command that it completes, which must then be applied. Any
    /// other command is returned as it is.
    pub(super) fn assemble(
        &mut self,
        command: ClusterCommand,
    ) -> Result<Option<ClusterCommand>, ClusterRefusal> {
        match command {
            ClusterCommand::Piece(_) if !self.settings.is_upgraded() => {
                Err(ClusterRefusal::Incomplete)
            }
            ClusterCommand::Piece(piece) => Ok(self.uploads.add(piece)?.map(ClusterCommand::Admin)),
            whole => Ok(Some(whole)),
        }
    }

    /// Returns the bootstrap parameters, or `None` before the cluster is bootstrapped.
    pub fn parameters(&self) -> Option<ClusterParameters> {
        self.parameters
    }

    /// Returns the slot table, or `None` before a data node has joined.
    pub fn slots(&self) -> Option<&SlotTable> {
        self.slots.as_ref()
    }

    /// Returns the state version, which increases whenever nodes or slots change.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns how often the cluster has been recovered after losing its meta nodes.
    pub fn generation(&self) -> u32 {
        table_version(self.version).generation
    }

    /// Starts a new generation from this state. Its versions exceed any that the lost meta nodes
    /// may have issued.
    pub fn start_generation(&mut self) {
        self.version = next_generation(self.version);
        self.settings.fork_history(self.generation());
        if let Some(table) = &mut self.slots {
            table.start_generation(table_version(self.version));
        }
    }

    /// Iterates over the nodes in id order.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeRecord> {
        self.nodes.values()
    }

    /// Returns the zones across which the copies of a slot are spread.
    pub fn zones(&self) -> NodeZones {
        NodeZones::new(self.nodes().map(|node| (node.id, node.failure_domain())))
    }

    /// Returns the node with this id.
    pub fn node(&self, id: NodeId) -> Option<&NodeRecord> {
        self.nodes.get(&id)
    }

    /// Returns the admin settings.
    pub fn settings(&self) -> &MetaState {
        &self.settings
    }

    /// Returns whether a [`TableRound`] has been applied.
    pub fn uses_rounds(&self) -> bool {
        self.uses_rounds
    }

    /// The format of the files that store this state and its log.
    pub fn file_format(&self) -> FileFormat {
        self.settings.file_format().max(if self.uses_rounds {
            FileFormat::Rounds
        } else {
            FileFormat::Settings
        })
    }

    fn adopt(&mut self, state: MetaState) -> CommandResult {
        match self.settings {
            ref current if *current == state => Ok(ClusterApplied::Unchanged),
            ref current if *current != MetaState::default() => Err(ClusterRefusal::NotEmpty),
            _ => {
                self.settings = state;
                Ok(ClusterApplied::Adopted)
            }
        }
    }

    fn bootstrap(&mut self, parameters: ClusterParameters) -> CommandResult {
        match self.parameters {
            None => {
                self.parameters = Some(parameters);
                Ok(self.changed())
            }
            Some(current) if current == parameters => Ok(ClusterApplied::Unchanged),
            Some(current) => Err(ClusterRefusal::AlreadyBootstrapped(current.cluster)),
        }
    }

    /// Returns whether anything has changed.
    fn join(&mut self, node: NodeRecord) -> Result<bool, ClusterRefusal> {
        let incarnation = node.incarnation;
        if self.ended.contains(&incarnation) {
            return Err(ClusterRefusal::Ended { incarnation });
        }
        match self.nodes.get(&node.id) {
            Some(current) if *current == node => return Ok(false),
            Some(current) if current.incarnation != incarnation => self.end(current.incarnation),
            Some(_) => {}
            None if self.nodes.len() >= limits::NODES_MAX => {
                let limit = limits::NODES_MAX;
                return Err(ClusterRefusal::TooManyNodes { limit });
            }
            None => {}
        }
        self.nodes.insert(node.id, node.clone());
        self.join_slot_table(&node);
        Ok(true)
    }

    /// Adds a node to the slot table. The first data node creates the table and owns all slots.
    fn join_slot_table(&mut self, node: &NodeRecord) {
        let version = self.next_table_version();
        if let Some(table) = &mut self.slots {
            table.join(node.to_table_node(), version);
            return;
        }
        let Some(parameters) = self.parameters.filter(|_| node.roles.data) else {
            return;
        };
        let mut table = SlotTable::first(version, parameters.slots, node.to_table_node());
        for other in self.nodes.values() {
            table.join(other.to_table_node(), version);
        }
        self.slots = Some(table);
    }

    fn change_slots(&mut self, change: &TableChange) -> bool {
        let version = self.next_table_version();
        self.slots.as_mut().is_some_and(|table| table.apply(change, version))
    }

    fn next_table_version(&self) -> TableVersion {
        table_version(self.version.saturating_add(1))
    }

    fn leave(&mut self, id: NodeId, incarnation: u64) -> ClusterApplied {
        let is_present = |node: &NodeRecord| node.incarnation == incarnation;
        if !self.nodes.get(&id).is_some_and(is_present) {
            return ClusterApplied::Unchanged;
        }
        self.nodes.remove(&id);
        self.end(incarnation);
        let version = self.next_table_version();
        if let Some(table) = &mut self.slots {
            table.mark_down(id, Incarnation(incarnation), version);
        }
        self.changed()
    }

    fn end(&mut self, incarnation: u64) {
        if self.ended.len() >= limits::ENDED_INCARNATIONS_MAX {
            self.ended.pop_front();
        }
        self.ended.push_back(incarnation);
        self.uploads.remove_those_of(incarnation);
    }

    fn changed_if(&mut self, is_changed: bool) -> ClusterApplied {
        if is_changed { self.changed() } else { ClusterApplied::Unchanged }
    }

    fn changed(&mut self) -> ClusterApplied {
        self.version = self.version.saturating_add(1);
        ClusterApplied::Changed { version: self.version }
    }
}

/// Returns the first value of the next generation, for a number that increases within a cluster,
/// such as a state version or a log index.
pub fn next_generation(number: u64) -> u64 {
    ((number >> u32::BITS) + 1) << u32::BITS
}

/// Converts a state version to a table version. The upper 32 bits are the generation.
fn table_version(number: u64) -> TableVersion {
    let generation = u32::try_from(number >> u32::BITS);
    TableVersion {
        generation: generation.expect("half of a u64 fits in u32"),
        number: number & u64::from(u32::MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Switch;

    fn node(id: u64, incarnation: u64) -> NodeRecord {
        NodeRecord {
            id: NodeId(id),
            incarnation,
            name: format!("n{id}").into(),
            roles: Roles::ALL,
            advertised: Advertised { links: "127.0.0.1:9614".into(), clients: None },
            zone: "DEFAULT_ZONE".into(),
            weight: 2,
            version: "0.1.0".into(),
            has_previous_data: true,
        }
    }

    fn joined(id: u64, incarnation: u64) -> ClusterCommand {
        ClusterCommand::NodeJoined(node(id, incarnation))
    }

    fn left(id: u64, incarnation: u64) -> ClusterCommand {
        ClusterCommand::NodeLeft { id: NodeId(id), incarnation }
    }

    fn changed(version: u64) -> CommandResult {
        Ok(ClusterApplied::Changed { version })
    }

    #[test]
    fn a_cluster_is_bootstrapped_once() {
        let begin =
            |id| ClusterCommand::Bootstrap { cluster: ClusterId(id), slots: SlotCount::DEFAULT };
        let mut state = ClusterState::default();

        assert_eq!(state.apply(begin(7)), changed(1));
        assert_eq!(state.apply(begin(7)), Ok(ClusterApplied::Unchanged));
        let refused = Err(ClusterRefusal::AlreadyBootstrapped(ClusterId(7)));
        assert_eq!(state.apply(begin(8)), refused);

        assert_eq!(state.parameters().map(|current| current.cluster), Some(ClusterId(7)));
    }

    #[test]
    fn each_node_change_has_a_new_version_and_a_repetition_none() {
        let mut state = ClusterState::default();

        assert_eq!(state.apply(joined(1, 10)), changed(1));
        assert_eq!(state.apply(joined(2, 20)), changed(2));
        assert_eq!(state.apply(joined(1, 10)), Ok(ClusterApplied::Unchanged));
        assert_eq!(state.apply(left(2, 20)), changed(3));
        assert_eq!(state.apply(left(2, 20)), Ok(ClusterApplied::Unchanged));

        assert_eq!(state.nodes().count(), 1);
    }

    #[test]
    fn a_new_incarnation_ends_the_previous_one_and_its_late_commands() {
        let mut state = ClusterState::default();
        state.apply(joined(1, 10)).expect("room");
        state.apply(joined(1, 11)).expect("room");

        let late = state.apply(joined(1, 10));
        let late_end = state.apply(left(1, 10));

        assert_eq!(late, Err(ClusterRefusal::Ended { incarnation: 10 }));
        assert_eq!(late_end, Ok(ClusterApplied::Unchanged));
        let present = state.node(NodeId(1)).map(|node| node.incarnation);
        assert_eq!(present, Some(11));
    }

    #[test]
    fn a_node_declared_down_rejoins_only_as_a_new_incarnation() {
        let mut state = ClusterState::default();
        state.apply(joined(1, 10)).expect("room");
        state.apply(left(1, 10)).expect("it was there");

        let same = state.apply(joined(1, 10));
        let new = state.apply(joined(1, 11));

        assert_eq!(same, Err(ClusterRefusal::Ended { incarnation: 10 }));
        assert_eq!(new, changed(3));
    }

    #[test]
    fn nodes_and_ended_incarnations_are_bounded() {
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
    fn admin_commands_behave_as_on_a_standalone_node() {
        let mut state = ClusterState::default();
        let turn = MetaCommand::SetSwitch { switch: Switch::StopPush, on: true, version: 5 };
        let reserved =
            MetaCommand::Remove { data_info_id: Switch::StopPush.data_info_id(), version: 6 };

        let taken = state.apply(ClusterCommand::Admin(turn));
        let refused = state.apply(ClusterCommand::Admin(reserved));

        assert!(matches!(taken, Ok(ClusterApplied::Admin(_))), "{taken:?}");
        assert!(matches!(refused, Err(ClusterRefusal::Admin(_))), "{refused:?}");
        assert!(state.settings().is_push_stopped());
    }

    #[test]
    fn standalone_settings_are_adopted_only_by_an_empty_cluster() {
        let turned = |version| {
            let mut alone = MetaState::default();
            let turn = MetaCommand::SetSwitch { switch: Switch::StopPush, on: true, version };
            alone.apply(turn).expect("a switch");
            Box::new(alone)
        };
        let mut state = ClusterState::default();

        let first = state.apply(ClusterCommand::Adopt(turned(5)));
        let again = state.apply(ClusterCommand::Adopt(turned(5)));
        let other = state.apply(ClusterCommand::Adopt(turned(6)));

        assert_eq!(first, Ok(ClusterApplied::Adopted));
        assert_eq!(again, Ok(ClusterApplied::Unchanged));
        assert_eq!(other, Err(ClusterRefusal::NotEmpty));
        assert_eq!(*state.settings(), *turned(5));
    }

    fn bootstrapped() -> ClusterState {
        let mut state = ClusterState::default();
        let founded = state
            .apply(ClusterCommand::Bootstrap { cluster: ClusterId(7), slots: SlotCount::new(8) });
        founded.expect("it begins");
        state
    }

    #[test]
    fn the_first_data_node_gets_all_slots_and_its_successor_what_it_leaves() {
        let mut state = bootstrapped();
        let mut session = node(1, 10);
        session.roles.data = false;
        state.apply(ClusterCommand::NodeJoined(session)).expect("room");
        assert!(state.slots().is_none());

        state.apply(joined(2, 20)).expect("room");
        state.apply(joined(3, 30)).expect("room");
        let owner = |state: &ClusterState| {
            let table = state.slots().expect("a data node is there");
            assert_eq!(table.version().number, state.version());
            assert_eq!(table.nodes().len(), state.nodes().count());
            table.row(slots::Slot(3)).owner
        };
        assert_eq!(owner(&state), NodeId(2));

        state.apply(left(2, 20)).expect("it was there");

        assert_eq!(owner(&state), NodeId(3));
    }

    #[test]
    fn a_new_generation_raises_all_versions_and_retains_the_rest() {
        let mut state = bootstrapped();
        state.apply(joined(1, 10)).expect("room");
        let mut lost = state.clone();
        lost.apply(joined(2, 20)).expect("room");

        state.start_generation();

        let table = |state: &ClusterState| state.slots().expect("a data node is there").version();
        assert_eq!((lost.generation(), state.generation()), (0, 1));
        assert!(table(&state) > table(&lost));
        assert_eq!(state.nodes().count(), 1);
        assert_eq!(state.apply(joined(3, 30)), changed((1 << 32) + 1));
        assert_eq!(table(&state).next().number, 2);
        state.start_generation();
        assert_eq!(state.generation(), 2);
    }

    #[test]
    fn slot_changes_share_the_version_sequence() {
        let mut state = bootstrapped();
        state.apply(joined(1, 10)).expect("room");
        state.apply(joined(2, 20)).expect("room");
        let learn = || {
            ClusterCommand::Slots(TableChange::Learn {
                node: NodeId(2),
                slots: vec![slots::Slot(3)],
            })
        };

        assert_eq!(state.apply(learn()), changed(4));
        assert_eq!(state.apply(learn()), Ok(ClusterApplied::Unchanged));

        let table = state.slots().expect("a data node is there");
        let learner = table.row(slots::Slot(3)).learner().expect("it learns");
        assert_eq!(learner.since, table.version());
    }

    #[test]
    fn the_largest_version_of_a_snapshot_does_not_wrap_around() {
        let mut state = ClusterState { version: u64::MAX, ..ClusterState::default() };

        assert_eq!(state.apply(joined(1, 10)), changed(u64::MAX));
    }
}
