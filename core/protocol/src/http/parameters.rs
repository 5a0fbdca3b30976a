//! Request parameters in the `application/x-www-form-urlencoded` format, from a query or a form.
//!
//! Every HTTP API of the node uses this parser. It rejects what it cannot decode, so that no request
//! acts on a value other than the one its client meant.

use std::fmt::Display;
use std::str::FromStr;

use percent_encoding::percent_decode;

use crate::limits;

/// The media type of a form.
pub const FORM_TYPE: &str = "application/x-www-form-urlencoded";
/// How many characters of a client's text an error repeats.
const QUOTED_CHARS_MAX: usize = 64;
/// Most requests have no more parameters than this.
const USUAL_PARAMETERS: usize = 8;

/// Decoded names and values, in request order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Parameters(Vec<(String, String)>);

/// Why a parameter cannot be used. The text names the parameter.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ParameterError(String);

impl ParameterError {
    /// The error for a `value` that is not what is `expected`, such as "a number".
    pub fn invalid(name: &str, expected: impl Display, value: &str) -> Self {
        let value = shortened(value);
        Self(format!("parameter {name} must be {expected}, not {value:?}"))
    }

    /// Does not repeat the value, which may be a password. An unusual name is not repeated either:
    /// it may be the rest of a value with an unescaped `&`.
    fn undecodable(name: &[u8], reason: &str) -> Self {
        let is_usual = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.".contains(byte);
        if !name.iter().all(is_usual) {
            return Self(format!("a parameter {reason}"));
        }
        let name = String::from_utf8_lossy(name);
        Self(format!("parameter {:?} {reason}", shortened(&name)))
    }
}

impl From<ParameterError> for String {
    fn from(error: ParameterError) -> Self {
        error.0
    }
}

impl Parameters {
    /// Parses a query or a form. A name without `=` has an empty value.
    pub fn parse(text: &[u8]) -> Result<Self, ParameterError> {
        let mut pairs = Vec::with_capacity(if text.is_empty() { 0 } else { USUAL_PARAMETERS });
        for (name, value) in split(text) {
            if pairs.len() == limits::HTTP_PARAMETERS_MAX {
                let message = format!("too many parameters: limit is {}", pairs.len());
                return Err(ParameterError(message));
            }
            let decoded = |text| decode(text).map_err(|it| ParameterError::undecodable(name, it));
            pairs.push((decoded(name)?, decoded(value)?));
        }
        Ok(Self(pairs))
    }

    /// Parses without failing, for logs and for clients that do not encode their values. Invalid
    /// escapes stay as they are, invalid UTF-8 is replaced, and excess parameters are dropped.
    pub fn parse_lossy(text: &[u8]) -> Self {
        let decoded = |text| String::from_utf8_lossy(&unescape(text)).into_owned();
        let pairs = split(text)
            .take(limits::HTTP_PARAMETERS_MAX)
            .map(|(name, value)| (decoded(name), decoded(value)));
        Self(pairs.collect())
    }

    /// All names and values.
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        let pairs = self.0.iter();
        pairs.map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Like [`Self::pairs`], without a copy.
    pub fn into_pairs(self) -> impl Iterator<Item = (String, String)> {
        self.0.into_iter()
    }

    /// The first value of a parameter.
    pub fn first(&self, name: &str) -> Option<&str> {
        let mut pairs = self.pairs();
        pairs.find(|(key, _)| *key == name).map(|(_, value)| value)
    }

    /// The value of a parameter that must not be repeated with another value.
    pub fn single(&self, name: &str) -> Result<Option<&str>, ParameterError> {
        let first = self.first(name);
        let mut values = self.pairs().filter(|(key, _)| *key == name);
        if values.any(|(_, value)| Some(value) != first) {
            let message = format!("parameter {name} is repeated with different values");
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
    parsed.map_err(|_| ParameterError::invalid(name, "an integer within its range", value))
}

/// Parses the value of parameter `name` as a finite number.
pub fn decimal(name: &str, value: &str) -> Result<f64, ParameterError> {
    let parsed = value.trim().parse().ok().filter(|it: &f64| it.is_finite());
    parsed.ok_or_else(|| ParameterError::invalid(name, "a number", value))
}

/// Parses the value of parameter `name` as a boolean, in the spellings that Spring accepts.
pub fn boolean(name: &str, value: &str) -> Result<bool, ParameterError> {
    let is_any = |words: [&str; 4]| words.iter().any(|it| it.eq_ignore_ascii_case(value.trim()));
    if is_any(["true", "on", "yes", "1"]) {
        Ok(true)
    } else if is_any(["false", "off", "no", "0"]) {
        Ok(false)
    } else {
        Err(ParameterError::invalid(name, "true or false", value))
    }
}

/// Decodes one segment of a path, in which `+` is not a space. The error is a reason such as "is not
/// valid UTF-8".
pub fn decode_segment(segment: &str) -> Result<String, &'static str> {
    check_escapes(segment.as_bytes())?;
    into_text(percent_decode(segment.as_bytes()).collect())
}

/// Splits `text` into names and values that are still encoded.
fn split(text: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let pairs = text.split(|&byte| byte == b'&');
    pairs.filter(|pair| !pair.is_empty()).map(|pair| {
        let mut parts = pair.splitn(2, |&byte| byte == b'=');
        let name = parts.next().unwrap_or_default();
        (name, parts.next().unwrap_or_default())
    })
}

fn decode(text: &[u8]) -> Result<String, &'static str> {
    if !text.iter().any(|byte| matches!(byte, b'%' | b'+')) {
        return into_text(text.to_vec());
    }
    check_escapes(text)?;
    into_text(unescape(text))
}

fn check_escapes(text: &[u8]) -> Result<(), &'static str> {
    let is_escape = |rest: &[u8]| {
        let digits = rest.get(..2);
        digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    };
    if text.split(|&byte| byte == b'%').skip(1).all(is_escape) {
        Ok(())
    } else {
        Err("has an invalid percent escape; write % as %25")
    }
}

fn unescape(text: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    for (index, word) in text.split(|&byte| byte == b'+').enumerate() {
        if index > 0 {
            bytes.push(b' ');
        }
        bytes.extend(percent_decode(word));
    }
    bytes
}

fn into_text(bytes: Vec<u8>) -> Result<String, &'static str> {
    String::from_utf8(bytes).map_err(|_| "is not valid UTF-8")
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
    fn the_number_of_parameters_is_limited() {
        let at_limit = "a&".repeat(limits::HTTP_PARAMETERS_MAX);

        assert!(Parameters::parse(at_limit.as_bytes()).is_ok());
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
