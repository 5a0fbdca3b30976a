//! One config entry.

mod base;
mod draft;
mod encoding;

use std::fmt;
use std::sync::Arc;

use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};

use super::draft::Approval;
use super::gray::GrayRule;
use super::key::ConfigKey;
use super::refusal::{ConfigPart, ConfigRefusal};
use crate::limits;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::Name;

pub use encoding::{EntryLayout, EntryRecord};

/// What an entry's author says about it. An empty text means none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigAttributes {
    /// The format of the content, such as `yaml`. Nacos calls it the type.
    pub kind: Name,
    /// The application that the entry belongs to.
    pub app: Name,
    pub description: Name,
}

/// The attributes that a request has omitted. If the entry exists, they keep their values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptAttributes {
    /// The type.
    pub kind: bool,
    /// The application.
    pub app: bool,
    pub description: bool,
    /// The search labels.
    pub tags: bool,
    /// The encrypted data key.
    pub data_key: bool,
}

impl KeptAttributes {
    /// Those that `written` does not change. A condition covers only the content, so a write that
    /// keeps them cannot undo a simultaneous change of one.
    pub fn same_in(current: &ConfigEntry, written: &ConfigEntry) -> Self {
        let is_same = |field: fn(&ConfigEntry) -> &str| field(current) == field(written);
        Self {
            kind: is_same(ConfigEntry::kind),
            app: is_same(ConfigEntry::app),
            description: is_same(ConfigEntry::description),
            tags: is_same(ConfigEntry::stored_tags),
            data_key: false,
        }
    }

    /// Those that an entry from a file lacks.
    pub fn empty_in(entry: &ConfigEntry) -> Self {
        Self {
            kind: entry.kind().is_empty(),
            app: entry.app().is_empty(),
            description: entry.description().is_empty(),
            tags: entry.stored_tags().is_empty(),
            data_key: entry.data_key().is_empty(),
        }
    }

    /// Whether it keeps all attributes that do not belong to the content.
    pub fn keeps_all(self) -> bool {
        self.kind && self.app && self.description && self.tags
    }
}

/// A text with its key: the ordinary version of an entry, one of its gray versions, or a draft.
#[derive(Clone, PartialEq, Eq)]
pub struct ConfigEntry {
    key: ConfigKey,
    record: EntryRecord,
    /// At most [`EntryLayout::Record`], because the other fields show whether it is extended.
    layout: EntryLayout,
    approval: Option<Arc<Approval>>,
}

impl ConfigEntry {
    /// Creates an entry at a time in Unix milliseconds, unless a part of it is too large.
    pub fn new(
        key: ConfigKey,
        content: Arc<str>,
        attributes: ConfigAttributes,
        now_ms: u64,
    ) -> Result<Self, ConfigRefusal> {
        let record = EntryRecord {
            md5: Name::new(),
            attributes,
            tags: Name::new(),
            data_key: Name::new(),
            created_ms: now_ms,
            modified_ms: now_ms,
            gray: None,
            content: Arc::default(),
        };
        Self { key, record, layout: EntryLayout::Legacy, approval: None }.with_content(content)
    }

    pub fn with_content(mut self, content: Arc<str>) -> Result<Self, ConfigRefusal> {
        self.record.content = content;
        self.check_sizes()?;
        let digest = u128::from_be_bytes(Md5::digest(self.content().as_bytes()).into());
        self.record.md5 = format!("{digest:032x}").into();
        Ok(self)
    }

    /// Sets the times, for an entry from a backup.
    #[must_use]
    pub fn with_times(mut self, created_ms: u64, modified_ms: u64) -> Self {
        (self.record.created_ms, self.record.modified_ms) = (created_ms, modified_ms);
        self
    }

    /// Moves it to the default namespace.
    #[must_use]
    pub fn in_default_namespace(self) -> Self {
        Self { key: self.key.in_default_namespace(), ..self }
    }

    /// Sets the type.
    pub fn with_kind(mut self, kind: &str) -> Result<Self, ConfigRefusal> {
        ConfigPart::Kind.check(kind.len())?;
        self.record.attributes.kind = kind.into();
        Ok(self)
    }

    /// Takes the `kept` attributes from another entry.
    #[must_use]
    pub fn keeping(mut self, previous: &Self, kept: KeptAttributes) -> Self {
        self.record.keep(&previous.record, kept);
        self
    }

    /// Sets the description.
    pub fn with_description(mut self, description: &str) -> Result<Self, ConfigRefusal> {
        ConfigPart::Description.check(description.len())?;
        self.record.attributes.description = description.into();
        Ok(self)
    }

    /// Sets the search labels, separated by commas.
    pub fn with_tags(self, tags: &str) -> Result<Self, ConfigRefusal> {
        self.with_stored_tags(&base::escape(tags))
    }

