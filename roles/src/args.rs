//! The command line as it was typed: which command, and what the flags said, not yet checked.
//!
//! Flags are one source of settings among three, so their values stay text here and are judged where all are.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;
use rollcall_core::access::Power;

use crate::certificates::Holder;
use crate::config::FlagValue;

/// What was typed.
#[derive(Debug, Parser)]
#[command(
    name = "rollcall",
    version = crate::version(),
    about = "Rollcall, a service registry: providers publish where they are, consumers are pushed every change",
    after_help = "Settings come from the file, then from ROLLCALL__SECTION__KEY, then from flags; the last to speak wins.\n\
                  Exit codes: 0 stopped in order, 1 a journal is damaged (journal --verify) or a cluster unwell (status), 64 bad usage or configuration, 69 this host cannot run it, 70 internal error."
)]
pub struct LowArgs {
    /// What to do; `serve` where nothing is said.
    #[command(subcommand)]
    pub command: Option<Command>,
    /// The flags of every command.
    #[command(flatten)]
    pub flags: Flags,
}

/// What to do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Subcommand)]
pub enum Command {
    /// Run the node until SIGTERM or SIGINT (the default)
    #[default]
    Serve,
    /// Print the configuration in effect as TOML and end; exit code 64 if it is not valid
    CheckConfig,
    /// Print what the journal in a data directory holds: segments, records, live and dead bytes, damage. Only reads, also
    /// while a node uses the directory
    Journal {
        /// The data directory
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// End with exit code 1 when something is damaged; the torn tail that a killed node leaves is no damage
        #[arg(long)]
        verify: bool,
    },
    /// Print the cluster as a node knows it: nodes, roles, who leads, what each serves. Ends with 1 when something is wrong, and says what
    Status {
        /// Print it as JSON
        #[arg(long)]
        json: bool,
        /// Wait until nothing is wrong and all slots have their copies, so that the next node may be stopped; ends with 1 if that takes longer
        #[arg(long, value_name = "SECONDS")]
        wait: Option<u64>,
        /// As which node
        #[command(flatten)]
        door: DoorArgs,
    },
    /// Show what changes, how busy a node is and how long pushes take, as it goes on; `q` ends it
    Top {
        /// Print it once, as text; so it is where standard output is no terminal
        #[arg(long)]
        once: bool,
        /// Through which node
        #[command(flatten)]
        door: DoorArgs,
    },
    /// Have a node hand over all that it keeps, so that it can be stopped for good; shows how far that is
    Drain {
        /// Its name, id or address, as `status` shows them
        node: String,
        /// Have it take part again instead
        #[arg(long)]
        cancel: bool,
        /// Through which node
        #[command(flatten)]
        door: DoorArgs,
    },
    /// Change on how many nodes each service is kept
    Copies {
        /// How many
        #[arg(value_name = "N")]
        count: u8,
        /// Through which node
        #[command(flatten)]
        door: DoorArgs,
    },
    /// Change which nodes run meta and so hold the truth, while they run
    Meta {
        /// What they shall do
        #[command(subcommand)]
        order: MetaOrder,
    },
    /// Have slots stay where they are, or go on to where they should be
    Moves {
        /// What they shall do
        wish: Moves,
        /// Through which node
        #[command(flatten)]
        door: DoorArgs,
    },
    /// Change which other data centers subscribers of scope global see beside this one
    Center {
        /// What is to change
        #[command(subcommand)]
        order: CenterOrder,
    },
    /// Print all that operators have set, to keep it: switches, blacklist, values for clients, clients that are off
    Backup {
        /// Through which node
        #[command(flatten)]
        door: DoorArgs,
    },
    /// Set again what a backup holds. What was set beside it stays
    Restore {
        /// What `backup` has printed
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Through which node
        #[command(flatten)]
        door: DoorArgs,
    },
    /// Change who may publish, subscribe and give orders
    Access {
        /// What is to change
        #[command(subcommand)]
        order: AccessOrder,
    },
    /// Make the certificates with which nodes, operators and clients speak TLS, for whoever has no authority of their own
    Tls {
        /// Which
        #[command(subcommand)]
        order: TlsOrder,
    },
    /// What clients do
    #[command(flatten)]
    Client(ClientOrder),
    /// Show a registry at work on this machine: nodes, and providers that come, go and crash. Says what to try on it; Ctrl-C ends all of it
    Demo {
        /// How many nodes
        #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=9))]
        nodes: u8,
    },
    /// Print the script by which a shell completes commands, and names that a node knows
    Completions {
        /// Which shell
        shell: Shell,
    },
    /// Print the manual page in roff
    Man,
}

