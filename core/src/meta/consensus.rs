//! The seam to whatever puts commands in one order on all meta nodes: Raft in a cluster, a model log in the simulator.
//!
//! A machine proposes and is told, in one sequence: what is committed, that its state is to be replaced by a later one, who leads, and what
//! became of its proposals. Whoever was told the same holds the same state.

use serde::{Deserialize, Serialize};

use super::cluster::{ClusterCommand, ClusterState, Outcome};
use crate::model::names::NodeId;

/// A place in the order of commands. Some places hold nothing that a machine is told of.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Place(pub u64);

/// One proposal of this process, of which the answer tells the number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Proposal(pub u64);

/// Puts commands in one order.
pub trait Consensus {
    /// Asks for a place for this command, whoever leads. Answered once, by [`Told::Answered`].
    fn propose(&mut self, proposal: Proposal, command: ClusterCommand);

    /// What is to be told next, if anything is. To be asked until there is nothing.
    fn next(&mut self) -> Option<Told>;
}

/// What a machine is told, in this sequence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Told {
    /// A command has its place, for ever. Places only grow.
    Committed(Place, ClusterCommand),
    /// Commands up to here are not told one by one: this is the state after them.
    Jumped(Place, Box<ClusterState>),
    /// Who leads has changed, or whether this node does.
    Leadership(Leadership),
    /// What became of a proposal. If it was taken, its command was told before.
    Answered(Proposal, Result<Outcome, NotCommitted>),
}

/// Who leads, as far as this node knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Leadership {
    /// Nobody, or nobody whom a majority heard lately: this node if it led.
    #[default]
    Nobody,
    /// Another node.
    Follows(NodeId),
    /// This node, and a majority heard it within the last election time-out. It has applied whatever was committed before its term.
    Leads {
        /// Since which term; grows with each new leader.
        term: u64,
    },
}

/// Why a proposal is not known to have a place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum NotCommitted {
    /// Nobody leads, or nobody who can be reached: it has no place and will get none.
    #[error("no Raft leader: a majority of the meta nodes must be up and reachable")]
    NoLeader,
    /// As many proposals as may be are under way: it has no place and will get none.
    #[error("too many commands are in progress; retry later")]
    Busy,
    /// Whoever took it was lost before it answered: it may have a place, or get one.
    #[error("the Raft leader was lost before it responded; the command may still be applied")]
    Unknown,
    /// This node cannot write its log: it has no place and will get none.
    #[error("this meta node cannot write its Raft log")]
    Broken,
}
