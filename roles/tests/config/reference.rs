//! Checks `rollcall.example.toml` against the code and generates `docs/reference/configuration.md` from it.
//!
//! Run these tests with `ROLLCALL_UPDATE_DOCS=1` to rewrite the page.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;

use clap::{CommandFactory, Parser};
use rollcall::cli::args::CommandLine;

use super::{crate_folder, parse};

pub(super) const EXAMPLE: &str = include_str!("../../rollcall.example.toml");

const INTRODUCTION: &str = r#"<!-- Generated from roles/rollcall.example.toml. To update: ROLLCALL_UPDATE_DOCS=1 cargo test --workspace --test config -->

# Configuration

A node needs no configuration. Set a key in any of three ways. Flags override variables, and variables override the file.

| Source | Example |
|---|---|
| TOML file, named by `--config` or `ROLLCALL_CONFIG` | `drain_ms = 10000` under `[session]` |
| Environment variable `ROLLCALL__SECTION__KEY` | `ROLLCALL__SESSION__DRAIN_MS=10000` |
| Flag, for the keys that have one | `--drain-ms 10000` |

In variables and flags, write a list with commas and without quotes or brackets: `--open bolt,nacos`. Keys that end in
`_ms` are in milliseconds, keys that end in `_s` are in seconds, and keys with `bytes` are in bytes. All of them also
accept a value with a unit:

| Kind | Units | Examples |
|---|---|---|
| Duration | `ms`, `s`, `m`, `h`, `d` | `drain_ms = "5s"`, `--drain-ms 1m30s` |
| Size | `B`; `KiB`, `MiB`, `GiB`, `TiB` (or `Ki`, `Mi`, `Gi`, `Ti`); `kB`, `MB`, `GB`, `TB` | `published_bytes_max = "4GiB"` |

Text files may have a byte order mark and Windows line breaks, and may be UTF-16. Whitespace around the value of a variable
is ignored. So are quotes, with a warning; only the name of the cluster keeps them. A variable that resembles a setting, such
as `ROLLCALL_NODE_ZONE`, has no effect and causes a warning; one that resembles a password, token or secret stops the node.
A relative path in the file starts from the working directory.
A certificate, key, secret or token that is not found there is looked for next to the configuration file.

To validate a configuration and print the effective values, run:

```sh
rollcall check-config --config rollcall.toml
```

The output is a valid configuration file, except that secrets are masked. An unknown key or an invalid value is an
error: the command, like the node, prints one line for each error and exits with code 64. The command also
reads the TLS files and the data directory as a start does, and exits with 69 if the node would refuse them. What depends on
the host or the user, such as a port in use, is a warning; with `--strict` it is an error too.

Three keys have an alias, which works in files and variables. `check-config` prints the alias, because scripts may depend on it.

| Key | Alias |
|---|---|
| `[session] connection_limits` | `connections_max_of` |
| `[tls] client_certificate_optional` | `lets_strangers_in` |
| `[log] trace_one_in` | `follow_one_in` |

On SIGHUP a node reloads `[log] filter`, `[log] trace_one_in` and the TLS files. Other changes need a restart.

If a configured Bolt or HTTP listener uses the default port of a Nacos or DNS listener, that Nacos or DNS listener is turned
off with a warning. Warnings appear in the log, in `rollcall status` and in the console.

[`roles/rollcall.example.toml`](../../roles/rollcall.example.toml) has all the keys below as a file that you can copy.
"#;

/// A section of the example file.
pub(super) struct Section {
    pub(super) name: &'static str,
    description: String,
    pub(super) keys: Vec<Key>,
}

/// A key of the example file, with the comment above it.
pub(super) struct Key {
    pub(super) name: &'static str,
    value: &'static str,
    /// False if the key is commented out, so that its value is an example.
    is_default: bool,
    description: String,
}

