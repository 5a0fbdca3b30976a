//! The rules that apply after parsing: the types of scalars, tags, repeated keys and merge keys.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};

use super::cursor::{Cursor, is_line_end};
use crate::operations::config_checks::syntax::Finding;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

/// A node as it is written, before its tag applies.
pub(super) enum Content {
    /// A scalar without quotes, whose text implies its type.
    Plain(String),
    Text(String),
    Collection(Node),
    Alias(Node),
}

/// What the check remembers of a node.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Node {
    Scalar {
        hash: u64,
    },
    /// `<<` without quotes.
    MergeKey,
    Mapping,
    Sequence {
        has_only_mappings: bool,
    },
}

/// Keys are compared by value: `on` repeats `yes`, but `"1"` does not repeat `1`.
#[derive(Hash)]
enum Value<'a> {
    Null,
    Boolean(bool),
    Integer(i128),
    Float { bits: u64 },
    Text(&'a str),
}

impl Content {
    pub(super) fn empty() -> Self {
        Self::Plain(String::new())
    }

    /// The node, or why the tag does not apply.
    pub(super) fn resolve(&self, tag: Option<&str>, hasher: &RandomState) -> Result<Node, Message> {
        let scalar = |value: Value<'_>| Node::Scalar { hash: hasher.hash_one(value) };
        let Some(tag) = tag.filter(|it| *it != "!") else {
            return Ok(match self {
                Self::Plain(text) if text == "<<" => Node::MergeKey,
                // SnakeYAML takes this for a number, and then finds no digit.
                Self::Plain(text) if text.trim_end_matches('_') == "." && text != "." => {
                    return Err(message!(
                        "yaml_needs_quotes",
                        "the value {text} needs quotes",
                        text
                    ));
                }
                Self::Plain(text) => scalar(implied(text)),
                Self::Text(text) => scalar(Value::Text(text)),
                Self::Collection(node) | Self::Alias(node) => *node,
            });
        };
        let long_name = || tag.strip_prefix("!<tag:yaml.org,2002:")?.strip_suffix('>');
        let name = tag.strip_prefix("!!").or_else(long_name).ok_or_else(|| {
            message!(
                "yaml_unknown_tag",
                "Spring Boot has no tag {tag}; a value that begins with ! needs quotes",
                tag
            )
        })?;
        let node = match (self, name) {
            (Self::Plain(_) | Self::Text(_), "merge") => Some(Node::MergeKey),
            (Self::Plain(text) | Self::Text(text), _) => tagged(name, text).map(scalar),
            (Self::Collection(node @ Node::Mapping), "map" | "set")
            | (Self::Collection(node @ Node::Sequence { .. }), "seq")
            | (
                Self::Collection(node @ Node::Sequence { has_only_mappings: true }),
                "omap" | "pairs",
            ) => Some(*node),
            _ => None,
        };
        node.ok_or_else(|| {
            message!("yaml_wrong_tag", "Spring Boot cannot read this value as {tag}", tag)
        })
    }
}

impl Node {
    /// Adds the key at `start` to the hashes of a mapping's keys. Collections are not compared.
    pub(super) fn add_to(self, keys: &mut HashSet<u64>, start: Cursor<'_>) -> Result<(), Finding> {
        if !matches!(self, Self::Scalar { hash } if !keys.insert(hash)) {
            return Ok(());
        }
        let line = start.rest().split(is_line_end).next().unwrap_or_default();
        let key = line.split(": ").next().unwrap_or_default().trim_end_matches([':', ' ']);
        Err(start.broken(message!(
            "yaml_repeated_key",
            "the key {name:?} is repeated",
            name = key.trim_matches(['"', '\''])
        )))
    }

    pub(super) fn as_value(self, start: Cursor<'_>) -> Result<Self, Finding> {
        match self {
            Self::MergeKey => {
                Err(start.broken(message!("yaml_merge_value", "the value << needs quotes")))
            }
            _ => Ok(self),
        }
    }

    pub(super) fn as_value_of(self, key: Self, start: Cursor<'_>) -> Result<Self, Finding> {
        let merges = matches!(self, Self::Mapping | Self::Sequence { has_only_mappings: true });
        if key == Self::MergeKey && !merges {
            return Err(
                start.broken(message!("yaml_merge", "<< needs a mapping or a list of mappings"))
            );
        }
        self.as_value(start)
    }
}

/// The value of a scalar without quotes. Dates and numbers in base 60 count as text.
fn implied(text: &str) -> Value<'_> {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "true" | "True" | "TRUE" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" => {
            Value::Boolean(true)
        }
        "false" | "False" | "FALSE" | "no" | "No" | "NO" | "off" | "Off" | "OFF" => {
            Value::Boolean(false)
        }
        _ if !text.starts_with(|it: char| it.is_ascii_digit() || "+-.".contains(it)) => {
            Value::Text(text)
        }
        _ => integer(text)
            .or_else(|| float(text).filter(|_| text.contains(['.', 'e', 'E'])))
            .unwrap_or(Value::Text(text)),
    }
}

/// The value of a scalar with the tag `!!name`, if it has one.
fn tagged<'a>(name: &str, text: &'a str) -> Option<Value<'a>> {
    let is_digits = |it: &str| !it.is_empty() && it.bytes().all(|it| it.is_ascii_digit());
    let is_valid = match name {
        "null" => return Some(Value::Null),
        "bool" => return Some(implied(text)),
        "int" | "float" if text.contains(':') => text.split([':', '.']).all(is_digits),
        "int" => return integer(text),
        "float" if text.ends_with(char::is_alphabetic) => {
            let word = text.trim_start_matches(['+', '-']);
            [".inf", ".nan"].iter().any(|it| it.eq_ignore_ascii_case(word))
        }
        "float" => return float(text),
        "str" => true,
        "binary" => {
            let letters: String = text.split_ascii_whitespace().collect();
            let is_base64 = |it: char| it.is_ascii_alphanumeric() || "+/".contains(it);
            letters.len().is_multiple_of(4) && letters.trim_end_matches('=').chars().all(is_base64)
        }
        "timestamp" => {
            let (date, time) = text.split_once(['T', 't', ' ']).unwrap_or((text, ""));
            date.split('-').map(is_digits).eq([true; 3])
                && time.chars().all(|it| it.is_ascii_digit() || ":.+- Z".contains(it))
        }
        _ => false,
    };
    is_valid.then_some(Value::Text(text))
}

fn integer(text: &str) -> Option<Value<'static>> {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text).replace('_', "");
    let (radix, digits) = match digits.split_at_checked(2) {
        Some(("0x", rest)) => (16, rest),
        Some(("0b", rest)) => (2, rest),
        _ => (if digits.starts_with('0') { 8 } else { 10 }, digits.as_str()),
    };
    let number = i128::try_from(u128::from_str_radix(digits, radix).ok()?).ok()?;
    Some(Value::Integer(if text.starts_with('-') { -number } else { number }))
}

fn float(text: &str) -> Option<Value<'static>> {
    Some(Value::Float { bits: text.replace('_', "").parse::<f64>().ok()?.to_bits() })
}
