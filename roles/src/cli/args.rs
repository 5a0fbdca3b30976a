//! The commands and their arguments, as typed and not yet validated.
//!
//! The doc comments of commands and arguments are their help texts; [`help`] adds details and examples.

mod access;
mod backup;
mod center;
mod config_drafts;
mod config_gray;
mod config_store;
mod config_sync;
mod emergency;
mod flags;
mod gray_and_draft_topics;
mod groups;
mod guesses;
pub mod help;
mod history;
mod import_nacos;
mod instance;
pub mod manual;
mod period;
mod services;
mod topics;
mod watch;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::error::{ContextKind, ErrorKind};
use clap::{Args, FromArgMatches, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;
use rollcall_base::config::{HTTP_VARIABLE, units};

use crate::cli::certificates::CertificateKind;
use crate::cli::error::Error;

pub use access::{AccessCommand, ChangeArgs, KeyPermissions, UserCommand};
pub use backup::{BackupArgs, RestoreArgs};
pub use center::{CenterAddArgs, CenterCommand};
pub use config_drafts::{ApproveArgs, DraftArgs, DraftCommand, ProposeArgs};
pub use config_gray::{GrayArgs, GrayCommand, GrayStartArgs};
pub use config_store::{
    ConfigExportArgs, ConfigsCommand, ContentArgs, DiffArgs, EntryArgs, ImportArgs, ListArgs,
    OnConflict, RollbackArgs, SetArgs, VersionsArgs,
};
pub use config_sync::SyncArgs;
pub use emergency::{ClientSelectionArgs, EmergencyCommand};
pub use flags::Flags;
pub use history::HistoryArgs;
pub use import_nacos::ImportNacosArgs;
pub use instance::{InstanceArgs, InstanceCommand, OverrideArgs};
pub use period::PeriodEnd;
pub use services::{ScopeArgs, ServiceListArgs, ServiceName};
pub use watch::{WatchArgs, WatchSubject};

/// The parsed command line.
#[derive(Debug, Parser)]
#[command(
    name = "rollcall",
    version = crate::version(),
    about = "A service registry and configuration store for SOFARegistry, Nacos, DNS and HTTP clients"
)]
pub struct CommandLine {
    /// The command; `serve` by default.
    #[command(subcommand)]
    pub command: Option<Command>,
    /// The flags of every command.
    #[command(flatten)]
    pub flags: Flags,
}

impl CommandLine {
    /// Parses a command line, starting with the program name. A request for help or the version is an [`Error::Usage`] too.
    pub fn from_words(words: impl IntoIterator<Item = OsString>) -> Result<Self, Error> {
        let words = Vec::from_iter(words);
        let parsed = match help::command().try_get_matches_from(&words) {
            // Rendering the help costs as much as parsing, so it is done only on request.
            Err(error) if error.kind() == ErrorKind::DisplayHelp => {
                groups::with_grouped_help(help::command()).try_get_matches_from(&words)
            }
            parsed => parsed,
        };
        match parsed {
            Ok(matches) => Ok(Self::from_arg_matches(&matches)?),
            Err(error) => Err(match group_help(&error) {
                Some(help) => Error::NoSubcommand(help),
                None => Error::Usage(guesses::with_tip(error, &words)),
            }),
        }
    }
}

/// The help of a command group, if the error is that its subcommand is missing.
fn group_help(error: &clap::Error) -> Option<String> {
    if error.kind() != ErrorKind::MissingSubcommand {
        return None;
    }
    let path = error.get(ContextKind::InvalidSubcommand)?.to_string();
    let mut root = help::command();
    root.build();
    let group = root.find_subcommand_mut(path.rsplit(' ').next()?)?;
    Some(group.render_help().to_string())
}

