//! `rollcall config import` with the layouts of Nacos's exports.

use rollcall_core::limits;
use rollcall_tests::Rollcall;

use super::{AWKWARD, Operator, zipped};

const METADATA: &str = "metadata:\n\
    - appName: shop\n  dataId: a.b.yml\n  desc: 商店\n  group: G\n  type: text\n\
    - appName: ''\n  dataId: plain\n  group: DEFAULT_GROUP\n  type: json\n";

#[test]
fn every_layout_of_an_export_is_imported() {
    let node = Rollcall::start(1);
    let operator = Operator::of(&node);
    let marked = format!("\u{feff}{}", METADATA.replace('\n', "\r\n"));
    let tagged = METADATA.replace("type: text", "type: TEXT\n  configTags: x");
    let described = ["text", "shop", "商店"];
    let cases = [
        ("", "/", ".DS_Store", "", ["yaml", "", ""]),
        ("", "/", ".meta.yml", "G.a.b~yml.app=shop\r\n", ["yaml", "shop", ""]),
        ("", "/", ".metadata.yml", METADATA, described),
        ("", "/", ".metadata.yml", &tagged, described),
        ("导出/", "/", ".metadata.yml", &marked, described),
        ("export\\", "\\", "Thumbs.db", "", ["yaml", "", ""]),
    ];

    for (number, (top, slash, name, metadata, expected)) in cases.into_iter().enumerate() {
        let zip = zipped(&[
            (&format!("{top}G{slash}"), b""),
            (&format!("{top}G{slash}a.b.yml"), AWKWARD.as_bytes()),
            (&format!("{top}DEFAULT_GROUP{slash}plain"), b"{}"),
            (&format!("__MACOSX/{top}G/._a.b.yml"), b"\0\xff"),
            (&format!("{top}{name}"), metadata.as_bytes()),
        ]);
        let namespace = format!("--namespace n{number}");

        let report = operator.succeeds(&format!("config import INPUT {namespace}"), &zip);

        let created = format!("Imported into namespace n{number}: 2 created\n");
        assert_eq!(report, created);
        let entry = operator.json(&format!("config get a.b.yml --group G --json {namespace}"));
        assert_eq!(entry["content"], AWKWARD);
        let attributes = ["type", "app", "description"].map(|name| entry[name].as_str());
        assert_eq!(attributes, expected.map(Some), "{number}");
    }
}

#[test]
fn an_import_stores_nothing_until_all_checks_pass() {
    let node = Rollcall::start(1);
    let operator = Operator::of(&node);
    let large = vec![b'a'; limits::CONFIG_CONTENT_BYTES_MAX + 1];
    let flawed = zipped(&[
        ("G/z", b"old"),
        ("G/large", &large),
        ("G/gbk", b"\xb7\xfe"),
        ("G/empty", b""),
        ("G/a b", b"1"),
        ("G/deep/a", b"1"),
        ("H/", b""),
        (".meta.yml", b""),
        ("README", b"1"),
    ]);
    let named = [
        "G/large: too large",
        "G/gbk: the content is not UTF-8",
        "G/empty: the content is empty",
        "G/a b: invalid dataId",
        "G/deep/a: the path",
        "README: ignored",
        "--skip-invalid",
    ];
    let import = "config import INPUT";

    operator.fails(import, &flawed, 64, &named);
    operator.fails(import, &flawed[..300], 64, &["not a complete zip"]);
    operator.fails(import, &zipped(&[]), 64, &["no entry to import"]);
    let broken = zipped(&[("G/a", b"1"), (".metadata.yml", b"metadata: 1")]);
    operator.fails(import, &broken, 64, &[".metadata.yml: expected"]);
    assert_eq!(operator.names(""), [""; 0]);
    let report = operator.succeeds(&format!("{import} --skip-invalid"), &flawed);
    assert!(report.ends_with("1 created, 5 invalid\n"), "{report}");

    // The conflict is not in the first request.
    let names: Vec<_> = (0..1_001).map(|number| format!("G/{number}")).collect();
    let names = names.iter().map(String::as_str).chain(["G/z"]);
    let many = zipped(&names.map(|name| (name, &b"new"[..])).collect::<Vec<_>>());
    let content = || operator.succeeds("config get z --group G", b"");
    let with = |arguments| operator.succeeds(&format!("{import} {arguments}"), &many);
    operator.fails(import, &many, 1, &["G/z: exists and differs"]);
    let plan = with("--dry-run --on-conflict overwrite");
    assert!(plan.contains("\noverwritten  G      z\n"), "{plan}");
    assert_eq!(operator.names(""), ["G/z"]);
    assert!(with("--on-conflict skip").ends_with("1001 created, 1 skipped\n"));
    assert_eq!(content(), "old");
    assert!(with("--on-conflict OVERWRITE").ends_with("1 overwritten, 1001 unchanged\n"));
    assert_eq!(content(), "new");
    assert!(with("--on-conflict abort").ends_with(": 1002 unchanged\n"));
    assert_eq!(operator.names("").len(), 1_002);
}
