//! Tests of the session state machine. They feed it events, set the time, and check its effects.

mod agenda;
mod apps;
mod centers;
mod closes;
mod cluster;
mod groups;
mod interests;
mod lanes;
mod node;
mod operators;
mod owners;
mod packed;
mod pushes;
mod questions;
mod registrations;
mod retries;
