//! Finds syntax errors in YAML, JSON, TOML and XML, in bounded time and memory.
//!
//! A finding may quote the content, so it must not reach a log. The parsers recurse, so a check
//! must run on a thread from `thread_builder`.

#[cfg(test)]
mod tests;
mod yaml;

use std::{fmt, thread};

use rollcall_base::config_store::kind::inferred_kind;
use rollcall_base::config_store::{aes, secrets};
use rollcall_core::limits;
use rollcall_meta_core::config_store::ConfigEntry;
use rollcall_protocol::encoding::saved_text::BYTE_ORDER_MARK;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use roxmltree::Error as XmlError;
use serde::de::IgnoredAny;

const MESSAGE_CHARS_MAX: usize = 300;

#[derive(Debug, PartialEq, Eq)]
enum Finding {
    Broken {
        line: usize,
        why: Message,
    },
    /// The text exceeds a limit of the check.
    Unchecked,
}

/// A message for the author of some content.
pub struct SyntaxWarning {
    pub text: Message,
    /// The line of the error, from 1. `None` if the content was not checked.
    pub line: Option<usize>,
}

impl SyntaxWarning {
    /// Drops the reason if it may quote a secret of the entry's line.
    #[must_use]
    pub fn masked(self, entry: &ConfigEntry) -> Self {
        let shown = secrets::replace(&aes::text_of(entry), |_| secrets::MASK.to_owned());
        let shown = shown.replace("\r\n", "\n").replace('\r', "\n");
        let has_secret = |line: &usize| {
            shown.lines().nth(line.saturating_sub(1)).is_some_and(|it| it.contains(secrets::MASK))
        };
        let hidden = |line| {
            message!(
                "syntax_hidden",
                "Line {line} has a syntax error. The reason is hidden, because it may quote a secret.",
                line
            )
        };
        Self { text: self.line.filter(has_secret).map_or(self.text, hidden), line: self.line }
    }
}

type Checker = fn(&str) -> Result<(), Finding>;

/// The settings of a thread whose stack is large enough for any check.
pub(crate) fn thread_builder() -> thread::Builder {
    thread::Builder::new().stack_size(limits::SYNTAX_STACK_BYTES)
}

/// The format of an entry's content. Content that the node cannot decrypt has none.
pub fn kind_of(entry: &ConfigEntry) -> &str {
    match entry.kind() {
        _ if !entry.data_key().is_empty() && !aes::is_encrypted(entry) => "",
        // SDKs publish with the type `text`, and applications go by the extension.
        "" | "text" | "unset" => inferred_kind(entry.key().data_id()),
        kind => kind,
    }
}

/// Whether there is a check for the format of an entry.
pub(crate) fn has_check(entry: &ConfigEntry) -> bool {
    checker(kind_of(entry)).is_some()
}

/// Whether an entry's content is known to have an error. It blocks.
pub(crate) fn is_broken(entry: &ConfigEntry) -> bool {
    matches!(check(kind_of(entry), &aes::text_of(entry)), Err(Finding::Broken { .. }))
}

/// The warning about an entry's content, if there is one. Call it only in `background::run`.
pub fn warning(entry: &ConfigEntry) -> Option<SyntaxWarning> {
    let kind = kind_of(entry);
    let name = kind.to_uppercase();
    let (text, line) = match check(kind, &aes::text_of(entry)).err()? {
        Finding::Broken { line, why } => {
            let is_long = why.chars().count() > MESSAGE_CHARS_MAX;
            let why =
                if is_long { format!("{why:.MESSAGE_CHARS_MAX$}").into_message() } else { why };
            (message!("syntax_invalid", "This is not valid {name}: {why}", name, why), Some(line))
        }
        Finding::Unchecked => {
            let why = message!("syntax_too_complex", "the content is too large or too complex");
            (
                message!(
                    "syntax_unchecked",
                    "The {name} syntax was not checked: {why}.",
                    name,
                    why
                ),
                None,
            )
        }
    };
    Some(SyntaxWarning { text, line })
}

fn checker(kind: &str) -> Option<Checker> {
    let check: Checker = match kind {
        "yaml" => yaml::check,
        "json" => check_json,
        "toml" => check_toml,
        "xml" => check_xml,
        _ => return None,
    };
    Some(check)
}

fn check(kind: &str, text: &str) -> Result<(), Finding> {
    let Some(check) = checker(kind) else {
        return Ok(());
    };
    within(text.len(), limits::CONSOLE_CONFIG_BYTES_MAX)?;
    check(text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text))
}

fn within(count: usize, limit: usize) -> Result<(), Finding> {
    (count <= limit).then_some(()).ok_or(Finding::Unchecked)
}

fn broken_at(line: usize, why: impl ToMessage) -> Finding {
    Finding::Broken { line, why: message!("in_line", "line {line}: {why}", line, why) }
}

/// The reason of these libraries has the position, so only a translation adds the line.
fn broken_in_library(line: usize, error: &dyn fmt::Display) -> Finding {
    let reason = error.to_string();
    Finding::Broken { line, why: message!("library_reason", "{reason}", line, reason) }
}

fn check_json(text: &str) -> Result<(), Finding> {
    let parsed = serde_json::from_str::<IgnoredAny>(text);
    parsed.map(drop).map_err(|error| broken_in_library(error.line(), &error))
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
    let Err(error) = roxmltree::Document::parse_with_options(text, options) else {
        return Ok(());
    };
    let line = match error {
        XmlError::NodesLimitReached => return Err(Finding::Unchecked),
        // These have no position.
        XmlError::UnclosedRootNode | XmlError::UnexpectedEndOfStream => text.lines().count(),
        _ => error.pos().row as usize,
    };
    Err(broken_in_library(line, &error))
}
