//! The recorded commands, flags, configuration keys, variables, routes and metrics are all accepted or served.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use rollcall_tests::releases::{
    assert_exports, entries, node_options, read, releases_with, rollcall, stdout,
};
use rollcall_tests::{Certificates, Options, Rollcall, http};
use serde_json::Value as Json;

/// One line of `settings.txt`.
struct Setting<'a> {
    section: &'a str,
    key: &'a str,
    variable: &'a str,
    flag: Option<&'a str>,
    /// In a notation that is both TOML and JSON.
    value: &'a str,
}

impl<'a> Setting<'a> {
    fn parse(line: &'a str) -> Self {
        let columns: Vec<_> = line.splitn(5, ' ').collect();
        let [section, key, variable, flag, value] = columns[..] else {
            panic!("not five columns: {line}");
        };
        let flag = (flag != "-").then_some(flag);
        Self { section, key, variable, flag, value }
    }

    /// The value as a flag or variable takes it.
    fn text(&self) -> String {
        fn plain(value: &Json) -> String {
            match value {
                Json::String(text) => text.clone(),
                Json::Array(items) => items.iter().map(plain).collect::<Vec<_>>().join(","),
                other => other.to_string(),
            }
        }
        plain(&serde_json::from_str(self.value).expect("a JSON value"))
    }

    /// Whether the output of `check-config` has this value.
    fn is_in(&self, printed: &str) -> bool {
        let value = if self.key == "token" { "\"***\"" } else { self.value };
        let (header, wanted) = (format!("[{}]", self.section), format!("{} = {value}", self.key));
        let section = printed.lines().skip_while(|line| *line != header).skip(1);
        let mut section = section.take_while(|line| !line.starts_with('['));
        section.any(|line| line == wanted)
    }
}

#[test]
fn every_command_accepts_its_recorded_flags() {
    let unknown = rollcall(["status", "--no-such-flag", "--help"]).output();
    assert_eq!(unknown.expect("the program runs").status.code(), Some(64));

    for release in releases_with("commands.txt") {
        let recorded = read(&release.join("commands.txt"));
        let (global, commands) = recorded.split_once('\n').expect("several lines");
        for command in commands.lines().chain([""]) {
            // Arguments are parsed in order, so `--help` at the end checks them without running the command.
            let words = format!("{command} {global} --help");
            stdout(&mut rollcall(words.split_whitespace()));
        }
    }
    for flag in ["-h", "-V", "--version", "help"] {
        assert!(stdout(&mut rollcall([flag])).contains("rollcall"));
    }
}

/// Creates the files that the recorded settings name.
fn create_named_files(folder: &Path) {
    let init = ["tls", "init", "--name", "prod", "--hosts", "localhost"];
    stdout(rollcall(init).current_dir(folder));
    let secret = folder.join("secret");
    fs::write(&secret, "correct-horse-battery-staple").expect("a writable folder");
    fs::set_permissions(secret, fs::Permissions::from_mode(0o600)).expect("our own file");
}

#[test]
fn every_recorded_setting_takes_effect_from_the_file_its_variable_and_its_flag() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    create_named_files(folder.path());
    for release in releases_with("settings.txt") {
        let recorded = read(&release.join("settings.txt"));
        let settings: Vec<_> = recorded.lines().map(Setting::parse).collect();
        let line = |it: &Setting<'_>| format!("{}.{} = {}\n", it.section, it.key, it.value);
        let file: String = settings.iter().map(line).collect();
        fs::write(folder.path().join("all.toml"), file).expect("a writable folder");
        let mut commands: [Command; 4] = std::array::from_fn(|_| rollcall(["check-config"]));
        let [by_file, by_named_file, by_variables, by_flags] = &mut commands;
        by_file.args(["--config", "all.toml"]);
        by_named_file.env("ROLLCALL_CONFIG", "all.toml");
        for setting in &settings {
            by_variables.env(setting.variable, setting.text());
            match setting.flag {
                Some(flag) => by_flags.arg(flag).arg(setting.text()),
                None => by_flags.env(setting.variable, setting.text()),
            };
        }

        for command in &mut commands {
            // A release without this key let everybody use an exposed Bolt port.
            if !recorded.contains("ROLLCALL__ACCESS__OPEN") {
                command.args(["--open", "bolt"]);
            }
            let printed = stdout(command.current_dir(folder.path()));

            for setting in &settings {
                assert!(setting.is_in(&printed), "{}: {command:?}\n{printed}", setting.variable);
            }
        }
    }
}

#[test]
fn both_ends_of_every_recorded_range_are_accepted() {
    for release in releases_with("ranges.txt") {
        let recorded = read(&release.join("ranges.txt"));
        let ranges: Vec<Vec<_>> = recorded.lines().map(|it| it.split(' ').collect()).collect();
        for end in [1, 2] {
            let variables = ranges.iter().map(|range| (range[0], range[end]));
            stdout(rollcall(["check-config"]).envs(variables));
        }
    }
}

#[test]
fn the_example_and_the_profiles_of_every_release_are_valid() {
    for release in releases_with("configs") {
        for file in entries(&release.join("configs")) {
            let mut command = rollcall(["check-config", "--config"]);
            command.arg(&file);
            // A release without this key let everybody use an exposed Bolt port.
            if !read(&release.join("settings.txt")).contains("ROLLCALL__ACCESS__OPEN") {
                command.args(["--open", "bolt"]);
            }
            stdout(&mut command);
        }
    }
}

#[test]
fn every_recorded_route_is_served_on_its_port() {
    for release in releases_with("routes.txt") {
        let node = Rollcall::with(node_options(1));
        let address = |port: &str| match port {
            "session" => node.addresses.session,
            "meta" => node.addresses.meta,
            "data" => node.addresses.data,
            "nacos" => node.nacos(),
            other => panic!("unknown port {other}"),
        };
        for port in ["session", "meta", "data", "nacos"] {
            assert_eq!(http::get(address(port), "/no/such/route").status, 404);
        }

        for line in read(&release.join("routes.txt")).lines() {
            let [port, method, target] = line.split(' ').collect::<Vec<_>>()[..] else {
                panic!("not three columns: {line}");
            };
            let reply = http::request(address(port), method, target, None);

            // A request without its parameters may be refused, but only a route that exists can do that.
            let is_served = !matches!(reply.status, 404 | 405 | 500..);
            assert!(is_served, "{line}: {reply:?}");
        }
    }
}

#[test]
fn every_recorded_metric_is_exported_with_its_type_and_labels() {
    let certificates = Certificates::new();
    let node = Rollcall::with(certificates.with_client_tls(Options::cores(2).with_nacos()));
    // A role appears in the request counter after its first request.
    http::get(node.addresses.meta, "/livez");

    for release in releases_with("metrics.txt") {
        assert_exports(&node, &release.join("metrics.txt"));
    }
}
