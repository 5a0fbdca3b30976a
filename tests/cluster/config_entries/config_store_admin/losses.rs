//! No write, file or empty node takes away what it does not name.

use std::fs;

use rollcall_tests::config_store::{GROUP, LISTENER, V1};
use rollcall_tests::grpc::NacosGrpcClient;
use tempfile::TempDir;

use super::console::start;
use super::permissions::{TOKEN, add_key};
use super::*;

const ANNOTATED: &str = "--type json --app shop --description prices --tags core";
const OTHER_FILES: [&str; 9] = [
    ".env",
    ".gitkeep",
    "README.md",
    "a.yaml.bak",
    "a.yaml.orig",
    "a.yaml.old",
    "a.yaml~",
    "#a.yaml#",
    "a.yaml:Zone.Identifier",
];

fn folder(files: &[(&str, &[u8])]) -> TempDir {
    let directory = tempfile::tempdir().expect("a temporary directory");
    for (name, content) in files {
        let path = directory.path().join("config").join(name);
        fs::create_dir_all(path.parent().expect("a folder")).expect("a new folder");
        fs::write(path, content).expect("a writable file");
    }
    directory
}

fn import_of(folder: &TempDir, options: &str) -> String {
    format!("config import {}/config {options}", folder.path().display()).trim_end().to_owned()
}

#[test]
fn every_write_keeps_the_attributes_that_it_omits_and_the_data_key_of_its_ciphertext() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let operator = Operator::of(&node);
    let name = format!("dataId=cipher-a&group={GROUP}&groupName={GROUP}");
    let post = |path: &str, content: &str| {
        let form = format!("{name}&content={content}&encryptedDataKey=");
        assert_eq!(http::post_form(node.nacos(), path, &form).status, 200);
    };
    let path = format!("{GROUP}/cipher-a");
    let zip = |content: &str| zipped(&[(&path, content.as_bytes())]);
    let import = |options: &str, content: &str| {
        operator.succeeds(&import_of(&folder(&[(&path, content.as_bytes())]), options), b"");
    };
    let overwrite = "config import INPUT --on-conflict overwrite";
    let writes: [&dyn Fn(&str); 10] = [
        &|it| post(V1, it),
        &|it| post("/nacos/v2/cs/config", it),
        &|it| post("/nacos/v3/admin/cs/config", it),
        &|it| {
            let mut request = config_store::name("cipher-a");
            request["content"] = it.into();
            request["additionMap"] =
                json!({"type": "", "appName": "", "config_tags": "", "encryptedDataKey": ""});
            NacosGrpcClient::connect(node.nacos_grpc()).call("ConfigPublishRequest", &request);
        },
        &|it| drop(config_store::import(node.nacos(), "policy=OVERWRITE", "", &zip(it))),
        &|it| drop(operator.succeeds("config set cipher-a", it.as_bytes())),
        &|it| drop(operator.succeeds(overwrite, &zip(it))),
        &|it| {
            let columns = "config_info (data_id, group_id, content)";
            let dump = format!("INSERT INTO {columns} VALUES ('cipher-a', '{GROUP}', '{it}');");
            operator.succeeds(overwrite, dump.as_bytes());
        },
        &|it| import("--on-conflict overwrite", it),
        &|it| import(if it == "1" { "--prune" } else { "--prune --on-conflict overwrite" }, it),
    ];
    let stored = || operator.json("config get cipher-a --json");

    for (number, write) in writes.into_iter().enumerate() {
        operator
            .succeeds(&format!("config set cipher-a 1 {ANNOTATED} --encrypted-data-key k"), b"");
        let before = stored();
        write("1");
        assert_eq!(stored(), before, "{number}");

        write("2");
        let entry = stored();
        let fields = ["content", "type", "app", "description", "tags"].map(|it| &entry[it]);
        assert_eq!(fields, ["2", "json", "shop", "prices", "core"], "{number}");
        assert!(entry["encryptedDataKey"].is_null(), "{number}");
    }
    assert!(operator.succeeds("config import INPUT", &zip("2")).ends_with("1 unchanged\n"));

    operator.succeeds("config gray start cipher-a 3 --tag t --encrypted-data-key l", b"");
    post(V1, "3");
    assert_eq!(stored()["encryptedDataKey"], "l");
}

#[test]
fn an_edit_of_the_attributes_is_no_conflict_for_a_folder_but_one_of_the_content_is() {
    let node = Rollcall::start(1);
    let operator = Operator::of(&node);
    let folders = [b"1", b"2", b"3"].map(|it| folder(&[("a", it)]));
    let [first, second, third] = folders.each_ref().map(|it| import_of(it, "--group G --prune"));
    operator.succeeds(&first, b"");
    operator.succeeds(&format!("config set a 1 --group G {ANNOTATED}"), b"");

    operator.succeeds(&second, b"");

    let entry = operator.json("config get a --group G --json");
    assert_eq!([&entry["content"], &entry["description"]], ["2", "prices"]);
    operator.succeeds("config set a edited --group G", b"");
    assert_eq!(operator.run(&third, b"").status.code(), Some(1));
    assert_eq!(operator.succeeds("config get a --group G", b""), "edited");
}

