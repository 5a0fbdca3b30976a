//! The meta role: what the nodes of a cluster hold alike, kept by Raft on the meta nodes.
//!
//! Nothing of it runs in a node that is alone. Outside this folder nobody knows openraft: a machine proposes and is told by
//! `rollcall_core::meta::consensus`.

mod arriving;
mod boot;
mod disk;
mod election;
mod feed;
mod file;
mod generation;
mod health;
mod log;
mod peers;
mod proposals;
mod raft;
mod raft_core;
mod record;
mod replica;
mod types;
mod validation;
mod voters;

pub(crate) use self::file::RaftFile;
pub use self::generation::Resumed;
pub use self::health::{Health, Times};
pub use self::peers::{Malformed, RaftPeers, Unreachable};
pub use self::proposals::RaftConsensus;
pub use self::raft::{RaftNode, StartError};
pub(crate) use self::raft_core::{RaftPlan, RaftPort};

#[cfg(test)]
mod tests;
