//! Who may read and change config entries on the admin ports, and what reaches the log.

use rollcall_tests::{Options, Rollcall, eventually, http};
use serde_json::json;

use super::{Operator, zipped};

pub(super) const TOKEN: &str = "a-token-nobody-guesses";
const PASSWORD: &str = "password: hunter2";

/// Creates a key, and returns its `NAME:SECRET`.
pub(super) fn add_key(admin: Operator<'_>, name: &str, flags: &str) -> String {
    let output = admin.succeeds(&format!("access add-key {name} {flags}"), b"");
    let secret = output.split_whitespace().last().expect("a secret");
    format!("{name}:{secret}")
}

/// Asserts that no route shows the content or the MD5 of `shop.yml` to a request with these headers.
fn assert_hidden(node: &Rollcall, headers: &str, md5: &str) {
    for path in [
        "/api/config?dataId=shop.yml",
        "/api/config?dataId=shop.yml&gray=beta",
        "/api/config/gray?dataId=shop.yml",
        "/api/configs",
        "/api/configs/gray",
        "/api/operators",
        "/api/configs/export",
        "/api/config/history",
        "/api/config/history?dataId=shop.yml",
        "/api/config/version?dataId=shop.yml",
        "/console/config/history",
        "/console/config/version?dataId=shop.yml&version=3",
        "/console/config/rollback?dataId=shop.yml&version=3",
        "/console/config/delete?dataId=shop.yml",
        "/console/configs",
        "/console/config?dataId=shop.yml",
        "/console/config/edit?dataId=shop.yml",
        "/console/config/edit?dataId=shop.yml&gray=beta",
        "/console/config/edit?dataId=shop.yml&release=gray",
        "/console/config/gray?dataId=shop.yml&gray=beta",
        "/console/config/gray/promote?dataId=shop.yml&gray=beta",
        "/console/config/gray/stop?dataId=shop.yml&gray=beta",
        "/console/config/listeners?dataId=shop.yml",
        "/console/operators",
    ] {
        let body = http::request_with(node.addresses.meta, "GET", path, headers).body;
        assert!(!body.contains("hunter2") && !body.contains(md5), "{path}");
    }
}

/// Asserts that a backup by `author` omits the entries only on request, and that this is reported when
/// it is taken and when it is restored.
fn assert_backup_warns(author: Operator<'_>, admin: Operator<'_>) {
    author.fails("backup", b"", 1, &["lacks the config entries", "--allow-partial"]);
    let taken = author.run("backup --allow-partial", b"");
    let restored = admin.run("restore INPUT", &taken.stdout);
    for output in [&taken, &restored] {
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{stderr}");
        assert!(stderr.contains("lacks the config entries"), "{stderr}");
    }
    let backup: serde_json::Value = serde_json::from_slice(&taken.stdout).expect("JSON");
    assert_eq!(backup["omitted"][0], "configs");
    assert!(backup["configs"].is_null());
}

#[test]
fn only_the_highest_role_or_a_config_permission_reveals_content() {
    let node = Rollcall::with(Options::cores(1).set("admin.token", TOKEN));
    let (nobody, admin) = (Operator::of(&node), Operator::of(&node).with(TOKEN));
    for name in ["shop.yml --namespace prod", "pay.yml --namespace prod", "shop.yml"] {
        admin.succeeds(&format!("config set {name}"), PASSWORD.as_bytes());
    }
    admin.succeeds("config gray start shop.yml --ips 10.0.0.1", PASSWORD.as_bytes());
    let md5 = admin.json("config get shop.yml --json")["md5"].take();
    let md5 = md5.as_str().expect("an MD5");
    let assert_hidden = |headers: &str| assert_hidden(&node, headers, md5);

    // Without keys, anyone may read the admin port.
    let demanded =
        http::request_with(node.addresses.meta, "GET", "/api/operators?configs=true", "");
    assert!([401, 403].contains(&demanded.status), "{}", demanded.body);
    assert_hidden("");
    assert_eq!(nobody.names("").len(), 3);
    assert_backup_warns(nobody, admin);
    assert!(nobody.json("backup --without-configs")["omitted"].is_null());

    let operates = add_key(admin, "operates", "--may operate --subscribe * --publish *");
    assert_hidden(&format!("Authorization: Bearer {operates}\r\n"));
    let operates = admin.with(&operates);
    operates.fails("config get shop.yml", b"", 1, &["--read-config"]);
    operates.fails("config delete shop.yml", b"", 1, &["--write-config"]);
    assert_backup_warns(operates, admin);
    let saves = add_key(admin, "saves", "--may read --read-config *");
    assert!(admin.with(&saves).succeeds("backup", b"").contains(PASSWORD));

    let flags = "--read-config shop*#@#prod --write-config *.json";
    let shop = add_key(admin, "shop", flags);
    let shop = admin.with(&shop);
    let line = "config get shop.yml --namespace prod";
    assert_eq!(shop.succeeds(line, b""), PASSWORD);
    assert_eq!(shop.names(""), ["DEFAULT_GROUP/shop.yml"]);
    shop.succeeds("config set a.json 1", b"");
    let mixed = zipped(&[("G/b.json", b"1"), ("G/c.yml", b"1")]);
    for line in [
        "config get shop.yml",
        "config get absent",
        "config get a.json",
        "config set shop.yml 1 --namespace prod",
        "config import INPUT",
        "status",
    ] {
        shop.fails(line, &mixed, 1, &["permission denied"]);
    }
    assert_eq!(admin.names("--group G"), [""; 0]);
    let keys = admin.json("access list");
    assert_eq!(keys[2]["readConfig"][0], "shop*#@#prod", "{keys}");
    assert_eq!(keys[2]["writeConfig"][0], "*.json", "{keys}");

    nobody.fails("config get a.json", b"", 1, &["authentication required"]);
    add_key(admin, "anonymous", "--read-config a.json --write-config *");
    assert_eq!(nobody.succeeds("config get a.json", b""), "1");
    nobody.fails("config set a.json 2", b"", 1, &["authentication required"]);
    assert_hidden("");
}