    /// Sets the [labels with the base](Self::stored_tags), for a gray version from a backup.
    pub fn with_stored_tags(mut self, tags: &str) -> Result<Self, ConfigRefusal> {
        ConfigPart::Tags.check(tags.len())?;
        self.record.tags = tags.into();
        Ok(self)
    }

    /// Sets the key with which a client has encrypted the content. The client has encrypted that too.
    pub fn with_data_key(mut self, data_key: &str) -> Result<Self, ConfigRefusal> {
        ConfigPart::DataKey.check(data_key.len())?;
        self.record.data_key = data_key.into();
        Ok(self)
    }

    /// Makes it the gray version with this rule, or else the ordinary version.
    #[must_use]
    pub fn with_gray(mut self, rule: Option<GrayRule>) -> Self {
        if rule.is_some() {
            self.layout = EntryLayout::Record;
        }
        self.record.gray = rule.map(Arc::new);
        self
    }

    /// Sets who has proposed and approved the content.
    #[must_use]
    pub fn with_approval(mut self, approval: Option<Approval>) -> Self {
        if approval.is_some() {
            self.layout = EntryLayout::Record;
        }
        self.approval = approval.map(Arc::new);
        self
    }

    /// Who has proposed and approved the content, if it comes from a draft.
    pub fn approval(&self) -> Option<&Approval> {
        self.approval.as_deref()
    }

    /// The ordinary version that results from promoting this gray version. It takes only the content and
    /// the data key, unless there is no `ordinary` version yet.
    #[must_use]
    pub fn promoted(&self, ordinary: Option<&Self>, now_ms: u64) -> Self {
        let base = ordinary.unwrap_or(self);
        let record = EntryRecord {
            attributes: base.record.attributes.clone(),
            tags: base.record.tags.clone(),
            created_ms: now_ms,
            modified_ms: now_ms,
            gray: None,
            ..self.record.clone()
        };
        Self { key: self.key.clone(), record, layout: self.layout, approval: self.approval.clone() }
    }

    /// The rule, if this is a gray version or a draft.
    pub fn gray(&self) -> Option<&GrayRule> {
        self.record.gray.as_deref()
    }

    /// The name of the gray version. It is empty for the ordinary version.
    pub fn gray_name(&self) -> &str {
        self.gray().map_or("", GrayRule::name)
    }

    /// Identifies it among all entries and gray versions, and gives their order.
    pub fn id(&self) -> (&ConfigKey, &str) {
        (&self.key, self.gray_name())
    }

    /// The first layout of a store that can hold it as it is encoded.
    pub fn layout(&self) -> EntryLayout {
        let is_extended = self.approval.is_some() || self.gray().is_some_and(GrayRule::is_extended);
        if is_extended { EntryLayout::Extended } else { self.layout }
    }

    /// Encodes it for a store with this layout. With a rule or an approval, it is always a record.
    pub(super) fn set_layout(self: &mut Arc<Self>, layout: EntryLayout) {
        let layout = layout.min(EntryLayout::Record);
        if self.layout != layout && self.gray().is_none() && self.approval.is_none() {
            Arc::make_mut(self).layout = layout;
        }
    }

    /// The search labels, separated by commas.
    pub fn tags(&self) -> &str {
        base::split(&self.record.tags).0
    }

    /// The search labels with the [base](Self::with_base), which is as secret as an MD5.
    pub fn stored_tags(&self) -> &str {
        &self.record.tags
    }

    /// The encrypted data key, or an empty text.
    pub fn data_key(&self) -> &str {
        &self.record.data_key
    }

    /// The memory that the entry takes on a node.
    pub fn memory_bytes(&self) -> usize {
        self.encoded_bytes_max() + limits::CONFIG_MEMORY_OVERHEAD_BYTES
    }

    /// Whether only [upgraded](crate::MetaCommand::Upgrade) settings can hold the entry.
    pub(super) fn needs_upgrade(&self) -> bool {
        !self.record.tags.is_empty()
            || !self.record.data_key.is_empty()
            || self.record.content.len() > limits::CONFIG_OLDER_CONTENT_BYTES_MAX
    }

    pub fn key(&self) -> &ConfigKey {
        &self.key
    }

    pub fn content(&self) -> &Arc<str> {
        &self.record.content
    }

    /// The MD5 of the content, in lower-case hexadecimal.
    pub fn md5(&self) -> &str {
        &self.record.md5
    }

    /// The type, application and description.
    pub fn attributes(&self) -> &ConfigAttributes {
        &self.record.attributes
    }

    /// The format of the content.
    pub fn kind(&self) -> &str {
        &self.record.attributes.kind
    }

    /// The application that the entry belongs to.
    pub fn app(&self) -> &str {
        &self.record.attributes.app
    }

