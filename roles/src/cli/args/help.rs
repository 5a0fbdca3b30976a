//! The command tree as users see it: each command lists its own options, details and examples.
//!
//! `--help`, the manual pages and the command-line reference are all generated from it.

use clap::{Arg, Command, CommandFactory};

use super::CommandLine;
use super::gray_and_draft_topics::GRAY_AND_DRAFT_TOPICS;
use super::guesses::with_aliases;
use super::topics::TOPICS;

/// The heading of the flags that configure a node.
pub const SERVER_OPTIONS: &str = "Server options";

/// Each exit code and its meaning.
pub const EXIT_CODES: [(&str, &str); 5] = [
    ("0", "Success. A node stopped cleanly."),
    (
        "1",
        "A request failed or was refused, the cluster is degraded (status), or the journal is damaged (journal --verify).",
    ),
    ("64", "Invalid usage, configuration or input. Fix the errors listed on standard error."),
    (
        "69",
        "This host cannot run the node: for example, a port or the data directory is in use, or a limit is too low.",
    ),
    ("70", "Internal error, or standard output cannot be written."),
];

/// Each signal that a node handles, and its effect.
pub const SIGNALS: [(&str, &str); 3] = [
    (
        "SIGTERM, SIGINT",
        "Stop cleanly: stop accepting connections, disconnect clients gradually over --drain-ms, and exit with 0.",
    ),
    (
        "A second SIGTERM or SIGINT",
        "Stop immediately. The first signal does the same while the node is starting.",
    ),
    ("SIGHUP", "Reload the [log] settings and the TLS certificate files. The node keeps running."),
];

/// What the help of a command shows below its options.
#[derive(Debug)]
pub struct HelpTopic {
    /// The command as typed, such as `rollcall meta add`.
    pub path: &'static str,
    /// What the summary line leaves out; may be empty.
    pub details: &'static str,
    /// Shell command lines.
    pub examples: &'static [&'static str],
}

impl HelpTopic {
    /// The topic of a command, given as typed.
    pub fn of(path: &str) -> Option<&'static Self> {
        TOPICS.iter().chain(GRAY_AND_DRAFT_TOPICS).find(|topic| topic.path == path)
    }

    fn text(&self) -> String {
        let heading = match self.examples {
            [_] => "Example",
            _ => "Examples",
        };
        let examples = self.examples.join("\n  ");
        let text = format!("{}\n\n{heading}:\n  {examples}", self.details);
        text.trim_start().to_owned()
    }
}

/// The command tree that parses the command line and prints help.
pub fn command() -> Command {
    let root = with_topics(without_topics(), "rollcall");
    let topic = root.get_after_help().map(ToString::to_string);
    let codes = EXIT_CODES.map(|(code, meaning)| format!("\n  {code:<3} {meaning}"));
    root.after_help(format!("{}\n\nExit codes:{}", topic.unwrap_or_default(), codes.concat()))
}

/// Every command but `help`, parents first, for generated documentation. Its `get_bin_name` is the path of its [`HelpTopic`].
pub fn all_commands() -> Vec<Command> {
    fn flatten(command: &Command) -> Vec<Command> {
        let below = command.get_subcommands().flat_map(flatten);
        std::iter::once(command.clone()).chain(below).collect()
    }
    let mut root = without_topics().bin_name("rollcall").disable_help_subcommand(true);
    root.build();
    flatten(&root)
}

fn without_topics() -> Command {
    let root = CommandLine::command().mut_args(|flag| {
        if flag.get_id() == "config" {
            flag
        } else {
            flag.help_heading(SERVER_OPTIONS).next_line_help(true)
        }
    });
    let flags: Vec<_> = root.get_arguments().cloned().collect();
    root.mut_subcommands(|command| with_flags(command, &flags))
}

/// Gives a command its own copy of each global flag, hidden unless the command uses it. clap then propagates no visible copy.
fn with_flags(command: Command, flags: &[Arg]) -> Command {
    let sends_requests = command.get_arguments().any(|it| it.get_id() == "http");
    let name = command.get_name().to_owned();
    let own = flags.iter().cloned().map(|flag| match (name.as_str(), flag.get_id().as_str()) {
        ("serve", _) | ("check-config", "config") => flag,
        ("demo", "bind") => flag
            .help("IPv4 address of the first node; further nodes use the following addresses [default: a free loopback address]")
            .help_heading(None::<&str>)
            .next_line_help(false),
        (_, "config") if sends_requests => flag
            .help("Configuration file of the node, or one with only [admin] token or [tls]")
            .display_order(100),
        (_, "token_file") if sends_requests => flag
            .help("File with the admin token, or with NAME:SECRET of an access key [default: none] [env: ROLLCALL__ADMIN__TOKEN_FILE]")
            .help_heading(None::<&str>)
            .next_line_help(false)
            .display_order(101),
        _ => flag.hide(true),
    });
    // A missing subcommand is then the same error with and without flags.
    let command = command.args(own).arg_required_else_help(false);
    command.mut_subcommands(|inner| with_flags(inner, flags))
}

fn with_topics(command: Command, path: &str) -> Command {
    let command = command.mut_subcommands(|inner| {
        let path = format!("{path} {}", inner.get_name());
        with_topics(with_aliases(inner, &path), &path)
    });
    match HelpTopic::of(path) {
        Some(topic) => command.after_help(topic.text()),
        None => command,
    }
}
