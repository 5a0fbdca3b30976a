//! Request parameters in the `application/x-www-form-urlencoded` format, from a query or a form.
//!
//! Every HTTP API of the node uses this parser. It rejects what it cannot decode, so that no request
//! acts on a value other than the one its client meant.

use std::str::FromStr;

use percent_encoding::percent_decode;

use crate::message::{Message, ToMessage};
use crate::{limits, message};

/// The media type of a form.
pub const FORM_TYPE: &str = "application/x-www-form-urlencoded";
/// How many characters of a client's text an error repeats.
const QUOTED_CHARS_MAX: usize = 64;
/// Most requests have no more parameters than this.
const USUAL_PARAMETERS: usize = 16;
const INVALID_ESCAPE: Message =
    message!("parameter_escape", "has an invalid percent escape; write % as %25");
const INVALID_TEXT: Message = message!("parameter_encoding", "is not valid UTF-8");

/// Decoded names and values, in request order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Parameters {
    /// All names and values, so that they share one allocation.
    text: String,
    spans: Vec<ParameterSpan>,
}

/// Where a parameter is in the text. Each offset is at a character boundary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ParameterSpan {
    name: usize,
    value: usize,
    end: usize,
}

/// Why a parameter cannot be used. The text names the parameter.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ParameterError(pub Message);

impl ToMessage for ParameterError {
    fn to_message(&self) -> Message {
        self.0.clone()
    }
}

impl ParameterError {
    /// The error for a `value` that is not what is `expected`, such as "a number".
    pub fn invalid(name: &str, expected: impl ToMessage, value: &str) -> Self {
        let value = shortened(value);
        Self(message!(
            "parameter_type",
            "parameter {name} must be {expected}, not {value:?}",
            name,
            expected,
            value
        ))
    }

    /// Does not repeat the value, which may be a password. An unusual name is not repeated either:
    /// it may be the rest of a value with an unescaped `&`.
    fn undecodable(name: &[u8], reason: Message) -> Self {
        let is_usual = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.".contains(byte);
        if !name.iter().all(is_usual) {
            return Self(message!("parameter_unnamed", "a parameter {reason}", reason));
        }
        let name = String::from_utf8_lossy(name);
        Self(message!(
            "parameter_undecodable",
            "parameter {name:?} {reason}",
            reason,
            name = shortened(&name)
        ))
    }
}

impl From<ParameterError> for String {
    fn from(error: ParameterError) -> Self {
        error.0.into()
    }
}

impl Parameters {
    /// Parses a query or a form. A name without `=` has an empty value.
    pub fn parse(text: &[u8]) -> Result<Self, ParameterError> {
        Self::default().followed_by(text)
    }

    /// Adds the parameters of a query or a form. The limit applies to each text separately.
    pub(crate) fn followed_by(self, encoded: &[u8]) -> Result<Self, ParameterError> {
        if encoded.is_empty() {
            return Ok(self);
        }
        let (mut bytes, mut spans) = (self.text.into_bytes(), self.spans);
        bytes.reserve_exact(encoded.len());
        spans.reserve(USUAL_PARAMETERS);
        let is_ascii = encoded.is_ascii();
        for (count, pair) in split(encoded).enumerate() {
            if count == limits::HTTP_PARAMETERS_MAX {
                return Err(ParameterError(message!(
                    "parameter_count",
                    "too many parameters: limit is {count}",
                    count
                )));
            }
            let (name, value) = split_pair(pair);
            let is_plain = is_ascii && memchr::memchr2(b'%', b'+', pair).is_none();
            let name_start = bytes.len();
            let value_start = if is_plain {
                bytes.extend_from_slice(name);
                bytes.extend_from_slice(value);
                name_start + name.len()
            } else {
                let undecodable = |reason| ParameterError::undecodable(name, reason);
                decode(name, &mut bytes).map_err(undecodable)?;
                let name_end = bytes.len();
                decode(value, &mut bytes).map_err(undecodable)?;
                name_end
            };
            spans.push(ParameterSpan { name: name_start, value: value_start, end: bytes.len() });
        }
        let text = into_text(bytes).map_err(|reason| {
            ParameterError(message!("parameter_unnamed", "a parameter {reason}", reason))
        })?;
        Ok(Self { text, spans })
    }

    /// Collects names and values that are already decoded.
    pub(crate) fn of_pairs<T: AsRef<str>>(pairs: impl Iterator<Item = (T, T)>) -> Self {
        let pairs: Vec<_> = pairs.collect();
        let lengths = pairs.iter().map(|(name, value)| name.as_ref().len() + value.as_ref().len());
        let mut text = String::with_capacity(lengths.sum());
        let mut spans = Vec::with_capacity(pairs.len());
        for (name, value) in pairs {
            let name_start = text.len();
            text.push_str(name.as_ref());
            let value_start = text.len();
            text.push_str(value.as_ref());
            spans.push(ParameterSpan { name: name_start, value: value_start, end: text.len() });
        }
        Self { text, spans }
    }

