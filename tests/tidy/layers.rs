//! Checks that imports between folders point down and form no cycle.

use std::collections::{BTreeMap, BTreeSet};

use super::{Source, rust_sources, tidy};

/// The top-level modules of each crate, highest first. A module may import only those after it.
/// `*` stands for all other modules, among which only cycles are refused.
const ORDER: [(&str, &[&str]); 6] = [
    (
        "core/src",
        &[
            "migration",
            "worker",
            "virtual_connections",
            "engine",
            "follower",
            "session",
            "data",
            "fuzzy_watch",
            "query",
            "dns",
            "ai_registry",
            "config_store",
            "persistent",
            "leases",
            "sdk_answers",
            "access",
            "expiry",
            "limits",
        ],
    ),
    ("core/meta/src", &["auth", "*", "limits"]),
    ("core/cluster/src", &["pressure", "stats", "*", "admission", "history", "limits"]),
    ("core/protocol/src", &["*", "model", "encoding", "message", "support", "machine", "limits"]),
    (
        "roles/base/src",
        &[
            "messages",
            "http",
            "data",
            "centers",
            "admin_client",
            "output",
            "auth",
            "audit",
            "encrypted_file",
            "tls",
            "host",
            "log",
            "process",
            "text",
            "config_store",
            "config",
            "admin_api",
        ],
    ),
    ("bench/src", &["scenarios", "args", "load", "peers", "yardstick", "harness", "report"]),
];
const SOURCE_ROOTS: [&str; 17] = [
    "core/src",
    "core/client/src",
    "core/cluster/src",
    "core/meta/src",
    "core/protocol/src",
    "io/src",
    "roles/src",
    "roles/admin/src",
    "roles/admin-server/src",
    "roles/console/src",
    "roles/base/src",
    "roles/client/src",
    "roles/import/src",
    "roles/raft/src",
    "roles/node/src",
    "roles/session/src",
    "bench/src",
];

/// What clients need of the admin crate: modules, and types that its root re-exports from them.
const BELOW_ADMIN_SERVER: &[&str] = &[
    "AdminNode",
    "ProposalError",
    "ProposalOutcome",
    "QueryError",
    "catalog",
    "cluster_listens",
    "config_store",
    "late_peers",
    "node",
    "operations",
    "peer_query",
    "queries",
    "readiness",
];
/// The files in which the control executor serves the requests of clients.
const CLIENT_HANDLERS: [&str; 3] = [
    "roles/node/src/control/core_requests.rs",
    "roles/node/src/control/logins.rs",
    "roles/node/src/control/persistent_writes.rs",
];

/// An import between two modules with the same parent, or between their descendants.
#[derive(Debug, PartialEq)]
struct Import {
    /// The folder that holds both modules.
    parent: String,
    from: String,
    to: String,
    /// The importing file and the imported path.
    evidence: String,
}

#[test]
fn folders_import_only_the_folders_below_them() {
    let imports = imports(&rust_sources());
    let mut faults = Vec::new();
    for (parent, order) in ORDER {
        let position = |module: &str| order.iter().position(|listed| *listed == module);
        let rank = |module: &str| position(module).or(position("*"));
        let here: Vec<_> = imports.iter().filter(|it| it.parent == parent).collect();
        assert!(here.len() >= order.len(), "{parent}: too few imports were found");
        for import in here {
            let evidence = &import.evidence;
            match (rank(&import.from), rank(&import.to)) {
                (Some(from), Some(to)) if from <= to => {}
                (Some(_), Some(_)) => faults.push(format!("{evidence}: the import points up")),
                _ => faults.push(format!("{evidence}: add the module to ORDER")),
            }
        }
    }

    tidy(faults);
}

#[test]
fn clients_do_not_depend_on_the_admin_server() {
    let sources = rust_sources();
    for handler in CLIENT_HANDLERS {
        assert!(sources.iter().any(|it| it.path == handler), "{handler} has moved");
    }

    tidy(sources.iter().flat_map(admin_server_imports));
}

