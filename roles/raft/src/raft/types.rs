//! openraft's type configuration, and aliases for its generic types.

use std::sync::Arc;

use openraft::{AsyncRuntime, BasicNode, Entry, SnapshotMeta, StoredMembership};
#[cfg(not(test))]
pub(crate) use rollcall_io::executor::raft_runtime::ExecutorRuntime as Runtime;
use rollcall_meta_core::cluster::{ClusterCommand, CommandResult, EncodedState};

/// The same runtime, except in simulations, which have their own clock.
#[cfg(test)]
pub(crate) use super::tests::runtime::Runtime;

openraft::declare_raft_types!(
    /// Raft over cluster commands.
    pub(crate) TypeConfig:
        D = ClusterCommand,
        // `None` for entries that are not commands: a leader's first entry and membership changes.
        R = Option<CommandResult>,
        NodeId = u64,
        Node = BasicNode,
        Entry = Entry<TypeConfig>,
        SnapshotData = Arc<EncodedState>,
        AsyncRuntime = super::patient_runtime::PatientRuntime,
);

/// A time on Raft's clock.
pub(crate) type Instant = <Runtime as AsyncRuntime>::Instant;
pub(crate) type LogId = openraft::LogId<u64>;
pub(crate) type Vote = openraft::Vote<u64>;
pub(crate) type LogEntry = Entry<TypeConfig>;
pub(crate) type RaftSnapshotMeta = SnapshotMeta<u64, BasicNode>;
pub(crate) type Membership = StoredMembership<u64, BasicNode>;
pub(crate) type StorageError = openraft::StorageError<u64>;
pub(crate) type Snapshot = openraft::Snapshot<TypeConfig>;