/// What clients do, from a shell.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum ClientOrder {
    /// Provide a service for as long as this runs, or a command does
    Publish {
        /// Which
        #[command(flatten)]
        service: ServiceArgs,
        /// Where it is, as consumers are told: 10.0.0.7:12200
        #[arg(value_name = "PROVIDER")]
        provider: String,
        /// Run this in a shell, and end with it
        #[arg(long = "while", value_name = "COMMAND")]
        command: Option<String>,
    },
    /// Print who provides a service, and then who comes (+) and goes (-)
    Subscribe {
        /// Which
        #[command(flatten)]
        service: ServiceArgs,
        /// Only print who does now
        #[arg(long)]
        once: bool,
    },
    /// Print who publishes a service and who subscribes to it, wherever they are connected
    Show {
        /// Which
        #[command(flatten)]
        service: ServiceName,
        /// Which node tells
        #[command(flatten)]
        node: SessionArgs,
    },
    /// Print the clients of a node
    Clients {
        /// Of which
        #[command(flatten)]
        node: SessionArgs,
    },
    /// Print what clients of a node publish and subscribe to
    Who {
        /// Where they are: IP, or IP:PORT for one of them
        #[arg(value_name = "ADDRESS")]
        address: String,
        /// Of which node
        #[command(flatten)]
        node: SessionArgs,
    },
    /// Print the names of all services
    List {
        /// Of which group [default: DEFAULT_GROUP]
        #[arg(long, default_value = "", hide_default_value = true)]
        group: String,
        /// HTTP port of any node for clients
        #[arg(long, value_name = "ADDR", default_value = CLIENTS)]
        http: String,
    },
}

/// What becomes of the access keys.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum AccessOrder {
    /// Make a key and print its secret, or give one that is there other rights. As long as there is none, everybody may do everything
    AddKey {
        /// What it is called; `anonymous` is whoever shows none
        name: String,
        /// The services that it may publish: a dataId, or dataId#@#instanceId#@#group; * stands for any text
        #[arg(long, value_name = "SERVICE,…", default_value = "")]
        publish: String,
        /// Those that it may subscribe to
        #[arg(long, value_name = "SERVICE,…", default_value = "")]
        subscribe: String,
        /// What it may do on the ports of operators, each with what stands before it: read who is there, operate (switches, clients, moves),
        /// administer (keys, nodes, centers). It shows `Authorization: Bearer NAME:SECRET`, or a certificate of that name
        #[arg(long, value_name = "WHAT", default_value = "nothing")]
        may: Power,
        /// Make the first key though clients are here that have none
        #[arg(long)]
        anyway: bool,
        /// Through which node
        #[command(flatten)]
        door: DoorArgs,
    },
    /// Let nobody in by a key any more
    RemoveKey {
        /// Its name
        name: String,
        /// Through which node
        #[command(flatten)]
        door: DoorArgs,
    },
    /// Print all keys and what they may do, as JSON
    List {
        /// From which node
        #[command(flatten)]
        door: DoorArgs,
    },
}

