//! Decodes the metadata of instances and services. The number of entries is checked while they are
//! read, because a decoded entry takes many times its encoded size.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{self, Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

use crate::limits;

use super::metadata_map::{MetadataBuilder, MetadataMap};

/// The metadata in a request, with a limit on its entries.
#[derive(Default)]
pub(super) struct JsonMetadata(pub(super) MetadataMap);

impl<'de> Deserialize<'de> for JsonMetadata {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer
            .deserialize_map(MapVisitor { limit: limits::NACOS_METADATA_ENTRIES_MAX })
            .map(Self)
    }
}

impl<'de> Deserialize<'de> for MetadataMap {
    /// For the lists of this server, whose Bolt publishers can have any number of entries.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(MapVisitor { limit: usize::MAX / 2 })
    }
}

struct MapVisitor {
    limit: usize,
}

impl<'de> Visitor<'de> for MapVisitor {
    type Value = MetadataMap;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<MetadataMap, A::Error> {
        let mut builder = MetadataBuilder::default();
        while !builder.is_far_above(self.limit)
            && let Some((JsonText(key), JsonText(value))) = map.next_entry()?
        {
            if let (Some(key), Some(value)) = (key, value) {
                builder.push(&key, &value);
            }
        }
        let metadata = builder.finish();
        check_count(metadata.len(), self.limit).map_err(de::Error::custom)?;
        Ok(metadata)
    }
}

/// A JSON value as text, or `None` for null. Some clients send numbers.
struct JsonText<'de>(Option<Cow<'de, str>>);

impl JsonText<'_> {
    fn of(value: impl Into<Value>) -> Self {
        Self(Some(value.into().to_string().into()))
    }
}

impl<'de> Deserialize<'de> for JsonText<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self(None))
    }
}

impl<'de> Visitor<'de> for JsonText<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_borrowed_str<E>(self, text: &'de str) -> Result<Self, E> {
        Ok(Self(Some(text.into())))
    }

    fn visit_str<E>(self, text: &str) -> Result<Self, E> {
        Ok(Self(Some(text.to_owned().into())))
    }

    fn visit_unit<E>(self) -> Result<Self, E> {
        Ok(Self(None))
    }

    fn visit_bool<E>(self, value: bool) -> Result<Self, E> {
        Ok(Self::of(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Self, E> {
        Ok(Self::of(value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Self, E> {
        Ok(Self::of(value))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Self, E> {
        Ok(Self::of(value))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Self, A::Error> {
        Value::deserialize(SeqAccessDeserializer::new(items)).map(Self::of)
    }

    fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<Self, A::Error> {
        Value::deserialize(MapAccessDeserializer::new(entries)).map(Self::of)
    }
}

/// Parses a metadata parameter: a JSON object, or comma-separated `key=value` pairs.
pub fn parse_metadata(text: &str) -> Result<BTreeMap<String, String>, String> {
    if text.trim_start().starts_with('{') {
        let object = serde_json::from_str(text).map(|JsonMetadata(metadata)| metadata.into());
        return object.map_err(|error| format!("metadata is not a valid JSON object: {error}"));
    }
    let mut metadata = BTreeMap::new();
    for pair in text.split(',').filter(|pair| !pair.trim().is_empty()) {
        let invalid = || format!("invalid metadata entry {pair:?}: expected key=value");
        let (key, value) = pair.split_once('=').ok_or_else(invalid)?;
        metadata.insert(key.trim().to_owned(), value.to_owned());
        check_count(metadata.len(), limits::NACOS_METADATA_ENTRIES_MAX)?;
    }
    Ok(metadata)
}

fn check_count(count: usize, limit: usize) -> Result<(), String> {
    if count > limit {
        return Err(format!("too many metadata entries: limit is {limit}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_entries_is_limited_in_both_forms() {
        let limit = limits::NACOS_METADATA_ENTRIES_MAX;
        for (count, parsed) in [(limit, Some(limit)), (limit + 1, None)] {
            let pairs: Vec<_> = (0..count).map(|key| format!("{key}=x")).collect();
            let fields: Vec<_> = (0..count).map(|key| format!("\"{key}\":1")).collect();

            for text in [pairs.join(","), format!("{{{}}}", fields.join(","))] {
                assert_eq!(parse_metadata(&text).ok().map(|it| it.len()), parsed);
            }
        }
    }
}
