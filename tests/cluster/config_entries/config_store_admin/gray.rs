//! `rollcall config gray` and `listeners`, and gray versions in the history and in backups.

use rollcall_tests::{Options, Rollcall, config_store, eventually, http};

use super::Operator;
use super::history::column;

const ENTRY: &str = "public/DEFAULT_GROUP/a";
const NOBODY: &str = r#"the beta matches nobody: no listener has the address "10.0.0.9""#;

/// The first two cells of each row of a table.
fn rows(table: &str) -> Vec<String> {
    let cells = |line: &str| line.split_whitespace().take(2).collect::<Vec<_>>().join(" ");
    table.lines().skip(1).map(cells).collect()
}

#[test]
fn a_gray_release_is_started_compared_widened_promoted_stopped_and_restored() {
    let node = Rollcall::with(Options::cores(2).with_nacos());
    let operator = Operator::of(&node);
    let run = |line: &str| operator.succeeds(&format!("config {line}"), b"");
    operator.succeeds("config set a --description kept", b"old\n");
    let mut clients = [("10.0.0.1", ""), ("10.0.0.2", "canary"), ("10.0.0.3", "")]
        .map(|(address, tag)| config_store::gray_listener(&node, "a", address, tag));
    let mut read = || {
        let name = config_store::name("a");
        clients.each_mut().map(|it| it.call("ConfigQueryRequest", &name)["content"].take())
    };

    start_and_widen(operator);
    assert_eq!(read(), ["new\n", "tagged", "old\n"]);
    assert_versions_are_shown(operator);

    operator.warns("config set a later", b"", "gray versions beta, tag_canary do not get");
    let outdated = "the ordinary version has changed since the gray version beta was published";
    operator.warns("config gray status a", b"", outdated);
    operator.fails("config gray promote a --beta", b"", 1, &[outdated, "--force"]);
    let other_md5 = format!("config gray promote a --beta --force --if-md5 {:032}", 0);
    operator.fails(&other_md5, b"", 1, &["expected MD5"]);
    assert_eq!(read(), ["new\n", "tagged", "later"]);
    let promoted = run("gray promote a --beta --force");
    assert_eq!(promoted, format!("Promoted the gray version beta of {ENTRY}\n"));
    assert_eq!(read(), ["new\n", "tagged", "new\n"]);
    assert_eq!(operator.json("config get a --json")["description"], "kept");

    assert_eq!(run("gray stop a"), format!("Stopped the gray version tag_canary of {ENTRY}\n"));
    assert_eq!(read(), ["new\n"; 3]);
    assert_eq!(run("gray list"), "No gray release is in progress\n");
    operator.fails("config gray stop a", b"", 1, &["has no gray version"]);
    operator.fails("config gray widen a --ips 10.0.0.3", b"", 1, &["no gray version beta"]);

    roll_back_to_before_the_promotion(operator);
    assert_eq!(read(), ["new\n", "tagged", "later"]);
    assert_backup_is_whole(operator);
}

fn start_and_widen(operator: Operator<'_>) {
    let started = operator.warns("config gray start a --ips 10.0.0.9", b"new\n", NOBODY);
    assert!(started.starts_with(&format!("Stored {ENTRY} (gray version beta) ")), "{started}");
    assert!(started.ends_with("\nListeners that get it: 0 of 3\n"), "{started}");
    assert_eq!(
        rows(&operator.warns("config gray status a", b"", NOBODY)),
        ["beta 0", "ordinary 3"]
    );

    let widened = operator.succeeds("config gray widen a --ips 10.0.0.1", b"");
    let expected =
        format!("The beta of {ENTRY} includes 10.0.0.1\nListeners that get it: 1 of 3\n");
    assert_eq!(widened, expected);
    let tagged = operator.run("config gray start a tagged --tag canary", b"");
    assert!(tagged.status.success() && tagged.stderr.is_empty(), "{tagged:?}");
}

