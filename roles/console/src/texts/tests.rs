//! Checks the catalogs against each other and against the source.

mod messages;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use maud::html;

use super::*;

/// The Rust and JavaScript files below a folder, apart from the tests.
fn sources(folder: &Path) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    for path in fs::read_dir(folder).expect("a folder").map(|it| it.expect("an entry").path()) {
        if path.file_stem().is_some_and(|it| it == "tests" || it == "target") {
            continue;
        } else if path.is_dir() {
            found.extend(sources(&path));
        } else if path.extension().is_some_and(|it| it == "rs" || it == "js") {
            let source = fs::read_to_string(&path).expect("a text file");
            found.push((path, source));
        }
    }
    found
}

fn source_of(folders: &[&str]) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    folders.iter().flat_map(|it| sources(&root.join(it))).map(|it| it.1).collect()
}

fn is_name(text: &str) -> bool {
    !text.is_empty()
        && text.chars().all(|it| it.is_ascii_lowercase() || it.is_ascii_digit() || it == '_')
}

/// The names of the values and links of a text.
fn names_in(template: &str) -> BTreeSet<&str> {
    let links = template.split("](").skip(1).filter_map(|it| Some(it.split_once(')')?.0));
    let values = template
        .split('{')
        .skip(1)
        .filter_map(|it| Some(it.split_once('}')?.0.trim_end_matches(":?")));
    values.chain(links).filter(|it| is_name(it)).collect()
}

/// The arguments of a call whose text follows its opening parenthesis.
fn arguments(call: &str) -> Vec<&str> {
    let (mut found, mut start, mut depth, mut is_quoted) = (Vec::new(), 0, 0, false);
    for (at, character) in call.char_indices() {
        match character {
            '"' if !call[..at].ends_with(if is_quoted { '\\' } else { '\'' }) => {
                is_quoted = !is_quoted
            }
            _ if is_quoted => {}
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' if depth > 0 => depth -= 1,
            ',' | ')' if depth == 0 => {
                found.push(call[start..at].trim());
                start = at + 1;
                if character == ')' {
                    break;
                }
            }
            _ => {}
        }
    }
    found
}

/// The quoted words that look like the keys of a catalog.
fn keys_in(source: &str) -> BTreeSet<&str> {
    let sections = BTreeSet::from_iter(lines(ENGLISH).filter_map(|(key, _)| key.split('.').next()));
    let is_key = |it: &&str| {
        it.split('.').all(is_name) && it.split_once('.').is_some_and(|it| sections.contains(it.0))
    };
    let quoted = ['"', '\''].into_iter().flat_map(|quote| source.split(quote));
    quoted.filter(is_key).collect()
}

#[test]
fn the_catalogs_have_the_same_keys_once_and_the_same_values() {
    for source in [ENGLISH, CHINESE] {
        let texts = source.lines().filter(|it| !it.is_empty() && !it.starts_with('#'));
        let mut keys = BTreeSet::new();
        let is_sound =
            |line: &str| line.split_once(" = ").is_some_and(|it| !it.1.trim().is_empty());
        let faulty = texts.filter(|it| !is_sound(it) || !keys.insert(it.split(' ').next()));
        assert_eq!(Vec::from_iter(faulty), [""; 0], "malformed or repeated");
    }
    let [english, chinese] = Language::ALL.map(|it| {
        let own = catalog(it).iter().filter(|(key, _)| !key.starts_with(MESSAGE_PREFIX));
        BTreeSet::from_iter(own.map(|(key, text)| (*key, names_in(text))))
    });

    assert_eq!(Vec::from_iter(english.symmetric_difference(&chinese)), Vec::<&(_, _)>::new());
}

#[test]
fn no_text_is_missing_or_unused() {
    let source = source_of(&["roles/console/src", "roles/admin-server/src"]);
    let keys = lines(ENGLISH).map(|it| it.0).filter(|it| !it.starts_with(MESSAGE_PREFIX));
    let (used, known) = (keys_in(&source), BTreeSet::from_iter(keys));

    assert_eq!(Vec::from_iter(used.difference(&known)), [&""; 0], "missing");
    assert_eq!(Vec::from_iter(known.difference(&used)), [&""; 0], "unused");
}

#[test]
fn every_call_gives_the_values_of_its_text() {
    let (source, mut faults) =
        (source_of(&["roles/console/src", "roles/admin-server/src"]), Vec::new());
    let calls =
        ["sentence!(", " text(", "(text("].into_iter().flat_map(|it| source.split(it).skip(1));
    for arguments in calls.map(arguments) {
        let given = BTreeSet::from_iter(
            arguments[1..].iter().filter_map(|it| Some(it.split_once('=')?.0.trim())),
        );
        let keys = keys_in(arguments[0]).into_iter().filter(|_| arguments[0].contains('"'));
        let texts = keys.filter_map(|key| catalog(Language::English).get_key_value(key));
        faults.extend(
            texts.filter(|(_, text)| names_in(text) != given).map(|(key, _)| (*key, given.clone())),
        );
    }

    assert_eq!(faults, []);
}

#[test]
fn a_value_stays_text_and_is_not_searched_for_further_values() {
    let (name, bold) = ("<i>`{to}`", html! { b { "x" } });
    let values: [(_, &dyn ToHtml); 3] = [("name", &name), ("bold", &bold), ("to", &"/?a&\"")];

    let out = Template("<{name} `[x] {bold}` [go {bold}](to) {other} ` [", &values)
        .to_html()
        .into_string();

    let expected = "&lt;&lt;i&gt;`{to}` <code>[x] <b>x</b></code> <a href=\"/?a&amp;&quot;\">go <b>x</b></a> {other} ` [";
    assert_eq!(out, expected);
}
