//! Passwords in config entries: encryption, masks, the audit log and `rollcall watch`.

mod audit;
mod console;
mod encryption;
mod watch;

use rollcall_tests::{Cli, Rollcall};

/// A command for a node, as an administrator on its host.
fn command(node: &Rollcall, line: &str) -> Cli {
    Cli::line(line).at(node.addresses.meta)
}