fn assert_versions_are_shown(operator: Operator<'_>) {
    let run = |line: &str| operator.succeeds(&format!("config {line}"), b"");
    assert_eq!(rows(&run("gray status a")), ["beta 1", "tag_canary 1", "ordinary 1"]);
    let listeners = run("listeners a");
    for (address, version) in
        [("10.0.0.1", "beta"), ("10.0.0.2", "tag_canary"), ("10.0.0.3", "ordinary")]
    {
        let row = listeners.lines().find(|it| it.contains(address));
        assert_eq!(row.and_then(|it| it.split_whitespace().nth(1)), Some(version), "{listeners}");
    }
    assert!(run("gray list").contains("10.0.0.9,10.0.0.1"));
    assert_eq!(operator.names(""), ["DEFAULT_GROUP/a"]);

    operator.fails(
        "config gray diff a",
        b"",
        64,
        &["select one with --beta, --tag or --percentage"],
    );
    let labels = format!("--- {ENTRY} (current)\n+++ {ENTRY} (gray version beta)\n");
    let diff = run("gray diff a --beta");
    assert!(diff.starts_with(&labels) && diff.ends_with("\n-old\n+new\n"), "{diff}");
    assert_eq!([run("gray get a --tag canary"), run("get a")], ["tagged", "old\n"]);
}

/// The promotion is the versions 6 and 7.
fn roll_back_to_before_the_promotion(operator: Operator<'_>) {
    let run = |line: &str| operator.succeeds(&format!("config {line}"), b"");
    assert_eq!(column(operator, "a", "gray"), "tag_canary,,beta,,tag_canary,beta,beta,");
    let actions = "stop,update,stop,update,create,update,create,create";
    assert_eq!(column(operator, "a", "action"), actions);
    assert!(run("history a").contains(&format!("{ENTRY} (gray version beta)")));
    let widening = run("diff a 3 --change");
    assert_eq!(widening, "betaIps: \"10.0.0.9\" -> \"10.0.0.9,10.0.0.1\"\n");
    operator.fails("config rollback a 2 --before", b"", 1, &["rollcall config gray stop"]);

    assert!(
        run("rollback a").contains("(gray version tag_canary) back to the state before version 8")
    );
    assert!(run("rollback a 7 --before").starts_with(&format!("Rolled {ENTRY} back")));
    assert!(run("rollback a 6").contains("(gray version beta) back to the state before version 6"));
}

fn assert_backup_is_whole(source: Operator<'_>) {
    let backup = source.succeeds("backup", b"");
    let node = Rollcall::start(1);
    let target = Operator::of(&node);

    target.succeeds("restore INPUT", backup.as_bytes());

    assert_eq!(target.succeeds("backup", b""), backup);
    let restored = target.json("config gray list --json");
    assert_eq!(restored, source.json("config gray list --json"));
    let rules = [&restored["configs"][0]["betaIps"], &restored["configs"][1]["grayTag"]];
    assert_eq!(rules, ["10.0.0.9,10.0.0.1", "canary"]);
    assert_eq!(target.succeeds("config gray get a --beta", b""), "new\n");
    assert_eq!(target.succeeds("config get a", b""), "later");
}

