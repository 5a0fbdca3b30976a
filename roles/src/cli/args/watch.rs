//! The arguments of `rollcall watch`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, ValueEnum};

use super::AdminArgs;

/// Selects the events, and what is done with them.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct WatchArgs {
    /// The events to follow
    #[arg(value_enum)]
    pub subject: WatchSubject,
    /// Only this namespace id
    #[arg(long, value_name = "ID")]
    pub namespace: Option<String>,
    /// Only this group
    #[arg(long)]
    pub group: Option<String>,
    /// File that records the position, so that a restart misses no event
    #[arg(long, value_name = "FILE")]
    pub state: Option<PathBuf>,
    /// Exit after the events that have happened so far
    #[arg(long, requires = "state")]
    pub once: bool,
    /// The nodes to contact
    #[command(flatten)]
    pub admin: AdminArgs,
    /// Program to run for each event, which it gets on standard input [default: print the event]
    #[arg(last = true, value_name = "COMMAND")]
    pub command: Vec<OsString>,
}

/// A kind of events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum WatchSubject {
    /// Changes of config entries
    Configs,
    /// Drafts that wait for a review
    Drafts,
    /// Services that lose their last instance
    Services,
}
