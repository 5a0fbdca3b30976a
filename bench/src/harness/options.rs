//! The command-line options that every scenario accepts.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;

use crate::harness::kind::Kind;
use crate::report::goal::{Measured, figure};

/// What every scenario takes.
#[derive(Clone, Debug, Args)]
pub(crate) struct Common {
    /// A server that runs already, instead of starting one.
    #[arg(long, global = true, value_name = "ADDRESS", conflicts_with = "spawn")]
    pub(crate) target: Option<SocketAddr>,
    /// The server to start.
    #[arg(long, global = true, default_value = "rollcall")]
    pub(crate) spawn: Kind,
    /// Servers to measure in turns with the first one.
    #[arg(long, global = true, value_delimiter = ',')]
    pub(crate) vs: Vec<Kind>,
    /// Data-plane cores of the server, all on its one CPU.
    #[arg(long, global = true, default_value_t = 1)]
    pub(crate) cores: usize,
    /// How often the servers take turns.
    #[arg(long, global = true, default_value_t = 5)]
    pub(crate) rounds: usize,
    /// Where to write the result as JSON.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// Where to write the result as a page with plots.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,
    /// Judge only whether the server did right, not whether the figures can be trusted: for short runs on busy machines.
    #[arg(long, global = true)]
    pub(crate) check: bool,
}

/// The result for a third-party server, or the hint to install it if it was not measured.
pub(crate) fn of_peer(common: &Common, peer: Kind, measured: Option<f64>) -> Measured {
    if common.vs.contains(&peer) {
        figure(measured)
    } else {
        Measured::Missing(format!(
            "{} is not installed: bench/peers/setup",
            peer.name()
        ))
    }
}
