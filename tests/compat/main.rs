//! The `compat` tier: third-party clients and tools, the browser, and built-in timers in real time. Run it with `.ci/run compat`.
#![forbid(unsafe_code)]

#[macro_use]
extern crate rollcall_tests;

mod access;
mod bad_input;
mod claims;
mod clients;
mod console;
mod credentials;
mod data_centers;
mod disconnects;
mod dns;
mod grpc;
mod idle;
mod journal;
mod latency;
mod nacos;
mod overlapping_calls;
mod overrides;
mod prometheus;
mod refusals;
mod restart;
mod strings;
mod terminal;
mod tls;
mod v1_api;