/// Which certificates are made, or count no more.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum TlsOrder {
    /// Make the authorities of a cluster, and a first certificate for its nodes, an operator and a client; prints what to write where
    Init {
        /// Name of the cluster
        #[arg(long, value_name = "NAME")]
        name: String,
        /// All names and addresses under which clients reach the nodes
        #[arg(long, value_name = "HOST,…", value_delimiter = ',', required = true)]
        hosts: Vec<String>,
        /// Where to put them
        #[arg(long, value_name = "DIR", default_value = "tls")]
        folder: PathBuf,
    },
    /// Make one more certificate, or one that takes the place of that name: nodes read it again by themselves
    Sign {
        /// What it is called: NAME.pem and NAME.key
        name: String,
        /// Whom it is for [default: client]
        #[arg(long = "for", value_name = "WHOM", value_enum)]
        holder: Option<Holder>,
        /// The names and addresses of a node
        #[arg(long, value_name = "HOST,…", value_delimiter = ',')]
        hosts: Vec<String>,
        /// Where the authorities are
        #[arg(long, value_name = "DIR", default_value = "tls")]
        folder: PathBuf,
    },
    /// Have nodes refuse a client or an operator from now on
    Revoke {
        /// What its certificate is called
        name: String,
        /// Where the authorities are
        #[arg(long, value_name = "DIR", default_value = "tls")]
        folder: PathBuf,
    },
}

/// What becomes of the other data centers.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum CenterOrder {
    /// Show the services of one more, or of one that is known from other servers on
    Add {
        /// What clients are told that it is called
        name: String,
        /// Some of its nodes, which tell who takes clients there; without `http://` they are the servers that do
        #[arg(value_name = "http://HOST[:PORT],…")]
        servers: String,
        /// Through which node
        #[command(flatten)]
        door: DoorArgs,
    },
    /// Show those of one no more
    Remove {
        /// Its name
        name: String,
        /// Through which node
        #[command(flatten)]
        door: DoorArgs,
    },
}

/// What becomes of the meta nodes.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum MetaOrder {
    /// Have a node run meta from here on
    Add {
        /// Its name, id or address, as `status` shows them
        node: String,
        /// Through which node
        #[command(flatten)]
        door: DoorArgs,
    },
    /// Have a node run meta no more; one that is gone for good is named by its id
    Remove {
        /// Its name, id or address, as `status` shows them
        node: String,
        /// Through which node
        #[command(flatten)]
        door: DoorArgs,
    },
    /// Have one node run meta in the place of another
    Replace {
        /// Who runs meta now, or did
        old: String,
        /// Who shall
        new: String,
        /// Through which node
        #[command(flatten)]
        door: DoorArgs,
    },
    /// Go on from one meta node after most of them are lost for good. The others can never come back as what they were
    Recover {
        /// Do it, instead of telling what would be lost
        #[arg(long)]
        yes: bool,
        /// The node to go on from: the one that has written most
        #[command(flatten)]
        door: DoorArgs,
    },
}

/// Where clients ask over HTTP, for servers as for services.
const CLIENTS: &str = "127.0.0.1:9603";

/// Which service is meant.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct ServiceName {
    /// Name of the service, as its clients have it: com.example.Echo
    #[arg(value_name = "SERVICE")]
    pub service: String,
    /// Its group [default: DEFAULT_GROUP]
    #[arg(long, default_value = "", hide_default_value = true)]
    pub group: String,
    /// Its instance id [default: DEFAULT_INSTANCE_ID]
    #[arg(long, default_value = "", hide_default_value = true)]
    pub instance_id: String,
}

/// Which node tells of services and clients.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct SessionArgs {
    /// HTTP port of a node's session, with https:// before it where it speaks TLS. Where reading needs a right, it is that of the configuration:
    /// --config, or ROLLCALL__ADMIN__TOKEN
    #[arg(long, value_name = "ADDR", default_value = CLIENTS)]
    pub http: String,
}

/// A service, and through which node it is reached.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct ServiceArgs {
    /// Which
    #[command(flatten)]
    pub name: ServiceName,
    /// HTTP port of any node for clients, with https:// before it where it speaks TLS. A certificate is that of the configuration (--config), a key
    /// goes into ROLLCALL__ADMIN__TOKEN as NAME:SECRET
    #[arg(long, value_name = "ADDR", default_value = CLIENTS)]
    pub http: String,
}

