//! The meta role: what the nodes of a cluster hold alike, kept by Raft on the meta nodes.
//!
//! Nothing of it runs in a node that is alone. Outside this folder nobody knows openraft: a machine proposes and is told by
//! `rollcall_core::meta::consensus`.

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

pub(crate) use executor::{RaftPlan, RaftPort};
pub(crate) use file::RaftFile;
pub use generation::Resumed;
pub use health::{Health, Times};
pub use node::{RaftNode, StartError};
pub use peers::{Malformed, RaftPeers, Unreachable};
pub use proposals::RaftConsensus;

#[cfg(test)]
mod tests;
