//! A JSON string, number or boolean, read as whichever of them a field needs.
//!
//! Nacos converts between them, and clients rely on that: a port from an environment variable is
//! sent as text.

use std::fmt;

use serde::de::{Deserialize, Deserializer, Error, Visitor};

/// A scalar as it was sent. Most have the type that their field needs, and skip the text form.
pub(super) enum Scalar {
    Text(String),
    Boolean(bool),
    Integer(u64),
    Float(f64),
}

impl Scalar {
    /// The text, unless it is blank.
    pub(super) fn text(self) -> Option<String> {
        let text = match self {
            Self::Text(text) => text,
            Self::Boolean(value) => value.to_string(),
            Self::Integer(value) => value.to_string(),
            Self::Float(value) => value.to_string(),
        };
        Some(text).filter(|text| !text.trim().is_empty())
    }

    /// The value as a number, unless it is blank. `field` names it in the error.
    pub(super) fn number(self, field: &str) -> Result<Option<f64>, String> {
        match self {
            Self::Integer(value) => return Ok(Some(value as f64)),
            Self::Float(value) if !value.is_nan() => return Ok(Some(value)),
            _ => {}
        }
        let parse = |text: String| text.trim().parse().ok().filter(|it: &f64| !it.is_nan());
        let number = self.text().map(parse);
        let invalid = || format!("invalid {field}: expected a number");
        number.map(|it| it.ok_or_else(invalid)).transpose()
    }

    /// The value as a port, unless it is blank.
    pub(super) fn port(self) -> Result<Option<u16>, String> {
        match self.number("port")? {
            Some(port) if port.fract() != 0.0 || !(0.0..=f64::from(u16::MAX)).contains(&port) => {
                Err("invalid port: expected 0 to 65535".to_owned())
            }
            port => Ok(port.map(|port| port as u16)),
        }
    }

    /// The value as a boolean, unless it is blank. `field` names it in the error.
    pub(super) fn boolean(self, field: &str) -> Result<Option<bool>, String> {
        if let Self::Boolean(value) = self {
            return Ok(Some(value));
        }
        match self.text().unwrap_or_default().trim() {
            "" => Ok(None),
            "true" | "True" | "TRUE" | "1" => Ok(Some(true)),
            "false" | "False" | "FALSE" | "0" => Ok(Some(false)),
            _ => Err(format!("invalid {field}: expected true or false")),
        }
    }
}

impl<'de> Deserialize<'de> for Scalar {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ScalarVisitor)
    }
}

struct ScalarVisitor;

impl Visitor<'_> for ScalarVisitor {
    type Value = Scalar;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string, a number or a boolean")
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Scalar, E> {
        Ok(Scalar::Boolean(value))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Scalar, E> {
        Ok(Scalar::Text(value.to_string()))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Scalar, E> {
        Ok(Scalar::Integer(value))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Scalar, E> {
        Ok(Scalar::Float(value))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Scalar, E> {
        Ok(Scalar::Text(value.to_owned()))
    }
}
