//! Reads the health of a node as load balancers, clients and operators do.

use crate::{Cli, Rollcall, eventually, http};

/// The result of `rollcall status`.
#[derive(Debug)]
pub struct Status {
    /// The exit code.
    pub code: Option<i32>,
    /// Standard output, then standard error.
    pub text: String,
}

/// Runs `rollcall status` against a node, with the admin token if it has one.
pub fn status(node: &Rollcall) -> Status {
    let output =
        Cli::line("status").at(node.addresses.session).token(node.options.admin_token()).output();
    Status {
        code: output.status.code(),
        text: String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
    }
}

/// Waits until `rollcall status` fails and prints a line with all these parts.
pub fn wait_for_fault(node: &Rollcall, parts: &[&str]) {
    eventually(&format!("status reports {parts:?}"), || {
        let Status { code, text } = status(node);
        let has_parts = |line: &str| parts.iter().all(|part| line.contains(part));
        code == Some(1) && text.lines().any(has_parts)
    });
}

/// Waits until every node is ready and `rollcall status` succeeds there.
pub fn wait_until_healthy(nodes: &[Rollcall]) {
    for node in nodes {
        eventually("the node is healthy", || is_ready(node) && status(node).code == Some(0));
    }
}

/// Whether the node is ready for clients.
pub fn is_ready(node: &Rollcall) -> bool {
    http::get(node.addresses.session, "/readyz").status == 200
}

/// Whether the node reports a Raft leader, in its status or in its metrics.
pub fn has_leader(node: &Rollcall) -> bool {
    let status = node.get_as_operator("/api/cluster");
    !status["leader"].is_null() || node.metric("rollcall_raft_has_leader") == 1
}

/// Asserts that the node is alive, and that all ports report it as unready for this reason.
pub fn assert_unready(node: &Rollcall, reason: &str) {
    let at = node.addresses;
    for port in [at.session, at.meta, at.data] {
        for (path, status) in [("/readyz", 503), ("/health/check", 500)] {
            let reply = http::get(port, path);
            assert_eq!(reply.status, status, "{path}: {reply:?}");
            assert!(reply.body.contains(reason), "{path}: {reply:?}");
        }
        assert_eq!(http::get(port, "/livez").status, 200);
    }
    assert_eq!(node.metric("rollcall_ready"), 0);
}

/// The Bolt addresses that a node names to clients, in order.
pub fn named_servers(node: &Rollcall) -> Vec<String> {
    let list = http::get(node.addresses.session, "/api/servers/query").body;
    list.split(';').map(str::to_owned).collect()
}
