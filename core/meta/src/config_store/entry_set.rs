//! All entries with their gray versions and drafts, and a client's choice among the versions.
//!
//! Gray versions have their own map, so clients' searches never see them, and a read pays almost
//! nothing for them. Drafts have a third one, which no request of a client reads.

use std::sync::Arc;

use super::entry::{ConfigEntry, EntryLayout};
use super::entry_map::{EntryMap, Position, Totals};
use super::gray::GrayClient;
use super::key::ConfigKey;

#[derive(Clone, Default)]
pub(super) struct EntrySet {
    pub(super) ordinary: EntryMap,
    pub(super) gray: EntryMap,
    pub(super) drafts: EntryMap,
    /// How written entries are encoded.
    pub(super) layout: EntryLayout,
}

impl EntrySet {
    pub(super) fn len(&self) -> usize {
        self.ordinary.len() + self.gray.len() + self.drafts.len()
    }

    pub(super) fn totals(&self) -> Totals {
        let all = [&self.ordinary, &self.gray, &self.drafts].map(EntryMap::totals);
        Totals {
            content_bytes: all.iter().map(|it| it.content_bytes).sum(),
            memory_bytes: all.iter().map(|it| it.memory_bytes).sum(),
        }
    }

    pub(super) fn draft(&self, key: &ConfigKey, author: &str) -> Option<&Arc<ConfigEntry>> {
        self.drafts.all_of(key).find(|it| it.draft().is_some_and(|it| it.author() == author))
    }

    /// The version or the draft that `entry` would replace.
    pub(super) fn counterpart(&self, entry: &ConfigEntry) -> Option<&Arc<ConfigEntry>> {
        match entry.draft() {
            Some(draft) => self.draft(entry.key(), draft.author()),
            None => self.find(entry.id()),
        }
    }

    /// It finds no draft.
    pub(super) fn find(&self, (key, gray_name): (&ConfigKey, &str)) -> Option<&Arc<ConfigEntry>> {
        match gray_name {
            "" => self.ordinary.get(key),
            _ => self.gray.all_of(key).find(|it| it.gray_name() == gray_name),
        }
    }

    /// The gray versions of an entry in their order of precedence, and then the ordinary one.
    pub(super) fn versions<'a>(
        &'a self,
        key: &ConfigKey,
    ) -> impl Iterator<Item = &'a Arc<ConfigEntry>> + use<'a> {
        self.gray.all_of(key).chain(self.ordinary.get(key))
    }

    pub(super) fn insert(&mut self, entry: Arc<ConfigEntry>) -> Arc<ConfigEntry> {
        self.map_of(&entry).insert(entry)
    }

    pub(super) fn remove(&mut self, entry: &ConfigEntry) {
        self.map_of(entry).remove(entry.id());
    }

    /// Stores entries as records from now on, and converts those whose MD5 field carries other fields.
    pub(super) fn migrate_to(&mut self, layout: EntryLayout) {
        self.layout = self.layout.max(layout);
        let stored = self.ordinary.clone();
        let is_packed =
            |it: &&Arc<ConfigEntry>| !it.stored_tags().is_empty() || !it.data_key().is_empty();
        for entry in stored.iter_from(Position::default()).filter(is_packed) {
            let mut entry = Arc::clone(entry);
            entry.set_layout(EntryLayout::Record);
            self.ordinary.insert(entry);
        }
    }

    fn map_of(&mut self, entry: &ConfigEntry) -> &mut EntryMap {
        match (entry.draft(), entry.gray()) {
            (Some(_), _) => &mut self.drafts,
            (None, Some(_)) => &mut self.gray,
            (None, None) => &mut self.ordinary,
        }
    }
}

impl GrayClient {
    /// Chooses this client's version of an entry: the beta, else that of its tag, else that for a
    /// percentage, else the ordinary one. `versions` has them in that order.
    ///
    /// Reads and listeners must all use this choice, or an SDK loops between a notification and a read.
    pub fn choose<'a>(
        &self,
        versions: impl IntoIterator<Item = &'a Arc<ConfigEntry>>,
    ) -> Option<&'a Arc<ConfigEntry>> {
        versions.into_iter().find(|it| it.gray().is_none_or(|rule| rule.matches(it.key(), self)))
    }
}
