//! Tests of the syntax checks, and a comparison with the recorded verdicts of SnakeYAML 2.2.
//!
//! After a change to the edits, record the verdicts again. This needs a JDK:
//! `ROLLCALL_SNAKEYAML_JAR=/path/to/snakeyaml-2.2.jar cargo test --workspace --tests snakeyaml`

mod edits;
mod properties;

use std::io::Write;
use std::process::{Command, Stdio};
use std::{env, fs};

use base64::prelude::{BASE64_STANDARD, Engine};

use self::edits::Editor;
use super::*;

const EDITED_TEXTS: usize = 4_000;

/// Checks a text with the stack that a node provides.
fn check(kind: &str, text: &str) -> Result<(), Finding> {
    thread::scope(|scope| {
        let running = thread_builder().spawn_scoped(scope, || super::check(kind, text));
        running.expect("a thread").join().expect("no panic")
    })
}

#[test]
fn valid_texts_pass() {
    for (kind, text) in [
        ("yaml", "a: &x {b: b}\r\nb: [a, a]\nc:\n  <<: *x\n  a: ${A:1}\n---\na: 2"),
        ("json", "\u{feff}{\"a\": [1e999]}"),
        ("toml", "[a]\nb = 1"),
        ("xml", "<!DOCTYPE a SYSTEM \"a.dtd\"><a b='1'>服</a>"),
        ("properties", "{["),
    ] {
        assert_eq!(check(kind, text), Ok(()), "{text}");
    }
}

#[test]
fn an_error_names_its_line() {
    for (kind, text, expected) in [
        ("yaml", "a: 1\n b: 2", "line 2"),
        ("yaml", "a:\n  b: [1]\na: 2", "line 3: the key \"a\" is repeated"),
        ("yaml", "a: 1\r\n\t\r\nb: 2", "line 2: a tab"),
        ("yaml", "a: 1\r# \u{8}", "line 2: the invisible character U+0008"),
        ("yaml", "a: 1\nb: 'c\nd: 2", "line 2: this ' is not closed"),
        ("yaml", "a: [1\nb: 2", "line 2: expected a comma, or the ] for the [ in line 1"),
        ("yaml", "a:\n  b: @c@", "line 2: a key or value that begins with @ needs quotes"),
        ("yaml", "a: !prod\nb: 1", "line 1: Spring Boot has no tag !prod"),
        ("json", "{\"a\": 1,\n}", "line 2"),
        ("toml", "a = 1\na = 2", "line 2"),
        ("xml", "<a>\n</b>", "2:1"),
    ] {
        let finding = check(kind, text);

        assert!(
            matches!(&finding, Err(Finding::Broken { why, .. }) if why.contains(expected)),
            "{finding:?}"
        );
    }
}

#[test]
fn an_error_has_the_number_of_its_line() {
    for (kind, text) in [
        ("yaml", "a: 1\r\n\r b: 2\nc: 3"),
        ("json", "[\r\n1,\r\n,\r\n2]"),
        ("toml", "a = 1\n\na = 2\nb = 3"),
        ("xml", "<a>\n<b>\n</c>\n</a>"),
        ("xml", "<a>\n<b/>\n<c/>\n"),
    ] {
        let finding = check(kind, text);

        assert!(matches!(finding, Err(Finding::Broken { line: 3, .. })), "{text}: {finding:?}");
    }
}

#[test]
fn deep_and_expanding_texts_are_survived() {
    let dotted = format!("{}a = {{", "a.".repeat(78)).repeat(78) + &"}".repeat(78);
    assert_eq!(check("toml", &dotted), Ok(()));
    for (kind, part) in [("json", "["), ("xml", "<a>"), ("yaml", "["), ("yaml", "- ")] {
        assert!(matches!(check(kind, &part.repeat(50_000)), Err(Finding::Broken { .. })), "{kind}");
    }
    for (kind, text) in [
        ("yaml", (0..=limits::SYNTAX_ITEMS_MAX).map(|it| format!("- &{it} a\n")).collect()),
        ("yaml", "%TAG ! tag:yaml.org,2002:\n--- !str a".to_owned()),
        ("toml", "[".repeat(50_000)),
        ("xml", "<!DOCTYPE a [<!ENTITY b 'c'>]><a>&b;</a>".to_owned()),
    ] {
        assert_eq!(check(kind, &text), Err(Finding::Unchecked), "{kind}");
    }
}

#[test]
fn long_lists_and_nested_aliases_are_checked() {
    let aliases = (1..100).map(|it| format!("- &{it} [*{0}, *{0}]\n", it - 1));

    assert_eq!(check("yaml", &format!("[{}]", "shop.example.com,".repeat(10_000))), Ok(()));
    assert_eq!(check("yaml", &format!("- &0 a\n{}", String::from_iter(aliases))), Ok(()));
}

#[test]
fn the_yaml_check_agrees_with_snakeyaml() {
    let mut editor = Editor::new(1);
    let texts: Vec<_> = (0..EDITED_TEXTS).map(|_| editor.text(1)).collect();
    let recorded = match env::var("ROLLCALL_SNAKEYAML_JAR") {
        Ok(jar) => record_verdicts(&jar, &texts),
        Err(_) => include_str!("tests/verdicts.txt").to_owned(),
    };
    let verdicts = recorded.replace('\n', "");

    assert_eq!(verdicts.len(), texts.len());
    for (text, verdict) in texts.iter().zip(verdicts.chars()) {
        let finding = check("yaml", text);
        let agrees =
            matches!((verdict, &finding), ('+', Ok(())) | ('-', Err(Finding::Broken { .. })));
        assert!(agrees, "SnakeYAML's verdict is {verdict}, but ours is {finding:?}: {text:?}");
    }
}

#[test]
fn no_edited_or_truncated_yaml_causes_a_panic() {
    let mut editor = Editor::new(2);
    for length in 0..1_000 {
        let text = editor.text(3);

        let _ = yaml::check(&text[..text.floor_char_boundary(length / 2)]);
    }
}

/// Runs SnakeYAML, and rewrites the file of verdicts: `+` for a text that loads, and `-` otherwise.
fn record_verdicts(jar: &str, texts: &[String]) -> String {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/src/config_checks/syntax/tests");
    let mut java = Command::new("java");
    java.args(["-cp", jar, &format!("{folder}/Verdicts.java")]);
    let mut java = java.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("java starts");
    // The verdicts fit into the pipe, so Java reads to the end without waiting for us.
    let input: String = texts.iter().map(|it| BASE64_STANDARD.encode(it) + "\n").collect();
    java.stdin.take().expect("a pipe").write_all(input.as_bytes()).expect("java reads the texts");
    let output = java.wait_with_output().expect("java exits");
    assert!(output.status.success(), "java failed");
    let lines = output.stdout.chunks(100).map(|it| format!("{}\n", String::from_utf8_lossy(it)));
    let verdicts: String = lines.collect();
    fs::write(format!("{folder}/verdicts.txt"), &verdicts).expect("the file is writable");
    verdicts
}
