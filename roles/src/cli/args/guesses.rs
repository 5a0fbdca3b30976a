//! What users of Consul, etcd, Nacos and kubectl type.
//!
//! A guess with the same meaning and arguments is a hidden alias. Any other gets a tip, so that no
//! guess starts a node or changes something other than what was meant.

use std::ffi::OsString;

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};

/// Commands with their aliases.
const ALIASES: &[(&str, &str)] = &[
    ("status", "members|nodes|info|health|cluster-info"),
    ("list", "services|ls"),
    ("instance", "instances"),
    ("instance list", "ls"),
    ("instance offline", "disable"),
    ("instance online", "enable"),
    ("clients", "connections"),
    ("config", "configs|kv"),
    ("config get", "cat"),
    ("config set", "put|publish"),
    ("config delete", "del|rm|remove"),
    ("config list", "ls"),
    ("access list", "ls|keys|list-keys"),
    ("completions", "completion"),
];

const STATUS: &str = "`rollcall status` shows the nodes, the leader and the health of the cluster";
const SERVICES: &str = "`rollcall list` lists the services, and `rollcall show SERVICE` shows one";
const REGISTER: &str = "`rollcall publish SERVICE ADDRESS` registers an instance while it runs";
const DEREGISTER: &str =
    "`rollcall instance offline SERVICE ADDRESS` takes an instance out of all lists";
const JOIN: &str = "a node joins with `rollcall serve --meta HOSTS`, and `rollcall meta add NODE` makes it a Raft member";
const LEAVE: &str = "run `rollcall drain NODE` and stop the node; if it is down, use `rollcall forget NODE` or `rollcall meta remove NODE`";
const SET: &str = "`rollcall config set DATA_ID --file FILE` creates or replaces a config entry";
const CHECK: &str =
    "`rollcall check-config --config FILE` checks and prints the settings of a node";
const NAMESPACES: &str =
    "namespaces need not be created; `rollcall list` and `rollcall config list` show their content";
const CREDENTIALS: &str =
    "set ROLLCALL__ADMIN__TOKEN to the admin token or to NAME:SECRET, or use --token-file";
const NODE: &str = "--http or ROLLCALL_HTTP selects the node that a command contacts";

/// The first words of a command line, each with its alternatives, and the tip. The first match counts.
const COMMAND_TIPS: &[(&str, &str)] = &[
    ("get|list|describe|catalog node|nodes|no|members|datacenters", STATUS),
    (
        "get|list|describe config|configs|configmap|configmaps|cm",
        "use `rollcall config list` or `rollcall config get DATA_ID`",
    ),
    (
        "get|list|describe instance|instances|endpoints|ep|pod|pods",
        "use `rollcall instance list SERVICE`",
    ),
    ("get|list|create namespace|namespaces|ns", NAMESPACES),
    ("get|list|describe|health service|services|svc", SERVICES),
    ("service|services|instance|instances register|add|create", REGISTER),
    ("service|services|instance|instances deregister|remove|delete|rm", DEREGISTER),
    ("member|members|node|nodes|cluster add|join|promote", JOIN),
    ("member|members|node|nodes|cluster remove|delete|leave|drain", LEAVE),
    ("meta list|ls|status", STATUS),
    ("config|kv create|add|apply|edit|update|write", SET),
    (
        "config|kv read|show|describe|watch",
        "use `rollcall config get DATA_ID` or `rollcall config history DATA_ID`",
    ),
    ("config check|validate|view", CHECK),
    ("config use-context|set-context|get-contexts|current-context", NODE),
    ("member|members|node|nodes|cluster|peers|leader|raft|operator|endpoint|alarm", STATUS),
    ("service|services|svc|catalog|naming|describe|inspect|lookup|resolve|query|search", SERVICES),
    ("get", "use `rollcall config get DATA_ID` for a config entry, or `rollcall show SERVICE`"),
    ("put|set|apply|create|edit", SET),
    (
        "del|delete|rm|remove",
        "use `rollcall config delete DATA_ID`, or `rollcall instance offline SERVICE ADDRESS`",
    ),
    ("register|lease", REGISTER),
    ("deregister|unregister|unpublish|maint|offline|disable", DEREGISTER),
    ("online|enable", "use `rollcall instance online SERVICE ADDRESS`"),
    ("instances|endpoints", "use `rollcall instance list SERVICE`"),
    ("watch", "`rollcall subscribe SERVICE` prints each change of a service"),
    (
        "agent|server|start|startup|run|standalone",
        "`rollcall serve` runs a node, and `rollcall demo` runs one with sample data",
    ),
    (
        "stop|shutdown|restart|reload",
        "use systemctl, or send the node SIGTERM to stop or SIGHUP to reload",
    ),
    ("join", JOIN),
    ("leave|force-leave|decommission", LEAVE),
    ("cordon|uncordon|undrain", "use `rollcall drain NODE` or `rollcall drain NODE --cancel`"),
    ("snapshot|save|dump", "use `rollcall backup FILE` or `rollcall restore FILE`"),
    ("export", "use `rollcall backup FILE` or `rollcall config export FILE`"),
    (
        "import|migrate",
        "use `rollcall import-nacos URL`, `rollcall config import FILE` or `rollcall restore FILE`",
    ),
    (
        "rollback|rollout|diff",
        "use `rollcall config diff DATA_ID` or `rollcall config rollback DATA_ID`",
    ),
    ("validate|check", CHECK),
    (
        "acl|auth|user|users|role|roles|token|key|keys",
        "`rollcall access` manages access keys, users and roles",
    ),
    ("login", CREDENTIALS),
    ("cert|certs|certificate", "`rollcall tls` creates and revokes certificates"),
    ("namespace|namespaces|ns", NAMESPACES),
    (
        "log|logs|monitor|event|events",
        "`rollcall history` shows the changes of services; a node logs to standard error (journalctl -u rollcall)",
    ),
    ("metrics|stats", "`rollcall top` shows the load, and every node serves /metrics on port 9615"),
    ("ping", "`rollcall ready` checks one node"),
    ("ui|console|dashboard|web", "open http://HOST:9603/console in a browser"),
    (
        "compact|compaction|defrag",
        "a node compacts its journal by itself; `rollcall journal DIR` shows the size",
    ),
];

