//! The `compat` tier: third-party clients and tools, the browser, and built-in timers in real time. Run it with `.ci/run compat`.
#![forbid(unsafe_code)]

#[macro_use]
extern crate rollcall_tests;

mod access;
mod bad_input;
mod centers;
mod claims;
mod clients;
mod closes;
mod console;
mod credentials;
mod dns;
mod grpc;
mod idle;
mod journal;
mod latency;
mod nacos;
mod overlapping_calls;
mod overrides;
mod plain;
mod prometheus;
mod refusals;
mod restart;
mod strings;
mod terminal;
mod tls;
