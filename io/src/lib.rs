//! I/O for Rollcall: the only crate that knows the async runtime, io_uring and epoll.
//!
//! A process starts with [`probe`] and [`executor`]: one pinned executor per core and one control executor. Each core runs one loop
//! (`examples/echo_server.rs` shows it whole): [`net`] gives it the frames of its connections, [`mesh`] the messages of other cores, and when
//! neither has anything it sleeps on its [`executor::Bell`]. [`grpc`], [`datagrams`] and [`desk`] serve clients of other protocols beside them. [`links`] lead to other nodes. [`mod@file`] writes what a restart needs,
//! [`raft_runtime`] is what Raft runs on. [`listener`], [`signal`], [`clock`], [`interfaces`] and [`host`] are what else a process needs
//! from its host.
//!
//! What holds here:
//! 1. A connection stays on the core that accepted it, and its id never comes back.
//! 2. Nothing blocks a core, and every buffer has its bound in `rollcall_core::limits`.
//! 3. Memory that the kernel may touch is owned by the transport until the kernel said that it is done.
//! 4. Only [`clock`] reads a clock.

pub mod allocator;
mod cgroup;
pub mod clock;
pub mod datagrams;
pub mod desk;
pub mod executor;
pub mod file;
pub mod grpc;
pub mod host;
pub mod http;
pub mod interfaces;
pub mod links;
pub mod listener;
mod locked_memory;
pub mod mesh;
pub mod net;
pub mod probe;
pub mod raft_runtime;
pub mod reach;
mod runtime;
pub mod seldom;
pub mod signal;
mod stream;
mod sys;
pub mod tls;
mod wake_handle;
mod wire;
