//! What the roles of a node share: the configuration, process-wide services, the data directory
//! and the common parts of the HTTP APIs.
//!
//! This crate is internal to the `rollcall` binary and may change in any release.
#![forbid(unsafe_code)]

pub mod config;
pub mod config_archive;
pub mod config_kind;
pub mod data;
pub mod http;
pub mod runtime;
