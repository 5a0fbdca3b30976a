//! The console in a real browser.

mod confirmations;
mod drafts;
mod editor;
mod forms;
mod freshness;
mod languages;
mod narrow;
mod oidc;
mod sign_ins;
mod teams;
mod transfers;
mod versions;
mod visit;
mod ways_back;

use rollcall_tests::browser::Browser;
use rollcall_tests::config_store;
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::program::{freeze, signal};
use rollcall_tests::{ClientKind, Options, Registration, Rollcall, SimClient, Text, http};
use serde_json::{Value, json};

const TOKEN: &str = "correct-horse-battery";
const SHOP: &str = "com.example.Shop%23%40%23DEFAULT_INSTANCE_ID%23%40%23DEFAULT_GROUP";

#[test]
fn a_browser_shows_live_providers_and_needs_the_token_for_changes() {
    let mut browser = Browser::start();
    let node = Rollcall::with(Options::cores(2).set("admin.token", TOKEN));
    let at = |path: &str| format!("http://{}/console{path}", node.addresses.meta);
    let is_off =
        || http::get(node.addresses.meta, "/api/clientManager/query").body.contains("10.0.0.7");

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
    follow_a_killed_provider(&mut browser, &node, provider);

    browser.open(&at("/clients/off?ips=10.0.0.7"));
    browser.wait_for("main", "Sign in to make changes");
    assert_eq!(browser.count("button", "Disable clients"), 0);
    assert_eq!(browser.take_errors(), [""; 0]);
    browser.click("Sign in");
    browser.fill("Password", "another-horse-battery");
    browser.click("Sign in");
    browser.wait_for("[role=alert]", "wrong name or password");
    // The browser also logs the 401 response as an error.
    assert!(browser.take_errors().iter().all(|fault| fault.contains("401")));

    browser.fill("Password", TOKEN);
    browser.click("Sign in");
    browser.wait_for("button", "Disable clients");
    assert!(!is_off(), "not yet confirmed");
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

/// Starts on the page of the provider's service.
fn follow_a_killed_provider(browser: &mut Browser, node: &Rollcall, provider: SimClient) {
    browser.wait_for("#timeline tr:has(.came)", "10.0.0.1:80");
    let mut consumer = node.client();
    consumer.register_ok(&Registration::new("com.example.Shop", "sees").subscribe("global"));
    consumer.list_of(&["10.0.0.1:80"]);
    browser.wait_for(".acknowledged", "1");
    browser.screenshot("service-before");

    provider.kill();

    browser.wait_for("#timeline tr:has(.went) .cause", "connection closed");
    // The consumer has not read the empty list.
    browser.wait_for(".acknowledged .badge", "behind");
    assert_eq!(browser.count("#live code", "10.0.0.1:80"), 0);
    browser.screenshot("service-after");
    browser.click("Full history");
    browser.fill("Address", "10.0.0.1");
    browser.click("Search");
    browser.wait_for("#timeline tr:has(.went)", "com.example.Shop");
    browser.screenshot("history");
    browser.fill("Since", "<i>soon</i>");
    browser.click("Search");
    browser.wait_for("[role=alert]", "parameter since must be an age");
}

#[test]
fn a_browser_takes_an_instance_offline_and_edits_it() {
    let mut browser = Browser::start();
    let node = Rollcall::with(Options::cores(1).set("admin.token", TOKEN));
    let at = |path: &str| format!("http://{}/console{path}", node.addresses.meta);
    let (a, b) = ("10.0.0.1:80?note=<i>x</i>", "10.0.0.2:80");
    let (mut provider, mut consumer) = (node.client(), node.client());
    let values = [a, b].map(Text::from);
    provider.register_ok(&Registration::new("com.example.Shop", "serves").publish(Some(&values)));
    consumer.register_ok(&Registration::new("com.example.Shop", "sees").subscribe("global"));
    consumer.list_of(&[a, b]);
    browser.open(&at(&format!("/service?id={SHOP}")));
    browser.wait_for("#instances .pair", "note=<i>x</i>");
    assert_eq!(browser.count("main a", "Take offline"), 0);
    browser.click("Sign in");
    browser.fill("Password", TOKEN);
    browser.click("Sign in");

    browser.click("Take offline… 10.0.0.1:80");
    browser.wait_for("h1", "Take instance offline?");
    browser.click("Take offline");
    browser.wait_for("#instances .badge", "offline");
    consumer.list_of(&[b]);
    browser.open(&at("/services"));
    browser.wait_for("td", "1 of 2");
    browser.choose("Group", "DEFAULT_GROUP");
    browser.fill("Provider address", "10.0.0.2");
    browser.click("Search");
    browser.wait_for("tbody code", "10.0.0.2:80");
    browser.click("Publishers");
    browser.wait_for("th[aria-sort=descending]", "Publishers");
    browser.wait_for(".totals", "1 service");
    browser.click("Shop");
    browser.click("Bring online");
    browser.wait_for("#instances h2", "2 of 2");
    consumer.list_of(&[a, b]);

    browser.click("Edit… 10.0.0.2:80");
    browser.fill("Weight", "2.5");
    browser.click("Set weight");
    browser.wait_for("#instances td", "2.5");
    browser.click("Edit… 10.0.0.2:80");
    browser.fill("Key", "track");
    browser.fill("Value", "canary");
    browser.click("Set metadata");
    browser.wait_for("#instances .pair", "track=canary");
    browser.click("Edit… 10.0.0.1:80");
    browser.click("Remove");
    browser.wait_for("#instances", "track=canary");
    assert_eq!(browser.count("#instances .pair", "note="), 0);

    browser.open(&at("/operators"));
    browser.wait_for(".events", "weight=2.5");
    browser.click("Lift override 10.0.0.2:80");
    browser.wait_for("[role=status]", "Done.");
    assert_eq!(browser.count("#instances .pair", "track="), 0);
    assert_eq!(browser.take_errors(), [""; 0]);
}

#[test]
fn a_browser_finds_one_of_many_instances_and_reports_an_unreachable_node() {
    let mut browser = Browser::start();
    let mut node = Rollcall::with(Options::cores(1).set("admin.token", TOKEN));
    let console = format!("http://{}/console", node.addresses.meta);
    let value = |port| Text::from(&*format!("10.0.0.1:{port}"));
    let values: Vec<_> = (2_000..2_300).map(value).collect();
    let mut provider = node.client();
    provider.register_ok(&Registration::new("com.example.Shop", "many").publish(Some(&values)));
    provider.register_ok(&Registration::new("cart", "one").publish(Some(&values[..1])));
    browser.open(&format!("{console}/service?id={SHOP}"));
    browser.click("Sign in");
    browser.fill("Password", TOKEN);
    browser.click("Sign in");

    browser.click("Last page");
    browser.wait_for("#instances .pages", "251–300 of 300");
    browser.fill("Address, application or metadata", ":224");
    browser.click("Filter");
    browser.click("Take offline… 10.0.0.1:2247");
    browser.wait_for("h1", "Take instance offline?");
    browser.click("Take offline");
    browser.wait_for("#instances .tabs", "Offline 1");
    assert_eq!(browser.count("#instances tbody tr", "10.0.0.1"), 10);
    browser.open(&format!("{console}/services"));
    browser.click("Healthy instances");
    browser.wait_for("tbody tr:first-child", "299 of 300");
    browser.choose("Health", "unhealthy");
    browser.click("Search");
    browser.wait_for(".totals", "1 service");
    assert_eq!(browser.take_errors(), [""; 0]);

    browser.set_bad_gateway(true);
    browser.wait_for("#outage", "HTTP 502");
    browser.set_bad_gateway(false);
    browser.wait_for("#outage[hidden] + main", "299 of 300");
    browser.open(&console);
    freeze(node.pid());
    browser.wait_for("#outage", "timed out");
    assert_eq!(browser.count("body", "Healthy"), 0);
    signal(node.pid(), "CONT");
    browser.wait_for("#outage[hidden] + main .verdict", "Healthy");
    node.kill();
    browser.wait_for("#outage", "Node unreachable");
    assert_eq!(browser.count("body", "Healthy"), 0);
}

#[test]
fn a_browser_lists_creates_edits_and_deletes_configuration_entries() {
    let mut browser = Browser::start();
    let node = Rollcall::with(Options::cores(1).set("admin.token", TOKEN));
    let list = format!("http://{}/console/configs", node.addresses.meta);
    set_shop(&node, "\r\n# </textarea><i>服务</i> &amp;\r\nport: 1\n\tend ");
    let entry = |n| json!({"namespace": "dev", "dataId": format!("e{n:02}"), "content": "1"});
    let entries: Vec<_> = (0..60).map(entry).collect();
    call(&node, "POST", "configs/import", &json!({ "configs": entries }));

    browser.open(&list);
    browser.choose("Namespace", "dev");
    browser.click("Search");
    browser.wait_for("a[href*='namespace=dev']", "Next page");
    browser.click("Next page");
    browser.wait_for("tbody", "e59");
    assert_eq!(browser.count("tbody tr", "dev"), 10);
    browser.choose("Namespace", "");
    browser.fill("Name contains", "SHOP");
    browser.click("Search");
    browser.click("shop.yml");
    browser.wait_for("main", "Sign in to see the content");
    browser.click("Sign in");
    browser.fill("Password", TOKEN);
    browser.click("Sign in");
    browser.wait_for("pre", "</textarea><i>服务</i> &amp;");
    assert_eq!(browser.take_errors(), [""; 0]);

    edit_without_and_with_a_conflict(&mut browser, &node);
    edit_a_description_with_a_conflict(&mut browser, &node);

    browser.open(&list);
    browser.click("New entry…");
    browser.fill("Name (dataId)", "shop.yml");
    browser.fill("Content", "{\n}");
    browser.click("Review changes");
    browser.wait_for("[role=alert]", "already exists");
    browser.fill("Name (dataId)", "new.json");
    browser.click("Review changes");
    browser.click("Publish");
    browser.wait_for("dd", "json");
    assert_eq!(stored(&node, "new.json")["content"], "{\n}");
    browser.click("Delete…");
    browser.click("Delete entry");
    browser.wait_for("[role=status]", "Done.");
    assert_eq!(stored(&node, "new.json")["success"], false);
    // The browser also logs the 409 responses as errors.
    assert!(browser.take_errors().iter().all(|it| it.contains("409")));
}

/// Starts on the page of `shop.yml`.
fn edit_without_and_with_a_conflict(browser: &mut Browser, node: &Rollcall) {
    let before = stored(node, "shop.yml");
    browser.click("Edit…");
    browser.click("Review changes");
    browser.click("Publish");
    browser.wait_for("[role=status]", "Done.");
    assert_eq!(stored(node, "shop.yml"), before);

    browser.click("Edit…");
    browser.fill("Content", "\nmine: <b>\n");
    browser.click("Review changes");
    browser.wait_for(".diff ins", "mine: <b>");
    set_shop(node, "theirs: 1\r\n");
    browser.click("Publish");
    browser.wait_for("[role=alert]", "someone else has changed");
    browser.wait_for("pre", "theirs: 1");
    assert_eq!(stored(node, "shop.yml")["content"], "theirs: 1\r\n");
    browser.screenshot("config-conflict");
    browser.click("Publish anyway");
    browser.wait_for("[role=status]", "Done.");
    assert_eq!(stored(node, "shop.yml")["content"], "\r\nmine: <b>\r\n");
}

/// Starts on the page of `shop.yml`.
fn edit_a_description_with_a_conflict(browser: &mut Browser, node: &Rollcall) {
    browser.click("Edit…");
    browser.fill("Description", "mine");
    browser.click("Review changes");
    browser.wait_for(".reviewed ins", "mine");
    let theirs = json!({"content": stored(node, "shop.yml")["content"], "description": "theirs"});
    call(node, "POST", "config/set?dataId=shop.yml", &theirs);
    browser.click("Publish");
    browser.wait_for("[role=alert]", "Since you began, someone else has changed the description");
    assert_eq!(stored(node, "shop.yml")["description"], "theirs");
    browser.screenshot("config-description-conflict");
    browser.click("Publish anyway");
    browser.wait_for("[role=status]", "Done.");
    assert_eq!(stored(node, "shop.yml")["description"], "mine");
}

#[test]
fn a_browser_keeps_a_bad_edit_through_failures_publishes_it_and_rolls_it_back() {
    const GOOD: &str = "server:\n  port: 80\n  name: shop\n";
    const BAD: &str = "server:\n  port: 81\n name: shop\n";
    let mut browser = Browser::start();
    let node = Rollcall::with(Options::cores(1).with_nacos().set("admin.token", TOKEN));
    set_shop(&node, GOOD);
    let open_editor = |browser: &mut Browser| {
        browser
            .open(&format!("http://{}/console/config/edit?dataId=shop.yml", node.addresses.meta));
        browser.click("Sign in");
        browser.fill("Password", TOKEN);
        browser.click("Sign in");
    };
    open_editor(&mut browser);
    browser.fill("Content", "a: 1");
    browser.click("Review changes");
    browser.wait_for("button", "Publish");
    browser.fill("Content", BAD);
    assert_eq!(browser.count("button", "Publish"), 0);
    browser.set_offline(true);
    browser.click("Review changes");
    browser.wait_for("#failure", "did not respond");
    browser.set_offline(false);
    browser.click("Review changes");
    browser.wait_for("[role=alert]", "not valid YAML: line 3");
    browser.screenshot("config-review");
    browser.clear_cookies();
    browser.wait_for("h1", "Sign in");
    assert!(browser.take_errors().iter().all(|it| it.contains("Failed to load")));

    open_editor(&mut browser);
    browser.wait_for("#restored", "unsaved text is restored");
    browser.click("Review changes");
    browser.wait_for(".diff del", "port: 80");
    assert_eq!(stored(&node, "shop.yml")["content"], GOOD);
    browser.click("Publish anyway");
    browser.wait_for("#versions tr:has-text('console')", "admin token");
    assert_eq!(stored(&node, "shop.yml")["content"], BAD);
    browser.screenshot("config-entry");

    browser.click("Undo…");
    browser.wait_for(".diff ins", "port: 80");
    browser.screenshot("config-rollback");
    browser.click("Roll back");
    browser.wait_for("[role=status]", "Done.");
    assert_eq!(stored(&node, "shop.yml")["content"], GOOD);
    restore_a_deleted_entry_and_see_its_listener(&mut browser, &node);
    assert_eq!(stored(&node, "shop.yml")["content"], GOOD);
    assert_eq!(browser.take_errors(), [""; 0]);
}

/// Starts on the page of `shop.yml`.
fn restore_a_deleted_entry_and_see_its_listener(browser: &mut Browser, node: &Rollcall) {
    browser.click("Delete…");
    browser.click("Delete entry");
    browser.click("Deleted entries");
    browser.wait_for("#versions", "shop.yml");
    browser.screenshot("config-deleted");
    browser.click("Show version");
    browser.wait_for(".diff del", "port: 80");
    browser.screenshot("config-version");
    browser.click("state before it");
    browser.wait_for("h1", "Roll back to");
    browser.click("Roll back");
    let mut client = NacosGrpcClient::connect(node.nacos_grpc());
    config_store::listen(&mut client, &["shop.yml"]);
    browser.click("Listeners");
    browser.wait_for("#listeners", "gRPC");
    browser.screenshot("config-listeners");
}

#[test]
fn a_browser_starts_compares_widens_promotes_and_stops_gray_releases() {
    let mut browser = Browser::start();
    let node = Rollcall::with(Options::cores(1).with_nacos().set("admin.token", TOKEN));
    set_shop(&node, "port: 80\n");
    let mut clients = [("10.0.0.1", ""), ("10.0.0.2", "canary"), ("10.0.0.3", "")]
        .map(|(address, tag)| config_store::gray_listener(&node, "shop.yml", address, tag));
    let mut assert_ports = |ports: [u16; 3]| {
        let name = config_store::name("shop.yml");
        let read =
            clients.each_mut().map(|it| it.call("ConfigQueryRequest", &name)["content"].take());
        assert_eq!(read, ports.map(|port| format!("port: {port}\n")));
    };
    browser.open(&format!("http://{}/console/config?dataId=shop.yml", node.addresses.meta));
    browser.click("Sign in");
    browser.fill("Password", TOKEN);
    browser.click("Sign in");

    start_gray_release(&mut browser, "beta", ("Addresses", "10.0.0.9"), "port: 81");
    browser.wait_for("[role=alert]", "the beta matches nobody");
    browser.screenshot("gray-unmatched");
    assert_ports([80, 80, 80]);
    browser.fill("Further addresses", "10.0.0.1");
    browser.click("Widen");
    browser.wait_for("dd", "1 of 3");
    browser.wait_for("p.description", "10.0.0.9, 10.0.0.1");
    browser.screenshot("gray-widened");
    browser.click("shop.yml");
    start_gray_release(&mut browser, "tag_canary", ("Tag", "canary"), "port: 82");
    assert_ports([81, 82, 80]);

    browser.click("Listeners");
    for (address, version) in
        [("10.0.0.1", "beta"), ("10.0.0.2", "tag_canary"), ("10.0.0.3", "ordinary")]
    {
        browser.wait_for(&format!("#listeners tr:has-text('{address}')"), version);
    }
    browser.screenshot("gray-listeners");
    browser.click("shop.yml");
    browser.wait_for("h2", "Ordinary content");
    browser.screenshot("gray-entry");

    end_gray_release(&mut browser, "beta", "Promote");
    assert_ports([81, 82, 81]);
    end_gray_release(&mut browser, "tag_canary", "Stop");
    assert_ports([81, 81, 81]);
    assert_eq!(browser.count("h2", "Gray releases"), 0);
    assert_eq!(stored(&node, "shop.yml")["description"], "\ntwo\r\nlines");
    browser.screenshot("gray-history");
    assert_eq!(browser.take_errors(), [""; 0]);
}

/// Starts on the page of `shop.yml`, and ends on that of the gray version. `rule` is a field and its value.
fn start_gray_release(browser: &mut Browser, name: &str, rule: (&str, &str), line: &str) {
    let compare = |browser: &mut Browser| {
        browser.wait_for(".diff del", "port: 80");
        browser.wait_for(".diff ins", line);
    };
    browser.click("Gray release…");
    browser.wait_for("h1", "Start gray release");
    browser.fill(rule.0, rule.1);
    browser.fill("Content", &format!("{line}\n"));
    browser.click("Review changes");
    compare(browser);
    browser.screenshot(&format!("gray-start-{name}"));
    browser.click("Publish");
    browser.wait_for("h1", &format!("Gray release {name}"));
    compare(browser);
}

/// Starts and ends on the page of `shop.yml`.
fn end_gray_release(browser: &mut Browser, name: &str, action: &str) {
    browser.click(name);
    browser.click(&format!("{action}…"));
    browser.wait_for("h1", &format!("{action} {name}?"));
    browser.screenshot(&format!("gray-{}", action.to_lowercase()));
    browser.click(action);
    browser.wait_for("[role=status]", "Done.");
}

fn call(node: &Rollcall, method: &str, path: &str, body: &Value) -> Value {
    let headers = format!("Authorization: Bearer {TOKEN}\r\nContent-Type: application/json\r\n");
    let (path, body) = (format!("/api/{path}"), body.to_string());
    http::send(node.addresses.meta, method, &path, &headers, &body).json()
}

fn stored(node: &Rollcall, name: &str) -> Value {
    call(node, "GET", &format!("config?dataId={name}"), &json!({}))
}

fn set_shop(node: &Rollcall, content: &str) {
    let body = json!({"content": content, "description": "\ntwo\r\nlines"});
    let reply = call(node, "POST", "config/set?dataId=shop.yml", &body);
    assert_eq!(reply["success"], true, "{reply}");
}