#[test]
fn an_import_of_the_admin_server_is_found_also_through_the_crate_root() {
    for (path, text, faults) in [
        ("roles/admin/src/queries/a.rs", "use super::b; use crate::{api::c, node, Role};", 2),
        ("roles/admin/src/api.rs", "use crate::auth;", 0),
        (CLIENT_HANDLERS[0], "use rollcall_admin::{api, operations::settings};", 1),
        (CLIENT_HANDLERS[0], "use rollcall_admin as admin;", 1),
    ] {
        let source = Source { path: path.to_owned(), text: text.to_owned() };
        assert_eq!(admin_server_imports(&source).len(), faults, "{text}");
    }
}

#[test]
fn no_import_cycle_crosses_a_folder() {
    tidy(cycles(&rust_sources()));
}

#[test]
fn a_cycle_is_found_through_grouped_relative_and_inline_paths() {
    let source =
        |path: &str, text: &str| Source { path: format!("io/src/{path}"), text: text.to_owned() };
    let tree = |last: &str| {
        [
            source("a.rs", "use crate::{\n    b::{One, Two},\n    Root,\n};"),
            source("b.rs", "// crate::a\nmod inner;"),
            source("b/inner.rs", "use super::super::c::Three;"),
            source("c.rs", last),
        ]
    };

    assert_eq!(cycles(&tree("fn f() { crate::a::g() }")).len(), 3);
    assert_eq!(cycles(&tree("")), [""; 0]);
}

/// The imports of the admin server in a file that serves clients.
fn admin_server_imports(source: &Source) -> Vec<String> {
    let is_below = |name: Option<&str>| name.is_some_and(|it| BELOW_ADMIN_SERVER.contains(&it));
    let mut found = Vec::new();
    if let Some(file) = source.path.strip_prefix("roles/admin/src/") {
        let module: Vec<&str> = file.trim_end_matches(".rs").split('/').collect();
        if is_below(module.first().copied()) {
            found = paths(&code(source));
            found.retain(|path| !is_below(resolve(&module, path).first().copied()));
        }
    } else if CLIENT_HANDLERS.contains(&source.path.as_str()) {
        let code = code(source);
        for (at, _) in code.match_indices("rollcall_admin") {
            expand("", &code[at..], &mut found);
        }
        found.retain(|path| !is_below(path.split("::").nth(1)));
    }
    found
        .iter()
        .map(|path| format!("{}: {path} is part of the admin server", source.path))
        .collect()
}

/// Lists one import for each edge of a cycle that includes a module with a folder.
fn cycles(sources: &[Source]) -> Vec<String> {
    let imports = imports(sources);
    let mut graph: BTreeMap<(&str, &str), BTreeSet<&str>> = BTreeMap::new();
    for import in &imports {
        let targets = graph.entry((&import.parent, &import.from)).or_default();
        targets.insert(&import.to);
    }
    let reachable = |parent: &str, start: &str| {
        let (mut seen, mut open) = (BTreeSet::new(), vec![start]);
        while let Some(module) = open.pop() {
            let targets = graph.get(&(parent, module)).into_iter().flatten();
            open.extend(targets.filter(|target| seen.insert(target.to_string())));
        }
        seen
    };
    let has_folder = |parent: &str, module: &str| {
        let folder = format!("{parent}/{module}/");
        let mut inside = sources.iter().filter(|it| it.path.starts_with(&folder));
        inside.any(|source| !is_test(&source.path))
    };
    let crosses_a_folder = |import: &&Import| {
        let parent = import.parent.as_str();
        let onward = reachable(parent, &import.to);
        let is_on_cycle = |module: &str| reachable(parent, module).contains(&import.from);
        onward.contains(&import.from)
            && onward.iter().any(|module| is_on_cycle(module) && has_folder(parent, module))
    };
    let mut edges = BTreeSet::new();
    imports
        .iter()
        // The other test covers the folders that have a full order, with a more precise message.
        .filter(|import| {
            ORDER.iter().all(|(parent, order)| *parent != import.parent || order.contains(&"*"))
        })
        .filter(|import| edges.insert((&import.parent, &import.from, &import.to)))
        .filter(crosses_a_folder)
        .map(|import| format!("{}: part of an import cycle", import.evidence))
        .collect()
}

