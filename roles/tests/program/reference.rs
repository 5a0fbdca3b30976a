//! Generates `docs/reference/command-line.md` from the command definitions, and checks that the page is current.

use clap::{Arg, Command};
use rollcall::cli::args::help::{self, EXIT_CODES, HelpTopic, SERVER_OPTIONS, SIGNALS};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/command-line.md");
const UPDATE: &str = "ROLLCALL_UPDATE_DOCS=1 cargo test --workspace --test program reference";

#[test]
fn the_command_line_reference_is_current() {
    let page = page();
    if std::env::var_os("ROLLCALL_UPDATE_DOCS").is_some_and(|it| it == "1") {
        std::fs::write(PAGE, &page).expect("the page is writable");
    }

    let stored = std::fs::read_to_string(PAGE).expect("the page exists");

    assert!(stored == page, "{PAGE} is out of date; run: {UPDATE}");
}

fn page() -> String {
    let commands = help::all_commands();
    let (root, commands) = commands.split_first().expect("a root command");
    let index = commands.iter().map(|it| {
        let link = format!("[`{}`](#{})", path(it), path(it).replace(' ', "-"));
        [link, summary(it)]
    });
    let pairs = |rows: &[(&str, &str)]| -> Vec<_> {
        let cells = rows.iter().map(|(term, meaning)| [*term, *meaning]);
        cells.map(|row| row.map(str::to_owned)).collect()
    };
    let mut blocks = vec![
        "# Command line".to_owned(),
        format!("<!-- Generated from roles/src/cli/args. To update: {UPDATE} -->"),
        topic(root).details.to_owned(),
        "`rollcall COMMAND --help` and `man rollcall` show the same text as this page. `rollcall --version` prints the version.".to_owned(),
        table(["Command", "Purpose"], index),
        "## Exit codes".to_owned(),
        table(["Code", "Meaning"], pairs(&EXIT_CODES)),
        "Results go to standard output, and errors to standard error. A command prints no further results after a node refuses a request.".to_owned(),
        "## Signals".to_owned(),
        table(["Signal to a node", "Effect"], pairs(&SIGNALS)),
        format!("## {SERVER_OPTIONS}"),
        "Each option but `--config` sets one [configuration key](configuration.md). Every command accepts these options, before or after its name.".to_owned(),
        options(root),
        "## Commands".to_owned(),
    ];
    blocks.extend(commands.iter().flat_map(section));
    blocks.retain(|block| !block.is_empty());
    blocks.join("\n\n") + "\n"
}

fn section(command: &Command) -> [String; 6] {
    let usage = command.clone().render_usage().to_string();
    let topic = topic(command);
    [
        format!("### {}", path(command)),
        format!("{}.", summary(command)),
        format!("```text\n{usage}\n```"),
        match command.get_name() {
            "serve" => "The options are the [server options](#server-options).".to_owned(),
            _ => options(command),
        },
        topic.details.to_owned(),
        format!("```sh\n{}\n```", topic.examples.join("\n")),
    ]
}

fn options(command: &Command) -> String {
    let is_own =
        |it: &&Arg| !it.is_hide_set() && !["help", "version"].contains(&it.get_id().as_str());
    let mut arguments: Vec<_> = command.get_arguments().filter(is_own).collect();
    arguments.sort_by_key(|it| !it.is_positional());
    if arguments.is_empty() {
        String::new()
    } else {
        table(
            ["Argument", "Description", "Default", "Environment variable"],
            arguments.into_iter().map(option),
        )
    }
}

fn option(argument: &Arg) -> [String; 4] {
    let help = argument.get_help().expect("every argument has help").to_string();
    let note = |label: &str| {
        let (_, rest) = help.split_once(&format!(" [{label}: "))?;
        rest.split_once(']').map(|(value, _)| value.to_owned())
    };
    let text = help.split(" [default: ").next().expect("a first part");
    let values = argument.get_possible_values();
    let values: Vec<_> = values.iter().map(|it| format!("`{}`", it.get_name())).collect();
    let takes_value = argument.get_action().takes_values();
    let description = if takes_value && !values.is_empty() {
        format!("{text}. One of {}", values.join(", "))
    } else {
        text.to_owned()
    };
    let default = argument.get_default_values().first().filter(|_| takes_value);
    let default = note("default").or(default.map(|it| it.to_string_lossy().into_owned()));
    let variable = note("env").or(argument.get_env().map(|it| it.to_string_lossy().into_owned()));
    [
        format!("`{argument}`"),
        description,
        match default.unwrap_or_default() {
            _ if argument.is_required_set() => "required".to_owned(),
            words if words.is_empty() || words == "none" || words.contains(' ') => words,
            value => format!("`{value}`"),
        },
        variable.map(|it| format!("`{it}`")).unwrap_or_default(),
    ]
}

fn table<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let mut lines = vec![format!("| {} |", head.join(" | ")), format!("|{}", "---|".repeat(N))];
    lines.extend(rows.into_iter().map(|row| format!("| {} |", row.join(" | "))));
    lines.join("\n")
}

fn path(command: &Command) -> &str {
    command.get_bin_name().expect("it is built")
}

fn summary(command: &Command) -> String {
    command.get_about().expect("a summary").to_string()
}

fn topic(command: &Command) -> &'static HelpTopic {
    HelpTopic::of(path(command)).expect("every command has a topic")
}
