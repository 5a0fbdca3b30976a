//! The stored form of an entry, whose fields are those of link protocol 4.
//!
//! If an entry has search labels or a data key, its MD5 is followed by `:LENGTH:`, the labels of that
//! length, and the key. Other entries stay readable for every release.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{ConfigAttributes, ConfigEntry, ConfigKey, Name};

#[derive(Serialize, Deserialize)]
#[serde(rename = "ConfigEntry")]
pub(super) struct EncodedEntry {
    key: ConfigKey,
    md5: Name,
    attributes: ConfigAttributes,
    created_ms: u64,
    modified_ms: u64,
    content: Arc<str>,
}

impl From<ConfigEntry> for EncodedEntry {
    fn from(entry: ConfigEntry) -> Self {
        let md5 = match (entry.tags(), entry.data_key()) {
            ("", "") => entry.md5,
            (tags, data_key) => format!("{}:{}:{tags}{data_key}", entry.md5, tags.len()).into(),
        };
        Self {
            key: entry.key,
            md5,
            attributes: entry.attributes,
            created_ms: entry.created_ms,
            modified_ms: entry.modified_ms,
            content: entry.content,
        }
    }
}

impl From<EncodedEntry> for ConfigEntry {
    fn from(entry: EncodedEntry) -> Self {
        let [md5, tags, data_key] =
            split(&entry.md5).unwrap_or([entry.md5, Name::new(), Name::new()]);
        Self {
            key: entry.key,
            md5,
            attributes: entry.attributes,
            tags,
            data_key,
            created_ms: entry.created_ms,
            modified_ms: entry.modified_ms,
            content: entry.content,
        }
    }
}

fn split(field: &str) -> Option<[Name; 3]> {
    let (md5, rest) = field.split_once(':')?;
    let (length, rest) = rest.split_once(':')?;
    let (tags, data_key) = rest.split_at_checked(length.parse().ok()?)?;
    Some([md5, tags, data_key].map(Name::from))
}
