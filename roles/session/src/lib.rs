//! The session role: the protocol front ends that clients connect to, and the event loop of the
//! data core that they run on.
//!
//! This crate is internal to the `rollcall` binary and may change in any release.
//! It may use the `core` crates, `rollcall-io` and `rollcall-base`.
#![forbid(unsafe_code)]

pub mod apis;
pub mod bolt;
pub mod connections;
pub mod dns;
pub mod federation;
pub mod gateway;
mod http;
mod http_port;
mod nacos;
pub mod permissions;
pub mod worker;
