//! I/O for Rollcall: the only crate that knows the async runtime, io_uring and epoll.
//! Of the other Rollcall crates, it may use only `rollcall-cluster` and `rollcall-protocol`.
//!
//! A process starts with [`probe`] and [`executor`]: one pinned executor per core and one control
//! executor. Each core runs one event loop, which `examples/echo_server.rs` shows in full. [`net`]
//! delivers the frames of its connections and [`mesh`] the messages of other cores. When neither
//! has work, the core sleeps on its [`executor::Wakeup`].
//!
//! [`grpc`], [`http`], [`datagrams`] and [`udp_server`] serve other protocols. [`links`] connects nodes.
//! [`mod@file`] writes the journal, and [`raft_runtime`] runs Raft. [`listener`], [`signal`],
//! [`clock`], [`interfaces`] and [`host`] provide the other host services.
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

pub mod allocator;
pub mod buffer_budget;
mod cgroup;
pub mod clock;
pub mod cpu_quotas;
pub mod cpu_wait;
pub mod datagrams;
pub mod executor;
pub mod file;
pub mod grpc;
pub mod host;
pub mod http;
pub mod interfaces;
pub mod links;
pub mod listener;
mod locked_memory;
pub mod log_limit;
mod memory_limit;
pub mod mesh;
pub mod net;
mod peer_socket;
pub mod probe;
pub mod process_group;
pub mod program_pages;
pub mod raft_runtime;
mod runtime;
pub mod signal;
mod stream;
mod sys;
pub mod tcp_client;
pub mod tls;
pub mod udp_server;
mod wake_handle;

// The old paths of internal modules.
#[doc(hidden)]
pub use self::{log_limit as seldom, tcp_client as reach, udp_server as desk};
