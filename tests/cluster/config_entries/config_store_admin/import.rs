//! `rollcall config import` with the layouts of Nacos's exports, a project's files and SQL dumps.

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

#[test]
fn the_files_of_a_project_are_imported_into_the_given_group() {
    let node = Rollcall::start(1);
    let operator = Operator::of(&node);
    let files: [(&str, &[u8]); 5] = [
        ("config/admin/a.yaml", AWKWARD.as_bytes()),
        ("config/shop/b.json", b"{}"),
        ("config/README.md", b"notes"),
        ("config/.gitkeep", b""),
        ("config/.git/HEAD", b"main"),
    ];
    let directory = tempfile::tempdir().expect("a temporary directory");
    for (name, content) in files {
        let path = directory.path().join(name);
        std::fs::create_dir_all(path.parent().expect("a folder")).expect("a new folder");
        std::fs::write(path, content).expect("a writable file");
    }
    let folder = format!("{}/config", directory.path().display());
    let plain = format!("{folder}/admin/a.yaml {folder}/shop/b.json");

    for (paths, group) in [(&*folder, "F"), (&*plain, "P"), ("INPUT", "Z")] {
        let report =
            operator.succeeds(&format!("config import {paths} --group {group}"), &zipped(&files));

        assert!(report.contains(&format!("\npublic     {group}      2\n")), "{report}");
        let names = ["a.yaml", "b.json"].map(|it| format!("{group}/{it}"));
        assert_eq!(operator.names(&format!("--group {group}")), names);
        let entry = operator.json(&format!("config get a.yaml --group {group} --json"));
        assert_eq!([&entry["content"], &entry["type"]], [AWKWARD, "yaml"]);
    }
    for paths in [folder, plain] {
        operator.fails(&format!("config import {paths}"), b"", 64, &["--group DEFAULT_GROUP"]);
    }
    let twice = zipped(&[("dev/a", b"1"), ("prod/a", b"2")]);
    operator.fails("config import INPUT --group G", &twice, 64, &["public/G/a differently"]);
    operator.warns("config import INPUT", &twice, "dev: the names of folders");
}

#[test]
fn a_dump_is_imported_with_its_namespaces_or_not_at_all() {
    let node = Rollcall::start(1);
    let operator = Operator::of(&node);
    let dump = "INSERT INTO tenant_info VALUES (1, '1', 'dev', '开发', NULL, 'nacos', 0, 0);
        INSERT INTO config_info (data_id, group_id, tenant_id, content, c_desc) VALUES
        ('a.yml', 'G', '', 'old', NULL), ('a.yml', 'G', 'public', 'a: \\'1\\'\\n', '商店'),
        ('b', 'H', 'dev', 'b', '');\n";
    let broken = format!("{dump}INSERT INTO config_info VALUES (1);");
    let (import, dump) = ("config import INPUT", dump.as_bytes());

    operator.fails(import, broken.as_bytes(), 64, &["line 5: the row has 1 values"]);
    operator.fails(&format!("{import} --namespace x"), dump, 64, &["several namespaces"]);
    let plan = operator.succeeds(&format!("{import} --dry-run"), dump);
    assert!(plan.contains("Would create namespace dev (开发)\n"), "{plan}");
    assert_eq!(operator.names(""), [""; 0]);
    let report = operator.warns(import, dump, "a.yml: ignored, because line 3 has other content");

    let expected = "Created namespace dev (开发)\n\
        NAMESPACE  GROUP  ENTRIES\n\
        dev        H      1\n\
        public     G      1\n\
        Imported into namespaces dev, public: 2 created\n";
    assert_eq!(report, expected);
    let entry = operator.json("config get a.yml --group G --json");
    assert_eq!(
        ["content", "type", "description"].map(|it| &entry[it]),
        ["a: '1'\n", "yaml", "商店"]
    );
    let again = operator.succeeds(import, dump);
    assert!(again.starts_with("NAMESPACE") && again.ends_with("2 unchanged\n"), "{again}");
}
