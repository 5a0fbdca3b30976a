//! The session and data roles of Rollcall, as pure functions of state, time and event.
//!
//! Start with [`engine`], which joins the [`session`] and [`data`] roles of one core. The modules
//! are declared from the top down: each imports only those after it.
//!
//! This crate may use only the other crates under `core/`. None of them has a
//! socket, clock, randomness or `async`, so the simulator runs the same code as a node.
//!
//! # Stability
//!
//! These parts are stable, and a program that uses them keeps compiling with later releases:
//!
//! - the [`bolt`], [`hessian`] and [`message`] codecs, with the types in their signatures;
//! - the types that `rollcall-client` re-exports.
//!
//! Everything else is internal. It is public only for the other Rollcall crates, and its items may
//! change in any release.
#![forbid(unsafe_code)]

// The decisions of `rollcall import-nacos`.
pub mod migration;

// The event loop of a data core, without its I/O.
pub mod worker;

// The clients that do not speak Bolt.
pub mod virtual_connections;

pub mod engine;

// The state machines.
pub mod follower;

pub mod session;

pub mod data;

pub mod fuzzy_watch;

// What the roles report to operators.
pub mod query;

// What the front ends decide.
pub mod dns;

pub mod ai_registry;

pub mod config_store;

pub mod persistent;

pub mod leases;

pub mod sdk_answers;

// Identity, permissions and limits, for all client protocols.
pub mod access;

// When a silent provider leaves its list.
mod expiry;

pub mod limits;

// The stable codecs.
pub use rollcall_protocol::encoding::hessian;
pub use rollcall_protocol::{bolt, sofa as message};
