//! Checks the catalogs against the messages of the whole program.

use rollcall_protocol::message;
use rollcall_protocol::message::Message;

use super::*;

/// A use of the macro that makes a message.
#[derive(Debug, PartialEq)]
struct Definition {
    english: String,
    names: BTreeSet<String>,
}

/// Each definition by its key, and whether only a request to the API causes it.
fn definitions() -> BTreeMap<String, (Definition, bool)> {
    let (root, mut all) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."), BTreeMap::new());
    for (path, source) in ["core", "io", "roles"].into_iter().flat_map(|it| sources(&root.join(it)))
    {
        let product = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let is_for_api =
            ["admin/src/api/", "admin_api/"].iter().any(|it| path.to_string_lossy().contains(it));
        for call in product.split("message!(").skip(1).filter(|it| it.trim_start().starts_with('"'))
        {
            let [key, english, given @ ..] = &arguments(call)[..] else { continue };
            let names = given
                .iter()
                .filter_map(|it| it.split([' ', '=']).next())
                .filter(|it| !it.is_empty());
            let definition = Definition {
                english: english.to_string(),
                names: names.map(str::to_owned).collect(),
            };
            let key = format!("{MESSAGE_PREFIX}{}", key.trim_matches('"'));
            if let Some((earlier, _)) = all.get(&key) {
                assert_eq!(*earlier, definition, "{key} has two meanings");
            }
            all.insert(key, (definition, is_for_api));
        }
    }
    all
}

#[test]
fn every_message_has_a_translation_and_every_translation_a_message() {
    let definitions = definitions();
    let defined = BTreeSet::from_iter(definitions.keys().map(String::as_str));
    let [reworded, translated] = Language::ALL.map(|it| {
        BTreeSet::from_iter(catalog(it).keys().copied().filter(|it| it.starts_with(MESSAGE_PREFIX)))
    });

    assert_eq!(Vec::from_iter(defined.symmetric_difference(&translated)), [&""; 0]);
    assert_eq!(Vec::from_iter(reworded.difference(&defined)), [&""; 0]);
}

#[test]
fn every_text_of_a_message_has_only_its_arguments() {
    for (key, (Definition { english, names }, _)) in definitions() {
        let texts = Language::ALL
            .into_iter()
            .filter_map(|it| catalog(it).get(&*key).copied())
            .chain([&*english]);
        let used = BTreeSet::from_iter(texts.flat_map(names_in).map(str::to_owned));

        assert_eq!(used, names, "{key}");
    }
}

#[test]
fn the_console_names_an_option_only_in_a_whole_command_and_no_internal_id() {
    let definitions = definitions();
    let mut faults = Vec::new();
    for language in Language::ALL {
        let mut shown =
            BTreeMap::from_iter(definitions.iter().map(|(key, it)| (&**key, &*it.0.english)));
        shown.extend(catalog(language));
        shown.retain(|key, _| definitions.get(*key).is_none_or(|(_, is_for_api)| !is_for_api));
        faults.extend(shown.into_iter().filter(|(_, text)| {
            let is_command =
                |index: usize, part: &str| index % 2 == 1 && part.starts_with(char::is_alphabetic);
            let mut prose =
                text.split('`').enumerate().filter(|(index, part)| !is_command(*index, part));
            prose.any(|(_, it)| {
                ["--", "#@#", "bearer"].iter().any(|word| it.to_lowercase().contains(word))
            })
        }));
    }

    assert_eq!(faults, []);
}

#[test]
fn a_message_inside_another_is_translated_but_a_text_that_reads_like_one_is_not() {
    let inner = message!("parameter_missing", "is missing");
    let both = [Message::about("a", inner.clone()), Message::about("a", Message::verbatim(inner))];

    assert_eq!(
        both.map(|it| Language::Chinese.during(|| translated(it))),
        ["a：不能为空", "a：is missing"]
    );
}
