//! Runs the commands of the English and the Chinese migration guide as written, except for the addresses.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use rollcall_tests::access::run_access_ok;
use rollcall_tests::{Rollcall, http, program};
use tempfile::TempDir;

use super::stand_in::{PASSWORD, SIGNING_KEY, StandIn};
use super::{Follower, LONG_LIVED, config, wait_for_counts};

const ENGLISH: &str = include_str!("../../../../docs/operations/migrating-from-nacos.md");
const CHINESE: &str = include_str!("../../../../docs/README.zh-CN.md");

/// A shell in the reader's directory. The variable stands for the guide's `export`.
fn shell(script: &str, directory: &Path, node: &Rollcall) -> Command {
    let path = std::env::var("PATH").unwrap_or_default();
    let mut command = Command::new("bash");
    command
        .args(["-e", "-o", "pipefail", "-c", script])
        .env_clear()
        .env("PATH", format!("{}:{path}", directory.display()))
        .env("ROLLCALL_HTTP", node.addresses.session.to_string())
        .current_dir(directory);
    command
}

/// Runs every `sh` block. Returns the node that has taken over, and the reader's directory.
fn follow(guide: &str) -> (Rollcall, TempDir) {
    let (nacos, node) = (StandIn::start(), crate::nacos::node(1));
    for change in [
        "cs/configs?tenant=prod&group=DEFAULT_GROUP&dataId=app&content=copied",
        &format!("ns/instance?serviceName=shop&ip=127.1.0.1&port=80&{LONG_LIVED}"),
    ] {
        nacos.change("POST", change);
    }
    let directory = TempDir::new().expect("a temporary directory");
    let here = directory.path();
    symlink(program::binary(), here.join("rollcall")).expect("a symlink");
    for (name, secret) in [("nacos.txt", PASSWORD), ("signing-key.txt", SIGNING_KEY)] {
        fs::write(here.join(name), format!("{secret}\n")).expect("a file");
    }
    let session = node.addresses.session;
    let guide = guide
        .replace("10.9.0.1:8848", &nacos.own_address.address.to_string())
        .replace("10.0.0.1,10.0.0.2,10.0.0.3", &session.to_string());

    for script in guide.split("```").filter_map(|it| it.strip_prefix("sh\n")) {
        let has_example_address = script.contains("10.0.0.") || script.contains("10.9.0.");
        assert!(!has_example_address, "{script}");
        if script.contains("--follow") {
            let command = shell(&format!("exec {script}"), here, &node);
            let _follower = Follower::spawn(command, "you can switch the clients");
            wait_for_counts(&node, 1, 0);
        } else {
            let output = shell(script, here, &node).output().expect("bash starts");
            assert!(output.status.success(), "{script}: {output:?}");
        }
    }

    let entry = config(&node, "get app --namespace prod");
    assert_eq!(entry.as_deref(), Some("copied"));
    let tokens = http::get(session, "/api/access/nacos-tokens");
    assert_eq!(tokens.json()["accepted"], true, "{tokens:?}");
    let switches = http::get(nacos.node.nacos(), "/nacos/v1/ns/operator/switches");
    assert_eq!(switches.json()["pushEnabled"], false, "{switches:?}");
    (node, directory)
}

#[test]
fn the_english_guide_works_as_written() {
    follow(ENGLISH);
}

#[test]
fn the_chinese_guide_works_as_written() {
    // `tests/system/readme.rs` runs the commands above this heading.
    let (_, guide) = CHINESE.split_once("## 从 Nacos 迁移").expect("the heading");

    let (node, directory) = follow(guide);

    let export = fs::read(directory.path().join("prod.zip")).expect("the export");
    assert!(String::from_utf8_lossy(&export).contains("DEFAULT_GROUP/app"));
    let keys = run_access_ok(&node, &["list"]);
    assert!(
        keys.contains("shop") && !keys.contains("nacos-import"),
        "{keys}"
    );
}