    /// Parses without failing, for logs and for clients that do not encode their values. Invalid
    /// escapes stay as they are, invalid UTF-8 is replaced, and excess parameters are dropped.
    pub fn parse_lossy(text: &[u8]) -> Self {
        let decoded = |text: &[u8]| {
            let mut bytes = Vec::with_capacity(text.len());
            unescape(text, &mut bytes);
            String::from_utf8_lossy(&bytes).into_owned()
        };
        let pairs = split(text)
            .take(limits::HTTP_PARAMETERS_MAX)
            .map(split_pair)
            .map(|(name, value)| (decoded(name), decoded(value)));
        Self::of_pairs(pairs)
    }

    /// All names and values.
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.spans.iter().map(|it| (&self.text[it.name..it.value], &self.text[it.value..it.end]))
    }

    /// The first value of a parameter.
    #[inline]
    pub fn first(&self, name: &str) -> Option<&str> {
        let (text, name) = (self.text.as_bytes(), name.as_bytes());
        let found = self.spans.iter().find(|it| {
            it.value - it.name == name.len() && text.get(it.name..it.value) == Some(name)
        })?;
        self.text.get(found.value..found.end)
    }

    /// The value of a parameter that must not be repeated with another value.
    pub fn single(&self, name: &str) -> Result<Option<&str>, ParameterError> {
        let first = self.first(name);
        let mut values = self.pairs().filter(|(key, _)| *key == name);
        if values.any(|(_, value)| Some(value) != first) {
            let message = message!(
                "parameter_repeated",
                "parameter {name} is repeated with different values",
                name
            );
            return Err(ParameterError(message));
        }
        Ok(first)
    }
}

/// Whether a body with this `Content-Type` is a form. A body without a type counts as one.
pub fn is_form_type(content_type: Option<&[u8]>) -> bool {
    content_type.is_none_or(|given| {
        let media_type = given.split(|&byte| byte == b';').next().unwrap_or_default();
        media_type.trim_ascii().eq_ignore_ascii_case(FORM_TYPE.as_bytes())
    })
}

/// Parses the value of parameter `name` as an integer of type `T`.
pub fn number<T: FromStr>(name: &str, value: &str) -> Result<T, ParameterError> {
    let parsed = value.trim().parse();
    parsed.map_err(|_| {
        ParameterError::invalid(
            name,
            message!("expected_integer", "an integer within its range"),
            value,
        )
    })
}

/// Parses the value of parameter `name` as a finite number.
pub fn decimal(name: &str, value: &str) -> Result<f64, ParameterError> {
    let parsed = value.trim().parse().ok().filter(|it: &f64| it.is_finite());
    parsed.ok_or_else(|| {
        ParameterError::invalid(name, message!("expected_number", "a number"), value)
    })
}

/// Parses the value of parameter `name` as a boolean, in the spellings that Spring accepts.
pub fn boolean(name: &str, value: &str) -> Result<bool, ParameterError> {
    let is_any = |words: [&str; 4]| words.iter().any(|it| it.eq_ignore_ascii_case(value.trim()));
    if is_any(["true", "on", "yes", "1"]) {
        Ok(true)
    } else if is_any(["false", "off", "no", "0"]) {
        Ok(false)
    } else {
        Err(ParameterError::invalid(name, message!("expected_boolean", "true or false"), value))
    }
}

/// Decodes one segment of a path, in which `+` is not a space. The error is a reason such as "is not
/// valid UTF-8".
pub fn decode_segment(segment: &str) -> Result<String, Message> {
    check_escapes(segment.as_bytes())?;
    into_text(percent_decode(segment.as_bytes()).collect())
}

/// Splits `text` into parameters that are still encoded.
fn split(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut start = 0;
    let ends = memchr::memchr_iter(b'&', text).chain(std::iter::once(text.len()));
    let pairs = ends.map(move |end| &text[std::mem::replace(&mut start, end + 1)..end]);
    pairs.filter(|pair| !pair.is_empty())
}

/// Splits a parameter into its name and its value.
fn split_pair(pair: &[u8]) -> (&[u8], &[u8]) {
    match memchr::memchr(b'=', pair) {
        Some(at) => (&pair[..at], &pair[at + 1..]),
        None => (pair, &[]),
    }
}

/// Appends a name or a value, which must be valid UTF-8 by itself.
fn decode(text: &[u8], into: &mut Vec<u8>) -> Result<(), Message> {
    let start = into.len();
    if !unescape(text, into) {
        return Err(INVALID_ESCAPE);
    }
    let decoded = &into[start..];
    if decoded.is_ascii() || str::from_utf8(decoded).is_ok() { Ok(()) } else { Err(INVALID_TEXT) }
}

fn check_escapes(text: &[u8]) -> Result<(), Message> {
    let mut escapes = text.split(|&byte| byte == b'%').skip(1);
    if escapes.all(|it| escaped_byte(it).is_some()) { Ok(()) } else { Err(INVALID_ESCAPE) }
}

