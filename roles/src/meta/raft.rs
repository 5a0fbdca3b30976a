//! Raft on the meta nodes, which replicates the state that all nodes of a cluster share.
//!
//! A standalone node runs none of this. openraft is confined to this folder: other code proposes
//! commands and receives events through the types of `rollcall_core::meta::consensus`.

mod arriving;
mod boot;
mod disk;
mod election;
mod executor;
mod feed;
mod file;
mod generation;
mod health;
mod log;
mod node;
mod peers;
mod proposals;
mod record;
mod replica;
mod types;
mod validation;
mod voters;

pub(crate) use executor::{RaftHandle, RaftOptions};
pub(crate) use file::RaftFile;
pub use generation::RecoveryPoint;
pub use health::{LatencyTotals, RaftStatus};
pub use node::{RaftNode, RaftStartError};
pub use peers::{InvalidRaftMessage, RaftPeers, Unreachable};
pub use proposals::RaftConsensus;

#[cfg(test)]
mod tests;
