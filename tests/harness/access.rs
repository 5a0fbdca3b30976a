//! Manages access keys with `rollcall access`.

use std::process::{Command, Output};

use crate::program::{Rollcall, binary};

/// Runs `rollcall access` with these arguments against the node.
pub fn order(node: &Rollcall, words: &[&str]) -> Output {
    let mut command = Command::new(binary());
    command.arg("access").args(words);
    command.args(["--http", &node.addresses.meta.to_string()]);
    command.output().expect("the program runs")
}

/// Runs `rollcall access`, asserts that it succeeds and returns its output.
pub fn done(node: &Rollcall, words: &[&str]) -> String {
    let output = order(node, words);
    assert!(output.status.success(), "{words:?}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// Creates an access key and returns its secret.
pub fn key(node: &Rollcall, name: &str, rights: &[&str]) -> String {
    let said = done(node, &[&["add-key", name], rights].concat());
    let secret = said.split_whitespace().last();
    secret.expect("a secret").to_owned()
}
