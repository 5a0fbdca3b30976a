//! The workload engine: SDK-like clients load a cluster on a schedule or in a closed loop, and check every list.
//!
//! ```text
//! schedule ──commands──► worker threads ──► clients ──links──► cluster
//!                                           │     └── lists ──► views ──► findings
//!                                           └── changes ──► ledger ──┘
//! ```
//!
//! A *topic* is a service or a config entry. An entry is modeled as a service with one provider, its
//! writer, so the same code writes, follows and checks both.
//!
//! [`phases`] runs a workload from start to end. A scenario that causes faults or times single changes
//! drives the same clients step by step, as a [`fleet`].

mod client;
pub(crate) mod cluster;
mod context;
pub(crate) mod findings;
pub(crate) mod fleet;
mod ledger;
mod link;
mod list;
pub(crate) mod monitor;
pub(crate) mod observer;
pub(crate) mod output;
pub(crate) mod peak;
pub(crate) mod phases;
pub(crate) mod plan;
mod probe;
mod ramp;
mod ramp_pacer;
pub(crate) mod result;
mod schedule;
mod stage;
pub(crate) mod tally;
mod view;
mod worker;
pub(crate) mod workload;
