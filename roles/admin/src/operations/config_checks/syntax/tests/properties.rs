//! Checks generated YAML: valid documents, documents with one known mistake, and edited files.

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;

use super::*;

/// A mapping's keys. None is a number, a boolean or null, of which two spellings could be equal.
const KEY: &str = "k[a1.服-]{0,3}";
const SIGNS: &str =
    "([ \t\n\\\\\"'#!:?,\\[\\]{}>|&*%a1服-]|---|\\.\\.\\.|: |- |\n  |<<|!!str ){0,16}";

/// A value on one line.
fn flow() -> impl Strategy<Value = String> {
    let text = || "[a :#,'\"\\\\{\\[&*\t服😀-]{0,6}";
    let scalar = prop_oneof![
        "[a服][a1 ./-]{0,4}a|-?[0-9]{1,4}|true|~",
        text().prop_map(|it| format!("'{}'", it.replace('\'', "''"))),
        text().prop_map(|it| serde_json::to_string(&it).expect("a string")),
    ];
    scalar.prop_recursive(2, 6, 3, |inner| {
        let pairs = btree_map(KEY, inner.clone(), 0..3)
            .prop_map(|it| Vec::from_iter(it.iter().map(|(key, value)| format!("{key}: {value}"))));
        prop_oneof![
            vec(inner, 0..3).prop_map(|items| format!("[{}]", items.join(", "))),
            pairs.prop_map(|pairs| format!("{{{}}}", pairs.join(", "))),
        ]
    })
}

/// What follows a key's colon or a dash, with its last line break.
fn block() -> impl Strategy<Value = String> {
    let leaf = prop_oneof![
        4 => (flow(), select(&["", " # a: 'b"])).prop_map(|(it, note)| format!(" {it}{note}\n")),
        1 => " [|>][+-]?\n(  a[a :#'\"\\[\t-]{0,5}\n){1,2}",
    ];
    leaf.prop_recursive(3, 8, 3, |inner| {
        let items = vec(inner.clone().prop_map(|it| format!("-{it}")), 1..3);
        (prop_oneof![items, mapping(inner)], 1..4_usize).prop_map(|(entries, indent)| {
            let (text, margin) = (entries.concat(), " ".repeat(indent));
            text.lines().fold("\n".to_owned(), |all, line| all + &margin + line + "\n")
        })
    })
}

/// The entries of a mapping, whose keys differ.
fn mapping(value: impl Strategy<Value = String>) -> impl Strategy<Value = Vec<String>> {
    btree_map(KEY, value, 1..4)
        .prop_map(|it| it.iter().map(|(key, value)| format!("{key}:{value}")).collect())
}

/// The line of the error in a text, if it has one.
fn error_line(text: &str) -> Option<usize> {
    check("yaml", text).err().map(|finding| match finding {
        Finding::Broken { line, .. } => line,
        Finding::Unchecked => panic!("a short text was not checked"),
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
    fn a_generated_document_is_valid_until_a_mistake_is_added_at_a_known_line(
        mut entries in mapping(block()),
        after in any::<Index>(),
        mistake in select(&["KEY: 1\n", "z: *unknown\n", "z: @a\n", "z: a: b\n", "z: \"\\d\"\n"]),
    ) {
        prop_assert_eq!(check("yaml", &entries.concat()), Ok(()));

        let at = after.index(entries.len()) + 1;
        let first_key = entries[0].split(':').next().unwrap_or_default();
        entries.insert(at, mistake.replace("KEY", first_key));

        let line = entries[..at].concat().lines().count() + 1;
        prop_assert_eq!(error_line(&entries.concat()), Some(line));
    }

    #[test]
    fn an_error_is_at_an_existing_line_that_does_not_depend_on_how_the_file_is_saved(
        text in prop_oneof![SIGNS, (any::<u64>(), 1..4_usize).prop_map(|(seed, edits)| Editor::new(seed).text(edits))],
    ) {
        let text = text.trim_start_matches(BYTE_ORDER_MARK).replace("\r\n", "\n").replace('\r', "\n");

        let line = error_line(&text);

        let lines = text.split(['\n', '\u{85}', '\u{2028}']).count();
        prop_assert!(line.is_none_or(|it| (1..=lines).contains(&it)), "{line:?}");
        prop_assert_eq!(error_line(&format!("\u{feff}{}", text.replace('\n', "\r\n"))), line);
    }
}
