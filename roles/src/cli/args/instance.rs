//! The subcommands and arguments of `rollcall instance`.

use clap::{Args, Subcommand};
use rollcall_protocol::instance_text::InstanceAddress;

use super::{ScopeArgs, ServiceName, SessionArgs};

/// The subcommands of `rollcall instance`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum InstanceCommand {
    /// List the instances of a service with their health, state, weight and metadata
    List {
        /// The service
        #[command(flatten)]
        service: ServiceName,
        /// Print the instances as JSON
        #[arg(long)]
        json: bool,
        /// The node to contact
        #[command(flatten)]
        node: SessionArgs,
    },
    /// Take an instance out of the lists of all consumers
    Offline(OverrideArgs),
    /// Return an instance to the lists of all consumers
    Online(OverrideArgs),
    /// Set the weight of an instance
    Weight {
        /// The instance
        #[command(flatten)]
        target: OverrideArgs,
        /// Relative share of calls, from 0 to 10000
        #[arg(value_parser = weight)]
        weight: serde_json::Number,
    },
    /// Set or remove metadata entries of an instance
    Metadata {
        /// The instance
        #[command(flatten)]
        target: OverrideArgs,
        /// Entries to set
        #[arg(value_name = "KEY=VALUE", value_parser = entry, required_unless_present = "remove")]
        entries: Vec<(String, String)>,
        /// Key to remove; may be repeated
        #[arg(long, value_name = "KEY")]
        remove: Vec<String>,
    },
    /// Undo all changes to the state, weight and metadata of an instance
    Lift(InstanceArgs),
    /// List the overrides of all services
    Overrides {
        /// The namespace and the group
        #[command(flatten)]
        scope: ScopeArgs,
        /// Print the overrides as JSON
        #[arg(long)]
        json: bool,
        /// The node to contact
        #[command(flatten)]
        node: SessionArgs,
    },
}

/// An instance whose override changes.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct OverrideArgs {
    /// The instance
    #[command(flatten)]
    pub instance: InstanceArgs,
    /// Keep the override until it is lifted, even if the instance is gone (operators only)
    #[arg(long)]
    pub pin: bool,
}

/// An instance, and the node through which to reach it.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct InstanceArgs {
    /// The service
    #[command(flatten)]
    pub service: ServiceName,
    /// Address of the instance, such as 10.0.0.7:12200
    #[arg(value_name = "ADDRESS")]
    pub address: InstanceAddress,
    /// The node to contact
    #[command(flatten)]
    pub node: SessionArgs,
}

fn weight(text: &str) -> Result<serde_json::Number, &'static str> {
    text.parse()
        .ok()
        .filter(|it| (0.0..=10_000.0).contains(it))
        .and_then(serde_json::Number::from_f64)
        .ok_or("must be a number from 0 to 10000")
}

fn entry(text: &str) -> Result<(String, String), &'static str> {
    let entry = text.split_once('=').filter(|(key, _)| !key.is_empty());
    let (key, value) = entry.ok_or("must be KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}
