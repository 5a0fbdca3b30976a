//! What the roles of a node share: the configuration, logging, credentials, the messages between
//! executors, the data directory, the common parts of the HTTP APIs and the admin API's responses.
//!
//! This crate is internal to the `rollcall` binary and may change in any release.
//! It may use the `core` crates and `rollcall-io`.
#![forbid(unsafe_code)]

pub mod admin_api;
pub mod admin_client;
pub mod audit;
pub mod auth;
pub mod centers;
pub mod config;
pub mod config_store;
pub mod data;
pub mod encrypted_file;
pub mod host;
pub mod http;
pub mod log;
pub mod messages;
pub mod output;
pub mod process;
pub mod text;
pub mod tls;
