//! The audit log says who did what, with the same fields in every line.

use rollcall_tests::access::Key;
use rollcall_tests::config_store::V1;
use rollcall_tests::secrets::MARKER;
use rollcall_tests::{Options, Rollcall, eventually, http};
use serde_json::Value as Json;

use super::command;
use crate::security::members::Browser;

const ENTRY: &str = "public/DEFAULT_GROUP/db";

/// Each line as `EVENT USER PROTOCOL OBJECT OUTCOME`.
fn audited(node: &Rollcall) -> Vec<String> {
    let lines = node.log().into_iter().filter_map(|it| serde_json::from_str::<Json>(&it).ok());
    let summary = |line: Json| {
        assert!(line["address"].as_str().is_some_and(|it| it.starts_with("127.")), "{line}");
        let fields = ["event", "user", "protocol", "object", "outcome"];
        fields.map(|it| line[it].as_str().unwrap_or_else(|| panic!("no {it} in {line}"))).join(" ")
    };
    lines.filter(|it| it["target"] == "rollcall::admin::audit").map(summary).collect()
}

fn assert_logged(node: &Rollcall, line: &str) {
    eventually(line, || audited(node).iter().any(|it| it == line));
}

fn start() -> Rollcall {
    let node = Rollcall::with(Options::cores(2).with_nacos());
    command(&node, "config set db").arg(format!("password={MARKER}")).ok();
    node
}

#[test]
fn what_people_do_is_logged_without_content() {
    let (node, folder) = (start(), tempfile::tempdir().expect("a folder"));
    let root = Key::add(&node, "root", &["--may", "administer"]);
    let guest = Key::add(&node, "guest", &["--read-config", "other"]);
    let browser = Browser::sign_in(&node, &root);
    let run = |key, line| command(&node, line).key(Some(key));

    browser.post("/console/sign-in", "username=guest&password=wrong");
    browser.get("/console/config?dataId=db");
    browser.get("/console/config?dataId=db&reveal=true");
    run(&root, "config get db").ok();
    run(&root, "config export").arg(folder.path().join("all.zip")).ok();
    run(&root, "backup").ok();
    run(&root, "config set db").arg(format!("password={MARKER}2")).ok();
    assert!(run(&guest, "config get db").result().is_err());
    assert!(run(&guest, "config delete db").result().is_err());
    let headers = root.bearer() + "Content-Type: application/json\r\n";
    for path in ["/api/configs/import?dryRun=true", "/api/pushes/resume?dryRun=true"] {
        http::send(node.addresses.meta, "POST", path, &headers, r#"{"configs":[]}"#);
    }

    for line in [
        "sign_in root console console allowed",
        "sign_in guest console console refused",
        &format!("read root console {ENTRY} allowed"),
        &format!("reveal root console {ENTRY} allowed"),
        &format!("read root admin {ENTRY} allowed"),
        "export root admin public/*/* allowed",
        "backup root admin settings and config entries, plain allowed",
        &format!("change root admin {ENTRY} applied"),
        "change root admin /api/configs/import dry_run",
        // This route has no dry run.
        "change root admin /api/pushes/resume applied",
    ] {
        assert_logged(&node, line);
    }
    let refusals = audited(&node)
        .into_iter()
        .filter(|it| *it == format!("refusal guest admin {ENTRY} refused"));
    assert_eq!(refusals.count(), 2);
    let secrets = [MARKER, &root.secret, &guest.secret];
    assert!(!node.log().iter().any(|line| secrets.iter().any(|it| line.contains(it))));
}

#[test]
fn an_application_is_logged_once_for_each_entry_however_often_it_reads() {
    let node = start();
    let [orders, other] = [("orders", "db"), ("other", "else")]
        .map(|(name, entry)| Key::add(&node, name, &["--read-config", entry]));
    for _ in 0..20 {
        for (key, status) in [(&orders, 200), (&other, 403)] {
            let token = key.log_in(&node).expect("a valid key");
            let path = format!("{V1}?dataId=db&group=DEFAULT_GROUP&accessToken={token}");
            assert_eq!(http::get(node.nacos(), &path).status, status);
        }
    }
    http::request_with(node.addresses.session, "GET", "/v1/services/payroll", &other.bearer());

    assert_logged(&node, "refusal other v1 /v1/services/payroll refused");
    let lines = audited(&node);
    for line in [
        "sign_in orders nacos_http login allowed",
        &format!("read orders nacos_http {ENTRY} allowed"),
        &format!("refusal other nacos_http {ENTRY} refused"),
    ] {
        assert_eq!(lines.iter().filter(|it| *it == line).count(), 1, "{line} in {lines:#?}");
    }
}
