//! The process tier: the real binary, alone and as a cluster, with raw clients. One file per subject.
//!
//! These tests need no tool beyond the build's and no privileges. A test waits for what must happen, and proves an absence by a later event.
#![forbid(unsafe_code)]

#[macro_use]
extern crate rollcall_tests;

mod access;
mod bad_input;
mod balance;
mod big_lists;
mod centers;
mod claims;
mod closes;
mod commands;
mod config_admin;
mod config_api;
mod config_store;
mod dns;
mod door;
mod drain;
mod founding;
mod grpc;
mod guards;
mod health;
mod history;
mod http;
mod idle;
mod inspection;
mod instances;
mod journal;
mod large_state;
mod last_node;
mod leases;
mod limits;
mod links;
mod members;
mod meta_identity;
mod metadata;
mod moves;
mod nacos;
mod nacos_tools;
mod openness;
mod operating;
mod overrides;
mod placement;
mod plain;
mod pushes;
mod recorded;
mod refused_commands;
mod releases;
mod restart;
mod runtime;
mod rust_client;
mod separate_roles;
mod slow_links;
mod slow_raft;
mod sofa_operators;
mod standstill;
mod start;
mod strangers;
mod strings;
mod terminal;
mod tls;
mod truth;
