//! The meta role: Raft for a cluster, and a local store for a single node.

pub(crate) mod database;
pub(crate) mod dialer;
pub mod raft;
pub(crate) mod store;

// The old paths of these items.
#[doc(hidden)]
pub use raft::*;