/// Through which node operators speak to a cluster.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct DoorArgs {
    /// Any HTTP port of any node, with https:// before it where it speaks TLS. Where it wants a token or a certificate, those are of the
    /// configuration: --config, or ROLLCALL__ADMIN__TOKEN
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:9615")]
    pub http: String,
}

/// What slots shall do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Moves {
    /// Stay
    Pause,
    /// Go on
    Resume,
}

/// Flags that set a key, and the one that names the file.
#[derive(Args, Clone, Debug, Default)]
pub struct Flags {
    /// Configuration file, TOML [default: none]
    #[arg(long, global = true, value_name = "FILE", env = "ROLLCALL_CONFIG")]
    pub config: Option<PathBuf>,
    /// Data-plane cores, a number or `all` [default: all] [env: ROLLCALL__NODE__CORES]
    #[arg(long, global = true, value_name = "N")]
    cores: Option<String>,
    /// How bytes reach the cores: auto, ring or plain [default: auto] [env: ROLLCALL__NODE__TRANSPORT]
    #[arg(long, global = true, value_name = "KIND")]
    transport: Option<String>,
    /// I/O runtime: auto, io_uring or epoll; auto falls back to epoll [default: auto] [env: ROLLCALL__NODE__RUNTIME]
    #[arg(long, global = true, value_name = "KIND")]
    runtime: Option<String>,
    /// Address of the clients' Bolt connections, port 0 lets the system choose [default: localhost:9600]
    /// [env: ROLLCALL__SESSION__LISTEN]
    #[arg(long, global = true, value_name = "ADDR")]
    listen: Option<String>,
    /// Address of the session's HTTP [default: localhost:9603] [env: ROLLCALL__SESSION__HTTP]
    #[arg(long, global = true, value_name = "ADDR")]
    session_http: Option<String>,
    /// Address of meta's HTTP [default: localhost:9615] [env: ROLLCALL__META__HTTP]
    #[arg(long, global = true, value_name = "ADDR")]
    meta_http: Option<String>,
    /// Address of data's HTTP [default: localhost:9622] [env: ROLLCALL__DATA__HTTP]
    #[arg(long, global = true, value_name = "ADDR")]
    data_http: Option<String>,
    /// Host, or host and port, under which clients reach this node [default: the address they ask on]
    /// [env: ROLLCALL__NODE__ADVERTISE]
    #[arg(long, global = true, value_name = "HOST[:PORT]")]
    advertise: Option<String>,
    /// The one address of all ports that are not told another [default: none] [env: ROLLCALL__NODE__BIND]
    #[arg(long, global = true, value_name = "IP")]
    bind: Option<String>,
    /// Name of the cluster, the same on all nodes [default: none] [env: ROLLCALL__CLUSTER__NAME]
    #[arg(long, global = true, value_name = "NAME")]
    cluster: Option<String>,
    /// File with the secret that all nodes of the cluster share [default: none] [env: ROLLCALL__CLUSTER__SECRET_FILE]
    #[arg(long, global = true, value_name = "FILE")]
    cluster_secret_file: Option<String>,
    /// The nodes that run meta, this one among them if it does, the same list on all nodes; without it a node is alone
    /// [default: none] [env: ROLLCALL__CLUSTER__META]
    #[arg(long, global = true, value_name = "HOST[:PORT],…")]
    meta: Option<String>,
    /// Address of the links between nodes [default: localhost:9614] [env: ROLLCALL__CLUSTER__LISTEN]
    #[arg(long, global = true, value_name = "ADDR")]
    cluster_listen: Option<String>,
    /// Host, or host and port, under which other nodes reach this one [default: the address it listens on]
    /// [env: ROLLCALL__CLUSTER__ADVERTISE]
    #[arg(long, global = true, value_name = "HOST[:PORT]")]
    cluster_advertise: Option<String>,
    /// On how many nodes each service is kept [default: 3] [env: ROLLCALL__CLUSTER__COPIES]
    #[arg(long, global = true, value_name = "N")]
    copies: Option<String>,
    /// What this node is called [default: the name of its host] [env: ROLLCALL__NODE__NAME]
    #[arg(long, global = true, value_name = "NAME")]
    node_name: Option<String>,
    /// Ports that take whoever reaches them from elsewhere: bolt, nacos, http, links [default: none] [env: ROLLCALL__ACCESS__OPEN]
    #[arg(long, global = true, value_name = "PORT,…")]
    open: Option<String>,
    /// What this node does in a cluster [default: session,data,meta] [env: ROLLCALL__NODE__ROLES]
    #[arg(long, global = true, value_name = "ROLE,…")]
    roles: Option<String>,
    /// Name of this node's data center [default: DefaultDataCenter] [env: ROLLCALL__NODE__DATA_CENTER]
    #[arg(long, global = true, value_name = "NAME")]
    data_center: Option<String>,
    /// Zone of this node [default: DEFAULT_ZONE] [env: ROLLCALL__NODE__ZONE]
    #[arg(long, global = true, value_name = "NAME")]
    zone: Option<String>,
    /// Folder of what this node keeps on disk [default: rollcall.data] [env: ROLLCALL__NODE__DATA_DIR]
    #[arg(long, global = true, value_name = "DIR")]
    data_dir: Option<String>,
    /// Milliseconds over which a stopping node hands its clients over [default: 5000] [env: ROLLCALL__SESSION__DRAIN_MS]
    #[arg(long, global = true, value_name = "MS")]
    drain_ms: Option<String>,
    /// Log level, or levels by module such as info,rollcall=debug [default: info] [env: ROLLCALL__LOG__FILTER]
    #[arg(long, global = true, value_name = "FILTER")]
    log: Option<String>,
    /// Log lines for people (human), for machines (json), or by whether it is a terminal (auto) [default: auto]
    /// [env: ROLLCALL__LOG__FORMAT]
    #[arg(long, global = true, value_name = "FORMAT")]
    log_format: Option<String>,
}

