//! Checks the catalogs against each other and against the source.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use maud::html;

use super::*;

/// The Rust and JavaScript files below a folder, apart from the tests.
fn sources(folder: &Path) -> Vec<String> {
    let mut found = Vec::new();
    for path in fs::read_dir(folder).expect("a folder").map(|it| it.expect("an entry").path()) {
        if path.file_stem().is_some_and(|it| it == "tests" || it == "target") {
            continue;
        } else if path.is_dir() {
            found.extend(sources(&path));
        } else if path.extension().is_some_and(|it| it == "rs" || it == "js") {
            found.push(fs::read_to_string(path).expect("a text file"));
        }
    }
    found
}

fn source_of(folders: &[&str]) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    folders.iter().flat_map(|it| sources(&root.join(it))).collect()
}

fn is_name(text: &str) -> bool {
    !text.is_empty()
        && text.chars().all(|it| it.is_ascii_lowercase() || it.is_ascii_digit() || it == '_')
}

/// The names of the values and links of a text.
fn names_in(template: &str) -> BTreeSet<&str> {
    let links = template.split("](").skip(1).filter_map(|it| Some(it.split_once(')')?.0));
    parts(template).filter_map(|it| it.1).chain(links).filter(|it| is_name(it)).collect()
}

/// The arguments of a call whose text follows its opening parenthesis.
fn arguments(call: &str) -> Vec<&str> {
    let (mut found, mut start, mut depth, mut is_quoted) = (Vec::new(), 0, 0, false);
    for (at, character) in call.char_indices() {
        match character {
            '"' if !call[..at].ends_with(['\\', '\'']) => is_quoted = !is_quoted,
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
        BTreeSet::from_iter(catalog(it).iter().map(|(key, text)| (*key, names_in(text))))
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
fn the_pattern_of_each_message_is_in_the_source_and_finds_its_translation() {
    // Long texts continue on the next line after a backslash.
    let source = source_of(&["core", "io", "roles"]);
    let source = String::from_iter(source.split("\\\n").map(str::trim_start)).replace("\\\"", "\"");
    let mut faults = Vec::new();
    for (key, pattern) in section(Language::English, MESSAGE_PREFIX) {
        let sample = |template| {
            String::from_iter(parts(template).map(|(literal, name)| {
                name.map_or(literal.to_owned(), |name| format!("{literal}<{name}>"))
            }))
        };
        let is_translated =
            Language::Chinese.during(|| message(sample(pattern)) == sample(text(key)));
        if !is_translated || !parts(pattern).all(|(literal, _)| source.contains(literal)) {
            faults.push(key);
        }
    }

    assert_eq!(faults, [""; 0]);
}

#[test]
fn a_value_stays_text_and_is_not_searched_for_further_values() {
    let (name, bold, mut out) = ("<i>`{to}`", html! { b { "x" } }, String::new());
    let values: [(_, &dyn Render); 3] = [("name", &name), ("bold", &bold), ("to", &"/?a&\"")];

    write("<{name} `[x] {bold}` [go {bold}](to) {other} ` [", &values, &mut out);

    let expected = "&lt;&lt;i&gt;`{to}` <code>[x] <b>x</b></code> <a href=\"/?a&amp;&quot;\">go <b>x</b></a> {other} ` [";
    assert_eq!(out, expected);
}

#[test]
fn a_pattern_matches_only_a_whole_message() {
    let pattern = "no {kind} in {place}.";

    assert_eq!(
        values_in(pattern, "no a in b in c."),
        Some(vec![("kind", "a"), ("place", "b in c")])
    );
    for other in ["no a in b", " no a in b.", "no a.", ""] {
        assert_eq!(values_in(pattern, other), None, "{other}");
    }
    assert_eq!(Language::Chinese.during(|| message("an unknown error")), "an unknown error");
}

#[test]
fn a_message_inside_another_is_translated_on_its_own() {
    let inner = "3 of 10 publishers have not registered again since the restart";

    let [alone, nested] = [inner.to_owned(), format!("Resolved: node a is degraded: {inner}")]
        .map(|it| Language::Chinese.during(|| message(it)));

    assert!(!alone.contains("publishers"), "{alone}");
    assert_eq!(nested, format!("已恢复：节点 a 已降级：{alone}"));
}
