//! Every valid name survives an export, and is safe to unpack.

use std::collections::BTreeMap;

use rollcall_protocol::support::tables::Seed;
use zip::ZipArchive;

use super::*;
use crate::config_store::kind::{inferred_kind, with_implied_kind};

/// Names that a file system, a file manager, YAML or `.meta.yml` gives another meaning.
const UNUSUAL: &str = ". .. ... a. .a .git .metadata.yml .meta.yml .META.yml __MACOSX .DS_Store ._x \
    Thumbs.db desktop.ini C: c:x : a: :: a:b CON nul.txt COM1 lpt² null Null true No y 007 1.10 1e3 \
    0x1f .inf 12:30 2024-01-01 - --- -a a A a.b b.c b c a.b.c a.app app 配置 é É ß SS ς σ ٣";
const APPS: [&str; 9] = ["", "", "shop", "pay", "a=b", "a|b", " a\u{85}", "a\r\nb", "'%41'"];
const FORMATS: [ExportFormat; 2] = [ExportFormat::V1, ExportFormat::V2];

fn entry(group: &str, data_id: &str, app: &str) -> ConfigEntry {
    let key = ConfigKey::new("", group, data_id).expect("a valid key");
    let content = key.to_string().into();
    let (kind, app) = (inferred_kind(data_id).into(), app.into());
    let attributes = ConfigAttributes { kind, app, description: "".into() };
    ConfigEntry::new(key, content, attributes, 0).expect("a small entry")
}

fn exported(entries: &[ConfigEntry], format: ExportFormat) -> Vec<u8> {
    let mut zip = Vec::new();
    write(&mut zip, entries, format).expect("memory");
    zip
}

fn files(zip: &[u8]) -> Vec<(String, String)> {
    let mut zip = ZipArchive::new(Cursor::new(zip)).expect("an archive");
    let files = (0..zip.len()).map(|index| {
        let file = zip.by_index(index).expect("a file");
        let name = file.name().expect("a name").into_owned();
        (name, std::io::read_to_string(file).expect("text"))
    });
    files.collect()
}

/// The files can be created side by side, below the current folder, on Linux, macOS and Windows.
fn assert_safe_to_unpack(files: &[(String, String)]) {
    let paths: BTreeSet<_> = files.iter().map(|(name, _)| name.to_uppercase()).collect();
    assert_eq!(paths.len(), files.len(), "{files:?}");
    for path in &paths {
        assert_ne!(path.as_bytes()[1], b':', "{path}");
        assert!(!paths.iter().any(|it| it.starts_with(&format!("{path}/"))), "{path}");
    }
    for part in files.iter().flat_map(|(name, _)| name.split('/')) {
        assert!((1..=255).contains(&part.len()) && !part.ends_with('.'), "{part}");
        assert!(!["CON", "nul.txt", "COM1", "lpt²", ".git"].contains(&part), "{part}");
    }
}

fn assert_round_trip(entries: &[ConfigEntry]) {
    for format in FORMATS {
        let zip = exported(entries, format);
        let files = files(&zip);
        assert_safe_to_unpack(&files);
        let moved: Vec<_> = files.iter().map(|(name, it)| (format!("top/{name}"), it)).collect();
        let moved: Vec<_> = moved.iter().map(|(name, it)| (&**name, it.as_bytes())).collect();

        for (zip, unlisted) in [(zip, UnlistedFiles::Skip), (zipped(&moved), UnlistedFiles::Import)]
        {
            let export = read_within(Cursor::new(zip), "", unlisted, &mut |_| true);

            let export = export.expect("an archive");
            assert_eq!((export.invalid, export.warnings), (vec![], vec![]), "{files:?}");
            assert_eq!(
                Vec::from_iter(export.entries.into_iter().map(with_implied_kind)),
                entries,
                "{files:?}"
            );
        }
    }
}

#[test]
fn each_unusual_name_survives_an_export() {
    for name in UNUSUAL.split(' ') {
        assert_round_trip(&[entry(name, "a", "")]);
        assert_round_trip(&[entry("G", name, "shop")]);
    }
}

