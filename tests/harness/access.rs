//! Manages access keys with `rollcall access`.

use std::process::Output;

use crate::program::Rollcall;
use crate::{Cli, http};

/// The credentials of an access key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    pub name: String,
    pub secret: String,
}

impl Key {
    /// Creates a key with these flags of `add-key`, as a command on the host of the node.
    pub fn add(node: &Rollcall, name: &str, permissions: &[&str]) -> Self {
        Self { name: name.to_owned(), secret: add_key(node, name, permissions) }
    }

    /// Creates a user with `add-user` and these flags.
    pub fn add_user(node: &Rollcall, name: &str, flags: &[&str]) -> Self {
        let (secret, file) = (format!("password-of-{name}"), tempfile::NamedTempFile::new());
        let file = file.expect("a temporary file");
        std::fs::write(&file, &secret).expect("a writable file");
        let path = file.path().to_str().expect("a plain path");
        run_access_ok(node, &[&["add-user", name, "--password-file", path], flags].concat());
        Self { name: name.to_owned(), secret }
    }

    /// The `Authorization` header, with its line end.
    pub fn bearer(&self) -> String {
        format!("Authorization: Bearer {}:{}\r\n", self.name, self.secret)
    }

    /// Logs in as a Nacos client. Returns the token, or `None` if that is refused.
    pub fn log_in(&self, node: &Rollcall) -> Option<String> {
        let form = format!("username={}&password={}", self.name, self.secret);
        let reply = http::post_form(node.nacos(), "/nacos/v1/auth/login", &form);
        let token = (reply.status == 200).then(|| reply.json()["accessToken"].take())?;
        token.as_str().map(str::to_owned)
    }
}

/// Runs `rollcall access` with these arguments against the node.
pub fn run_access(node: &Rollcall, args: &[&str]) -> Output {
    Cli::line("access").args(args).at(node.addresses.meta).output()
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
