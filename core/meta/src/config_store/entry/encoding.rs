//! The stored forms of an entry. All begin with its key and a text.
//!
//! | Layout | The text | Then |
//! |---|---|---|
//! | [`EntryLayout::Extended`], if it has an approval | `#2` | An [`EntryRecord`] and the approval |
//! | [`EntryLayout::Record`] | `#1` | An [`EntryRecord`] |
//! | [`EntryLayout::Legacy`] | The MD5. With search labels or a data key, `:LENGTH:`, the labels of that length and the key follow it. | The attributes, both times and the content |
//!
//! A further field needs a record with another marker.

use std::fmt;
use std::sync::Arc;

use serde::de::{self, DeserializeOwned, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{ConfigAttributes, ConfigEntry, ConfigKey, GrayRule, Name};

const RECORD_MARKER: &str = "#1";
const APPROVED_MARKER: &str = "#2";
const LEGACY_FIELDS: &[&str] =
    &["key", "md5", "attributes", "created_ms", "modified_ms", "content"];

/// How an entry is encoded. A store with one layout can also hold the earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum EntryLayout {
    /// The layout of a store whose format has not been raised yet. It cannot hold a gray version.
    #[default]
    Legacy,
    Record,
    /// A record that is a draft, or has a percentage or an approval.
    Extended,
}

/// All that is stored of an entry, apart from its key and its approval.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryRecord {
    /// Stored, so that no replica has to compute it.
    pub(super) md5: Name,
    pub(super) attributes: ConfigAttributes,
    pub(super) tags: Name,
    pub(super) data_key: Name,
    pub(super) created_ms: u64,
    pub(super) modified_ms: u64,
    pub(super) gray: Option<Arc<GrayRule>>,
    pub(super) content: Arc<str>,
}

impl fmt::Debug for EntryRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EntryRecord").finish_non_exhaustive()
    }
}

impl Serialize for ConfigEntry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { key, record, layout, approval } = self;
        if let Some(approval) = approval {
            return (key, APPROVED_MARKER, record, approval).serialize(serializer);
        } else if *layout == EntryLayout::Record {
            return (key, RECORD_MARKER, record).serialize(serializer);
        }
        let EntryRecord { md5, attributes, created_ms, modified_ms, content, .. } = record;
        let md5 = match (self.stored_tags(), self.data_key()) {
            ("", "") => md5.clone(),
            (tags, data_key) => format!("{md5}:{}:{tags}{data_key}", tags.len()).into(),
        };
        (key, md5, attributes, created_ms, modified_ms, content).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ConfigEntry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_struct("ConfigEntry", LEGACY_FIELDS, EntryVisitor)
    }
}

struct EntryVisitor;

impl<'de> Visitor<'de> for EntryVisitor {
    type Value = ConfigEntry;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a config entry")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut parts: A) -> Result<ConfigEntry, A::Error> {
        let key: ConfigKey = next(&mut parts)?;
        let text: Name = next(&mut parts)?;
        if text == RECORD_MARKER || text == APPROVED_MARKER {
            let record = next(&mut parts)?;
            let approval = (text == APPROVED_MARKER).then(|| next(&mut parts)).transpose()?;
            return Ok(ConfigEntry { key, record, layout: EntryLayout::Record, approval });
        }
        let [md5, tags, data_key] = split(&text).unwrap_or([text, Name::new(), Name::new()]);
        let record = EntryRecord {
            md5,
            attributes: next(&mut parts)?,
            tags,
            data_key,
            created_ms: next(&mut parts)?,
            modified_ms: next(&mut parts)?,
            gray: None,
            content: next(&mut parts)?,
        };
        Ok(ConfigEntry { key, record, layout: EntryLayout::Legacy, approval: None })
    }
}

fn next<'de, T: DeserializeOwned, A: SeqAccess<'de>>(parts: &mut A) -> Result<T, A::Error> {
    parts.next_element()?.ok_or_else(|| de::Error::custom("a part of a config entry is missing"))
}

fn split(field: &str) -> Option<[Name; 3]> {
    let (md5, rest) = field.split_once(':')?;
    let (length, rest) = rest.split_once(':')?;
    let (tags, data_key) = rest.split_at_checked(length.parse().ok()?)?;
    Some([md5, tags, data_key].map(Name::from))
}