impl Flags {
    /// That file, and nothing else that is set.
    pub fn of_file(config: Option<PathBuf>) -> Self {
        Self {
            config,
            ..Self::default()
        }
    }

    /// The keys that the flags set.
    pub fn values(self) -> Vec<FlagValue> {
        let flags = [
            ("--cores", "node", "cores", self.cores),
            ("--transport", "node", "transport", self.transport),
            ("--runtime", "node", "runtime", self.runtime),
            ("--listen", "session", "listen", self.listen),
            ("--session-http", "session", "http", self.session_http),
            ("--meta-http", "meta", "http", self.meta_http),
            ("--data-http", "data", "http", self.data_http),
            ("--advertise", "node", "advertise", self.advertise),
            ("--bind", "node", "bind", self.bind),
            ("--cluster", "cluster", "name", self.cluster),
            (
                "--cluster-secret-file",
                "cluster",
                "secret_file",
                self.cluster_secret_file,
            ),
            ("--meta", "cluster", "meta", self.meta),
            ("--cluster-listen", "cluster", "listen", self.cluster_listen),
            (
                "--cluster-advertise",
                "cluster",
                "advertise",
                self.cluster_advertise,
            ),
            ("--copies", "cluster", "copies", self.copies),
            ("--node-name", "node", "name", self.node_name),
            ("--open", "access", "open", self.open),
            ("--roles", "node", "roles", self.roles),
            ("--data-center", "node", "data_center", self.data_center),
            ("--zone", "node", "zone", self.zone),
            ("--data-dir", "node", "data_dir", self.data_dir),
            ("--drain-ms", "session", "drain_ms", self.drain_ms),
            ("--log", "log", "filter", self.log),
            ("--log-format", "log", "format", self.log_format),
        ];
        let said = |(flag, section, key, value): (_, _, _, Option<String>)| {
            value.map(|value| FlagValue {
                flag,
                section,
                key,
                value,
            })
        };
        flags.into_iter().filter_map(said).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, environment_variable};
    use clap::CommandFactory;

