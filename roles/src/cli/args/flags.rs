//! The server flags: each sets one configuration key, and every command accepts them.
//!
//! Flags are one of three sources of settings, so their values stay text here and are validated together with the others.

use std::path::PathBuf;

use clap::Args;
use rollcall_base::config::FlagValue;

/// The flags that set configuration keys, and `--config`.
#[derive(Args, Clone, Debug, Default)]
pub struct Flags {
    /// Configuration file in TOML
    #[arg(
        long,
        global = true,
        value_name = "FILE",
        env = "ROLLCALL_CONFIG",
        hide_env_values = true
    )]
    pub config: Option<PathBuf>,
    /// Number of worker threads, or `all` for one per CPU
    /// [default: all] [env: ROLLCALL__NODE__CORES]
    #[arg(long, global = true, value_name = "N")]
    cores: Option<String>,
    /// Socket I/O: auto, ring (io_uring) or plain (system calls)
    /// [default: auto] [env: ROLLCALL__NODE__TRANSPORT]
    #[arg(long, global = true, value_name = "KIND")]
    transport: Option<String>,
    /// I/O runtime: auto, io_uring or epoll; auto falls back to epoll
    /// [default: auto] [env: ROLLCALL__NODE__RUNTIME]
    #[arg(long, global = true, value_name = "KIND")]
    runtime: Option<String>,
    /// Listen address for Bolt (SOFARegistry) clients; port 0 picks a free port
    /// [default: localhost:9600] [env: ROLLCALL__SESSION__LISTEN]
    #[arg(long, global = true, value_name = "ADDR")]
    listen: Option<String>,
    /// Listen address of the session HTTP port
    /// [default: localhost:9603] [env: ROLLCALL__SESSION__HTTP]
    #[arg(long, global = true, value_name = "ADDR")]
    session_http: Option<String>,
    /// Listen address of the meta HTTP port
    /// [default: localhost:9615] [env: ROLLCALL__META__HTTP]
    #[arg(long, global = true, value_name = "ADDR")]
    meta_http: Option<String>,
    /// Listen address of the data HTTP port
    /// [default: localhost:9622] [env: ROLLCALL__DATA__HTTP]
    #[arg(long, global = true, value_name = "ADDR")]
    data_http: Option<String>,
    /// Address of this node that clients are given
    /// [default: the address that the client connected to] [env: ROLLCALL__NODE__ADVERTISE]
    #[arg(long, global = true, value_name = "HOST[:PORT]")]
    advertise: Option<String>,
    /// Default IP address for all listeners
    /// [default: none] [env: ROLLCALL__NODE__BIND]
    #[arg(long, global = true, value_name = "IP")]
    bind: Option<String>,
    /// Cluster name, the same on all nodes
    /// [default: none] [env: ROLLCALL__CLUSTER__NAME]
    #[arg(long, global = true, value_name = "NAME")]
    cluster: Option<String>,
    /// File with the secret that all nodes share
    /// [default: none] [env: ROLLCALL__CLUSTER__SECRET_FILE]
    #[arg(long, global = true, value_name = "FILE")]
    cluster_secret_file: Option<String>,
    /// Addresses of all meta nodes, the same list on every node; omit for a standalone node
    /// [default: none] [env: ROLLCALL__CLUSTER__META]
    #[arg(long, global = true, value_name = "HOST[:PORT],…")]
    meta: Option<String>,
    /// Listen address for other nodes
    /// [default: localhost:9614] [env: ROLLCALL__CLUSTER__LISTEN]
    #[arg(long, global = true, value_name = "ADDR")]
    cluster_listen: Option<String>,
    /// Address at which other nodes reach this node
    /// [default: the listen address] [env: ROLLCALL__CLUSTER__ADVERTISE]
    #[arg(long, global = true, value_name = "HOST[:PORT]")]
    cluster_advertise: Option<String>,
    /// Number of replicas of each service
    /// [default: 3] [env: ROLLCALL__CLUSTER__COPIES]
    #[arg(long, global = true, value_name = "N")]
    copies: Option<String>,
    /// Name of this node
    /// [default: the host name] [env: ROLLCALL__NODE__NAME]
    #[arg(long, global = true, value_name = "NAME")]
    node_name: Option<String>,
    /// Listeners that allow unauthenticated remote access: bolt, nacos, http, links, dns
    /// [default: none] [env: ROLLCALL__ACCESS__OPEN]
    #[arg(long, global = true, value_name = "PORT,…")]
    open: Option<String>,
    /// File with the admin token
    /// [default: none] [env: ROLLCALL__ADMIN__TOKEN_FILE]
    #[arg(long, global = true, value_name = "FILE")]
    token_file: Option<String>,
    /// Roles of this node in a cluster
    /// [default: session,data,meta] [env: ROLLCALL__NODE__ROLES]
    #[arg(long, global = true, value_name = "ROLE,…")]
    roles: Option<String>,
    /// Name of this node's data center
    /// [default: DefaultDataCenter] [env: ROLLCALL__NODE__DATA_CENTER]
    #[arg(long, global = true, value_name = "NAME")]
    data_center: Option<String>,
    /// Zone of this node
    /// [default: DEFAULT_ZONE] [env: ROLLCALL__NODE__ZONE]
    #[arg(long, global = true, value_name = "NAME")]
    zone: Option<String>,
    /// Data directory
    /// [default: rollcall.data] [env: ROLLCALL__NODE__DATA_DIR]
    #[arg(long, global = true, value_name = "DIR")]
    data_dir: Option<String>,
    /// Time over which a stopping node disconnects its clients, in milliseconds or with a unit
    /// [default: 5000] [env: ROLLCALL__SESSION__DRAIN_MS]
    #[arg(long, global = true, value_name = "MS")]
    drain_ms: Option<String>,
    /// Log level, or levels by module such as info,rollcall=debug
    /// [default: info] [env: ROLLCALL__LOG__FILTER]
    #[arg(long, global = true, value_name = "FILTER")]
    log: Option<String>,
    /// Log format: human, json, or auto (human on a terminal, otherwise json)
    /// [default: auto] [env: ROLLCALL__LOG__FORMAT]
    #[arg(long, global = true, value_name = "FORMAT")]
    log_format: Option<String>,
}

