//! Manages access keys with `rollcall access`.

use std::process::{Command, Output};

use crate::program::{Rollcall, binary};

/// Runs `rollcall access` with these arguments against the node.
pub fn run_access(node: &Rollcall, args: &[&str]) -> Output {
    let mut command = Command::new(binary());
    command.arg("access").args(args);
    command.args(["--http", &node.addresses.meta.to_string()]);
    command.output().expect("the program runs")
}

/// Runs `rollcall access`, asserts that it succeeds and returns its output.
pub fn run_access_ok(node: &Rollcall, args: &[&str]) -> String {
    let output = run_access(node, args);
    assert!(output.status.success(), "{args:?}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// Creates an access key and returns its secret.
pub fn add_key(node: &Rollcall, name: &str, permissions: &[&str]) -> String {
    let output = run_access_ok(node, &[&["add-key", name], permissions].concat());
    let secret = output.split_whitespace().last();
    secret.expect("a secret").to_owned()
}
