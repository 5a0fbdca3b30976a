//! Reads generated exports, whole and damaged.

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;

use super::*;

const NAME: &str =
    "[aA1_.:服-]{1,4}|null|true|1e3|__MACOSX|\\.DS_Store|\\.metadata\\.yml|a\\.(app|sql)";
const TEXT: &str = "[a1 :#'\"\\\\%=~|&*\\[{\t\r\n\0\u{85}\u{a0}\u{2028}\u{feff}服😀-]{0,6}";

/// The entries of one namespace, in the order of their keys.
fn entries() -> impl Strategy<Value = Vec<ConfigEntry>> {
    let key = (NAME, NAME).prop_filter_map("an invalid key", |(group, data_id)| {
        ConfigKey::new("dev", &group, &data_id).ok()
    });
    let values = (TEXT, select(&["text", "yaml", "json"]), TEXT, TEXT);
    btree_map(key, values, 1..5).prop_map(|entries| {
        let entries = entries.into_iter().map(|(key, (content, kind, app, description))| {
            let attributes = ConfigAttributes {
                kind: kind.into(),
                app: app.into(),
                description: description.into(),
            };
            ConfigEntry::new(key, format!("{content}.{content}").into(), attributes, 0)
        });
        entries.collect::<Result<_, _>>().expect("small entries")
    })
}

fn exported(entries: &[ConfigEntry], format: ExportFormat) -> Vec<u8> {
    let mut zip = Vec::new();
    write(&mut zip, entries, format).expect("memory");
    zip
}

/// What an export of this format keeps of each entry.
fn kept(entries: &[ConfigEntry], format: ExportFormat) -> BTreeSet<Vec<&str>> {
    let count = if format == ExportFormat::V1 { 4 } else { 6 };
    let rows = entries.iter().map(|it| {
        [it.key().group(), it.key().data_id(), it.content(), it.app(), it.kind(), it.description()]
    });
    rows.map(|row| row[..count].to_vec()).collect()
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 100,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn an_export_is_read_back_whole(
        entries in entries(),
        format in select(&[ExportFormat::V1, ExportFormat::V2]),
    ) {
        let export = read(Cursor::new(exported(&entries, format)), "dev").map_err(|why| TestCaseError::fail(why.to_string()))?;

        prop_assert_eq!(&export.invalid, &[""; 0]);
        prop_assert_eq!(kept(&export.entries, format), kept(&entries, format));
    }

    #[test]
    fn a_damaged_export_yields_only_contents_that_it_had(
        entries in entries(),
        changes in vec(any::<(Index, u8)>(), 1..4),
    ) {
        let mut zip = exported(&entries, ExportFormat::V2);
        for (at, byte) in changes {
            *at.get_mut(&mut zip) = byte;
        }

        let export = read(Cursor::new(zip), "dev").unwrap_or_default();

        // A name has no checksum, so the metadata may turn into an entry.
        for found in export.entries.iter().filter(|it| !it.content().starts_with("metadata:\n")) {
            prop_assert!(entries.iter().any(|it| it.content() == found.content()));
        }
    }
}
