//! The meta role: Raft for a cluster, and a local store for a single node.
//!
//! This crate is internal to the `rollcall` binary and may change in any release.
//! It may use `rollcall-meta-core`, the crates below that, and `rollcall-io`.
#![forbid(unsafe_code)]

pub mod database;
pub mod dialer;
pub mod encryption;
#[expect(clippy::result_large_err, reason = "openraft's traits require its error types")]
pub mod raft;
pub mod store;
