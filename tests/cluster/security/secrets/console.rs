//! People see a secret only on purpose.

use rollcall_tests::access::Key;
use rollcall_tests::config_store::encode;
use rollcall_tests::secrets::MARKER;
use rollcall_tests::{Cluster, Rollcall, eventually};
use serde_json::Value as Json;

use super::command;
use crate::security::members::Browser;

const MASK: &str = "‹••••••›";

fn administrator(node: &Rollcall) -> Browser<'_> {
    Browser::sign_in(node, &Key::add(node, "root", &["--may", "administer"]))
}

fn content(suffix: u8) -> String {
    format!("user=sa\ndb.password={MARKER}{suffix}\nurl=redis://u:{MARKER}@cache\n")
}

fn stored(node: &Rollcall, name: &str) -> Json {
    serde_json::from_str(&command(node, "config get --json").arg(name).ok()).expect("JSON")
}

/// The editor's form for a new content of an entry.
fn form(node: &Rollcall, name: &str, content: &str) -> String {
    let md5 = stored(node, name)["md5"].as_str().expect("an MD5").to_owned();
    format!(
        "namespace=public&group=DEFAULT_GROUP&dataId={name}&md5={md5}&content={}",
        encode(content)
    )
}

/// The target of the link that reveals the secrets of a page.
fn reveal_link(page: &str) -> String {
    let link = page
        .split("href=\"")
        .filter_map(|it| it.split('"').next())
        .find(|it| it.ends_with("reveal=true"));
    link.unwrap_or_else(|| panic!("no link in {page}")).replace("&amp;", "&")
}

#[test]
fn every_page_masks_secrets_until_one_click_reveals_them() {
    let node = Rollcall::start(1);
    let (browser, author) =
        (administrator(&node), Key::add(&node, "author", &["--propose-config", "*"]));
    for name in ["db.properties", "cipher-aes-db.properties"] {
        for (change, suffix) in [("set", 1), ("set", 2), ("gray start --tag canary", 3)] {
            command(&node, &format!("config {change} {name}")).arg(content(suffix)).ok();
        }
        command(&node, "config draft propose").args([name, &content(4)]).key(Some(&author)).ok();
        let entry = format!("namespace=public&group=DEFAULT_GROUP&dataId={name}");
        let history: Json =
            serde_json::from_str(&command(&node, "config history --json").arg(name).ok())
                .expect("JSON");
        let [first, second] = [2, 1].map(|it| history["versions"][it]["version"].clone());
        let pages = [
            (format!("config?{entry}"), false),
            (format!("config/version?{entry}&version={second}"), true),
            (format!("config/rollback?{entry}&version={first}"), true),
            (format!("config/gray?{entry}&gray=tag_canary"), true),
            (format!("config/gray/promote?{entry}&gray=tag_canary"), true),
            (format!("config/draft?{entry}&author=author"), true),
            (format!("configs?named={name}&containing=db.pass"), false),
            (format!("configs?named={name}&containing=marked"), false),
        ];
        for (path, is_diff) in pages {
            let page = browser.get(&format!("/console/{path}")).body;
            assert!(
                page.contains(MASK) && !page.contains("q7Zr") && !page.contains("4Xk2"),
                "{path}: {page}"
            );
            assert_eq!(
                page.contains(&format!("<ins>+db.password={MASK}(changed)")),
                is_diff,
                "{path}: {page}"
            );
            assert!(!page.contains("<ins>+url"), "{path}: {page}");
            let revealed = browser.get(&reveal_link(&page)).body;
            assert!(revealed.contains("4Xk2") && !revealed.contains(MASK), "{path}: {revealed}");
        }
    }
}

#[test]
fn a_review_and_a_preview_mask_secrets_and_a_mask_is_never_stored() {
    let node = Rollcall::start(1);
    let browser = administrator(&node);
    command(&node, "config set db.properties").arg(content(1)).ok();
    command(&node, "config set db.properties --group OTHER").arg(content(2)).ok();
    let edit = form(&node, "db.properties", &content(3));
    let copy = "entry=public%2FDEFAULT_GROUP%2Fdb.properties&namespace=public&group=OTHER&onConflict=overwrite";
    for (path, form) in
        [("/console/config/review", &*edit), ("/console/configs/copy/preview", copy)]
    {
        let review = |path: &str| {
            let page = browser.post(path, form).body;
            page.split_once("id=\"review\"")
                .unwrap_or_else(|| panic!("no review in {page}"))
                .1
                .to_owned()
        };
        let masked = review(path);
        assert!(masked.contains(MASK) && !masked.contains(MARKER), "{masked}");
        assert!(masked.contains(&format!("formaction=\"{path}?reveal=true")), "{masked}");
        assert!(review(&format!("{path}?reveal=true")).contains(MARKER));
    }

    let pasted = format!("user=other\ndb.password={MASK}\n");
    let refused = browser.post("/console/config/edit", &form(&node, "db.properties", &pasted));
    assert!(refused.status == 400 && refused.body.contains("mask of a secret"), "{refused:?}");
    assert!(command(&node, "config set db.properties").arg(&pasted).result().is_err());
    assert_eq!(command(&node, "config get db.properties").ok(), content(1));
}