    #[test]
    fn serve_is_the_default_and_flags_stand_before_or_after_a_command() {
        let plain = LowArgs::parse_from(["rollcall", "--cores", "2"]);
        let before = LowArgs::parse_from(["rollcall", "--cores", "2", "check-config"]);
        let after = LowArgs::parse_from(["rollcall", "check-config", "--cores", "2"]);

        assert_eq!(plain.command.unwrap_or_default(), Command::Serve);
        assert_eq!(before.command, after.command);
        assert_eq!(before.flags.values(), after.flags.values());
    }

    #[test]
    fn the_help_of_every_flag_tells_its_variable_and_its_default() {
        let command = LowArgs::command();
        let defaults: toml::Table = Config::default()
            .to_string()
            .parse()
            .expect("the effective configuration is TOML");

        for flag in every_flag_said() {
            let id = flag.flag.trim_start_matches("--").replace('-', "_");
            let argument = command
                .get_arguments()
                .find(|argument| argument.get_id() == &id)
                .expect("a flag clap knows");
            let help = argument.get_help().expect("a flag with help").to_string();
            let variable = environment_variable(flag.section, flag.key);
            let unset = match flag.flag {
                "--advertise" => "the address they ask on",
                "--cluster-advertise" => "the address it listens on",
                "--node-name" => "the name of its host",
                _ => "none",
            };
            let default = match defaults[flag.section].get(flag.key) {
                None => unset.to_owned(),
                Some(toml::Value::Array(all)) if all.is_empty() => unset.to_owned(),
                Some(toml::Value::String(text)) => text.clone(),
                Some(value) => value.to_string(),
            };
            assert!(
                help.contains(&format!("[env: {variable}]")),
                "{}: {help}",
                flag.flag
            );
            assert!(
                help.contains(&format!("[default: {default}]")),
                "{}: {help}",
                flag.flag
            );
        }
    }

    #[test]
    fn every_flag_sets_a_key_that_exists() {
        let secret = tempfile::NamedTempFile::new().expect("a temporary file");
        std::fs::write(secret.path(), "correct-horse-battery").expect("a file of ours");
        let secret = secret.path().to_str().expect("a plain path");
        let valid = |flag: &FlagValue| match flag.key {
            "cores" | "drain_ms" | "copies" => "1",
            "bind" => "127.0.0.2",
            "roles" => "meta,session",
            "open" => "bolt",
            "secret_file" => secret,
            "meta" => "127.0.0.2",
            "transport" => "plain",
            "runtime" => "epoll",
            "filter" => "debug",
            "format" => "json",
            "listen" if flag.section == "cluster" => "127.0.0.2:9614",
            "listen" | "http" => "127.0.0.1:0",
            _ => "some-name",
        };
        let flags = every_flag_said().into_iter().map(|flag| FlagValue {
            value: valid(&flag).to_owned(),
            ..flag
        });

        let config = Config::load(None, [], flags).expect("all flags are keys");

        let default = Config::default();
        assert_ne!(config.node, default.node);
        assert_ne!(config.session, default.session);
        assert_ne!(config.cluster, default.cluster);
        assert_ne!(config.log, default.log);
    }

    fn every_flag_said() -> Vec<FlagValue> {
        let command = LowArgs::command();
        let takes_value = |id: &str| !matches!(id, "config" | "help" | "version");
        let flags = command
            .get_arguments()
            .filter(|argument| takes_value(argument.get_id().as_str()));
        let words = flags.flat_map(|flag| {
            [
                format!("--{}", flag.get_long().expect("flags are long")),
                "x".to_owned(),
            ]
        });
        let line: Vec<_> = std::iter::once("rollcall".to_owned())
            .chain(words)
            .collect();
        let count = line.len() / 2;
        let values = LowArgs::parse_from(line).flags.values();
        assert_eq!(values.len(), count, "a flag is missing in Flags::values");
        values
    }
}
