//! The config entries as a deterministic state machine.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::command::{ConfigBatch, ConfigCommand};
use super::edit::EditRules;
use super::entry::{ConfigEntry, EntryLayout, KeptAttributes};
use super::entry_map::{ConfigChange, Position};
use super::entry_set::EntrySet;
use super::key::{ConfigKey, namespace_or_default};
use super::refusal::{ConfigResult, UnconfirmedEntry};
use super::version::{ConfigVersion, HistoryCursor};
use super::write::{BatchContext, ConfigWrite};
use crate::limits;

/// The [`ConfigBatch::writer`] that all nodes share for edits. Those of processes are random.
const EDIT_WRITER: u64 = u64::from_be_bytes(*b"reviewed");

/// All config entries. A clone shares their memory, and takes microseconds.
///
/// A method sees only the ordinary versions, unless it mentions gray ones or drafts.
#[derive(Clone, Default)]
pub struct ConfigStore {
    entries: EntrySet,
    /// The last batch of each recent writer, oldest first.
    batches: Vec<AppliedBatch>,
    /// `None` until the settings are upgraded. It is stored beside the encoding of the other fields.
    cursor: Option<HistoryCursor>,
    /// Only the replica that a node serves has these. They are neither encoded nor compared.
    unconfirmed: Option<Arc<Self>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct AppliedBatch {
    writer: u64,
    sequence: u64,
    results: Arc<[ConfigResult]>,
}

impl ConfigStore {
    /// Returns the entry with this key.
    pub fn get(&self, key: &ConfigKey) -> Option<&Arc<ConfigEntry>> {
        self.entries.ordinary.get(key)
    }

    /// Returns the ordinary or gray version with this [`ConfigEntry::id`].
    pub fn find(&self, id: (&ConfigKey, &str)) -> Option<&Arc<ConfigEntry>> {
        self.entries.find(id)
    }

    /// Returns the version or the draft that `entry` would replace.
    pub fn counterpart(&self, entry: &ConfigEntry) -> Option<&Arc<ConfigEntry>> {
        self.entries.counterpart(entry)
    }

    /// Gives an entry the data key that its content has in the version that it replaces, or else in another
    /// version. A data key belongs to its ciphertext, so the result stays right whatever is committed first.
    pub fn with_known_data_key(&self, entry: ConfigEntry) -> ConfigEntry {
        match self.version_with_content_of(&entry) {
            Some(same) => {
                entry.keeping(same, KeptAttributes { data_key: true, ..KeptAttributes::default() })
            }
            None => entry,
        }
    }

    /// A version that has the content of this one, preferably the one that it replaces.
    pub fn version_with_content_of(&self, entry: &ConfigEntry) -> Option<&Arc<ConfigEntry>> {
        let (key, is_ordinary) = (entry.key(), entry.gray().is_none() && entry.draft().is_none());
        let others = self.gray_versions(key).chain((!is_ordinary).then(|| self.get(key)).flatten());
        let mut versions = self.counterpart(entry).into_iter().chain(others);
        versions.find(|it| it.md5() == entry.md5() && it.content() == entry.content())
    }

    /// Returns the draft of this author for an entry.
    pub fn draft(&self, key: &ConfigKey, author: &str) -> Option<&Arc<ConfigEntry>> {
        self.entries.draft(key, author)
    }

    /// Iterates over all drafts, by key and author.
    pub fn iter_drafts(&self) -> impl Iterator<Item = &Arc<ConfigEntry>> {
        self.entries.drafts.iter_from(Position::default())
    }

    /// The gray versions of an entry, in their order of precedence.
    pub fn gray_versions<'a>(
        &'a self,
        key: &ConfigKey,
    ) -> impl Iterator<Item = &'a Arc<ConfigEntry>> + use<'a> {
        self.entries.gray.all_of(key)
    }