#[test]
fn any_set_of_unusual_names_survives_an_export() {
    let names: Vec<_> = UNUSUAL.split(' ').collect();
    for seed in 0..100 {
        let (hasher, mut draws) = (Seed(seed).hasher(), 0_u64..);
        let mut below = |limit: usize| hasher.hash_one(draws.next()) as usize % limit;
        // Neighbours in the list tend to collide.
        let start = below(names.len());
        let mut entries = BTreeMap::new();
        for _ in 0..=below(30) {
            let limits = [limits::CONFIG_GROUP_BYTES_MAX, limits::CONFIG_DATA_ID_BYTES_MAX];
            let [group, data_id] = limits.map(|limit| {
                let name = names[(start + below(8)) % names.len()];
                match below(8) {
                    0 => name.repeat(limit / name.len()),
                    1 => name.to_owned() + names[below(names.len())],
                    _ => name.to_owned(),
                }
            });
            let entry = entry(&group, &data_id, APPS[below(APPS.len())]);
            entries.insert(entry.key().clone(), entry);
        }

        println!("seed {seed}");
        assert_round_trip(&entries.into_values().collect::<Vec<_>>());
    }
}

#[test]
fn entries_with_one_key_in_the_older_metadata_keep_their_own_applications() {
    for (first, second) in [("shop", "pay"), ("shop", ""), ("", "pay"), ("a=b", "pay")] {
        assert_round_trip(&[entry("a", "b.c.d", first), entry("a.b", "c.d", second)]);
    }
}

#[test]
fn ordinary_names_are_written_as_nacos_writes_them() {
    let entries = [
        entry("DEFAULT_GROUP", "a.b.yml", "shop"),
        entry("dubbo", "com.a.B:1.0::provider", ""),
        entry("商店", ".env", ""),
    ];
    let items = "metadata:\n\
        - appName: shop\n  dataId: a.b.yml\n  group: DEFAULT_GROUP\n  type: yaml\n\
        - appName: ''\n  dataId: com.a.B:1.0::provider\n  group: dubbo\n  type: text\n\
        - appName: ''\n  dataId: \".env\"\n  group: 商店\n  type: text\n";
    let apps = "DEFAULT_GROUP.a.b~yml.app=shop\r\n商店/.env.app=''\r\n";
    let metadata = [(APP_METADATA, apps), (YAML_METADATA, items)];

    for (format, (name, text)) in FORMATS.into_iter().zip(metadata) {
        let files = files(&exported(&entries, format));

        let names: Vec<_> = files.iter().map(|(name, _)| name).collect();
        let dubbo = "dubbo/com.a.B:1.0::provider";
        assert_eq!(names, ["DEFAULT_GROUP/a.b.yml", dubbo, "商店/.env", name]);
        assert_eq!(files[3].1, text);
    }
}

#[test]
fn nacos_can_parse_the_older_metadata_and_skips_renamed_files() {
    let files = files(&exported(&APPS.map(|app| entry("..", "a", app)), ExportFormat::V1));

    let ((_, metadata), renamed) = files.split_last().expect("files");
    assert!(renamed.iter().all(|(name, _)| name.split('/').count() > 2));
    for line in metadata.split(['\r', '\n', '|']).filter(|it| !it.is_empty()) {
        assert!(line.split('=').count() == 2 && !line.ends_with('='), "{line}");
    }
}

#[test]
fn an_unusual_name_in_an_export_of_nacos_is_imported_if_the_metadata_lists_it() {
    for name in UNUSUAL.split(' ') {
        let metadata = format!("metadata:\n- {{group: '{name}', dataId: '{name}'}}");
        let path = format!("{name}/{name}");
        let zip = zipped(&[(&path, b"1"), (YAML_METADATA, metadata.as_bytes())]);

        let export = read(Cursor::new(zip), "").expect(name);

        let keys: Vec<_> = export.entries.iter().map(|it| it.key().to_string()).collect();
        assert_eq!(keys, [format!("public/{path}")]);
    }
}

#[test]
fn an_unlisted_file_is_always_named() {
    let zip = zipped(&[("G/a", b"1"), (YAML_METADATA, b"metadata: []")]);

    let [skipped, imported] = [UnlistedFiles::Skip, UnlistedFiles::Import]
        .map(|it| read_within(Cursor::new(&zip), "", it, &mut |_| true).expect("an archive"));

    assert_eq!((skipped.entries.len(), imported.entries.len()), (0, 1));
    for lines in [skipped.invalid, imported.warnings] {
        assert!(lines.concat().starts_with("G/a: .metadata.yml does not list it"), "{lines:?}");
    }
}
