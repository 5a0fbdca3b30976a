//! The arguments of `rollcall backup`.

use std::path::PathBuf;

use clap::Args;

use super::AdminArgs;

/// The arguments of `rollcall backup`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct BackupArgs {
    /// File to create or replace, readable only by its owner [default: standard output]
    #[arg(value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// The same as FILE
    #[arg(short, long, alias = "file", value_name = "FILE", conflicts_with = "file")]
    pub output: Option<PathBuf>,
    /// Omit the config entries
    #[arg(long)]
    pub without_configs: bool,
    /// Succeed even if the node has no Raft leader and may lack recent changes
    #[arg(long)]
    pub allow_stale: bool,
    /// Accepted for consistency; the output is always JSON
    #[arg(long)]
    pub json: bool,
    /// The node to contact
    #[command(flatten)]
    pub admin: AdminArgs,
}