/// The value of the two hexadecimal digits at the start of `text`.
fn escaped_byte(text: &[u8]) -> Option<u8> {
    let digit = |index: usize| char::from(*text.get(index)?).to_digit(16);
    u8::try_from(digit(0)? * 16 + digit(1)?).ok()
}

/// Appends the bytes that `text` stands for. Returns false if an escape is invalid, and so stays as it is.
fn unescape(mut text: &[u8], into: &mut Vec<u8>) -> bool {
    let mut is_valid = true;
    while let Some(at) = text.iter().position(|byte| matches!(byte, b'%' | b'+')) {
        into.extend_from_slice(&text[..at]);
        let is_space = text[at] == b'+';
        text = &text[at + 1..];
        if is_space {
            into.push(b' ');
        } else if let Some(byte) = escaped_byte(text) {
            into.push(byte);
            text = &text[2..];
        } else {
            into.push(b'%');
            is_valid = false;
        }
    }
    into.extend_from_slice(text);
    is_valid
}

fn into_text(bytes: Vec<u8>) -> Result<String, Message> {
    String::from_utf8(bytes).map_err(|_| INVALID_TEXT)
}

fn shortened(text: &str) -> &str {
    let end = text.char_indices().nth(QUOTED_CHARS_MAX);
    end.map_or(text, |(end, _)| &text[..end])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(text: &str) -> String {
        Parameters::parse(text.as_bytes()).unwrap_err().into()
    }

    #[test]
    fn names_and_values_are_decoded_in_order() {
        let parsed = Parameters::parse(b"a=x%23%40+y%2B&&flag&%62==%e4%bd%a0&a=").unwrap();

        let pairs: Vec<_> = parsed.pairs().collect();
        assert_eq!(pairs, [("a", "x#@ y+"), ("flag", ""), ("b", "=你"), ("a", "")]);
        assert_eq!(parsed.first("a"), Some("x#@ y+"));
        assert_eq!(parsed.single("b"), Ok(Some("=你")));
        assert_eq!(parsed.single("c"), Ok(None));
        assert!(parsed.single("a").is_err());
    }

    #[test]
    fn an_error_names_the_parameter_but_not_an_undecodable_value() {
        for value in ["secret%", "secret%2", "secret%zz", "secret%%20"] {
            assert_eq!(
                error(&format!("password={value}")),
                "parameter \"password\" has an invalid percent escape; write % as %25"
            );
        }
        assert!(!error("content=user&secret%zz").contains("secret"));
        assert_eq!(error("a=%ff"), "parameter \"a\" is not valid UTF-8");
        assert!(error(&format!("{}=%", "é".repeat(10_000))).len() < 250);
    }

    #[test]
    fn a_character_cannot_span_two_names_or_values() {
        assert!(Parameters::parse(b"\xc3=\xa9").is_err());
        assert_eq!(error("%c3=%a9"), "a parameter is not valid UTF-8");
        assert_eq!(error("a=%c3&%a9=%"), "parameter \"a\" is not valid UTF-8");
        assert_eq!(Parameters::parse(b"a=\xc3%a9").unwrap().first("a"), Some("é"));
    }

    #[test]
    fn the_number_of_parameters_is_limited() {
        let at_limit = "a&".repeat(limits::HTTP_PARAMETERS_MAX);

        let query = Parameters::parse(at_limit.as_bytes()).unwrap();
        assert_eq!(query.followed_by(b"b=1").unwrap().first("b"), Some("1"));
        assert!(error(&format!("{at_limit}b")).starts_with("too many parameters"));
    }

    #[test]
    fn the_lossy_parser_keeps_invalid_escapes() {
        let parsed = Parameters::parse_lossy(b"a=100%&b=%zz+%ff");

        let pairs: Vec<_> = parsed.pairs().collect();
        assert_eq!(pairs, [("a", "100%"), ("b", "%zz \u{fffd}")]);
    }

    #[test]
    fn a_typed_value_is_parsed_or_refused() {
        assert_eq!(number::<u16>("port", "80"), Ok(80));
        assert_eq!(decimal("weight", "2.5"), Ok(2.5));
        assert_eq!(boolean("enabled", "True"), Ok(true));
        assert_eq!(boolean("enabled", "0"), Ok(false));
        for value in ["", "-1", "65536", "1.5", "80s"] {
            assert!(number::<u16>("port", value).is_err(), "{value}");
        }
        for value in ["", "NaN", "inf", "1e999", "much"] {
            assert!(decimal("weight", value).is_err(), "{value}");
        }
        assert!(boolean("enabled", "flase").is_err());
    }

    #[test]
    fn only_a_body_of_the_form_type_or_of_no_type_is_a_form() {
        let is_form = |given: &str| is_form_type(Some(given.as_bytes()));

        assert!(is_form_type(None));
        assert!(is_form("Application/X-WWW-Form-Urlencoded ; charset=UTF-8"));
        assert!(!is_form("text/plain") && !is_form("application/json"));
    }
}
