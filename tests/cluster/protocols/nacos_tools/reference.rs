//! The reference of the Nacos API says what a node serves, and lists every route.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{Rollcall, http};
use serde_json::json;

use super::node;

const REFERENCE: &str = "docs/reference/nacos-api.md";
/// The files that have the route tables.
const ROUTE_FILES: [&str; 4] = [
    "roles/admin-server/src/routes/nacos.rs",
    "roles/session/src/nacos/config_store.rs",
    "roles/session/src/nacos/naming.rs",
    "roles/session/src/nacos/tools/routes.rs",
];

fn read(path: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    fs::read_to_string(root.join(path)).expect("a file of the repository")
}

/// Expands each `{a,b}`.
fn expand(pattern: &str) -> Vec<String> {
    let Some((head, rest)) = pattern.split_once('{') else {
        return vec![pattern.to_owned()];
    };
    let (choices, tail) = rest.split_once('}').expect("a closing brace");
    let choices = choices.split(',');
    let expanded = choices.flat_map(|choice| expand(&format!("{head}{choice}{tail}")));
    expanded.collect()
}

/// Whether each method of each path is supported. A gRPC request has the method "".
fn documented() -> BTreeMap<String, BTreeMap<String, bool>> {
    let mut listed: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
    for line in read(REFERENCE).lines() {
        let cells: Vec<_> = line.split('|').map(str::trim).collect();
        let (names, methods, answer) = match cells[..] {
            ["", names, answer @ ("Yes" | "No"), ..] => (names, "", answer),
            ["", names, methods, answer @ ("Yes" | "No"), ..] => (names, methods, answer),
            _ => continue,
        };
        for name in names.split('`').skip(1).step_by(2).flat_map(expand) {
            let methods = methods.split(", ").map(|it| (it.to_owned(), answer == "Yes"));
            listed.entry(name).or_default().extend(methods);
        }
    }
    listed
}

/// Follows a redirect to the admin port.
fn send(node: &Rollcall, method: &str, path: &str) -> http::Reply {
    let path = format!("/nacos{}", path.replace('*', "x"));
    match http::request(node.nacos(), method, &path, None) {
        reply if reply.status == 307 => http::request(node.addresses.session, method, &path, None),
        reply => reply,
    }
}

fn says_unsupported(text: &str) -> bool {
    ["unsupported request", "not support"].iter().any(|it| text.contains(it))
}

#[test]
fn the_reference_says_which_requests_are_supported() {
    let node = node();
    let mut client = NacosGrpcClient::connect(node.nacos_grpc());
    let mut faults = Vec::new();

    for (name, methods) in documented() {
        if let Some(&is_supported) = methods.get("") {
            let response = client.call(&name, &json!({}));
            if is_supported == says_unsupported(&response.to_string()) {
                faults.push(format!("{name}: {response}"));
            }
            continue;
        }
        for (method, &is_supported) in &methods {
            let reply = send(&node, method, &name);
            if is_supported == (reply.status == 405 || says_unsupported(&reply.body)) {
                faults.push(format!("{method} {name}: {} {}", reply.status, reply.body));
            }
        }
        let options = send(&node, "OPTIONS", &name);
        let allowed = options.header("allow").unwrap_or_default().split(',').map(str::trim);
        let unlisted = allowed
            .filter(|it| !["", "HEAD", "OPTIONS"].contains(it) && !methods.contains_key(*it));
        faults.extend(unlisted.map(|method| format!("{method} {name} is not listed")));
    }

    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn the_reference_lists_every_route() {
    let listed = documented();
    let mut unlisted = BTreeSet::new();

    for file in ROUTE_FILES {
        let source = read(file);
        let code = source.split("#[cfg(test)]").next().unwrap_or_default();
        let literals = code.split("\"/nacos").skip(1);
        let paths: Vec<_> = literals.filter_map(|it| it.split('"').next()).collect();
        assert!(paths.len() > 10, "{file} has no route table");
        let paths = paths.into_iter().filter(|path| !listed.contains_key(*path));
        unlisted.extend(paths.map(str::to_owned));
    }

    assert!(unlisted.is_empty(), "add to {REFERENCE}: {unlisted:#?}");
}
