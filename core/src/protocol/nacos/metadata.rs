//! Decodes the metadata of instances and services. The number of entries is checked while they are
//! read, because a decoded entry takes many times its encoded size.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{self, Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::Value;

use crate::limits;

/// A JSON object as text values. Some clients send numbers and nulls.
#[derive(Default)]
pub(super) struct JsonMetadata(pub(super) BTreeMap<String, String>);

impl<'de> Deserialize<'de> for JsonMetadata {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for JsonMetadata {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((key, value)) = map.next_entry()? {
            let text = match value {
                Value::Null => continue,
                Value::String(text) => text,
                other => other.to_string(),
            };
            insert(&mut self.0, key, text).map_err(<A::Error as de::Error>::custom)?;
        }
        Ok(self)
    }
}

/// Parses a metadata parameter: a JSON object, or comma-separated `key=value` pairs.
pub fn parse_metadata(text: &str) -> Result<BTreeMap<String, String>, String> {
    if text.trim_start().starts_with('{') {
        let object = serde_json::from_str(text).map(|JsonMetadata(metadata)| metadata);
        return object.map_err(|error| format!("metadata is not a valid JSON object: {error}"));
    }
    let mut metadata = BTreeMap::new();
    for pair in text.split(',').filter(|pair| !pair.trim().is_empty()) {
        let invalid = || format!("invalid metadata entry {pair:?}: expected key=value");
        let (key, value) = pair.split_once('=').ok_or_else(invalid)?;
        insert(&mut metadata, key.trim().to_owned(), value.to_owned())?;
    }
    Ok(metadata)
}

fn insert(
    metadata: &mut BTreeMap<String, String>,
    key: String,
    value: String,
) -> Result<(), String> {
    metadata.insert(key, value);
    let limit = limits::NACOS_METADATA_ENTRIES_MAX;
    if metadata.len() > limit {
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
