//! The old name of `rollcall-raft`. Nothing in this repository uses it.
#![forbid(unsafe_code)]

pub use rollcall_raft::*;
