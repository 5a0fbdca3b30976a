//! One configuration entry.

mod encoding;

use std::fmt;
use std::sync::Arc;

use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};

use super::key::ConfigKey;
use super::refusal::{ConfigPart, ConfigRefusal};
use crate::limits;
use crate::model::names::Name;
use encoding::EncodedEntry;

/// What an entry's author says about it. An empty text means none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigAttributes {
    /// The format of the content, such as `yaml`. Nacos calls it the type.
    pub kind: Name,
    /// The application that the entry belongs to.
    pub app: Name,
    /// A description.
    pub description: Name,
}

/// The attributes that a request has omitted. If the entry exists, they keep their values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptAttributes {
    /// The type.
    pub kind: bool,
    /// The application.
    pub app: bool,
    /// The description.
    pub description: bool,
    /// The search labels.
    pub tags: bool,
    /// The encrypted data key.
    pub data_key: bool,
}

/// A text with its key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "EncodedEntry", from = "EncodedEntry")]
pub struct ConfigEntry {
    key: ConfigKey,
    /// Stored, so that no replica has to compute it.
    md5: Name,
    attributes: ConfigAttributes,
    tags: Name,
    data_key: Name,
    created_ms: u64,
    modified_ms: u64,
    content: Arc<str>,
}

impl ConfigEntry {
    /// Creates an entry at a time in Unix milliseconds, unless a part of it is too large.
    pub fn new(
        key: ConfigKey,
        content: Arc<str>,
        attributes: ConfigAttributes,
        now_ms: u64,
    ) -> Result<Self, ConfigRefusal> {
        let mut entry = Self {
            key,
            md5: Name::new(),
            attributes,
            tags: Name::new(),
            data_key: Name::new(),
            created_ms: now_ms,
            modified_ms: now_ms,
            content,
        };
        entry.check_sizes()?;
        let digest = u128::from_be_bytes(Md5::digest(entry.content.as_bytes()).into());
        entry.md5 = format!("{digest:032x}").into();
        Ok(entry)
    }

    /// Sets the times, for an entry from a backup.
    #[must_use]
    pub fn with_times(self, created_ms: u64, modified_ms: u64) -> Self {
        Self { created_ms, modified_ms, ..self }
    }

    /// Sets the search labels, separated by commas.
    pub fn with_tags(self, tags: &str) -> Result<Self, ConfigRefusal> {
        ConfigPart::Tags.check(tags.len())?;
        Ok(Self { tags: tags.into(), ..self })
    }

    /// Sets the key with which a client has encrypted the content. The client has encrypted that too.
    pub fn with_data_key(self, data_key: &str) -> Result<Self, ConfigRefusal> {
        ConfigPart::DataKey.check(data_key.len())?;
        Ok(Self { data_key: data_key.into(), ..self })
    }

    /// The search labels, separated by commas.
    pub fn tags(&self) -> &str {
        &self.tags
    }

    /// The encrypted data key, or an empty text.
    pub fn data_key(&self) -> &str {
        &self.data_key
    }

    /// The memory that the entry takes on a node.
    pub fn memory_bytes(&self) -> usize {
        self.encoded_bytes_max() + limits::CONFIG_MEMORY_OVERHEAD_BYTES
    }

    /// Whether only [upgraded](crate::meta::MetaCommand::Upgrade) settings can hold the entry.
    pub(super) fn needs_upgrade(&self) -> bool {
        !self.tags.is_empty()
            || !self.data_key.is_empty()
            || self.content.len() > limits::CONFIG_OLDER_CONTENT_BYTES_MAX
    }

    /// The key.
    pub fn key(&self) -> &ConfigKey {
        &self.key
    }

    /// The content.
    pub fn content(&self) -> &Arc<str> {
        &self.content
    }

    /// The MD5 of the content, in lower-case hexadecimal.
    pub fn md5(&self) -> &str {
        &self.md5
    }

    /// The type, application and description.
    pub fn attributes(&self) -> &ConfigAttributes {
        &self.attributes
    }

    /// The format of the content.
    pub fn kind(&self) -> &str {
        &self.attributes.kind
    }

    /// The application that the entry belongs to.
    pub fn app(&self) -> &str {
        &self.attributes.app
    }

    /// The description.
    pub fn description(&self) -> &str {
        &self.attributes.description
    }

    /// When the key was first written, in Unix milliseconds.
    pub fn created_ms(&self) -> u64 {
        self.created_ms
    }

    /// When the content or an attribute last changed, in Unix milliseconds.
    pub fn modified_ms(&self) -> u64 {
        self.modified_ms
    }

    /// Whether both have the same content and attributes. Different texts can have one MD5.
    pub fn has_same_value(&self, other: &Self) -> bool {
        self.md5 == other.md5
            && self.attributes == other.attributes
            && (&self.tags, &self.data_key) == (&other.tags, &other.data_key)
            && (Arc::ptr_eq(&self.content, &other.content) || self.content == other.content)
    }

    /// An upper bound of the encoded size.
    pub(super) fn encoded_bytes_max(&self) -> usize {
        let attributes = self.kind().len()
            + self.app().len()
            + self.description().len()
            + self.tags.len()
            + self.data_key.len();
        self.key.bytes() + attributes + self.content.len() + limits::CONFIG_OVERHEAD_BYTES
    }

    pub(super) fn check_sizes(&self) -> Result<(), ConfigRefusal> {
        ConfigPart::Content.check(self.content.len())?;
        ConfigPart::Key.check(self.key.bytes())?;
        ConfigPart::Md5.check(self.md5.len())?;
        ConfigPart::Kind.check(self.kind().len())?;
        ConfigPart::App.check(self.app().len())?;
        ConfigPart::Tags.check(self.tags.len())?;
        ConfigPart::DataKey.check(self.data_key.len())?;
        ConfigPart::Description.check(self.description().len())
    }

    /// Takes over the creation time and the kept attributes of the entry that this one replaces.
    pub(super) fn succeed(self: &mut Arc<Self>, previous: &Self, kept: KeptAttributes) {
        let entry = Arc::make_mut(self);
        entry.created_ms = previous.created_ms;
        let (own, former) = (&mut entry.attributes, &previous.attributes);
        for (is_kept, attribute, value) in [
            (kept.kind, &mut own.kind, &former.kind),
            (kept.app, &mut own.app, &former.app),
            (kept.description, &mut own.description, &former.description),
            (kept.tags, &mut entry.tags, &previous.tags),
            (kept.data_key, &mut entry.data_key, &previous.data_key),
        ] {
            if is_kept {
                attribute.clone_from(value);
            }
        }
    }
}

impl fmt::Debug for ConfigEntry {
    /// Omits the MD5 too, because a short secret can be guessed from it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConfigEntry")
            .field("key", &self.key)
            .field("bytes", &self.content.len())
            .field("modified_ms", &self.modified_ms)
            .finish_non_exhaustive()
    }
}