/// A top-level command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Subcommand)]
pub enum Command {
    /// Run a node until SIGTERM or SIGINT (the default command)
    #[default]
    Serve,
    /// Validate the configuration and print the effective settings as TOML
    CheckConfig {
        /// Print the settings as JSON
        #[arg(long)]
        json: bool,
        /// Also fail if this host or user could not run the node
        #[arg(long)]
        strict: bool,
    },
    /// Inspect or verify the journal in a data directory
    Journal {
        /// Data directory of a node
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// Exit with 1 if the journal is damaged
        #[arg(long)]
        verify: bool,
        /// Print the report as JSON
        #[arg(long)]
        json: bool,
    },
    /// Show the nodes and the health of the cluster
    Status {
        /// Print the status as JSON
        #[arg(long)]
        json: bool,
        /// Wait up to DURATION, such as 90 (seconds) or 5m, until the cluster is healthy and fully replicated
        #[arg(long, value_name = "DURATION", value_parser = units::seconds)]
        wait: Option<Duration>,
        /// The node to contact
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Check whether one node is ready for clients
    Ready {
        /// Print the result as JSON
        #[arg(long)]
        json: bool,
        /// The node to contact
        #[command(flatten)]
        node: SessionArgs,
    },
    /// Show live load, push latency and the busiest services
    Top {
        /// Print one snapshot as text (the default if standard output is not a terminal)
        #[arg(long)]
        once: bool,
        /// Print the status, the load counters and the busiest services once, as JSON
        #[arg(long)]
        json: bool,
        /// The node to contact
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Show when instances joined or left a list, and why
    History(HistoryArgs),
    /// Follow config changes, waiting drafts, or services that lose their last instance
    Watch(WatchArgs),
    /// Take instances offline or online, and change their weight or metadata
    Instance {
        /// The subcommand
        #[command(subcommand)]
        subcommand: InstanceCommand,
    },
    /// Read, change and import the config entries that Nacos clients use
    Config {
        /// The subcommand
        #[command(subcommand)]
        subcommand: ConfigsCommand,
    },
    /// Move the data of a node to the others before you remove it
    Drain {
        /// Name, id or address of the node, as shown by `rollcall status`
        node: String,
        /// Cancel the drain, so that the node takes slots again
        #[arg(long)]
        cancel: bool,
        /// The node to contact
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Remove a node that is down or stopped from the list of nodes
    Forget {
        /// Name, id or address of the node, as shown by `rollcall status`
        node: String,
        /// The node to contact
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Set the number of replicas of each service
    Copies {
        /// Number of replicas, including the owner: 1 to 7
        #[arg(value_name = "N")]
        count: u8,
        /// The node to contact
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Add, remove, replace or recover meta (Raft) members
    Meta {
        /// The subcommand
        #[command(subcommand)]
        subcommand: MetaSubcommand,
    },
    /// Pause or resume rebalancing
    Moves {
        /// What to do with rebalancing
        #[arg(value_name = "ACTION")]
        wish: MovesAction,
        /// The node to contact
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Stop pushes or disable clients in the whole cluster
    Emergency {
        /// The subcommand
        #[command(subcommand)]
        subcommand: EmergencyCommand,
    },
    /// Show or set the unit of the timestamp (lastRefTime) in Nacos lists
    LastRefTime {
        /// The scale to set; without it, the current one is printed
        #[arg(value_name = "SCALE")]
        scale: Option<TimeScale>,
        /// Print the scale as JSON
        #[arg(long)]
        json: bool,
        /// The node to contact
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Manage the remote data centers that this cluster follows
    Center {
        /// The subcommand
        #[command(subcommand)]
        subcommand: CenterCommand,
    },
    /// Save the operator settings and the config entries as JSON
    Backup(BackupArgs),
    /// Restore operator settings and config entries from a backup
    Restore(RestoreArgs),
    /// Print the persistent data of a running SOFARegistry, for `restore`
    ExportSofaregistry {
        /// Its session servers, with their HTTP port if that is not 9603
        #[arg(value_name = "HOST[:PORT],…", value_delimiter = ',', required = true)]
        servers: Vec<String>,
        /// Also export this value: a data id, or DATA_ID#@#INSTANCE_ID#@#GROUP; repeatable
        #[arg(long = "id", value_name = "ID")]
        ids: Vec<String>,
        /// File to create or replace, readable only by its owner [default: standard output]
        #[arg(short, long, value_name = "FILE")]
        output: Option<PathBuf>,
        /// Accepted for consistency; the output is always JSON
        #[arg(long)]
        json: bool,
    },
    /// Copy the data of a running Nacos, and keep its instances listed while clients move
    ImportNacos(ImportNacosArgs),
    /// Manage access keys, users and roles
    Access {
        /// The subcommand
        #[command(subcommand)]
        subcommand: AccessCommand,
    },
    /// Create and revoke TLS certificates
    Tls {
        /// The subcommand
        #[command(subcommand)]
        subcommand: TlsCommand,
    },
    /// The client commands
    #[command(flatten)]
    Client(ClientCommand),
    /// Run a local demo with nodes, providers, subscribers and config entries
    Demo {
        /// Number of nodes, 1 to 9
        #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=9))]
        nodes: u8,
    },
    /// Print the version of this program
    Version,
    /// Print a shell completion script
    Completions {
        /// Shell to generate the script for
        shell: Shell,
    },
    /// Print the manual page in roff, or write the pages of all commands
    Man {
        /// Write rollcall.1 and one page per command to DIR, creating it if needed
        #[arg(long, value_name = "DIR")]
        out_dir: Option<PathBuf>,
    },
}

/// The commands that act as a client or inspect clients.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum ClientCommand {
    /// Register a provider of a service for as long as this command runs
    Publish {
        /// The service
        #[command(flatten)]
        service: ServiceName,
        /// Address that subscribers receive, such as 10.0.0.7:12200
        #[arg(value_name = "PROVIDER")]
        provider: String,
        /// Run COMMAND with `sh -c`, and deregister when it exits
        #[arg(long = "while", value_name = "COMMAND")]
        command: Option<String>,
        /// The node to contact
        #[command(flatten)]
        node: SessionArgs,
    },
    /// Print the providers of a service, then each one added (+) or removed (-)
    Subscribe {
        /// The service
        #[command(flatten)]
        service: ServiceName,
        /// Print the current providers, one per line, and exit
        #[arg(long)]
        once: bool,
        /// Print each version of the whole list as one line of JSON
        #[arg(long)]
        json: bool,
        /// The node to contact
        #[command(flatten)]
        node: SessionArgs,
    },
    /// Show the publishers and subscribers of a service on all nodes
    Show {
        /// The service
        #[command(flatten)]
        service: ServiceName,
        /// Print the result as JSON
        #[arg(long)]
        json: bool,
        /// The node to contact
        #[command(flatten)]
        node: SessionArgs,
    },
    /// List the clients of all nodes
    Clients {
        /// Print the result as JSON
        #[arg(long)]
        json: bool,
        /// The node to contact
        #[command(flatten)]
        node: SessionArgs,
    },
    /// Find the providers at an address, and what its clients publish and subscribe to
    Who {
        /// Published or client address: HOST, HOST:PORT, or a prefix that ends with a dot
        #[arg(value_name = "ADDRESS")]
        address: String,
        /// The namespace and the group
        #[command(flatten)]
        scope: ScopeArgs,
        /// Print the result as JSON
        #[arg(long)]
        json: bool,
        /// The node to contact
        #[command(flatten)]
        node: SessionArgs,
    },
    /// List the services of all groups and namespaces
    List {
        /// The services to list
        #[command(flatten)]
        search: ServiceListArgs,
        /// The node to contact
        #[command(flatten)]
        node: SessionArgs,
    },
}

/// The subcommands of `rollcall tls`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum TlsCommand {
    /// Create the certificate authorities of a cluster and its first certificates
    Init {
        /// Cluster name
        #[arg(long, value_name = "NAME")]
        name: String,
        /// All host names and IP addresses at which clients reach the nodes
        #[arg(long, value_name = "HOST,…", value_delimiter = ',', required = true)]
        hosts: Vec<String>,
        /// Directory to write the files to
        #[arg(long, value_name = "DIR", default_value = "tls")]
        folder: PathBuf,
    },
    /// Issue or renew a certificate
    Sign {
        /// Name of the certificate; the files are NAME.pem and NAME.key
        name: String,
        /// Kind of certificate [default: client]
        #[arg(long = "for", value_name = "KIND", value_enum)]
        holder: Option<CertificateKind>,
        /// Host names and IP addresses of the node; required with `--for node`
        #[arg(long, value_name = "HOST,…", value_delimiter = ',')]
        hosts: Vec<String>,
        /// Directory created by `rollcall tls init`
        #[arg(long, value_name = "DIR", default_value = "tls")]
        folder: PathBuf,
    },
    /// Revoke every certificate issued to a name so far
    Revoke {
        /// Name of the certificates
        name: String,
        /// Revoke the name even though the directory has no certificate or record of it
        #[arg(long)]
        anyway: bool,
        /// Directory created by `rollcall tls init`
        #[arg(long, value_name = "DIR", default_value = "tls")]
        folder: PathBuf,
    },
}

/// The subcommands of `rollcall meta`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum MetaSubcommand {
    /// Make a running node a meta member
    Add {
        /// Name, id or address of the node, as shown by `rollcall status`
        node: String,
        /// The node to contact
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Remove a node from the meta members
    Remove {
        /// Name, id or address of the node, which may be down
        node: String,
        /// The node to contact
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Add one meta member, then remove another
    Replace {
        /// Name, id or address of the member to remove
        old: String,
        /// Name, id or address of the node to add
        new: String,
        /// The node to contact
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Rebuild the cluster from one meta node after the majority is lost for good
    Recover {
        /// Carry out the recovery; without this flag nothing is changed
        #[arg(long)]
        yes: bool,
        /// Print the node's status as JSON, with its log indexes under `raft`
        #[arg(long, conflicts_with = "yes")]
        json: bool,
        /// The node to recover from, which should have the highest log index
        #[command(flatten)]
        admin: AdminArgs,
    },
}

/// The node for a command that by default uses the session HTTP port.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct SessionArgs {
    /// Nodes to try in turn, separated by commas; any HTTP port works (9603 if omitted); prefix with https:// for TLS
    /// [default: the configured node, or 127.0.0.1:9603]
    #[arg(long, value_name = "ADDR", env = HTTP_VARIABLE, hide_env_values = true)]
    pub http: Vec<String>,
}

/// The node that receives an admin command.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct AdminArgs {
    /// Nodes to try in turn, separated by commas; any HTTP port works (9603 if omitted); prefix with https:// for TLS
    /// [default: the configured node, or 127.0.0.1:9615]
    #[arg(long, value_name = "ADDR", env = HTTP_VARIABLE, hide_env_values = true)]
    pub http: Vec<String>,
}

/// The argument of `rollcall moves`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum MovesAction {
    /// Keep slots on their current nodes
    Pause,
    /// Move slots until the nodes are balanced
    Resume,
}

/// The argument of `rollcall last-ref-time`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum TimeScale {
    /// Unix time in milliseconds, as in Nacos
    Milliseconds,
    /// Much higher values, after which a running client ignores the lists of Nacos
    Legacy,
}