#[test]
fn a_gray_version_has_the_permissions_of_its_entry() {
    let node = Rollcall::with(Options::cores(1).set("admin.token", TOKEN));
    let admin = Operator::of(&node).with(TOKEN);
    admin.succeeds("config gray start shop beta --ips 10.0.0.1", b"");
    let reader = add_key(admin, "reader", "--may operate --read-config shop");
    let writer = add_key(admin, "writer", "--write-config shop");
    let other = add_key(admin, "other", "--read-config pay --write-config pay");
    let changes = [
        "start shop 1 --tag t",
        "widen shop --ips 10.0.0.2",
        "stop shop --tag t",
        "promote shop --beta",
    ]
    .map(|it| format!("config gray {it}"));

    for line in
        ["gray get shop --beta", "gray diff shop --beta", "gray status shop", "listeners shop"]
    {
        let line = format!("config {line}");
        admin.with(&reader).succeeds(&line, b"");
        admin.with(&other).fails(&line, b"", 1, &["permission denied"]);
    }
    admin.with(&writer).fails("config gray get shop --beta", b"", 1, &["permission denied"]);
    let listed = |key| admin.with(key).json("config gray list --json")["configs"].take();
    assert_eq!(listed(&other), json!([]));
    let before = listed(&reader);
    assert_eq!(before[0]["betaIps"], "10.0.0.1");
    for key in [&reader, &other] {
        changes.iter().for_each(|it| admin.with(key).fails(it, b"", 1, &["--write-config"]));
        let headers = format!(
            "Authorization: Bearer {key}\r\nContent-Type: application/x-www-form-urlencoded\r\n"
        );
        for action in ["widen", "promote", "stop"] {
            let path = format!("/console/config/gray/{action}?dataId=shop&gray=beta");
            let reply =
                http::send(node.addresses.meta, "POST", &path, &headers, "betaIps=10.0.0.2");
            assert_eq!(reply.status, 403, "{path}");
        }
    }
    assert_eq!(listed(&reader), before);

    for line in &changes {
        admin.with(&writer).succeeds(line, b"");
    }
    assert_eq!(admin.succeeds("config get shop", b""), "beta");
}

#[test]
fn a_key_that_writes_entries_imports_a_dump_without_creating_its_namespaces() {
    let node = Rollcall::start(1);
    let admin = Operator::of(&node);
    let writer = add_key(admin, "writer", "--write-config *");
    let dump = b"INSERT INTO tenant_info (tenant_id, tenant_name) VALUES ('dev', 'Dev');
        INSERT INTO config_info SET data_id = 'a', group_id = 'G', tenant_id = 'dev', content = 1";

    admin.with(&writer).warns("config import INPUT", dump, "creating a namespace needs");

    let report = admin.succeeds("config import INPUT", dump);
    assert!(report.starts_with("Created namespace dev") && report.ends_with("1 unchanged\n"));
}

#[test]
fn changes_are_audited_without_their_content() {
    let node = Rollcall::with(Options::cores(1).set("log.filter", "debug"));
    let operator = Operator::of(&node);

    operator.succeeds("config set set.yml", PASSWORD.as_bytes());
    let zip = zipped(&[("G/imported.yml", PASSWORD.as_bytes())]);
    operator.succeeds("config import INPUT", &zip);
    let restored = r#"{"configs":[{"dataId":"restored.yml","content":"hunter2"}]}"#;
    for (path, body) in [
        ("/api/operators", restored),
        ("/api/operators", r#"{"configs":["hunter2"]}"#),
        ("/api/config/set?dataId=a", PASSWORD),
        ("/api/config/set?dataId=a", r#"{"password":"hunter2"}"#),
        ("/api/config/set?dataId=a", r#""hunter2""#),
        ("/api/config/set?dataId=a&content=hunter2", ""),
        ("/api/config/rollback?dataId=a&ifMd5=hunter2", ""),
    ] {
        http::post(node.addresses.meta, path, body);
    }
    let form = "dataId=edited.yml&content=hunter2";
    http::post_form(node.addresses.meta, "/console/config/edit", form);
    operator.succeeds("config delete set.yml", b"");

    let log = || node.log().join("\n");
    eventually("the last change is logged", || log().contains("/api/config/delete"));
    let log = log();
    for entry in ["dataId=set.yml bytes=17", "public/G/imported.yml", "restored.yml", "edited.yml"]
    {
        assert!(log.contains(entry), "{entry}: {log}");
    }
    assert!(!log.contains("hunter2"), "{log}");
}
