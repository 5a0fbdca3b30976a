//! The session role: the protocol front ends that clients connect to, and the event loop of the
//! data core that they run on.
//!
//! This crate is internal to the `rollcall` binary and may change in any release.
//! It may use the `core` crates, `rollcall-io` and `rollcall-base`.
#![forbid(unsafe_code)]

pub mod admission;
pub mod apis;
pub mod auth;
pub mod bolt;
mod cluster_queries;
mod config_store;
pub mod connections;
mod control;
pub mod dns;
pub mod federation;
mod fuzzy_watch;
mod gateway;
mod http;
mod http_error;
mod http_port;
mod instances;
mod logins;
mod nacos;
pub mod permissions;
mod probes;
mod request_counts;
pub mod shared;
mod transfers;
pub mod worker;
