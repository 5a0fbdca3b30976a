//! Makes an entry of a file or of a row, by the same rules for every kind of import.

use std::sync::Arc;

use rollcall_meta_core::config_store::{ConfigAttributes, ConfigEntry, ConfigKey};
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};

use super::kind::known_kind;

/// The attributes that the source of an entry gives.
#[derive(Default)]
pub(super) struct ImportedAttributes<'a> {
    pub(super) kind: Option<&'a str>,
    pub(super) app: Option<&'a str>,
    pub(super) description: Option<&'a str>,
    pub(super) tags: Option<&'a str>,
    pub(super) data_key: Option<&'a str>,
}

impl ImportedAttributes<'_> {
    /// The entry, with 0 as its times, or why the store cannot take it. An attribute that is not given is empty.
    pub(super) fn entry(&self, key: ConfigKey, content: Arc<str>) -> Result<ConfigEntry, Message> {
        if content.trim_ascii().is_empty() {
            return Err(message!(
                "content_empty",
                "the content is empty, which Nacos clients treat as a missing entry"
            ));
        }
        let kind = self.kind.map_or("", |it| known_kind(it).unwrap_or(it));
        let attributes = ConfigAttributes {
            kind: kind.into(),
            app: self.app.unwrap_or_default().into(),
            description: self.description.unwrap_or_default().into(),
        };
        ConfigEntry::new(key, content, attributes, 0)
            .and_then(|it| it.with_tags(self.tags.unwrap_or_default()))
            .and_then(|it| it.with_data_key(self.data_key.unwrap_or_default()))
            .map_err(|refusal| refusal.to_message())
    }
}
