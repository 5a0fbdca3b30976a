//! Waits with a deadline. A wait that times out reports the status of each node of the test.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crate::{WAIT_TIMEOUT, context, http};

/// How long a node may take to return its status. It may be frozen.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

/// A node whose status is reported.
#[derive(Clone)]
pub(crate) struct NodeEntry {
    name: String,
    http: SocketAddr,
}

/// Includes a node in the reports of its test until this is dropped.
#[derive(Debug)]
pub(crate) struct Reported(SocketAddr);

impl Reported {
    pub(crate) fn new(name: &str, http: SocketAddr) -> Self {
        let name = name.to_owned();
        context::with(|test| test.nodes.push(NodeEntry { name, http }));
        Self(http)
    }
}

impl Drop for Reported {
    fn drop(&mut self) {
        context::with(|test| {
            if let Some(index) = test.nodes.iter().position(|node| node.http == self.0) {
                test.nodes.remove(index);
            }
        });
    }
}

/// Polls until a condition holds. Use it only for state that produces no event to wait for, such as
/// a count on an admin page.
#[track_caller]
pub fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    wait_for(what, || condition().then_some(()));
}

/// Like [`eventually`], but polls until there is a value, and returns it.
#[track_caller]
pub fn wait_for<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        if let Some(value) = poll() {
            return value;
        }
        assert!(Instant::now() < deadline, "{}", timeout_report(what));
        // Pause, so that polling does not take the CPU from the process under test.
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// The message of a wait that timed out.
pub(crate) fn timeout_report(what: &str) -> String {
    let mut lines = vec![format!("timed out waiting until {what}")];
    for node in context::with(|test| test.nodes.clone()) {
        lines.push(format!("node {} at {}:", node.name, node.http));
        for path in ["/readyz", "/api/cluster"] {
            lines.push(match http::try_get(node.http, path, STATUS_TIMEOUT) {
                Some(reply) => format!("  {path}: {} {}", reply.status, reply.body.trim()),
                None => format!("  {path}: no response"),
            });
        }
    }
    lines.join("\n")
}
