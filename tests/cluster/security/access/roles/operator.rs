//! Manages the keys of a node with the admin token, which works whatever becomes of those keys.

use rollcall_tests::access::Key;
use rollcall_tests::{Cli, Options, Rollcall, http};
use serde_json::Value as Json;

use super::super::passwords::{user, with_file};

pub(crate) const TOKEN: &str = "the-token-of-the-operator";

pub(crate) struct Operator<'a>(pub(crate) &'a Rollcall);

/// The options of a node that has the admin token and serves Nacos clients.
pub(crate) fn options() -> Options {
    Options::cores(1).with_nacos().set("admin.token", TOKEN)
}

impl Operator<'_> {
    /// Runs a command, in which `FILE` stands for a file with this content. Returns all its output.
    pub(crate) fn run(&self, line: &str, content: &str) -> Result<String, String> {
        let output = with_file(content, |file| {
            let command = Cli::line(&line.replace("FILE", file));
            command.token(Some(TOKEN)).at(self.0.addresses.meta).output()
        });
        let text = String::from_utf8([output.stderr, output.stdout].concat()).expect("text");
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    #[track_caller]
    pub(crate) fn ok(&self, line: &str) -> String {
        self.run(line, "").expect(line)
    }

    /// Runs `access COMMAND NAME …`, and returns the key with the secret that it prints.
    #[track_caller]
    pub(crate) fn key(&self, line: &str) -> Key {
        let output = self.ok(&format!("access {line}"));
        let secret = output.split_whitespace().last().expect("a secret");
        user(line.split(' ').nth(1).expect("a name"), secret)
    }

    /// Runs `access COMMAND NAME …` with a password, and returns that user.
    #[track_caller]
    pub(crate) fn user(&self, line: &str, password: &str) -> Key {
        self.run(&format!("access {line} --password-file FILE"), password).expect(line);
        user(line.split(' ').nth(1).expect("a name"), password)
    }

    pub(crate) fn request(&self, method: &str, path: &str, body: &str) -> Json {
        let headers =
            format!("Authorization: Bearer {TOKEN}\r\nContent-Type: application/json\r\n");
        http::send(self.0.addresses.meta, method, path, &headers, body).json()
    }

    pub(crate) fn keys(&self) -> Json {
        self.request("GET", "/api/access", "")
    }

    pub(crate) fn key_names(&self) -> Vec<String> {
        let name = |key: &Json| key["accessKey"].as_str().expect("a name").to_owned();
        self.keys().as_array().expect("a list").iter().map(name).collect()
    }

    pub(crate) fn backup(&self) -> String {
        self.request("GET", "/api/operators", "").to_string()
    }

    /// Whether a client without credentials may write config entries.
    pub(crate) fn admits_anonymous_clients(&self) -> bool {
        let write = "/nacos/v1/cs/configs?dataId=without-a-key&group=G&content=1";
        let status = http::request(self.0.nacos(), "POST", write, None).status;
        assert!([200, 403].contains(&status), "{status}");
        status == 200
    }
}