#[test]
fn a_restore_that_would_exceed_the_limit_of_gray_versions_changes_nothing() {
    let node = Rollcall::start(1);
    let operator = Operator::of(&node);
    let backup = |tags: std::ops::Range<u8>, content: &str| {
        let gray = tags.map(|it| format!(r#",{{"dataId":"a","grayTag":"{it}","content":"x"}}"#));
        let gray: String = gray.collect();
        format!(r#"{{"values":[],"configs":[{{"dataId":"a","content":"{content}"}}{gray}]}}"#)
    };
    operator.succeeds("restore INPUT", backup(0..10, "kept").as_bytes());

    let why = format!("{ENTRY} would have 11 gray versions");
    for options in ["", " --dry-run", " --entry a"] {
        operator.fails(
            &format!("restore INPUT{options}"),
            backup(1..11, "other").as_bytes(),
            1,
            &[&why],
        );
    }

    assert_eq!(operator.succeeds("config get a", b""), "kept");
}

#[test]
fn every_path_parses_addresses_warns_and_protects_a_restored_fix() {
    const MISSED: &str = "the clients of the gray version beta do not get this change";
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let operator = Operator::of(&node);
    let admin = |ips: &str| {
        let headers = format!("Content-Type: application/json\r\nbetaIps: {ips}\r\n");
        let (path, body) = ("/api/config/set?dataId=a.json", r#"{"content":"3"}"#);
        http::send(node.addresses.meta, "POST", path, &headers, body).status
    };
    let path = format!("{}?dataId=a.json&group=DEFAULT_GROUP", config_store::V1);
    let nacos = |form: &str| http::post_form(node.nacos(), &path, form).status;
    let addresses = || operator.json("config gray list --json")["configs"][0]["betaIps"].take();
    operator.succeeds("config set a.json 1", b"");
    let backup = operator.succeeds("backup", b"");
    operator.warns("config set a.json", b"{", "not valid JSON");

    assert_eq!([admin("10.0.0.1:80"), nacos("content=2&betaIps=10.0.0.0/8")], [400; 2]);
    assert_eq!(nacos("content=broken&betaIps=10.0.0.1,%2010.0.0.2"), 200);
    assert_eq!(addresses(), "10.0.0.1,10.0.0.2");
    eventually("the node logs it", || !node.logged("config entry has a syntax error").is_empty());
    operator.warns("restore INPUT", backup.as_bytes(), MISSED);
    assert_eq!(admin("10.0.0.3, 10.0.0.4"), 200);
    assert_eq!(addresses(), "10.0.0.3,10.0.0.4");
    operator.fails("config gray promote a.json", b"", 1, &["has changed", "--force"]);
    assert_eq!(operator.succeeds("config get a.json", b""), "1");
    operator.warns("config rollback a.json 2", b"", MISSED);

    assert_eq!(http::request(node.nacos(), "DELETE", &path, None).status, 200);
    assert_eq!(operator.names(""), [""; 0]);
    assert_eq!(admin("10.0.0.3"), 200);
    assert!(operator.succeeds("config list", b"").contains("beta; no ordinary content"));
    operator.succeeds("config set a.json 4", b"");
    operator.fails("config gray promote a.json", b"", 1, &["has changed"]);
}

#[test]
fn the_console_warns_and_bases_a_gray_version_on_the_content_that_it_opened() {
    const MISSED: &str = "the clients of the gray version tag_t do not get this change";
    let node = Rollcall::start(1);
    let (operator, at) = (Operator::of(&node), node.addresses.meta);
    let page = |path: &str| http::get(at, &format!("/console/{path}")).body;
    let review = |form: &str| http::post_form(at, "/console/config/review", form).body;
    operator.succeeds("config set a bad", b"");
    let editor = page("config/edit?dataId=a&release=gray");
    let (_, origin) = editor.split_once(r#"name="origin" value=""#).expect("a field");
    let origin = &origin[..32];
    let form = format!("dataId=a&release=gray&grayTag=t&content=worse&origin={origin}");
    assert!(!review(&form).contains("may lack that change"));

    operator.succeeds("config set a fixed", b"");

    assert!(review(&form).contains("may lack that change"));
    assert_eq!(http::post_form(at, "/console/config/edit", &form).status, 303);
    assert!(page("config/gray/promote?dataId=a&gray=tag_t").contains("has changed since"));
    assert!(review(&format!("dataId=a&content=other&md5={origin}")).contains(MISSED));
    assert!(page("config/rollback?dataId=a&version=1").contains(MISSED));

    http::post(at, "/api/config/set?dataId=alone", r#"{"content":"x","grayTag":"t"}"#);
    assert!(page("configs").contains("no ordinary content"));
    operator.succeeds("config gray stop a", b"");
    operator.succeeds("config gray promote alone", b"");
    assert!(!operator.succeeds("backup", b"").contains("rollcall-base"));
}

#[test]
fn the_history_protects_a_fix_from_a_gray_version_without_a_base() {
    let node = Rollcall::start(1);
    let at = node.addresses.meta;
    let restore = |fields: &str| {
        let backup = format!(r#"{{"values":[],"configs":[{{"dataId":"a",{fields}}}]}}"#);
        assert_eq!(http::post(at, "/api/operators", &backup).status, 200);
    };
    let promote = || http::post(at, "/api/config/gray/promote?dataId=a&gray=tag_t", "{}").status;
    restore(r#""content":"bad","modifiedMs":2"#);
    restore(r#""content":"worse","grayTag":"t","modifiedMs":3"#);

    restore(r#""content":"fixed","modifiedMs":1"#);
    assert_eq!(promote(), 409);
    restore(r#""content":"bad","modifiedMs":4"#);
    assert_eq!(promote(), 200);

    restore(r#""content":"from before the promotion","grayTag":"t","modifiedMs":3"#);
    assert_eq!(promote(), 409);
}
