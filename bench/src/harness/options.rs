//! The command-line options that every scenario accepts.

use std::path::PathBuf;

use clap::Args;

use crate::harness::endpoint::Endpoint;
use crate::harness::kind::Kind;
use crate::report::goal::{Measured, figure};

/// Options shared by all scenarios.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Common options")]
pub(crate) struct CommonOptions {
    /// Measure a running server instead of starting one; run, peak, churn and mixed take a comma-separated list of nodes.
    #[arg(
        long,
        global = true,
        value_name = "HOST[:PORT]",
        value_delimiter = ',',
        conflicts_with = "spawn"
    )]
    pub(crate) target: Vec<Endpoint>,
    /// The server to start; run takes rollcall, other, rnacos or sofaregistry.
    #[arg(long, global = true, default_value = "rollcall")]
    pub(crate) spawn: Kind,
    /// Servers to compare with the first, in alternating rounds; not for run.
    #[arg(long, global = true, value_delimiter = ',')]
    pub(crate) vs: Vec<Kind>,
    /// Number of data-plane cores of the server, all sharing one CPU.
    #[arg(long, global = true, default_value_t = 1)]
    pub(crate) cores: usize,
    /// Number of rounds per server; not for run.
    #[arg(long, global = true, default_value_t = 5)]
    pub(crate) rounds: usize,
    /// Write the results to this file as JSON.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// Write the results to this file as an HTML page with plots.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,
    /// Check only correctness, not whether the measurements are reliable; for short runs on busy
    /// machines.
    #[arg(long, global = true)]
    pub(crate) check: bool,
}

/// The result for a third-party server, or the hint to install it if it was not measured.
pub(crate) fn peer_result(common: &CommonOptions, peer: Kind, measured: Option<f64>) -> Measured {
    if common.vs.contains(&peer) {
        figure(measured)
    } else {
        Measured::Missing(format!("{0} is not installed: bench/peers/setup {0}", peer.name()))
    }
}