#[test]
fn every_layout_skips_the_same_files_and_warns_of_a_byte_order_mark() {
    let node = start();
    let operator = Operator::of(&node).with(TOKEN);
    let names = Vec::from_iter(OTHER_FILES.into_iter().chain(["a.yaml"]));
    let marked = "\u{feff}a: 1".as_bytes();
    let paths = names.iter().map(|it| format!("{GROUP}/{it}"));
    let paths = Vec::from_iter(paths.chain([".git/refs/heads/main".to_owned()]));
    let files = Vec::from_iter(paths.iter().map(|it| (it.as_str(), marked)));
    let (directory, zip) = (folder(&files), zipped(&files));
    let assert_reported = |text: &str| {
        for name in OTHER_FILES {
            assert!(text.contains(&format!("{name}: ignored")), "{name}: {text}");
        }
        assert!(text.contains("byte order mark"), "{text}");
    };
    let group = format!("--group {GROUP}");
    let lines = ["", "--prune", &group].map(|it| import_of(&directory, it));
    let zips = ["config import INPUT".to_owned(), format!("config import INPUT {group}")];

    for (number, line) in lines.into_iter().chain(zips).enumerate() {
        let output = operator.run(&format!("{line} --namespace n{number}"), &zip);

        assert!(output.status.success(), "{output:?}");
        assert_reported(&String::from_utf8_lossy(&output.stderr));
        assert_eq!(operator.names(&format!("--namespace n{number} {group}")), [paths[9].as_str()]);
    }
    let selected = Vec::from_iter(names.iter().map(|it| (*it, marked)));
    for (fields, files) in [("", &[("config.zip", &*zip)][..]), ("group=G", &selected)] {
        assert_reported(&operator.previews("/console/configs/import", fields, files).body);
    }
    operator.warns("config set a", marked, "byte order mark");
}

#[test]
fn a_backup_or_an_export_that_lacks_something_keeps_the_previous_file() {
    let (node, empty) = (start(), Rollcall::start(1));
    let admin = Operator::of(&node).with(TOKEN);
    admin.succeeds("config set a 1", b"");
    admin.succeeds("config set b 2", b"");
    let some = add_key(admin, "some", "--may read --read-config a");
    let all = add_key(admin, "all", "--may read --read-config *");
    admin.succeeds(
        "access add-key user --subscribe x --password-file INPUT",
        b"a long password 123",
    );
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("saved");

    for (command, author, why) in [
        ("backup", admin.with(&some), "lacks the config entries"),
        ("backup", admin.with(&all), "lacks the passwords"),
        ("backup", Operator::of(&empty), "the node has no config entries"),
        ("config export", admin.with(&some), "may not read them: 1"),
    ] {
        let line = format!("{command} {}", file.display());
        admin.succeeds(&line, b"");
        let whole = fs::read(&file).expect("a file");

        author.fails(&line, b"", 1, &[why, "--allow-partial"]);

        assert!(fs::read(&file).expect("a file") == whole, "{why}");
        author.warns(&format!("{line} --allow-partial"), b"", why);
        assert!(fs::read(&file).expect("a file") != whole, "{why}");
    }
}

#[test]
fn a_listener_learns_of_a_deletion_but_not_of_the_absence_of_an_entry_that_never_existed() {
    let mut node = Rollcall::with(Options::cores(1).with_nacos());
    let is_changed = |node: &Rollcall, data_id: &str| {
        let mut context = config_store::name(data_id);
        context["md5"] = "0123".into();
        let request = json!({"listen": true, "configListenContexts": [context]});
        let mut client = NacosGrpcClient::connect(node.nacos_grpc());
        let listened = client.call("ConfigBatchListenRequest", &request);
        let headers = "Long-Pulling-Timeout: 30000\r\nLong-Pulling-Timeout-No-Hangup: true\r\n";
        let form = format!("Listening-Configs={data_id}%02{GROUP}%020123%01");
        let polled = http::send(node.nacos(), "POST", LISTENER, headers, &form);
        assert_eq!((&listened["resultCode"], polled.status), (&json!(200), 200));
        [listened["changedConfigs"] != json!([]), !polled.body.is_empty()]
    };
    assert_eq!(is_changed(&node, "lost"), [false; 2]);
    config_store::publish(&node, "deleted", "1");
    Operator::of(&node).succeeds("config delete deleted", b"");

    for _ in 0..2 {
        assert_eq!(is_changed(&node, "lost"), [false; 2]);
        assert_eq!(is_changed(&node, "deleted"), [true; 2]);
        node.kill_now();
        node.restart();
    }

    config_store::publish(&node, "lost", "1");
    assert_eq!(is_changed(&node, "lost"), [true; 2]);
}
