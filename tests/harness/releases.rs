//! Reads the recordings of releases.
//!
//! The recordings are in `tests/golden/releases`, one folder per release; its README describes them.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{Cli, Options, Rollcall, http};

/// Some recordings have persistent instances outside this host, which a test must not probe.
pub const PROBES: (&str, &str) = ("nacos.probe_networks", "127.200.9.0/24");

/// The options of a standalone node that gets recorded data or requests.
pub fn node_options(cores: usize) -> Options {
    Options::cores(cores).with_nacos().set(PROBES.0, PROBES.1)
}

/// The folder of each recorded release that has `entry`. At least one must have it.
pub fn releases_with(entry: &str) -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden/releases");
    let folders = entries(&root).into_iter();
    let found: Vec<_> = folders.filter(|it| it.join(entry).exists()).collect();
    assert!(!found.is_empty(), "no recorded release has {entry}");
    found
}

/// The paths in a folder.
pub fn entries(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).expect("a recorded folder");
    let paths = entries.map(|entry| entry.expect("a readable entry").path());
    paths.collect()
}

/// The text of a file, which must not be empty.
pub fn read(file: &Path) -> String {
    let text = fs::read_to_string(file).expect("a recorded file");
    assert!(!text.trim().is_empty(), "{} is empty", file.display());
    text
}

/// Runs a command that must succeed, and returns its standard output.
pub fn stdout(command: &mut Command) -> String {
    let output = command.output().expect("the program runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {errors}");
    String::from_utf8(output.stdout).expect("the output is UTF-8")
}

/// The program with these arguments.
pub fn rollcall<'a>(words: impl IntoIterator<Item = &'a str>) -> Command {
    Cli::new(words).command()
}

/// The name and labels of a series such as `name{a="b",c=*}`.
fn series(text: &str) -> (&str, BTreeSet<(&str, &str)>) {
    let (name, labels) = text.split_once('{').unwrap_or((text, ""));
    let labels = labels.trim_end_matches('}').split(',');
    (name, labels.filter_map(|it| it.split_once('=')).collect())
}

/// Checks that the node exports every metric type and series in `file`. A recorded label value `*` matches any value.
pub fn assert_exports(node: &Rollcall, file: &Path) {
    let scrape = http::get(node.addresses.data, "/metrics").body;
    let types: BTreeSet<_> = scrape.lines().filter_map(|it| it.strip_prefix("# ")).collect();
    let samples = scrape.lines().filter(|line| !line.starts_with('#'));
    let exported: Vec<_> =
        samples.filter_map(|line| Some(series(line.rsplit_once(' ')?.0))).collect();
    let is_exported = |line: &str| {
        let (name, labels) = series(line);
        let mut candidates = exported.iter().filter(|(found, _)| *found == name);
        candidates.any(|(_, found)| {
            labels.iter().all(|(label, value)| {
                found.iter().any(|it| it.0 == *label && (it.1 == *value || *value == "*"))
            })
        })
    };
    let recorded = read(file);
    let missing: Vec<_> =
        recorded.lines().filter(|line| !types.contains(line) && !is_exported(line)).collect();
    assert!(missing.is_empty(), "{}: {missing:#?}", file.display());
}
