//! Help and manual pages: every command shows its own options and examples that parse.

use std::ffi::OsString;

use rollcall::cli::args::CommandLine;
use rollcall::cli::args::help::{self, HelpTopic};

use super::{output, rollcall};

fn paths() -> Vec<String> {
    let commands = help::all_commands();
    let paths = commands.iter().map(|it| it.get_bin_name().expect("it is built"));
    paths.map(str::to_owned).collect()
}

/// The arguments that an example passes to the program.
fn words(example: &str) -> Vec<OsString> {
    let start = example.find("rollcall").expect("it runs the program");
    let line = example[start..].split(['>', '|', ')']).next().expect("a first part");
    let parts = line.split('\'').enumerate();
    let words = parts.flat_map(|(number, part)| match number % 2 {
        0 => part.split_whitespace().collect(),
        _ => vec![part],
    });
    words.map(OsString::from).collect()
}

#[test]
fn every_command_shows_its_own_options_and_its_examples() {
    for path in paths() {
        let arguments: Vec<_> = path.split(' ').skip(1).chain(["--help"]).collect();

        let (code, printed, _) = output(&mut rollcall(&arguments));

        assert_eq!(code, Some(0), "{path}");
        let examples = HelpTopic::of(&path).expect("a topic").examples;
        assert!(
            !examples.is_empty() && examples.iter().all(|it| printed.contains(it)),
            "{printed}"
        );
        let runs_a_node = ["rollcall", "rollcall serve"].contains(&path.as_str());
        assert_eq!(printed.contains("--cluster-listen"), runs_a_node, "{printed}");
        let reads_the_file =
            runs_a_node || path == "rollcall check-config" || printed.contains("--http <ADDR>");
        assert_eq!(printed.contains("--config <FILE>"), reads_the_file, "{printed}");
    }
}

#[test]
fn every_example_parses_with_server_flags_in_any_position() {
    for path in paths() {
        for example in HelpTopic::of(&path).expect("a topic").examples {
            let words = words(example);
            assert!(example.contains(&path), "{example}");
            let after_each_command = 1..=path.split(' ').count();
            for position in after_each_command.chain([words.len()]) {
                let mut words = words.clone();
                words.insert(position, "--runtime=epoll".into());

                let parsed = CommandLine::from_words(words)
                    .unwrap_or_else(|error| panic!("{example}: {error}"));

                let flags = parsed.flags.values();
                assert!(
                    flags.iter().any(|it| it.key == "runtime" && it.value == "epoll"),
                    "{example}"
                );
            }
        }
    }
}

#[test]
fn a_group_without_its_subcommand_prints_its_help_and_exits_with_64() {
    for group in ["instance", "config", "meta", "center", "access", "tls"] {
        let (_, help, _) = output(&mut rollcall(&[group, "--help"]));

        for arguments in [&[group][..], &[group, "--cores", "1"]] {
            let (code, printed, stderr) = output(&mut rollcall(arguments));

            assert_eq!((code, printed.as_str()), (Some(64), ""));
            assert_eq!(stderr, help);
        }
    }
}

#[test]
fn a_usage_error_points_to_the_help_of_its_command() {
    let (_, _, stderr) = output(&mut rollcall(&["meta", "add"]));

    assert!(stderr.ends_with(": <NODE>; see `rollcall meta add --help`\n"), "{stderr}");
}

#[test]
fn every_manual_page_that_another_refers_to_is_written() {
    let parent = tempfile::tempdir().expect("a temporary directory");
    let directory = parent.path().join("man1");

    let (code, printed, stderr) = output(rollcall(&["man", "--out-dir"]).arg(&directory));

    assert_eq!((code, printed.as_str()), (Some(0), ""));
    assert!(stderr.contains("wrote the manual pages"), "{stderr}");
    let read = |name: &str| std::fs::read_to_string(directory.join(format!("{name}.1")));
    assert_eq!(read("rollcall").expect("the main page"), output(&mut rollcall(&["man"])).1);
    let mut referred = 0;
    for path in paths() {
        let page = read(&path.replace(' ', "-")).expect("a page per command");
        assert!(page.contains(".SH EXAMPLES"), "{page}");
        let names = page.lines().filter_map(|line| line.strip_suffix("(1)"));
        for name in names.filter(|name| name.starts_with("rollcall")) {
            assert!(read(&name.replace('\\', "")).is_ok(), "{name}");
            referred += 1;
        }
    }
    assert_eq!(referred, paths().len() - 1);
}

#[test]
fn the_help_lists_each_command_once_and_everyday_ones_first() {
    let (_, help, _) = output(&mut rollcall(&["--help"]));

    assert!(help.contains("[COMMAND]\n\nCommands:\n  status "), "{help}");
    assert!(help.contains("\n\nCluster commands:\n  drain "), "{help}");
    for command in help::command().get_subcommands() {
        let row = format!("\n  {}  ", command.get_name());
        assert_eq!(help.matches(&row).count(), 1, "{row}");
    }
}

#[test]
fn a_usual_guess_works_or_gets_a_tip() {
    let parse =
        |line| CommandLine::from_words(words(&format!("rollcall {line}"))).map(|it| it.command);

    assert_eq!(output(&mut rollcall(&["version"])), output(&mut rollcall(&["--version"])));
    for (guess, command) in [
        ("members", "status"),
        ("services --json", "list --json"),
        ("config put a 1", "config set a 1"),
        ("kv del a", "config delete a"),
    ] {
        assert_eq!(parse(guess).expect(guess), parse(command).expect(command));
    }
    for (guess, tip) in [
        ("member list", "`rollcall status`"),
        ("--config a get nodes", "`rollcall status`"),
        ("catalog services", "`rollcall list`"),
        ("services register web.json", "`rollcall publish "),
        ("snapshot save a", "`rollcall backup FILE`"),
        ("agent -dev", "`rollcall serve`"),
        ("status --endpoints=a", "ROLLCALL_HTTP"),
        ("list -o json", "have --json"),
        ("stauts", "'status'"),
    ] {
        let error = parse(guess).expect_err(guess).to_string();
        assert!(error.contains(tip), "{guess}: {error}");
    }
}