/// All imports of non-test code, except those between a module and its own ancestors.
fn imports(sources: &[Source]) -> Vec<Import> {
    let files: BTreeSet<&str> = sources.iter().map(|it| it.path.as_str()).collect();
    let mut imports = Vec::new();
    for source in sources.iter().filter(|it| !is_test(&it.path)) {
        let located = SOURCE_ROOTS.iter().find_map(|root| {
            let file = source.path.strip_prefix(root)?.strip_prefix('/')?;
            Some((*root, file.strip_suffix(".rs")?))
        });
        let Some((root, module)) = located.filter(|(_, it)| !matches!(*it, "lib" | "main")) else {
            continue;
        };
        let module: Vec<&str> = module.split('/').collect();
        for path in paths(&code(source)) {
            let target = resolve(&module, &path);
            let shared = module.iter().zip(&target).take_while(|(a, b)| a == b);
            let shared = shared.count();
            let (Some(from), Some(to)) = (module.get(shared), target.get(shared)) else {
                continue;
            };
            let parent = [&[root], &module[..shared]].concat().join("/");
            if files.contains(format!("{parent}/{to}.rs").as_str()) {
                imports.push(Import {
                    parent,
                    from: from.to_string(),
                    to: to.to_string(),
                    evidence: format!("{}: {path}", source.path),
                });
            }
        }
    }
    imports
}

fn is_test(path: &str) -> bool {
    path.ends_with("/tests.rs") || path.contains("/tests/")
}

/// The program text of a file on one line, without comments.
fn code(source: &Source) -> String {
    let lines = source.program().lines();
    let lines = lines.filter(|line| !line.trim_start().starts_with("//"));
    lines.collect::<Vec<_>>().join(" ")
}

/// Every path that starts with `crate::` or `super::`, with groups in braces expanded.
fn paths(code: &str) -> Vec<String> {
    let starts = code.match_indices("crate::");
    let starts = starts.chain(code.match_indices("super::"));
    let mut found = Vec::new();
    for (at, _) in starts {
        let before = &code[..at];
        if !before.ends_with(is_of_path) && !before.ends_with("(in ") {
            expand("", &code[at..], &mut found);
        }
    }
    found
}

/// Appends the paths of the use tree at the start of `text`, and returns the text after it.
pub(super) fn expand<'a>(prefix: &str, text: &'a str, found: &mut Vec<String>) -> &'a str {
    let (path, mut rest) = text.split_at(text.find(|c| !is_of_path(c)).unwrap_or(text.len()));
    let path = format!("{prefix}{path}");
    if !(path.ends_with("::") && rest.starts_with('{')) {
        found.push(path);
        return rest;
    }
    while rest.starts_with(['{', ',']) {
        let after = expand(&path, rest[1..].trim_start(), found);
        rest = &after[after.find([',', '}']).unwrap_or(after.len())..];
    }
    rest.strip_prefix('}').unwrap_or(rest)
}

pub(super) fn is_of_path(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_' || c == ':'
}

/// The segments of `path` from the crate root, as `module` sees it.
pub(super) fn resolve<'a>(module: &[&'a str], path: &'a str) -> Vec<&'a str> {
    let mut resolved = module.to_vec();
    for segment in path.split("::") {
        match segment {
            "crate" => resolved.clear(),
            "super" => drop(resolved.pop()),
            name => resolved.push(name),
        }
    }
    resolved
}
