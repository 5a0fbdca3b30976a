//! Tests of the tokenizers.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use super::*;

/// The text, with each highlighted token as `‹` + the initial of its class + the token + `›`.
fn marked(kind: &str, text: &str) -> String {
    let mark = |Token { class, text }| match class.get(..1) {
        Some(initial) => format!("‹{initial} {text}›"),
        None => text.to_owned(),
    };
    tokenize(kind, text).into_iter().map(mark).collect()
}

/// Checks texts that are given with their marks.
fn assert_marks(kind: &str, texts: &[&str]) {
    for expected in texts {
        let marks = ["‹k ", "‹s ", "‹l ", "‹c ", "›"];
        let text = marks.iter().fold((*expected).to_owned(), |text, mark| text.replace(mark, ""));
        assert_eq!(marked(kind, &text), *expected);
    }
}

#[test]
fn yaml_has_keys_values_and_comments() {
    assert_marks(
        "yaml",
        &[
            "\u{feff}---\r\n‹k 服务›:\r\n  ‹k port› : ‹l -8.5›  ‹c # a: b›\r\n",
            "‹k url›: ‹s http://a/#b, [c]›\n‹k ip›: ‹s 10.0.0.1›\n‹k on›: ‹l True›",
            "- ‹k \"a\\\"\"›: ‹s 'b # c\\'›\n- ‹l &x› ‹s it's›\n- ‹l *x›",
            "‹k a›: {‹k b›: [‹l 1›, ‹l *x›],\n ‹k \"c\"›:‹s d›}\n‹k e›: ‹s f, g›",
            "- ‹k a›: |- ‹c # b›\n    ‹s c: 'd›\n\n    ‹s # e›\n  ‹k f›: ‹l ~›",
            "‹k a›:\n- >\n  ‹s b: c›\n- ‹l 1›",
        ],
    );
}

#[test]
fn properties_have_escapes_and_continued_lines() {
    assert_marks(
        "properties",
        &[
            "‹c # a=b\\›\n  ‹c ! c›\n‹k a.b› = ‹s =c # d›\n‹k e›\n‹k f›:‹s 服›",
            "‹k a\\=b› ‹s c,\\\r\n  d=e\\\\›\r\n‹k f›=",
        ],
    );
}

#[test]
fn json_has_keys_and_an_open_string_ends_with_its_line() {
    assert_marks(
        "json",
        &["{‹k \"a\\\"\"› : [‹l -1e3›, ‹l null›, ‹s \"b: 1\"›]}", "[‹s \"a,\n›‹l 1›]"],
    );
}

#[test]
fn xml_has_tags_attributes_and_comments() {
    assert_marks(
        "xml",
        &[
            "‹c <?xml version=\"1.0\"?>›\n‹k <a› ‹l b›=‹s '>\"'›‹k />›‹c <!-- <c>\n -->›",
            "‹k <a›‹k >›it's‹s <![CDATA[<b>]]>›‹k </a›‹k >›",
        ],
    );
}

const ANY_TEXT: &str = "([ \t\r\n\x0c\0\u{feff}\u{2028}\\\\\"'#!:=?,\\[\\]{}<>/|&*~a1服😀-]\
    |---|<!--|-->|<!\\[CDATA\\[|\\]\\]>|: |- |\r\n|\n  ){0,24}";

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 500,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn the_tokens_of_any_text_cover_it_exactly(text in ANY_TEXT) {
        for kind in ["yaml", "properties", "json", "xml", "text"] {
            let tokens = tokenize(kind, &text);

            prop_assert!(tokens.iter().all(|it| !it.text.is_empty()), "{kind}");
            prop_assert_eq!(&tokens.iter().map(|it| it.text).collect::<String>(), &text, "{}", kind);
        }
    }

    #[test]
    fn keys_and_values_are_found_whatever_a_string_contains(
        pairs in vec(("[a服][a1.服-]{0,4}", "[a :#=,'\"\\\\{\\[<>/\n服-]{0,8}"), 1..5),
        end in select(&["\n", "\r\n"]),
    ) {
        let mut texts = [const { String::new() }; 4];
        for (key, value) in pairs {
            let quoted = serde_json::to_string(&value).expect("a string");
            texts[0] += &format!("‹k {key}›: ‹s {quoted}› ‹c # {quoted}›{end}");
            texts[1] += &format!("‹c # {quoted}›{end}‹k {key}›=‹s {quoted}›{end}");
            texts[2] += &format!("{{‹k {quoted}›: [‹s {quoted}›, ‹l 1›]}}{end}");
            texts[3] += &format!("‹k <a› ‹l {key}›=‹s '{}'›‹k />›{end}", value.replace('\'', ""));
        }

        for (kind, text) in ["yaml", "properties", "json", "xml"].into_iter().zip(texts) {
            assert_marks(kind, &[&text]);
        }
    }
}
