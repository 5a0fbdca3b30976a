//! Reads JSON responses into structs.
//!
//! All structs use one small deserializer, so each is compiled once. Unlike that of `serde_json`,
//! it never takes an array for a struct. A list is never [`Lenient`], because an empty one would delete the copies.

pub(crate) mod nacos;
#[cfg(test)]
mod tests;

use std::ops::Deref;

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Error as _, IntoDeserializer, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Error, Value};

use crate::{Fallible, StatusError};

/// Reads a response, or a part of one. Unknown fields are ignored.
pub(crate) fn decode<T: DeserializeOwned>(value: &Value) -> Fallible<T> {
    T::deserialize(JsonReader(value)).map_err(unexpected)
}

/// Reads JSON text whose errors the caller does not report.
pub(crate) fn parse<T: DeserializeOwned>(json: &[u8]) -> Option<T> {
    decode(&serde_json::from_slice(json).ok()?).ok()
}

#[cfg(test)]
pub(crate) fn sample<T: DeserializeOwned>(value: Value) -> T {
    decode(&value).expect("a valid sample")
}

fn unexpected(error: Error) -> StatusError {
    StatusError::Refused(format!("unexpected response: {error}"))
}

/// A field that is `None` if it is missing or is not a `T`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Lenient<T>(pub(crate) Option<T>);

/// A string that reads as empty if it is absent. Nacos writes an empty one as null, or omits it.
pub(crate) type LenientText = Lenient<String>;

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Lenient<T> {
    fn deserialize<D: Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        Ok(Self(T::deserialize(source).ok()))
    }
}

impl Deref for LenientText {
    type Target = str;

    fn deref(&self) -> &str {
        self.0.as_deref().unwrap_or_default()
    }
}

impl From<&str> for LenientText {
    fn from(text: &str) -> Self {
        Self(Some(text.to_owned()))
    }
}

struct JsonReader<'a>(&'a Value);

impl<'a> JsonReader<'a> {
    fn rows(self) -> Result<impl Iterator<Item = Self>, Error> {
        let rows = self.0.as_array().ok_or_else(|| Error::custom("a list is missing"))?;
        Ok(rows.iter().map(Self))
    }

    fn fields(self) -> Result<impl Iterator<Item = (&'a str, Self)>, Error> {
        let fields = self.0.as_object().ok_or_else(|| Error::custom("an object is missing"))?;
        Ok(fields.iter().map(|(name, value)| (name.as_str(), Self(value))))
    }
}

impl<'de> IntoDeserializer<'de, Error> for JsonReader<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for JsonReader<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.0.deserialize_any(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(SeqDeserializer::new(self.rows()?))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(MapDeserializer::new(self.fields()?))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_map(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.0.deserialize_enum(name, variants, visitor)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf
        unit unit_struct newtype_struct tuple tuple_struct identifier
    }
}
