//! The arguments of `rollcall history`.

use clap::Args;
use rollcall_base::http::time::parse_time;
use rollcall_cluster::history::AddressFilter;
use rollcall_core::limits;
use rollcall_protocol::message::Message;

use super::{ScopeArgs, SessionArgs};

/// Selects changes. All options that are given must match.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct HistoryArgs {
    /// Service name (dataId) [default: all services]
    #[arg(value_name = "SERVICE")]
    pub service: Option<String>,
    /// The namespace and the group
    #[command(flatten)]
    pub scope: ScopeArgs,
    /// Published address or client address, with or without a port
    #[arg(long, value_name = "HOST[:PORT]", value_parser = address)]
    pub address: Option<String>,
    /// Application name of the client
    #[arg(long, value_name = "NAME")]
    pub app: Option<String>,
    /// Start: an age such as 10m, or a UTC time such as 2026-03-01T03:00
    #[arg(long, value_name = "TIME", value_parser = time)]
    pub since: Option<String>,
    /// End, in the same form
    #[arg(long, value_name = "TIME", value_parser = time)]
    pub until: Option<String>,
    /// Print at most the newest N changes, up to 10000
    #[arg(long, value_name = "N", default_value_t = limits::HISTORY_ROWS_DEFAULT as u64,
          value_parser = clap::value_parser!(u64).range(1..=limits::HISTORY_ROWS_MAX as u64))]
    pub limit: u64,
    /// Print the changes as JSON
    #[arg(long)]
    pub json: bool,
    /// The node to contact
    #[command(flatten)]
    pub node: SessionArgs,
}

fn address(text: &str) -> Result<String, Message> {
    text.parse::<AddressFilter>().map(|_| text.to_owned())
}

/// The node turns an age into a time, because its clock made the entries.
fn time(text: &str) -> Result<String, Message> {
    parse_time(text, 0).map(|_| text.to_owned())
}
