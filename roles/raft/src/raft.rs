//! Raft on the meta nodes, which replicates the state that all nodes of a cluster share.
//!
//! A standalone node runs none of this. openraft is confined to this folder: other code proposes
//! commands and receives events through the types of `rollcall_meta_core::consensus`.
//!
//! By default, the leader sends heartbeats every 150 to 250 ms, and steps down after 600 ms without a majority. A
//! campaign waits up to 200 ms. These times scale with `[meta] election_timeout_ms`. Followers that still reach such a
//! leader report no leader about 1.5 s later, when they miss its health summaries.

mod acknowledgements;
mod ballot;
mod bootstrap;
mod compaction;
mod config_store_writes;
mod disk;
mod election;
mod event_queue;
mod executor;
mod file;
mod generation;
mod heartbeats;
mod incoming_snapshot;
mod log;
mod log_tail;
mod member;
mod network;
mod node;
mod own_entry;
mod patient_runtime;
mod proposals;
mod record;
mod state_machine;
mod status;
mod storage;
mod succession;
mod timings;
mod types;
mod validation;
mod voters;

pub use executor::{RaftHandle, RaftOptions};
pub use file::RaftFile;
pub(crate) use file::SPEC;
pub use generation::RecoveryPoint;
pub use network::{InvalidRaftMessage, RaftPeers, Unreachable};
pub use node::{RaftNode, RaftStartError};
pub use proposals::RaftConsensus;
pub use status::{LatencyTotals, RaftStatus};
pub use timings::RaftTimings;

#[cfg(test)]
mod tests;