impl Flags {
    /// Flags that name only a configuration file.
    pub fn from_file(config: Option<PathBuf>) -> Self {
        Self { config, ..Self::default() }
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
            ("--cluster-secret-file", "cluster", "secret_file", self.cluster_secret_file),
            ("--meta", "cluster", "meta", self.meta),
            ("--cluster-listen", "cluster", "listen", self.cluster_listen),
            ("--cluster-advertise", "cluster", "advertise", self.cluster_advertise),
            ("--copies", "cluster", "copies", self.copies),
            ("--node-name", "node", "name", self.node_name),
            ("--open", "access", "open", self.open),
            ("--token-file", "admin", "token_file", self.token_file),
            ("--roles", "node", "roles", self.roles),
            ("--data-center", "node", "data_center", self.data_center),
            ("--zone", "node", "zone", self.zone),
            ("--data-dir", "node", "data_dir", self.data_dir),
            ("--drain-ms", "session", "drain_ms", self.drain_ms),
            ("--log", "log", "filter", self.log),
            ("--log-format", "log", "format", self.log_format),
        ];
        let given = |(flag, section, key, value): (_, _, _, Option<String>)| {
            value.map(|value| FlagValue { flag, section, key, value })
        };
        flags.into_iter().filter_map(given).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::args::{Command, CommandLine};
    use clap::{CommandFactory, Parser};
    use rollcall_base::config::{Config, environment_variable};

    #[test]
    fn serve_is_the_default_and_flags_stand_before_or_after_a_command() {
        let plain = CommandLine::parse_from(["rollcall", "--cores", "2"]);
        let before = CommandLine::parse_from(["rollcall", "--cores", "2", "check-config"]);
        let after = CommandLine::parse_from(["rollcall", "check-config", "--cores", "2"]);

        assert_eq!(plain.command.unwrap_or_default(), Command::Serve);
        assert_eq!(before.command, after.command);
        assert_eq!(before.flags.values(), after.flags.values());
    }

    #[test]
    fn the_help_of_every_flag_gives_its_variable_and_default() {
        let command = CommandLine::command();
        let defaults: toml::Table =
            Config::default().to_string().parse().expect("the effective configuration is TOML");

        for flag in every_flag_set() {
            let id = flag.flag.trim_start_matches("--").replace('-', "_");
            let argument = command
                .get_arguments()
                .find(|argument| argument.get_id() == &id)
                .expect("a flag clap knows");
            let help = argument.get_help().expect("a flag with help").to_string();
            let variable = environment_variable(flag.section, flag.key);
            let unset = match flag.flag {
                "--advertise" => "the address that the client connected to",
                "--cluster-advertise" => "the listen address",
                "--node-name" => "the host name",
                _ => "none",
            };
            let default = match defaults[flag.section].get(flag.key) {
                None => unset.to_owned(),
                Some(toml::Value::Array(all)) if all.is_empty() => unset.to_owned(),
                Some(toml::Value::String(text)) => text.clone(),
                Some(value) => value.to_string(),
            };
            assert!(help.contains(&format!("[env: {variable}]")), "{}: {help}", flag.flag);
            assert!(help.contains(&format!("[default: {default}]")), "{}: {help}", flag.flag);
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
            "secret_file" | "token_file" => secret,
            "meta" => "127.0.0.2",
            "transport" => "plain",
            "runtime" => "epoll",
            "filter" => "debug",
            "format" => "json",
            "listen" if flag.section == "cluster" => "127.0.0.2:9614",
            "listen" | "http" => "127.0.0.1:0",
            _ => "some-name",
        };
        let flags = every_flag_set()
            .into_iter()
            .map(|flag| FlagValue { value: valid(&flag).to_owned(), ..flag });

        let config = Config::load(None, [], flags).expect("all flags are keys");

        let default = Config::default();
        assert_ne!(config.node, default.node);
        assert_ne!(config.session, default.session);
        assert_ne!(config.cluster, default.cluster);
        assert_ne!(config.log, default.log);
    }

    fn every_flag_set() -> Vec<FlagValue> {
        let command = CommandLine::command();
        let takes_value = |id: &str| !matches!(id, "config" | "help" | "version");
        let flags =
            command.get_arguments().filter(|argument| takes_value(argument.get_id().as_str()));
        let words = flags.flat_map(|flag| {
            [format!("--{}", flag.get_long().expect("flags are long")), "x".to_owned()]
        });
        let line: Vec<_> = std::iter::once("rollcall".to_owned()).chain(words).collect();
        let count = line.len() / 2;
        let values = CommandLine::parse_from(line).flags.values();
        assert_eq!(values.len(), count, "a flag is missing in Flags::values");
        values
    }
}
