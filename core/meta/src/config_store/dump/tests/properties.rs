//! Compares generated scripts with a map that holds the rows.

use std::collections::BTreeMap;

use data_encoding::HEXUPPER;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;

use super::*;

const CONTENT: &str = "([a1 ,;()'\"`\\\\%_#\t\r\n\0\x1a服🙂\u{feff}]|-- |/\\*|\\*/){0,10}";
const DAMAGE: &str =
    "([a,;()'\"`\\\\#@\r\n\0]|-- |/\\*!?|\\*/|0x|NULL|DELIMITER |SET |CONCAT\\(){0,3}";

/// The content for each data id.
type Rows = BTreeMap<String, String>;

/// A text, and one of the ways to write it in SQL.
fn literal() -> impl Strategy<Value = (String, String)> {
    (CONTENT, 0..5).prop_map(|(text, style)| {
        let escaped = text.replace('\\', r"\\").replace('\r', r"\r").replace('\x1a', r"\Z");
        let hex = HEXUPPER.encode(text.as_bytes());
        let sql = match style {
            0 => format!(
                "'{}'",
                escaped.replace('\'', r"\'").replace('\n', r"\n").replace('\0', r"\0")
            ),
            1 => format!("'{}'", escaped.replace('\'', "''")),
            2 => format!("\"{}\"", escaped.replace('"', "\"\"")),
            // MySQL pads an odd number of digits with a zero.
            3 if !text.is_empty() => format!("0x{}", hex.strip_prefix('0').unwrap_or(&hex)),
            _ => format!("CONCAT('', x'{}')", hex.to_lowercase()),
        };
        (text, sql)
    })
}

/// A script, and the rows that it leaves.
fn script() -> impl Strategy<Value = (String, Rows)> {
    let gap = select(&["\n", " ", "\n-- it's; a note\n", " /* ';\n */ ", "\n# \"\n"]);
    vec((0..6, "[a-c]", literal(), gap), 1..8).prop_map(|statements| {
        let (mut script, mut rows) = (format!("{INSERT} ('z', 'G', '1');\n"), Rows::new());
        rows.insert("z".to_owned(), "1".to_owned());
        for (kind, id, (text, sql), gap) in statements {
            let insert = format!("{INSERT} ('{id}', 'G', {sql})");
            script += &match kind {
                0 => {
                    rows.remove(&id);
                    format!("DELETE FROM config_info WHERE data_id = '{id}'")
                }
                1 => {
                    rows.entry(id.clone()).and_modify(|it| *it = text);
                    format!("UPDATE `config_info` SET content = {sql} WHERE data_id = '{id}'")
                }
                2 => {
                    rows.entry(id).or_insert(text);
                    insert.replacen("INSERT", "INSERT IGNORE", 1)
                }
                3 => {
                    rows.insert(id, text);
                    insert.replacen("INSERT", "REPLACE", 1)
                }
                4 => {
                    rows.insert(id, text);
                    insert + " ON DUPLICATE KEY UPDATE content = VALUES(content)"
                }
                _ => insert.replacen("config_info", "his_config_info", 1),
            };
            script.extend([";", gap]);
        }
        (script, rows)
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 200,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_script_leaves_the_rows_of_the_model_however_it_is_saved(
        (script, expected) in script(),
        mark in select(&["", "\u{feff}"]),
        line_break in select(&["\n", "\r\n"]),
        encoding in 0..3,
        split in any::<Index>(),
    ) {
        // The first chunk of the input ends within the script.
        let chunk_units = if encoding == 0 { 16 << 10 } else { 8 << 10 };
        let padding = "-".repeat(chunk_units - split.index(script.len()));
        let text = format!("{mark}#{padding}\n{script}").replace('\n', line_break);
        let bytes = match encoding {
            0 => text.into_bytes(),
            1 => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            _ => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        };

        let dump = read(&mut &bytes[..], &mut |_| true)
            .map_err(|error| TestCaseError::fail(format!("{error:?}")))?;

        let text = |value: &SqlValue| value.as_deref().unwrap_or("NULL").to_owned();
        let mut rows = Vec::from_iter(dump.configs.iter().map(|it| (text(&it.key[2]), text(&it.content))));
        rows.sort();
        prop_assert_eq!(rows, Vec::from_iter(expected));
    }

    #[test]
    fn every_line_that_is_reported_for_a_damaged_script_exists(
        (mut script, _) in script(),
        (at, removed, inserted) in (any::<Index>(), select(&[0, 1, 5, 1_000]), DAMAGE),
    ) {
        let start = script.floor_char_boundary(at.index(script.len()));
        script.replace_range(start..script.floor_char_boundary(start + removed), &inserted);

        let lines: Vec<_> = match read(&mut script.as_bytes(), &mut |_| true) {
            Ok(dump) => {
                let warnings = dump.warnings.iter().map(|it| it.line);
                dump.configs.iter().map(|it| it.line).chain(warnings).collect()
            }
            Err(error) => vec![error.line],
        };

        let existing = 1..=script.split(['\r', '\n']).count();
        prop_assert!(lines.iter().all(|it| existing.contains(it)), "{lines:?}");
    }
}
