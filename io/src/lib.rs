//! I/O for Rollcall: the only crate that knows the async runtime, io_uring and epoll.
//! Of the other Rollcall crates, it may use only `rollcall-cluster` and `rollcall-protocol`.
//!
//! A process starts with [`probe`] and [`executor`]: one pinned executor per core and one control
//! executor. Each core runs one event loop, which `examples/echo_server.rs` shows in full. [`net`]
//! delivers the frames of its connections and [`executor::mesh`] the messages of other cores. When neither
//! has work, the core sleeps on its [`executor::Wakeup`].
//!
//! [`grpc`], [`http`] and [`sockets`] serve other protocols. [`links`] connects nodes.
//! [`mod@file`] writes the journal, [`encryption`] protects files, and [`executor::raft_runtime`] runs Raft.
//! [`listener`], [`clock`] and [`host`] provide the other host services.
//!
//! Invariants:
//! 1. A connection stays on the core that accepted it, and its id is never reused.
//! 2. Nothing blocks a core, and every buffer has a limit in `rollcall_cluster::limits`.
//! 3. The transport owns all memory that the kernel may access, until the kernel reports
//!    completion.
//! 4. State machines get their time only from [`clock`].
//!
//! # Stability
//!
//! This crate is internal, and its items may change in any release. A module that has moved stays
//! reachable at its old path.

pub mod buffer_budget;
pub mod clock;
pub mod encryption;
pub mod executor;
pub mod file;
pub mod grpc;
pub mod host;
pub mod http;
pub mod links;
pub mod listener;
mod locked_memory;
pub mod log_limit;
pub mod net;
pub mod probe;
mod runtime;
pub mod sockets;
mod sys;
pub mod tls;
mod wake_handle;
