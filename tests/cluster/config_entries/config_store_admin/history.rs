//! `rollcall config history`, `diff`, `rollback` and `export`, and the listeners of an entry.

use std::os::unix::fs::PermissionsExt;

use rollcall_tests::config_store::{self, GROUP, LongPoll, poll_form};
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{Cluster, Options, Rollcall, eventually, http};

use super::permissions::{TOKEN, add_key};
use super::{AWKWARD, Operator};

/// One field of each version that `rollcall config history` lists with these arguments.
pub(super) fn column(operator: Operator<'_>, arguments: &str, field: &str) -> String {
    let list = operator.json(format!("config history --json {arguments}").trim_end());
    let versions = list["versions"].as_array().expect("a list").iter();
    let cells: Vec<_> = versions.map(|it| it[field].to_string().replace('"', "")).collect();
    cells.join(",")
}

#[test]
fn a_change_is_traced_and_undone_and_a_rollback_never_deletes() {
    let node = Rollcall::start(1);
    let operator = Operator::of(&node);
    let run = |line: &str| operator.succeeds(&format!("config {line}"), b"");
    operator.succeeds("config set a --tags x", b"a\nb\n");
    operator.fails("config rollback a", b"", 1, &["never deletes"]);
    let mistake = operator.run("config set a INPUT --app shop", b"");
    assert!(String::from_utf8_lossy(&mistake.stderr).contains("use --file"));

    let diff = run("diff a");
    assert!(diff.starts_with("app: \"\" -> \"shop\"\n--- "), "{diff}");
    assert!(diff.contains("@@ -1,2 +1,1 @@\n-a\n-b\n+INPUT\n"), "{diff}");
    assert!(run("rollback a --dry-run").contains("+a\n+b\n"));
    let outdated = format!("config rollback a --if-md5 {:032}", 0);
    operator.fails(&outdated, b"", 1, &["changed meanwhile"]);
    assert!(run("rollback a").contains("before version 2"));
    assert_eq!((run("diff a 1"), run("diff a 2 --change")), (String::new(), diff));
    assert!(operator.succeeds("config diff a --file -", b"a\n").ends_with(" a\n-b\n"));

    for (query, body) in [("&ifMd5=0", ""), ("&ifMd5=", ""), ("", r#"{"ifMd5":"0"}"#)] {
        let path = format!("/api/config/delete?dataId=a{query}");
        assert_eq!(http::post(node.addresses.meta, &path, body).status, 409);
    }
    run("delete a");
    // Version 1 is the creation, and version 4 the deletion.
    for (version, content) in [
        ("", "a\nb\n"),
        (" 2", "INPUT"),
        (" 4", "a\nb\n"),
        (" 7 --before", "INPUT"),
        (" 1", "a\nb\n"),
    ] {
        run(&format!("rollback a{version}"));
        assert_eq!(run("get a"), content, "{version}");
    }
    assert_eq!(operator.json("config get a --json")["tags"], "x");
    assert!(column(operator, "a", "action").ends_with("create,delete,update,update,create"));
    assert_eq!(column(operator, "--deleted", "version"), "4");
    assert_eq!(column(operator, "--limit 2", "version"), "9,8");
    assert!(run("history a").contains("127.0.0.1"));
    operator.fails("config rollback a 99", b"", 1, &["no version 99"]);
}

#[test]
fn history_names_each_author_and_needs_the_right_to_read() {
    let node = Rollcall::with(Options::cores(1).set("admin.token", TOKEN));
    let admin = Operator::of(&node).with(TOKEN);
    let key = add_key(admin, "shop", "--read-config shop --write-config *");
    let shop = admin.with(&key);
    shop.succeeds("config set shop 1", b"");
    let records: Vec<_> =
        (0..600).map(|it| format!(r#"{{"dataId":"e{it}","content":"1"}}"#)).collect();
    let backup = format!(r#"{{"configs":[{}]}}"#, records.join(","));
    let headers = format!("Authorization: Bearer {TOKEN}\r\n");
    http::send(node.addresses.meta, "POST", "/api/operators", &headers, &backup);

    assert_eq!(column(shop, "--limit 1", "key"), "shop");
    assert_eq!(column(admin, "--limit 1000", "key"), "admin token,".repeat(600) + "shop");
    for line in ["config history e0", "config diff e0", "config rollback e0 2"] {
        shop.fails(line, b"", 1, &["permission denied"]);
    }
    for line in ["config diff shop 2", "config rollback shop 2"] {
        shop.fails(line, b"", 1, &["no version 2"]);
    }
    assert!(shop.succeeds("config export a.zip", b"").starts_with("Exported 1 entry"));
}

#[test]
fn an_export_is_private_and_imports_unchanged() {
    let node = Rollcall::start(1);
    let operator = Operator::of(&node);
    let line = "config set cipher-配置 --group G --type json --app shop --description 说明 --tags a,b --encrypted-data-key k";
    operator.succeeds(line, AWKWARD.as_bytes());
    operator.succeeds("config set a.yml 1", b"");
    operator.succeeds("config set b 1 --namespace dev", b"");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("export.zip");
    std::fs::write(&file, "earlier").expect("a writable file");
    let export = format!("config export {}", file.display());

    let warnings = String::from_utf8(operator.run(&export, b"").stderr).expect("text");
    operator.fails(&format!("{export} --namespace absent"), b"", 1, &["no entry to export"]);

    assert!(warnings.contains("--namespace: 1") && warnings.contains("data keys"), "{warnings}");
    assert_eq!(file.metadata().expect("a file").permissions().mode() & 0o777, 0o600);
    let report = operator.succeeds("config import INPUT", &std::fs::read(file).expect("a file"));
    assert!(report.ends_with(": 2 unchanged\n"), "{report}");
    let data_key =
        || operator.json("config get cipher-配置 --group G --json")["encryptedDataKey"].take();
    assert_eq!(data_key(), "k");
    operator.succeeds("config set cipher-配置 plain --group G", b"");
    assert!(data_key().is_null());
}

#[test]
fn any_node_rolls_back_and_lists_the_listeners_of_all() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all_with_nacos();
    let listeners = |name: &str| {
        let path = format!("/api/config/listeners?dataId={name}&group={GROUP}");
        http::get(nodes[0].addresses.meta, &path).json()
    };
    let mut client = NacosGrpcClient::connect(nodes[1].nacos_grpc());
    config_store::listen(&mut client, &["a"]);
    let _poll = LongPoll::begin(nodes[2].nacos(), &poll_form(&["a"]));
    eventually("both listen", || listeners("a")["count"] == 2);
    let rows = listeners("a")["listeners"].take();
    assert_ne!(rows[0]["node"], rows[1]["node"]);
    assert_eq!(rows[0]["state"], "notified");
    assert_eq!(listeners("b")["count"], 0);

    config_store::publish(&nodes[0], "a", "good");
    config_store::publish(&nodes[1], "a", "bad");
    Operator::of(&nodes[2]).succeeds(&format!("config rollback a --group {GROUP}"), b"");

    assert_eq!(config_store::get(&nodes[2], "a").body, "good");
    assert_eq!(column(Operator::of(&nodes[0]), "", "version"), "3,2,1");
    eventually("the silent client is behind", || {
        listeners("a")["listeners"][0]["state"] == "pending"
    });

    Operator::of(&nodes[2]).succeeds("config gray start a beta --ips 127.0.0.1", b"");
    eventually("the client of another node is counted for the beta", || {
        Operator::of(&nodes[0]).json("config gray status a --json")["versions"][0]["listeners"] == 1
    });
    assert_eq!(config_store::get(&nodes[1], "a").body, "beta");
}
