//! The interface to whatever orders commands across meta nodes: Raft in a cluster, and a model log
//! in the simulator.
//!
//! A state machine proposes commands and receives one sequence of events: commits, snapshots,
//! leader changes and the results of its proposals. Nodes that received the same commits have the
//! same state.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::cluster::{ClusterCommand, ClusterState, CommandResult};
use super::config_store::{ConfigChange, ConfigStore};
use crate::UnfilteredConfigs;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::NodeId;

/// An index in the command log. Some indexes hold entries that the state machine never sees.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct LogIndex(pub u64);

/// The id of one of this process's proposals, returned with its result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProposalId(pub u64);

/// Puts commands in a single order.
pub trait Consensus {
    /// Proposes a command, whichever node is leader. Answered once, by
    /// [`ConsensusEvent::ProposalResult`].
    fn propose(&mut self, proposal: ProposalId, command: ClusterCommand);

    /// Returns the next event, if any. Call it until it returns `None`.
    fn next(&mut self) -> Option<ConsensusEvent>;
}

/// An event from the consensus layer. Events must be handled in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConsensusEvent {
    /// A command is committed at this index. Indexes only increase.
    Committed(LogIndex, ClusterCommand),
    /// The state after all commands up to this index, which are not delivered individually.
    Snapshot(LogIndex, Box<ClusterState>),
    /// The leader changed, or this node gained or lost leadership.
    Leadership(Leadership),
    /// The result of a proposal. If it was committed, its command has already been delivered.
    ProposalResult(ProposalId, Result<CommandResult, NotCommitted>),
}

/// The log of one meta node.
#[derive(Clone, Debug, Default)]
pub struct LocalLog {
    /// The state after the commands that the node knows to be committed.
    pub committed: ClusterState,
    /// The later commands. Each may have been acknowledged, or may never be committed.
    pub unconfirmed: Vec<ClusterCommand>,
}

impl LocalLog {
    /// The config entries and gray versions that the unconfirmed commands write, apart from the commands
    /// that `served` is ahead of. A later removal does not count, because any prefix may be committed.
    pub fn unconfirmed_configs(self, served: &ConfigStore) -> ConfigStore {
        let (mut state, mut written) = (self.committed, Vec::new());
        for command in self.unconfirmed {
            let before = state.settings().configs().clone();
            if state.apply(command).is_err() || served.is_ahead_of(state.settings().configs()) {
                continue;
            }
            for change in before.changes_to(state.settings().configs()) {
                if let ConfigChange::Stored(entry) = change {
                    written.push(Arc::new(entry.clone()));
                }
            }
        }
        written.into_iter().collect()
    }
}

/// The leader, as far as this node knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Leadership {
    /// There is no leader, or none that a majority has heard from recently. That includes this node
    /// if it was leader.
    #[default]
    NoLeader,
    /// Another node is leader.
    Follower(NodeId),
    /// This node is leader, and a majority has acknowledged it within the last election timeout. It
    /// has applied everything committed before its term.
    Leader {
        /// The Raft term, which increases with each new leader.
        term: u64,
    },
}

/// Why a proposal is not known to be committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{}", self.to_message())]
pub enum NotCommitted {
    /// No leader is reachable. The proposal will never be committed.
    NoLeader,
    /// Too many proposals are in flight. The proposal will never be committed.
    Busy,
    /// The leader was lost before it responded. The proposal may be committed, now or later.
    Unknown,
    /// This node cannot write its log. The proposal will never be committed.
    #[serde(rename = "Broken")]
    LogFailed,
}

impl ToMessage for NotCommitted {
    fn to_message(&self) -> Message {
        match self {
            Self::NoLeader => message!(
                "no_leader",
                "no Raft leader: a majority of the meta nodes must be up and reachable"
            ),
            Self::Busy => {
                message!("too_many_commands", "too many commands are in progress; retry later")
            }
            Self::Unknown => message!(
                "leader_lost",
                "the Raft leader was lost before it responded; the command may still be applied"
            ),
            Self::LogFailed => {
                message!("raft_log_unwritable", "this meta node cannot write its Raft log")
            }
        }
    }
}
