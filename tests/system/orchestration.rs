//! The Helm chart and the Compose file. No orchestrator runs here: the tests render each with its
//! own tool, and start the image as the result says, each container in a network namespace.
#![allow(clippy::unwrap_used, reason = "a failure is a failed test")]

mod chart;
mod compose;
mod containers;
mod kubernetes;
mod load;
mod pods;

/// The folder of the deployment files.
const TUNING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tuning");
