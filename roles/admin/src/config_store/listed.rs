//! An entry as a list shows it.

use std::sync::Arc;

use rollcall_base::admin_api::config_store::EntryDescription;
use rollcall_meta_core::auth::Rights;
use rollcall_meta_core::config_store::{ConfigAttributes, ConfigEntry, ConfigKey, GrayRule};

/// An entry, a gray version or a draft whose name the caller may know. Its content, MD5 and data key are
/// only in [`Self::readable`].
#[derive(Clone)]
pub struct ListedEntry {
    pub(super) entry: Arc<ConfigEntry>,
    is_readable: bool,
}

impl ListedEntry {
    pub(super) fn new(entry: &Arc<ConfigEntry>, rights: &Rights) -> Self {
        Self { entry: Arc::clone(entry), is_readable: rights.may_read(entry.key()) }
    }

    /// The whole entry, if the caller may read it.
    pub fn readable(&self) -> Option<&Arc<ConfigEntry>> {
        self.is_readable.then_some(&self.entry)
    }

    pub fn key(&self) -> &ConfigKey {
        self.entry.key()
    }

    pub fn gray(&self) -> Option<&GrayRule> {
        self.entry.gray()
    }

    pub fn gray_name(&self) -> &str {
        self.entry.gray_name()
    }

    pub fn attributes(&self) -> &ConfigAttributes {
        self.entry.attributes()
    }

    pub fn tags(&self) -> &str {
        self.entry.tags()
    }

    /// The size of the content.
    pub fn bytes(&self) -> usize {
        self.entry.content().len()
    }

    pub fn modified_ms(&self) -> u64 {
        self.entry.modified_ms()
    }

    /// Its row in the admin API.
    pub fn describe(&self) -> EntryDescription {
        EntryDescription::without_content(&self.entry, self.is_readable)
    }
}
