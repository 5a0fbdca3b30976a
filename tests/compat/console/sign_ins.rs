//! Open pages and unsaved text when a sign-in ends.

use rollcall_tests::browser::{Browser, BrowserSettings};
use rollcall_tests::{Cli, Options, Rollcall, http};

use super::TOKEN;
use super::teams::sign_in;

const EDITOR: &str = "config/edit?dataId=shop.yml";

/// Runs `rollcall access` with the admin token. `FILE` stands for a file with `password`.
pub(super) fn access(node: &Rollcall, line: &str, password: &str) {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&file, password).expect("a writable file");
    let line = line.replace("FILE", file.path().to_str().expect("a plain path"));
    let command = Cli::line(&format!("access {line}")).at(node.addresses.meta);
    let output = command.env("ROLLCALL__ADMIN__TOKEN", TOKEN).output();
    assert!(output.status.success(), "{line}: {output:?}");
}

fn add_user(node: &Rollcall, name: &str) {
    let line = format!("add-key {name} --may administer --password-file FILE");
    access(node, &line, &format!("password-of-{name}"));
}

fn url(node: &Rollcall, path: &str) -> String {
    format!("http://{}/console/{path}", node.addresses.session)
}

/// A node with an entry, and the users `ann` and `bob`.
fn node() -> Rollcall {
    let node = Rollcall::with(Options::cores(1).with_nacos().set("admin.token", TOKEN));
    ["bob", "ann"].iter().for_each(|name| add_user(&node, name));
    let headers = format!("Authorization: Bearer {TOKEN}\r\nContent-Type: application/json\r\n");
    let (path, body) = ("/api/config/set?dataId=shop.yml", r#"{"content":"stored"}"#);
    assert_eq!(http::send(node.addresses.session, "POST", path, &headers, body).status, 200);
    node
}

#[test]
fn an_open_page_shows_the_sign_in_form_however_its_sign_in_ends() {
    let mut browser = Browser::start();
    let node = node();
    browser.open(&url(&node, "sign-in"));

    for (page, line) in [
        ("users", ""),
        ("services", "reset-password ann --password-file FILE"),
        ("config?dataId=shop.yml", "rotate-key ann --overlap=2s --password-file FILE"),
        (EDITOR, "remove-key ann"),
    ] {
        sign_in(&mut browser, "ann");
        browser.open(&url(&node, page));
        browser.wait_for("#account", "ann");

        if line.is_empty() {
            // As another tab does.
            browser.evaluate(
                "void fetch('/console/sign-out', { method: 'POST', redirect: 'manual' })",
            );
        } else {
            access(&node, line, "another-password");
        }

        browser.wait_for("h1", "Sign in");
        let path = page.split('?').next().expect("a path");
        assert_eq!(browser.count(&format!("[name=next][value^='/console/{path}']"), ""), 1);
        if line != "remove-key ann" {
            access(&node, "remove-key ann", "");
        }
        add_user(&node, "ann");
    }
    assert_eq!(browser.take_errors(), [""; 0]);
}

#[test]
fn unsaved_text_returns_only_to_its_author() {
    let mut browser = Browser::start();
    let node = node();
    let content = |browser: &mut Browser| {
        browser.wait_for("#keys", "");
        browser.evaluate("document.querySelector('textarea.content').value")
    };
    browser.open(&url(&node, EDITOR));
    sign_in(&mut browser, "ann");

    for (next, is_created_again, expected) in
        [("ann", false, "unsaved"), ("bob", false, "stored"), ("bob", true, "stored")]
    {
        browser.wait_for("#keys", "");
        browser.fill("Content", "unsaved");
        if is_created_again {
            access(&node, "remove-key bob", "");
            add_user(&node, "bob");
        } else {
            browser.clear_cookies();
        }
        browser.wait_for("h1", "Sign in");

        sign_in(&mut browser, next);

        assert_eq!(content(&mut browser), expected, "{next}");
        let is_kept = browser.evaluate("JSON.stringify(sessionStorage).includes('unsaved')");
        assert_eq!(is_kept, expected == "unsaved");
    }
}

#[test]
fn the_cookie_of_another_application_ends_neither_the_sign_in_nor_the_language() {
    let mut browser =
        Browser::with(BrowserSettings { locale: "zh-CN", ..BrowserSettings::default() });
    let node = node();
    browser.open(&url(&node, "users"));
    browser.evaluate("document.cookie = 'city=杭州; path=/'");

    browser.click("English");
    browser.wait_for("h1", "Sign in");
    sign_in(&mut browser, "ann");

    browser.wait_for("html[lang=en] tbody", "bob");
}
