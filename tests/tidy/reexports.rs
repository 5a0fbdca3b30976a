//! Checks that the repository imports each item from the crate that defines it, and not by an old path.
//!
//! Re-exports exist for programs outside the repository. The modules named `limits` are the exception:
//! each merges those of the crates below, so that `limits::` names every limit that a crate can use.

use std::collections::BTreeSet;

use super::layers::{expand, is_of_path, resolve};
use super::{Source, read, rust_sources, tidy};

/// This file has to name the old paths, and the compiler checks them.
const OLD_PATHS_TEST: &str = "roles/tests/module_paths.rs";
/// The re-exports of this crate are its stable API.
const CLIENT: &str = "rollcall_client";
const HIDDEN: &str = "#[doc(hidden)]\n";

#[test]
fn nothing_is_imported_through_a_reexport_of_another_crate_or_an_old_path() {
    let sources = rust_sources();
    let refused: BTreeSet<_> = sources.iter().flat_map(refused_paths).collect();
    let checked = sources.iter().filter(|source| source.path != OLD_PATHS_TEST);

    assert!(refused.contains("rollcall_core::model"), "the re-exports were not found");
    tidy(checked.flat_map(|source| uses(source, &refused)));
}

#[test]
fn a_reexport_is_found_by_every_kind_of_path() {
    let source = |path: &str, text: &str| Source { path: path.to_owned(), text: text.to_owned() };
    let exporter = source(
        "io/src/a.rs",
        &format!(
            "\npub use rollcall_cluster::{{self as b, c}};\npub use own::D;\n\
             {HIDDEN}pub use own::E as F;\n{HIDDEN}pub mod g {{\n}}\n"
        ),
    );
    let refused = BTreeSet::from_iter(refused_paths(&exporter));

    for (text, faults) in [
        (concat!("use rollcall", "_io::a::{b::One, c, cd, D, F};"), 3),
        ("use crate::a::g::Two;", 1),
        ("fn f() { super::c::run() }", 1),
        ("// crate::a::c", 0),
    ] {
        assert_eq!(uses(&source("io/src/a/user.rs", text), &refused).len(), faults, "{text}");
    }
}

/// The crate and the module of a library's source file.
fn module_of(source: &Source) -> Option<Vec<String>> {
    let (folder, file) = source.path.split_once("/src/")?;
    let manifest = read(&format!("{folder}/Cargo.toml"));
    let name = manifest.lines().find_map(|line| line.strip_prefix("name = "))?;
    let modules = file.strip_suffix(".rs")?.split('/').filter(|module| *module != "lib");
    let name = name.trim_matches('"').replace('-', "_");
    Some([name].into_iter().chain(modules.map(str::to_owned)).collect())
}

/// The paths that a file adds for the items of other crates, and its old paths.
fn refused_paths(source: &Source) -> Vec<String> {
    let Some(module) = module_of(source).filter(|module| module[0] != CLIENT) else {
        return Vec::new();
    };
    let mut names = Vec::new();
    for (at, start) in source.text.match_indices("\npub use ") {
        let is_old = source.text[..=at].ends_with(HIDDEN);
        let tree = source.text[at + start.len()..].split(';').next().unwrap_or_default();
        let mut paths = Vec::new();
        let tree = if tree.starts_with('{') { format!("self::{tree}") } else { tree.to_owned() };
        expand("", &tree.replace(" as ", "::"), &mut paths);
        for path in paths.iter().filter(|path| is_old || path.starts_with("rollcall")) {
            names.extend(path.trim_end_matches("::self").rsplit("::").next().map(str::to_owned));
        }
    }
    for rest in source.text.split(&format!("\n{HIDDEN}pub mod ")).skip(1) {
        let head = rest.lines().next().unwrap_or_default();
        names.extend(head.strip_suffix(" {").map(str::to_owned));
    }
    // A glob leaves an empty name.
    names.retain(|name| !name.is_empty());
    names.iter().map(|name| format!("{}::{name}", module.join("::"))).collect()
}

/// The paths in a file that lead through one of `refused`.
fn uses(source: &Source, refused: &BTreeSet<String>) -> Vec<String> {
    let module = module_of(source).unwrap_or_default();
    let module = Vec::from_iter(module.iter().map(String::as_str));
    let mut faults = Vec::new();
    for (start, text) in [
        ("rollcall_", source.text.as_str()),
        // Log targets begin with `rollcall::` too.
        ("use rollcall::", &source.text),
        ("crate::", &source.text),
        // In a module of tests, `super` is the file itself.
        ("super::", source.program()),
    ] {
        for path in paths_from(start, text) {
            let segments = match module.split_first() {
                Some((name, inner)) if !path.starts_with("rollcall") => {
                    [vec![*name], resolve(inner, &path)].concat()
                }
                _ => path.split("::").collect(),
            };
            if (2..=segments.len()).any(|count| refused.contains(&segments[..count].join("::"))) {
                faults.push(format!("{}: {path}: import it from where it is defined", source.path));
            }
        }
    }
    faults
}

/// Every path outside comments that begins with `start`, with groups in braces expanded.
fn paths_from(start: &str, text: &str) -> Vec<String> {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with("//"));
    let code = lines.collect::<Vec<_>>().join(" ");
    let mut paths = Vec::new();
    for (at, _) in code.match_indices(start) {
        if !code[..at].ends_with(|c| is_of_path(c) || c == '"') {
            expand("", code[at..].trim_start_matches("use "), &mut paths);
        }
    }
    paths
}
