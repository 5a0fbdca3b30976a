//! The process tier: the real binary, alone and as a cluster, with raw clients. One folder per subject.
//!
//! These tests need no tool beyond the build's and no privileges. A test waits for what must happen, and proves an absence by a later event.
#![forbid(unsafe_code)]

#[macro_use]
extern crate rollcall_tests;

mod config_entries;
mod lifecycle;
mod lists;
mod membership;
mod protocols;
mod security;
mod tools;
