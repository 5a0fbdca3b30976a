//! The arguments of `rollcall backup` and `rollcall restore`.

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
    #[arg(short, long, value_name = "FILE", conflicts_with = "file")]
    pub output: Option<PathBuf>,
    /// Omit the config entries
    #[arg(long)]
    pub without_configs: bool,
    /// Succeed even if you may not read all config entries or passwords, or if the entries of FILE would be lost
    #[arg(long)]
    pub allow_partial: bool,
    /// Succeed even if the node has no Raft leader and may lack recent changes
    #[arg(long)]
    pub allow_stale: bool,
    /// Do not encrypt the backup, although the node encrypts its data directory
    #[arg(long)]
    pub plain: bool,
    /// Accepted for consistency; the output is always JSON
    #[arg(long)]
    pub json: bool,
    /// The node to contact
    #[command(flatten)]
    pub admin: AdminArgs,
}

/// The arguments of `rollcall restore`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct RestoreArgs {
    /// File written by `rollcall backup`, or saved from SOFARegistry's /persistentData/query
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// File with the key of an encrypted backup [default: a key of the node]
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<PathBuf>,
    /// List the access keys, other settings and config entries that would change, but change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Also restore the keys, roles, secrets and passwords that were removed or replaced after the backup
    #[arg(long, conflicts_with = "entries")]
    pub revive: bool,
    /// Proceed even if that removes the last administrator
    #[arg(long, conflicts_with = "entries")]
    pub anyway: bool,
    /// Skip the config entries in the file
    #[arg(long)]
    pub without_configs: bool,
    /// Restore only this config entry, and no settings: DATA_ID or NAMESPACE/GROUP/DATA_ID; repeatable
    #[arg(long = "entry", value_name = "ENTRY", conflicts_with = "without_configs")]
    pub entries: Vec<String>,
    /// Namespace id of each --entry that is only a DATA_ID
    #[arg(long, value_name = "ID", default_value = "public", requires = "entries")]
    pub namespace: String,
    /// Group of each --entry that is only a DATA_ID
    #[arg(long, default_value = "DEFAULT_GROUP", requires = "entries")]
    pub group: String,
    /// The node to contact
    #[command(flatten)]
    pub admin: AdminArgs,
}