    pub fn description(&self) -> &str {
        &self.record.attributes.description
    }

    /// When the key was first written, in Unix milliseconds.
    pub fn created_ms(&self) -> u64 {
        self.record.created_ms
    }

    /// When the content or an attribute last changed, in Unix milliseconds.
    pub fn modified_ms(&self) -> u64 {
        self.record.modified_ms
    }

    /// Whether both have the same content and attributes. Different texts can have one MD5.
    pub fn has_same_value(&self, other: &Self) -> bool {
        self.record.md5 == other.record.md5
            && self.record.attributes == other.record.attributes
            && self.gray() == other.gray()
            && (&self.record.tags, &self.record.data_key)
                == (&other.record.tags, &other.record.data_key)
            && (Arc::ptr_eq(&self.record.content, &other.record.content)
                || self.record.content == other.record.content)
    }

    /// An upper bound of the encoded size.
    pub(super) fn encoded_bytes_max(&self) -> usize {
        let attributes = self.kind().len()
            + self.app().len()
            + self.description().len()
            + self.record.tags.len()
            + self.record.data_key.len();
        let overhead = match self.layout {
            EntryLayout::Legacy => limits::CONFIG_OVERHEAD_BYTES,
            EntryLayout::Record | EntryLayout::Extended => limits::CONFIG_RECORD_OVERHEAD_BYTES,
        };
        self.key.bytes() + attributes + self.content_bytes() + overhead
    }

    /// What it counts toward the limit for all content. That includes a gray rule and an approval.
    pub fn content_bytes(&self) -> usize {
        let approval = self.approval().map_or(0, Approval::bytes);
        self.content().len() + self.gray().map_or(0, GrayRule::bytes) + approval
    }

    pub(super) fn check_sizes(&self) -> Result<(), ConfigRefusal> {
        ConfigPart::Content.check(self.record.content.len())?;
        ConfigPart::Key.check(self.key.bytes())?;
        ConfigPart::Md5.check(self.record.md5.len())?;
        ConfigPart::Kind.check(self.kind().len())?;
        ConfigPart::App.check(self.app().len())?;
        ConfigPart::Tags.check(self.record.tags.len())?;
        ConfigPart::DataKey.check(self.record.data_key.len())?;
        self.draft().map_or(Ok(()), |it| it.check_sizes())?;
        self.approval().map_or(Ok(()), Approval::check_sizes)?;
        ConfigPart::Description.check(self.description().len())
    }

    /// Takes over the creation time and the kept attributes of the entry that this one replaces, and
    /// the approval of the same content.
    pub(super) fn succeed(self: &mut Arc<Self>, previous: &Self, kept: KeptAttributes) {
        if self.approval.is_none()
            && previous.approval.is_some()
            && self.content() == previous.content()
        {
            Arc::make_mut(self).approval.clone_from(&previous.approval);
        }
        let (entry, previous) = (&mut Arc::make_mut(self).record, &previous.record);
        entry.created_ms = previous.created_ms;
        // The time of a gray version is that of its content.
        if entry.gray.is_some() && entry.md5 == previous.md5 {
            entry.modified_ms = previous.modified_ms;
        }
        entry.keep(previous, kept);
    }
}

impl EntryRecord {
    fn keep(&mut self, previous: &Self, kept: KeptAttributes) {
        let (own, former) = (&mut self.attributes, &previous.attributes);
        for (is_kept, attribute, value) in [
            (kept.kind, &mut own.kind, &former.kind),
            (kept.app, &mut own.app, &former.app),
            (kept.description, &mut own.description, &former.description),
            (kept.tags, &mut self.tags, &previous.tags),
            (kept.data_key, &mut self.data_key, &previous.data_key),
        ] {
            if is_kept {
                attribute.clone_from(value);
            }
        }
    }
}

impl ToMessage for ConfigEntry {
    /// Names the entry, and its gray version or draft.
    fn to_message(&self) -> Message {
        let key = &self.key;
        match (self.draft(), self.gray()) {
            (Some(draft), _) => {
                message!("entry_draft", "{key} (draft of {author})", key, author = draft.author())
            }
            (None, Some(rule)) => {
                message!("entry_gray", "{key} (gray version {name})", key, name = rule.name())
            }
            (None, None) => key.to_message(),
        }
    }
}

impl fmt::Display for ConfigEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_message())
    }
}

impl fmt::Debug for ConfigEntry {
    /// Omits the MD5 too, because a short secret can be guessed from it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConfigEntry")
            .field("key", &self.key)
            .field("gray", &self.gray_name())
            .field("bytes", &self.record.content.len())
            .field("modified_ms", &self.record.modified_ms)
            .finish_non_exhaustive()
    }
}
