//! The arguments of `rollcall emergency`.

use std::net::IpAddr;

use clap::{Args, Subcommand};

use super::{AdminArgs, SessionArgs};

/// A subcommand of `rollcall emergency`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum EmergencyCommand {
    /// Stop sending lists, so that subscribers keep the ones that they have
    StopPushes(AdminArgs),
    /// Send lists to subscribers again
    ResumePushes {
        /// Resume only for the clients at these IP addresses, separated by commas
        #[arg(long, value_name = "IPS", value_delimiter = ',')]
        only: Vec<IpAddr>,
        /// The node to contact
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Remove a client's providers from all lists, and give it empty lists
    DisableClient {
        /// The clients to disable
        #[command(flatten)]
        clients: ClientSelectionArgs,
        /// Disable an address even if no such client is connected from it
        #[arg(long)]
        anyway: bool,
    },
    /// Enable a disabled client
    EnableClient(ClientSelectionArgs),
    /// List the disabled clients
    DisabledClients {
        /// Print the result as JSON
        #[arg(long)]
        json: bool,
        /// The node to contact
        #[command(flatten)]
        node: SessionArgs,
    },
}

/// The clients to disable or enable.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct ClientSelectionArgs {
    /// IP addresses that the clients connect from, without ports, separated by commas
    #[arg(value_name = "IPS", value_delimiter = ',', required = true)]
    pub ips: Vec<IpAddr>,
    /// Select only this application, as shown by `rollcall clients`
    #[arg(long, value_name = "NAME")]
    pub app: Option<String>,
    /// The node to contact
    #[command(flatten)]
    pub node: SessionArgs,
}
