//! The process tests of the default tier: one short test for each protocol and main operation, and the data of every release.
//!
//! They pass in a default container: without root, io_uring or IPv6, and with 1,024 open files. All other process tests belong to another tier.
#![forbid(unsafe_code)]

#[macro_use]
extern crate rollcall_tests;

mod failover;
mod operations;
mod protocols;
mod recorded;
mod releases;
mod security;