/// Options and their tips.
const OPTION_TIPS: &[(&str, &str)] = &[
    (
        "--endpoint|--endpoints|--http-addr|--server|--server-addr|--addr|--host|--url|--context|-s",
        NODE,
    ),
    ("--token|--user|--username|--password", CREDENTIALS),
    (
        "--cacert|--cert|--key|--ca-file",
        "name the TLS files in a configuration file, such as --config tls/operator.toml",
    ),
    ("-o|--output|--format|-w|--write-out", "commands that read have --json"),
    ("-n|--tenant", "--namespace selects a namespace"),
    ("-c|--config-file|--config-dir", "--config names the configuration file"),
    ("--join|--retry-join|--initial-cluster", JOIN),
    ("-v", "--version prints the version, and --log sets the log level"),
];

/// Adds the aliases of the command at `path`, such as `rollcall config set`.
pub(super) fn with_aliases(command: Command, path: &str) -> Command {
    let own = ALIASES.iter().filter(|(it, _)| path.strip_prefix("rollcall ") == Some(it));
    command.aliases(own.flat_map(|(_, aliases)| aliases.split('|')))
}

/// The words of a command line from the command on. Every option before it has a value.
fn command_words(line: &[OsString]) -> Vec<&str> {
    let mut words = line.iter().skip(1).map(|it| it.to_str().unwrap_or_default()).peekable();
    while let Some(option) = words.next_if(|it| it.starts_with("--")) {
        if !option.contains('=') {
            words.next();
        }
    }
    words.collect()
}

/// Replaces clap's suggestions, which go by spelling, if the rejected word is a known guess.
pub(super) fn with_tip(mut error: clap::Error, line: &[OsString]) -> clap::Error {
    let words = command_words(line);
    let argument = error.get(ContextKind::InvalidArg).map(ToString::to_string);
    let tip = match (error.kind(), argument) {
        (ErrorKind::UnknownArgument, Some(it)) if it.starts_with('-') => find(OPTION_TIPS, &[&it]),
        (ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand, _) => {
            find(COMMAND_TIPS, words.strip_prefix(&["help"]).unwrap_or(&words))
        }
        _ => None,
    };
    if let Some(tip) = tip {
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

fn find(tips: &[(&str, &'static str)], words: &[&str]) -> Option<&'static str> {
    let is_match = |pattern: &str| {
        let mut parts = pattern.split(' ').enumerate();
        parts.all(|(at, part)| part.split('|').any(|it| words.get(at) == Some(&it)))
    };
    tips.iter().find(|(it, _)| is_match(it)).map(|(_, tip)| *tip)
}
