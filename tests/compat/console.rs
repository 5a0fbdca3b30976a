//! The console in a real browser.

use rollcall_tests::browser::Browser;
use rollcall_tests::{ClientKind, Options, Rollcall, SimClient, http};

const TOKEN: &str = "correct-horse-battery";
const SHOP: &str = "com.example.Shop%23%40%23DEFAULT_INSTANCE_ID%23%40%23DEFAULT_GROUP";

#[test]
fn a_browser_shows_who_comes_and_goes_and_changes_something_only_with_the_secret() {
    let mut browser = Browser::start();
    let node = Rollcall::with(Options::cores(2).set("admin.token", TOKEN));
    let at = |path: &str| format!("http://{}/console{path}", node.addresses.meta);
    let is_off = || {
        http::get(node.addresses.meta, "/api/clientManager/query")
            .body
            .contains("10.0.0.7")
    };

    for (path, text) in [
        ("", "Connections"),
        ("/services", "No services are registered"),
        ("/connections", "No matching connections"),
        ("/operators", "Push changes to subscribers"),
    ] {
        browser.open(&at(path));
        browser.wait_for("main", text);
    }

    browser.open(&at(&format!("/service?id={SHOP}")));
    browser.wait_for("main", "None.");
    let mut provider = SimClient::connected_to(ClientKind::Node, &node);
    provider.publish("serves", "com.example.Shop", &["10.0.0.1:80".into()]);
    browser.wait_for("#live code", "10.0.0.1:80");
    browser.wait_for("#diary .came", "10.0.0.1:80");
    provider.kill();
    browser.wait_for("#diary .went", "10.0.0.1:80");
    assert_eq!(browser.count("#live code", "10.0.0.1:80"), 0);

    browser.open(&at("/clients/off?ips=10.0.0.7"));
    browser.wait_for("main", "Sign in to make changes");
    assert_eq!(browser.count("button", "Disable clients"), 0);
    assert_eq!(browser.take_errors(), [""; 0]);
    browser.click("Sign in");
    browser.fill("Secret", "another-horse-battery");
    browser.click("Sign in");
    browser.wait_for("[role=alert]", "invalid token or access key");
    // The browser also logs the 401 response as an error.
    assert!(
        browser
            .take_errors()
            .iter()
            .all(|fault| fault.contains("401"))
    );

    browser.fill("Secret", TOKEN);
    browser.click("Sign in");
    browser.wait_for("button", "Disable clients");
    assert!(!is_off(), "it only asks");
    browser.click("Disable clients");
    browser.wait_for("[role=status]", "Done.");
    assert!(is_off());
    browser.click("Enable…");
    browser.click("Enable clients");
    browser.wait_for("main", "/console/clients/on");
    assert!(!is_off());
    browser.click("Sign out");
    browser.wait_for("header", "Sign in");
    assert_eq!(browser.take_errors(), [""; 0]);
}