#[test]
fn an_entry_of_the_aes_plugin_is_edited_as_plain_text_and_stays_encrypted() {
    let (node, name) = (Rollcall::start(1), "cipher-aes-db.properties");
    let (browser, folder) = (administrator(&node), tempfile::tempdir().expect("a folder"));
    command(&node, "config set").args([name, &content(1)]).ok();
    let data_key = stored(&node, name)["encryptedDataKey"].clone();
    let assert_has = |suffix| {
        let entry = stored(&node, name);
        let is_hexadecimal =
            entry["content"].as_str().is_some_and(|it| it.bytes().all(|it| it.is_ascii_hexdigit()));
        assert!(
            is_hexadecimal && data_key.is_string() && entry["encryptedDataKey"] == data_key,
            "{entry}"
        );
        assert_eq!(command(&node, "config get").arg(name).ok(), content(suffix));
    };
    assert_has(1);
    assert!(command(&node, "config set").args([name, &content(1)]).ok().contains("is unchanged"));

    assert!(browser.get(&format!("/console/config/edit?dataId={name}")).body.contains(&content(1)));
    assert_eq!(browser.post("/console/config/edit", &form(&node, name, &content(2))).status, 303);
    assert_has(2);
    assert!(
        command(&node, "config diff").arg(name).ok().contains(&format!("+db.password={MARKER}2"))
    );

    std::fs::write(folder.path().join(name), content(3)).expect("a writable folder");
    command(&node, "config import --group DEFAULT_GROUP --on-conflict overwrite")
        .arg(folder.path())
        .ok();
    assert_has(3);

    let author = Key::add(&node, "author", &["--propose-config", "*"]);
    command(&node, "config draft propose").args([name, &content(4)]).key(Some(&author)).ok();
    let shown = command(&node, "config draft show --author author").arg(name).ok();
    assert!(shown.contains(&format!("-db.password={MARKER}3\n+db.password={MARKER}4")), "{shown}");
}

#[test]
fn an_administrator_purges_the_versions_on_all_nodes_also_on_one_that_is_down() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    let writer = Key::add(&nodes[0], "writer", &["--read-config", "*", "--write-config", "*"]);
    for (name, content) in [("db", MARKER), ("other", "kept"), ("db", "fixed")] {
        command(&nodes[0], "config set").args([name, content]).ok();
    }
    let diff = |node: &Rollcall, name| command(node, "config diff").arg(name).result();
    eventually("the node has the version", || {
        diff(&nodes[2], "db").is_ok_and(|it| it.contains(MARKER))
    });
    assert!(nodes[2].stop().success());
    assert!(command(&nodes[0], "config purge db").key(Some(&writer)).result().is_err());
    assert!(command(&nodes[0], "config purge misspelled").result().is_err());

    command(&nodes[0], "config purge db").ok();
    nodes[2].restart();

    for node in &nodes {
        eventually("the versions are purged", || {
            diff(node, "db").is_err_and(|it| it.contains("purged"))
        });
        assert!(command(node, "config rollback db --to 1").result().is_err());
        assert_eq!(command(node, "config history db").ok().matches("purged").count(), 2);
        assert!(diff(node, "other").expect("another entry").contains("+kept"));
    }
    command(&nodes[1], "config set db later").ok();
    assert!(diff(&nodes[1], "db").expect("a later version").contains("-fixed"));
    let browser = administrator(&nodes[1]);
    let form = browser.get("/console/config/purge?dataId=db").body;
    assert!(form.contains("dataId=db&amp;version=4"), "{form}");
    assert_eq!(browser.post("/console/config/purge?dataId=db&version=4", "").status, 303);
    assert_eq!(browser.get("/console/config?dataId=db").body.matches("Purged").count(), 3);
}
