//! Tests of the session state machine. They feed it events, set the time, and check its effects.

mod apps;
mod centers;
mod closes;
mod cluster;
mod compression;
mod degraded;
mod failover;
mod flow_control;
mod groups;
mod history;
mod interests;
mod memory;
mod node;
mod operators;
mod overrides;
mod owners;
mod pushes;
mod queries;
mod refusals;
mod registrations;
mod retries;
mod revocation;
mod run_queue;
