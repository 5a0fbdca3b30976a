//! A node, and a browser that has signed in to its console with the admin token.

use rollcall_tests::access::Key;
use rollcall_tests::browser::Browser;
use rollcall_tests::{Cli, Options, Rollcall, http};
use serde_json::{Value, json};

use super::{TOKEN, call};

pub(super) struct Visit {
    pub(super) browser: Browser,
    pub(super) node: Rollcall,
}

impl Visit {
    pub(super) fn start() -> Self {
        let browser = Browser::start();
        let node = Rollcall::with(Options::cores(1).with_nacos().set("admin.token", TOKEN));
        let mut visit = Self { browser, node };
        visit.open("sign-in");
        visit.browser.fill("Password", TOKEN);
        visit.browser.click("Sign in");
        visit.browser.wait_for("button", "Sign out");
        visit
    }

    pub(super) fn url(&self, page: &str) -> String {
        format!("http://{}/console/{page}", self.node.addresses.meta)
    }

    pub(super) fn open(&mut self, page: &str) {
        let url = self.url(page);
        self.browser.open(&url);
    }

    /// Runs a command as the administrator.
    #[track_caller]
    pub(super) fn run(&self, line: &str) -> String {
        Cli::line(line).at(self.node.addresses.meta).token(Some(TOKEN)).ok()
    }

    /// Sends a change to the admin API as the administrator.
    #[track_caller]
    pub(super) fn post(&self, path: &str, body: &Value) {
        let reply = call(&self.node, "POST", path, body);
        assert_eq!(reply["success"], true, "{path}: {reply}");
    }

    pub(super) fn get(&self, path: &str) -> Value {
        call(&self.node, "GET", path, &json!({}))
    }

    /// Sends a request to the Nacos API as the administrator.
    #[track_caller]
    pub(super) fn nacos(&self, method: &str, path: &str) -> String {
        let (path, bearer) =
            (format!("/nacos/v1/{path}"), format!("Authorization: Bearer {TOKEN}\r\n"));
        let reply = http::request_with(self.node.nacos(), method, &path, &bearer);
        assert_eq!(reply.status, 200, "{path}: {}", reply.body);
        reply.body
    }

    /// Creates a user with the password that `teams::sign_in` enters.
    pub(super) fn add_user(&self, name: &str, role: &str) -> Key {
        let secret = format!("password-of-{name:.8}");
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        std::fs::write(&file, &secret).expect("a writable file");
        self.run(&format!(
            "access add-user {name} --role {role} --password-file {}",
            file.path().display()
        ));
        Key { name: name.to_owned(), secret }
    }

    /// Returns the revision of the draft.
    pub(super) fn propose(&self, author: &Key, entry: &str, content: &str) -> String {
        let (path, body) = (
            format!("/api/config/draft/propose?{entry}"),
            json!({"content": content, "note": content}),
        );
        let headers = author.bearer() + "Content-Type: application/json\r\n";
        let reply =
            http::send(self.node.addresses.meta, "POST", &path, &headers, &body.to_string());
        assert_eq!(reply.status, 200, "{}", reply.body);
        let draft = self.get(&format!("config/draft?{entry}&author={}", author.name));
        draft["revision"].as_str().expect("a revision").to_owned()
    }
}