impl Key {
    /// The bounds in the description's last sentence, `Range: LOW to HIGH.`
    fn range(&self) -> Option<(i64, i64)> {
        let (_, range) = self.description.split_once("Range: ")?;
        let (low, high) = range.strip_suffix('.')?.split_once(" to ")?;
        Some((low.parse().ok()?, high.parse().ok()?))
    }
}

/// The name and value of a `name = value` line.
fn assignment(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.split_once(" = ")?;
    let is_name = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    name.chars().all(is_name).then_some((name, value))
}

pub(super) fn sections() -> Vec<Section> {
    let mut sections: Vec<Section> = Vec::new();
    let mut comment = Vec::new();
    for line in EXAMPLE.lines() {
        let text = line.strip_prefix("# ");
        if let Some((name, value)) = assignment(text.unwrap_or(line)) {
            assert!(!comment.is_empty(), "{name} has no description");
            let section = sections.last_mut().expect("keys are in sections");
            section.keys.push(Key {
                name,
                value,
                is_default: text.is_none(),
                description: comment.join(" "),
            });
        } else if let Some(text) = text {
            comment.push(text);
            continue;
        } else if line.starts_with('[') {
            sections.push(Section {
                name: line.trim_matches(['[', ']']),
                description: comment.join(" "),
                keys: Vec::new(),
            });
        }
        comment.clear();
    }
    sections
}

/// The flag of each key that has one.
fn flags() -> BTreeMap<(&'static str, &'static str), &'static str> {
    let command = CommandLine::command();
    let names = command.get_arguments().filter_map(|flag| flag.get_long());
    let parse = |name| CommandLine::try_parse_from(["rollcall", &format!("--{name}"), "x"]).ok();
    let values = names.filter_map(parse).flat_map(|args| args.flags.values());
    values.map(|it| ((it.section, it.key), it.flag)).collect()
}

fn page() -> Result<String, std::fmt::Error> {
    let flags = flags();
    assert_eq!(flags.get(&("node", "cores")), Some(&"--cores"));
    let mut page = INTRODUCTION.to_owned();
    for section in sections() {
        writeln!(page, "\n## `[{}]`\n\n{}\n", section.name, section.description)?;
        writeln!(page, "| Key | Default | Flag | Description |\n|---|---|---|---|")?;
        for key in &section.keys {
            let (default, example) = if key.is_default {
                (format!("`{}`", key.value), String::new())
            } else {
                ("not set".to_owned(), format!(" Example: `{}`.", key.value))
            };
            let flag = flags.get(&(section.name, key.name));
            let flag = flag.map(|flag| format!("`{flag}`")).unwrap_or_default();
            let (name, description) = (key.name, &key.description);
            writeln!(page, "| `{name}` | {default} | {flag} | {description}{example} |")?;
        }
    }
    Ok(page)
}

#[test]
fn the_configuration_page_is_current() {
    let path = crate_folder().join("../docs/reference/configuration.md");
    let page = page().expect("writing to a string succeeds");
    if std::env::var_os("ROLLCALL_UPDATE_DOCS").is_some() {
        fs::write(&path, &page).expect("a writable page");
    }

    let stored = fs::read_to_string(&path).expect("the page exists");

    assert!(
        stored == page,
        "docs/reference/configuration.md is out of date: run this test with ROLLCALL_UPDATE_DOCS=1"
    );
}

#[test]
fn every_numeric_key_accepts_exactly_its_documented_range() {
    let mut checked = 0;
    for section in sections() {
        for key in section.keys.iter().filter(|key| key.value.parse::<i64>().is_ok()) {
            let name = key.name;
            let (low, high) = key.range().unwrap_or_else(|| panic!("{name} has no range"));
            let accepts =
                |value| parse("file", &format!("[{}]\n{name} = {value}", section.name)).is_ok();

            let accepted = [low - 1, low, high, high + 1].map(accepts);

            assert_eq!(accepted, [false, true, true, false], "{name}");
            checked += 1;
        }
    }
    assert!(checked > 10, "only {checked} numeric keys were found");
}