    /// The gray versions of an entry and then its ordinary one, among which a client
    /// [chooses](super::GrayClient::choose).
    pub fn versions<'a>(
        &'a self,
        key: &ConfigKey,
    ) -> impl Iterator<Item = &'a Arc<ConfigEntry>> + use<'a> {
        self.entries.versions(key)
    }

    /// Iterates over the gray versions of all entries, in key order.
    pub fn iter_gray(&self) -> impl Iterator<Item = &Arc<ConfigEntry>> {
        self.entries.gray.iter_from(Position::default())
    }

    /// Iterates over all entries, and then over all gray versions.
    pub fn iter_with_gray(&self) -> impl Iterator<Item = &Arc<ConfigEntry>> {
        self.iter().chain(self.iter_gray())
    }

    /// Iterates over all entries, then over all gray versions, and then over all drafts.
    pub fn iter_all(&self) -> impl Iterator<Item = &Arc<ConfigEntry>> {
        self.iter_with_gray().chain(self.iter_drafts())
    }

    /// The number of entries and gray versions.
    pub fn len_with_gray(&self) -> usize {
        self.len() + self.entries.gray.len()
    }

    /// The number of entries, gray versions and drafts.
    pub fn len_all(&self) -> usize {
        self.entries.len()
    }

    /// How written entries are encoded.
    pub fn layout(&self) -> EntryLayout {
        self.entries.layout
    }

    /// Sets how written entries are encoded, after the entries were decoded.
    #[must_use]
    pub fn with_layout(mut self, layout: EntryLayout) -> Self {
        self.entries.layout = layout;
        self
    }

    /// Stores entries as records with at least this layout, for good.
    pub(crate) fn migrate_to(&mut self, layout: EntryLayout) {
        self.entries.migrate_to(layout);
    }

    /// Iterates over all entries, in key order.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<ConfigEntry>> {
        self.entries.ordinary.iter_from(Position::default())
    }

    /// Iterates over the entries from this namespace, group and dataId on.
    pub fn iter_from<'a>(
        &'a self,
        start: [&str; 3],
    ) -> impl Iterator<Item = &'a Arc<ConfigEntry>> + use<'a> {
        let entries = &self.entries.ordinary;
        entries.iter_from(entries.seek(|it| [it.namespace(), it.group(), it.data_id()] < start))
    }

    /// Iterates over the entries of a group, in key order.
    pub fn iter_group<'a>(
        &'a self,
        namespace: &'a str,
        group: &'a str,
    ) -> impl Iterator<Item = &'a Arc<ConfigEntry>> {
        let entries = self.iter_from([namespace, group, ""]);
        entries.take_while(move |it| (it.key().namespace(), it.key().group()) == (namespace, group))
    }

    /// Merges into some `ordinary` entries, in key order, the first gray version of each entry that
    /// has no ordinary one and whose key follows `after`.
    pub fn merge_gray_only<'a>(
        &'a self,
        ordinary: impl Iterator<Item = &'a Arc<ConfigEntry>>,
        after: Option<&'a ConfigKey>,
    ) -> impl Iterator<Item = &'a Arc<ConfigEntry>> {
        let mut last = after;
        let gray = self.iter_gray().filter(move |&it| {
            let is_next = last < Some(it.key());
            last = last.max(Some(it.key()));
            is_next && self.get(it.key()).is_none()
        });
        let (mut ordinary, mut gray) = (ordinary.peekable(), gray.peekable());
        std::iter::from_fn(move || {
            let first = gray.next_if(|it| ordinary.peek().is_none_or(|next| it.key() < next.key()));
            first.or_else(|| ordinary.next())
        })
    }

    /// Iterates over the entries of a namespace, in key order.
    pub fn iter_namespace<'a>(
        &'a self,
        namespace: &str,
    ) -> impl Iterator<Item = &'a Arc<ConfigEntry>> + use<'a> {
        let (start, end) = self.range_of(namespace);
        let count = self.entries.ordinary.count_between(start, end);
        self.entries.ordinary.iter_from(start).take(count)
    }

    /// The number of entries in a namespace.
    pub fn count_in(&self, namespace: &str) -> usize {
        let (start, end) = self.range_of(namespace);
        self.entries.ordinary.count_between(start, end)
    }

    /// The number of entries in a group.
    pub fn count_in_group(&self, namespace: &str, group: &str) -> usize {
        let entries = &self.entries.ordinary;
        let start = entries.seek(|it| (it.namespace(), it.group()) < (namespace, group));
        let end = entries.seek(|it| (it.namespace(), it.group()) <= (namespace, group));
        entries.count_between(start, end)
    }

    /// Whether a namespace has an entry or a gray version.
    pub fn has_namespace(&self, namespace: &str) -> bool {
        [&self.entries.ordinary, &self.entries.gray].into_iter().any(|map| {
            let first = map.at(map.seek(|key| key.namespace() < namespace));
            first.is_some_and(|it| it.key().namespace() == namespace)
        })
    }

    /// Iterates over the namespaces that have entries, in order, with the number of those.
    pub fn namespaces(&self) -> impl Iterator<Item = (&str, usize)> {
        let mut next = Position::default();
        std::iter::from_fn(move || {
            let namespace = self.entries.ordinary.at(next)?.key().namespace();
            let end = self.entries.ordinary.seek(|key| key.namespace() <= namespace);
            let start = std::mem::replace(&mut next, end);
            Some((namespace, self.entries.ordinary.count_between(start, end)))
        })
    }

    fn range_of(&self, namespace: &str) -> (Position, Position) {
        let namespace = namespace_or_default(namespace);
        (
            self.entries.ordinary.seek(|key| key.namespace() < namespace),
            self.entries.ordinary.seek(|key| key.namespace() <= namespace),
        )
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.entries.ordinary.len()
    }

    /// Whether there are no entries, gray versions or drafts.
    pub fn is_empty(&self) -> bool {
        self.len_all() == 0
    }

    /// The size of the content of all entries, gray versions and drafts.
    pub fn bytes(&self) -> usize {
        self.entries.totals().content_bytes
    }

    /// The memory that all entries, gray versions and drafts take on a node.
    pub fn memory_bytes(&self) -> usize {
        self.entries.totals().memory_bytes
    }

    /// The end of the history, once it has begun.
    pub fn cursor(&self) -> Option<HistoryCursor> {
        self.cursor
    }

    /// Sets the end of the history, after both were decoded.
    #[must_use]
    pub fn with_cursor(self, cursor: Option<HistoryCursor>) -> Self {
        Self { cursor, ..self }
    }

    /// Whether this store has recorded changes that follow the last one of `other`.
    pub fn is_ahead_of(&self, other: &Self) -> bool {
        self.cursor.is_some_and(|own| match other.cursor {
            Some(other) => own.history == other.history && own.last_id > other.last_id,
            None => own.last_id > 0,
        })
    }

    /// The versions in this node's Raft log that are not known to be committed, if there are any.
    pub fn unconfirmed(&self) -> Option<&Self> {
        self.unconfirmed.as_deref()
    }

    /// Sets those versions.
    #[must_use]
    pub fn with_unconfirmed(self, unconfirmed: Self) -> Self {
        Self { unconfirmed: (!unconfirmed.is_empty()).then(|| Arc::new(unconfirmed)), ..self }
    }

    /// Runs the lookup of a client or an operator. It fails if only an unconfirmed version matches: that
    /// must not be served, and an SDK would erase its local copy of an entry that is reported absent.
    pub fn read<T>(
        &self,
        lookup: impl Fn(&Self) -> Option<T>,
    ) -> Result<Option<T>, UnconfirmedEntry> {
        match lookup(self) {
            None if self.unconfirmed().and_then(lookup).is_some() => Err(UnconfirmedEntry),
            found => Ok(found),
        }
    }

    /// Begins the history, unless it has begun.
    pub(crate) fn begin_history(&mut self, cursor: HistoryCursor) {
        self.cursor.get_or_insert(cursor);
    }

    /// Continues the history under another number.
    pub(crate) fn rename_history(&mut self, history: u64) {
        self.cursor = self.cursor.map(|cursor| HistoryCursor { history, ..cursor });
    }

    /// A copy with other entries, gray versions and drafts.
    pub(crate) fn with_entries(&self, entries: impl IntoIterator<Item = Arc<ConfigEntry>>) -> Self {
        let store = Self::from_iter(entries).with_layout(self.layout());
        Self { batches: self.batches.clone(), cursor: self.cursor, ..store }
    }

    /// Whether the store has been written to.
    pub fn is_used(&self) -> bool {
        !self.is_empty() || !self.batches.is_empty()
    }

    /// Whether the store has never had an entry.
    pub fn is_pristine(&self) -> bool {
        self.is_empty() && self.cursor.map_or(!self.is_used(), |it| it.last_id == 0)
    }

    /// The changes that lead from these entries, gray versions and drafts to those of `after`. It takes
    /// little time if one store derives from a clone of the other.
    pub fn changes_to<'a>(&'a self, after: &'a Self) -> impl Iterator<Item = ConfigChange<'a>> {
        let (before, after) = (&self.entries, &after.entries);
        let versions = before.ordinary.changes_to(&after.ordinary);
        let versions = versions.chain(before.gray.changes_to(&after.gray));
        versions.chain(before.drafts.changes_to(&after.drafts))
    }

    /// The result that a write would have once the store has the layout that the write needs.
    pub fn result_with_records(&self, write: &ConfigWrite, memory_limit: usize) -> ConfigResult {
        let layout = self.layout().max(write.command.layout());
        let mut entries = EntrySet { layout, ..self.entries.clone() };
        let rules = EditRules { kept: write.context.kept, memory_limit };
        Ok(rules.apply(&mut entries, &write.command)?.len())
    }

    /// A batch that has no effect if another edit is applied between this state and the batch.
    ///
    /// Edits that start from the same state get the same sequence number, and the store applies each
    /// number once.
    pub fn edit_batch(&self, command: ConfigCommand) -> ConfigBatch {
        let last = self.batches.iter().rfind(|it| it.writer == EDIT_WRITER);
        let sequence = last.map_or(1, |it| it.sequence.saturating_add(1));
        ConfigBatch { writer: EDIT_WRITER, sequence, is_retry: false, commands: vec![command] }
    }

    /// Whether the store has applied a batch of this writer with the same number or a higher one.
    pub fn has_passed(&self, batch: &ConfigBatch) -> bool {
        self.batches.iter().any(|it| it.writer == batch.writer && it.sequence >= batch.sequence)
    }

    /// The results of a batch that need not be applied, because it changes nothing.
    ///
    /// A retry must be applied, so that its earlier proposal has no effect if that arrives later.
    pub fn results_if_unchanged(
        &self,
        batch: &ConfigBatch,
        context: Option<&BatchContext>,
    ) -> Option<Arc<[ConfigResult]>> {
        if batch.is_retry || self.has_passed(batch) {
            return None;
        }
        let unchanged = |batch: &ConfigBatch| {
            let results = self.clone().apply_batch(batch, context, &mut drop);
            results.iter().all(|it| !matches!(it, Ok(1..))).then_some(results)
        };
        // Usually the first command changes an entry already.
        let commands = batch.commands.iter().take(1).cloned().collect();
        unchanged(&ConfigBatch { commands, ..*batch }).and_then(|_| unchanged(batch))
    }

    /// Applies a command.
    pub(crate) fn apply(&mut self, command: &ConfigCommand) -> ConfigResult {
        Ok(EditRules::default().apply(&mut self.entries, command)?.len())
    }

    /// Applies a batch once. A batch that its writer has given up has no effect and no results. With a
    /// context, each change becomes a version, except that of a draft.
    pub(crate) fn apply_batch(
        &mut self,
        batch: &ConfigBatch,
        context: Option<&BatchContext>,
        on_version: &mut dyn FnMut(ConfigVersion),
    ) -> Arc<[ConfigResult]> {
        if let Some(index) = self.batches.iter().rposition(|it| it.writer == batch.writer) {
            let last = &self.batches[index];
            if last.sequence == batch.sequence {
                return Arc::clone(&last.results);
            } else if last.sequence > batch.sequence {
                return Arc::new([]);
            }
            self.batches.remove(index);
        } else if self.batches.len() >= limits::CONFIG_WRITERS_MAX {
            self.batches.remove(0);
        }
        let apply = |(index, command): (usize, &ConfigCommand)| {
            let Some((write, memory_limit)) =
                context.and_then(|it| Some((it.writes.get(index)?, it.memory_limit)))
            else {
                return self.apply(command);
            };
            let kept = write.kept;
            let edited = EditRules { kept, memory_limit }.apply(&mut self.entries, command)?;
            let count = edited.len();
            if let Some(cursor) = &mut self.cursor {
                for it in edited.into_iter().filter(|it| !it.is_draft()) {
                    cursor.last_id = cursor.last_id.saturating_add(1);
                    on_version(ConfigVersion {
                        id: cursor.last_id,
                        key: it.key,
                        at_ms: write.at_ms,
                        author: write.author.clone(),
                        before: it.before,
                        after: it.after,
                    });
                }
            }
            Ok(count)
        };
        let results: Arc<[_]> = batch.commands.iter().enumerate().map(apply).collect();
        self.batches.push(AppliedBatch {
            writer: batch.writer,
            sequence: batch.sequence,
            results: Arc::clone(&results),
        });
        results
    }
}

/// Collects entries that were stored earlier, without checking the limits.
impl FromIterator<Arc<ConfigEntry>> for ConfigStore {
    fn from_iter<I: IntoIterator<Item = Arc<ConfigEntry>>>(entries: I) -> Self {
        let mut store = Self::default();
        for entry in entries {
            store.entries.insert(entry);
        }
        store
    }
}

impl PartialEq for ConfigStore {
    fn eq(&self, other: &Self) -> bool {
        self.batches == other.batches
            && self.cursor == other.cursor
            && self.layout() == other.layout()
            && self.changes_to(other).next().is_none()
    }
}

impl Eq for ConfigStore {}

impl fmt::Debug for ConfigStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConfigStore")
            .field("entries", &self.len())
            .field("bytes", &self.bytes())
            .finish_non_exhaustive()
    }
}

impl Serialize for ConfigStore {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.iter_all().collect::<Vec<_>>(), &self.batches).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ConfigStore {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (entries, batches): (Vec<Arc<ConfigEntry>>, _) =
            Deserialize::deserialize(deserializer)?;
        Ok(Self { batches, ..entries.into_iter().collect() })
    }
}
