//! Imports, copies, exports and namespaces in a real browser. Each step starts and ends on the list of entries.

use std::path::{Path, PathBuf};

use rollcall_tests::browser::Browser;
use rollcall_tests::{Options, Rollcall};

use super::{TOKEN, set_shop, stored};

const DUMP: &str = r"
INSERT INTO config_info (data_id, group_id, tenant_id, content, type) VALUES
  ('gateway.yml', 'SHOP', 'dev', 'name: 网关\r\n', 'yaml'), ('orders.yml', 'SHOP', 'dev', 'port: 82', 'yaml');
INSERT INTO tenant_info (kp, tenant_id, tenant_name, tenant_desc) VALUES ('1', 'dev', '<i>Development</i>', '开发环境');
";

#[test]
fn a_browser_imports_copies_and_exports_entries_and_creates_a_namespace() {
    let mut browser = Browser::start();
    let node = Rollcall::with(Options::cores(1).set("admin.token", TOKEN));
    let directory = tempfile::tempdir().expect("a temporary directory");
    set_shop(&node, "port: 80\n");
    browser.open(&format!("http://{}/console/configs", node.addresses.meta));
    browser.click("Sign in");
    browser.fill("Password", TOKEN);
    browser.click("Sign in");

    import_files_with_a_conflict(&mut browser, &node, directory.path());
    // The browser also logs the refusals as errors.
    assert!(browser.take_errors().iter().all(|it| it.contains("Failed to load")));
    import_a_dump(&mut browser, directory.path());
    create_a_namespace(&mut browser);
    copy_entries(&mut browser);
    export_and_import_again(&mut browser, directory.path());

    assert_eq!(stored(&node, "gateway.yml&group=SHOP&namespace=test")["content"], "name: 网关\r\n");
    search_and_delete(&mut browser);
    assert_eq!(browser.take_errors(), [""; 0]);
}

fn file(directory: &Path, name: &str, content: &str) -> PathBuf {
    let path = directory.join(name);
    std::fs::write(&path, content).expect("a writable file");
    path
}

fn import_files_with_a_conflict(browser: &mut Browser, node: &Rollcall, directory: &Path) {
    browser.click("Import…");
    browser.attach("Files", &[file(directory, "large.sql", &" ".repeat(14 << 20))]);
    browser.wait_for("label:has(:invalid)", "Files");
    let files = [("shop.yml", "port: 81\n"), ("支付.json", "{}"), ("bad name.yml", "a: 1")];
    browser.attach("Files", &files.map(|(name, content)| file(directory, name, content)));
    browser.click("Preview");
    browser.wait_for("#review [role=alert]", "group");
    browser.screenshot("import-form");
    browser.fill("Group", "DEFAULT_GROUP");
    browser.click("Preview");
    browser.wait_for(".warnings", "bad name.yml");
    browser.wait_for(".diff del", "port: 80");
    assert_eq!(browser.count("button", "Import"), 0);
    browser.screenshot("import-conflict");

    browser.check("Skip invalid entries");
    assert_eq!(browser.count("h2", "Preview"), 0);
    browser.choose("If an entry exists", "overwrite");
    browser.click("Preview");
    browser.wait_for("button", "Import 2 entries");
    browser.set_offline(true);
    browser.click("Import 2 entries");
    browser.wait_for("#failure", "did not respond");
    browser.set_offline(false);
    set_shop(node, "theirs: 1\n");
    browser.click("Import 2 entries");
    browser.wait_for("[role=alert]", "changed since the preview");
    browser.wait_for(".diff del", "theirs: 1");
    browser.click("Import 2 entries");
    browser.wait_for("[role=status]", "1 created, 1 overwritten");
    browser.wait_for("tbody", "支付.json");
    assert_eq!(stored(node, "shop.yml")["content"], "port: 81\n");
}

fn import_a_dump(browser: &mut Browser, directory: &Path) {
    browser.click("Import…");
    browser.attach("Files", &[file(directory, "nacos.sql", DUMP)]);
    browser.click("Preview");
    browser.wait_for(".remarks", "<i>Development</i>");
    browser.wait_for(".remarks", "2 entries in group SHOP of namespace dev");
    browser.screenshot("import-dump");
    browser.click("Import 2 entries");
    browser.wait_for("[role=status]", "2 created");
}

fn create_a_namespace(browser: &mut Browser) {
    browser.click("Namespaces");
    browser.fill("Display name", "Production");
    browser.fill("Namespace id", "prod");
    browser.click("Create namespace");
    browser.wait_for("tbody", "Production");
    browser.screenshot("namespaces");
    browser.click("<i>Development</i>");
}

fn copy_entries(browser: &mut Browser) {
    browser.wait_for("button:disabled", "Copy selected…");
    browser.check("Select gateway.yml");
    browser.screenshot("copy-selection");
    browser.check("Select all");
    browser.click("Copy selected…");
    browser.fill("Or a new id", "Production");
    browser.click("Preview");
    browser.wait_for("[role=alert]", "It is the display name of the namespace prod");
    browser.fill("Or a new id", "");
    browser.choose("Namespace", "prod");
    browser.click("Preview");
    browser.wait_for("td", "Production");
    browser.screenshot("copy-preview");
    browser.click("Copy 2 entries");
    browser.wait_for("[role=status]", "2 created");
}

fn export_and_import_again(browser: &mut Browser, directory: &Path) {
    browser.click("Export…");
    browser.wait_for(".subject", "2 entries in namespace Production");
    browser.screenshot("export");
    browser.download("Download", directory);
    browser.click("Configuration");
    browser.click("Import…");
    browser.attach("Files", &[directory.join("config-prod.zip")]);
    browser.fill("Or a new id", "test");
    browser.click("Preview");
    browser.click("Import 2 entries");
    browser.wait_for("[role=status]", "2 created");
}

fn search_and_delete(browser: &mut Browser) {
    browser.fill("Content contains", "PORT");
    browser.click("Search");
    browser.wait_for("mark", "port");
    browser.wait_for("button:disabled", "Delete selected…");
    browser.check("Select all");
    browser.screenshot("content-search");
    browser.click("Delete selected…");
    browser.wait_for("td", "to delete");
    browser.screenshot("delete-preview");
    browser.click("Delete 1 entry");
    browser.wait_for("[role=status]", "1 deleted");
}
