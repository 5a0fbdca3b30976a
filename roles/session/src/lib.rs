//! The session role: the protocol front ends that clients connect to.
//!
//! This crate is internal to the `rollcall` binary and may change in any release.
#![forbid(unsafe_code)]

pub mod admission;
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
