//! Finds syntax errors in YAML, JSON, TOML and XML, in bounded time and memory.
//!
//! A finding may quote the content, so it must not reach a log.

use std::cell::Cell;
use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::thread;
use std::time::Instant;

use rollcall_base::config_store::kind::inferred_kind;
use rollcall_core::encoding::saved_text::BYTE_ORDER_MARK;
use rollcall_core::limits;
use rollcall_core::meta::config_store::ConfigEntry;
use serde::de::IgnoredAny;
use yaml_rust2::parser::{Event, Parser};

const MESSAGE_CHARS_MAX: usize = 300;

#[derive(Debug, PartialEq, Eq)]
enum Finding {
    Broken(String),
    /// The text exceeds a limit of the check.
    Unchecked,
}

/// The warning about an entry's content, if there is one. It blocks.
pub(crate) fn warning(entry: &ConfigEntry) -> Option<String> {
    let kind = match entry.kind() {
        _ if !entry.data_key().is_empty() => return None,
        // SDKs publish with the type `text`, and applications go by the extension.
        "" | "text" | "unset" => inferred_kind(entry.key().data_id()),
        kind => kind,
    };
    let name = kind.to_uppercase();
    Some(match check(kind, entry.content()).err()? {
        Finding::Broken(why) => format!("This is not valid {name}: {why:.MESSAGE_CHARS_MAX$}"),
        Finding::Unchecked => {
            format!("The {name} syntax was not checked: the content is too large or too complex.")
        }
    })
}

fn check(kind: &str, text: &str) -> Result<(), Finding> {
    let check = match kind {
        "yaml" => check_yaml,
        "json" => check_json,
        "toml" => check_toml,
        "xml" => check_xml,
        _ => return Ok(()),
    };
    within(text.len(), limits::CONSOLE_CONFIG_BYTES_MAX)?;
    let text = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text);
    let builder = thread::Builder::new().stack_size(limits::SYNTAX_STACK_BYTES);
    let result =
        thread::scope(|scope| builder.spawn_scoped(scope, || check(text)).ok()?.join().ok());
    result.unwrap_or(Err(Finding::Unchecked))
}

fn within(count: usize, limit: usize) -> Result<(), Finding> {
    (count <= limit).then_some(()).ok_or(Finding::Unchecked)
}

fn broken_at(line: usize, why: &str) -> Finding {
    Finding::Broken(format!("line {line}: {why}"))
}

fn check_json(text: &str) -> Result<(), Finding> {
    let parsed = serde_json::from_str::<IgnoredAny>(text);
    parsed.map(drop).map_err(|error| Finding::Broken(error.to_string()))
}

fn check_toml(text: &str) -> Result<(), Finding> {
    within(text.len(), limits::SYNTAX_BUFFERED_BYTES_MAX)?;
    within(text.matches(['.', '{', '[']).count(), limits::SYNTAX_ITEMS_MAX)?;
    toml::de::DeTable::parse(text).map(drop).map_err(|error| {
        let before = text.bytes().take(error.span().map_or(0, |it| it.start));
        broken_at(1 + before.filter(|it| *it == b'\n').count(), error.message())
    })
}

fn check_xml(text: &str) -> Result<(), Finding> {
    // Entities can expand a short text to any size.
    within(text.matches("<!ENTITY").count(), 0)?;
    within(text.matches('=').count(), limits::SYNTAX_ITEMS_MAX)?;
    within(text.matches("xmlns").count(), limits::SYNTAX_XML_NAMESPACES_MAX)?;
    // The parser reserves a node for each of these.
    within(text.matches('<').count(), limits::SYNTAX_XML_NODES_MAX as usize)?;
    let options = roxmltree::ParsingOptions {
        allow_dtd: true,
        nodes_limit: limits::SYNTAX_XML_NODES_MAX,
        ..Default::default()
    };
    match roxmltree::Document::parse_with_options(text, options) {
        Ok(_) => Ok(()),
        Err(roxmltree::Error::NodesLimitReached) => Err(Finding::Unchecked),
        Err(error) => Err(Finding::Broken(error.to_string())),
    }
}

/// A YAML mapping whose end has not been read.
#[derive(Default)]
struct OpenMapping {
    key_hashes: HashSet<u64>,
    awaits_value: bool,
}

/// Reads events and builds no document, so aliases are not expanded.
fn check_yaml(text: &str) -> Result<(), Finding> {
    let deadline = Instant::now() + limits::CONFIG_ANALYSIS_TIMEOUT;
    // The scanner may hold a whole `[...]` as tokens before the first event.
    let buffered = Cell::new(0);
    let mut parser = Parser::new(text.chars().take_while(|_| {
        buffered.update(|count| count + 1);
        buffered.get() <= limits::SYNTAX_BUFFERED_BYTES_MAX
    }));
    let (mut open, hasher) = (Vec::<Option<OpenMapping>>::new(), RandomState::new());
    while Instant::now() < deadline && open.len() <= limits::SYNTAX_DEPTH_MAX {
        let next = parser.next_token();
        within(buffered.take(), limits::SYNTAX_BUFFERED_BYTES_MAX)?;
        let (event, at) = next.map_err(|it| broken_at(it.marker().line(), it.info()))?;
        if let Some(Some(mapping)) = open.last_mut() {
            mapping.awaits_value = !mapping.awaits_value;
            // Spring Boot refuses a repeated key, and other readers drop one of the values.
            if let Event::Scalar(key, ..) = &event
                && mapping.awaits_value
                && key != "<<"
                && !mapping.key_hashes.insert(hasher.hash_one(key))
            {
                return Err(broken_at(at.line(), &format!("the key {key:?} is repeated")));
            }
        }
        match event {
            Event::StreamEnd => return Ok(()),
            Event::MappingStart(..) => open.push(Some(OpenMapping::default())),
            Event::SequenceStart(..) => open.push(None),
            Event::MappingEnd | Event::SequenceEnd => drop(open.pop()),
            _ => {}
        }
    }
    Err(Finding::Unchecked)
}

#[cfg(test)]
mod tests {
    use super::*;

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
            ("json", "{\"a\": 1,\n}", "line 2"),
            ("toml", "a = 1\na = 2", "line 2"),
            ("xml", "<a>\n</b>", "2:1"),
        ] {
            let finding = check(kind, text);

            assert!(
                matches!(&finding, Err(Finding::Broken(why)) if why.contains(expected)),
                "{finding:?}"
            );
        }
    }

    #[test]
    fn deep_and_expanding_texts_are_survived() {
        let dotted = format!("{}a = {{", "a.".repeat(78)).repeat(78) + &"}".repeat(78);
        assert_eq!(check("toml", &dotted), Ok(()));
        for (kind, part) in [("json", "["), ("xml", "<a>"), ("yaml", "[")] {
            assert!(matches!(check(kind, &part.repeat(50_000)), Err(Finding::Broken(_))), "{kind}");
        }
        for (kind, text) in [
            ("yaml", "- ".repeat(50_000)),
            ("yaml", format!("[{}]", "1,".repeat(100_000))),
            ("toml", "[".repeat(50_000)),
            ("xml", "<!DOCTYPE a [<!ENTITY b 'c'>]><a>&b;</a>".to_owned()),
        ] {
            assert_eq!(check(kind, &text), Err(Finding::Unchecked), "{kind}");
        }
    }
}
