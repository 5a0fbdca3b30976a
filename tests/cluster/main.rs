//! The process tier: the real binary, alone and as a cluster, with raw clients. One file per subject.
//!
//! These tests need no tool beyond the build's and no privileges. A test waits for what must happen, and proves an absence by a later event.
#![forbid(unsafe_code)]

#[macro_use]
extern crate rollcall_tests;

mod access;
mod access_warnings;
mod admin_ports;
mod admission;
mod bad_input;
mod balance;
mod big_lists;
mod claims;
mod client_certificates;
mod commands;
mod config_store;
mod config_store_admin;
mod config_store_api;
mod cut_off;
mod data_centers;
mod disconnects;
mod dns;
mod drain;
mod emergency;
mod founding;
mod grpc;
mod guards;
mod health;
mod history;
mod http;
mod idle;
mod inspection;
mod instances;
mod io_uring_features;
mod journal;
mod large_state;
mod last_node;
mod leases;
mod limits;
mod links;
mod lost_majority;
mod maintenance;
mod members;
mod meta_identity;
mod metadata;
mod moves;
mod nacos;
mod nacos_tools;
mod observability;
mod overrides;
mod placement;
mod proxies;
mod pushes;
mod reads;
mod refused_commands;
mod releases;
mod replication;
mod restart;
mod runtime;
mod rust_client;
mod selection;
mod separate_roles;
mod slow_links;
mod slow_raft;
mod sofa_operators;
mod stalls;
mod start;
mod strings;
mod terminal;
mod tls;
mod v1_api;
