//! The configuration entries as a deterministic state machine.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::command::{ConfigBatch, ConfigCommand};
use super::entry::ConfigEntry;
use super::entry_map::{ConfigChange, EntryMap, Position};
use super::key::{ConfigKey, namespace_or_default};
use super::refusal::{ConfigRefusal, ConfigResult};
use crate::limits;

/// All configuration entries. A clone shares their memory, and takes microseconds.
#[derive(Clone, Default)]
pub struct ConfigStore {
    entries: EntryMap,
    /// The last batch of each recent writer, oldest first.
    batches: Vec<AppliedBatch>,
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
        self.entries.get(key)
    }

    /// Iterates over all entries, in key order.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<ConfigEntry>> {
        self.entries.iter_from(Position::default())
    }

    /// Iterates over the entries whose keys follow this one.
    pub fn iter_after<'a>(
        &'a self,
        key: &ConfigKey,
    ) -> impl Iterator<Item = &'a Arc<ConfigEntry>> + use<'a> {
        self.entries.iter_from(self.entries.seek(|it| it <= key))
    }

    /// Iterates over the entries of a namespace, in key order.
    pub fn iter_namespace<'a>(
        &'a self,
        namespace: &str,
    ) -> impl Iterator<Item = &'a Arc<ConfigEntry>> + use<'a> {
        let (start, end) = self.range_of(namespace);
        let count = self.entries.count_between(start, end);
        self.entries.iter_from(start).take(count)
    }

    /// The number of entries in a namespace.
    pub fn count_in(&self, namespace: &str) -> usize {
        let (start, end) = self.range_of(namespace);
        self.entries.count_between(start, end)
    }

    /// Iterates over the namespaces that have entries, in order, with the number of those.
    pub fn namespaces(&self) -> impl Iterator<Item = (&str, usize)> {
        let mut next = Position::default();
        std::iter::from_fn(move || {
            let namespace = self.entries.at(next)?.key().namespace();
            let end = self.entries.seek(|key| key.namespace() <= namespace);
            let start = std::mem::replace(&mut next, end);
            Some((namespace, self.entries.count_between(start, end)))
        })
    }

    fn range_of(&self, namespace: &str) -> (Position, Position) {
        let namespace = namespace_or_default(namespace);
        (
            self.entries.seek(|key| key.namespace() < namespace),
            self.entries.seek(|key| key.namespace() <= namespace),
        )
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The size of the content of all entries.
    pub fn bytes(&self) -> usize {
        self.entries.content_bytes()
    }

    /// Whether the store has been written to. A cluster then needs link protocol 4 for good.
    pub fn is_used(&self) -> bool {
        !self.is_empty() || !self.batches.is_empty()
    }

    /// The changes that lead from these entries to those of `after`, in key order. It takes little
    /// time if one store derives from a clone of the other.
    pub fn changes_to<'a>(&'a self, after: &'a Self) -> impl Iterator<Item = ConfigChange<'a>> {
        self.entries.changes_to(&after.entries)
    }

    /// Gives the entries of a command the creation times that they will get. The result is the same
    /// without this step, but each replica then needs its own copy of an entry's header.
    pub fn prepare(&self, command: &mut ConfigCommand) {
        let entries = match command {
            ConfigCommand::Put { entry, .. } => std::slice::from_mut(entry),
            ConfigCommand::PutAll { entries, .. } => entries.as_mut_slice(),
            ConfigCommand::Remove { .. } | ConfigCommand::RemoveIf { .. } => return,
        };
        for entry in entries {
            if let Some(stored) = self.get(entry.key()) {
                entry.succeed(stored);
            }
        }
    }

    /// The results of a batch that need not be applied, because it changes nothing.
    ///
    /// A retry must be applied, so that its earlier proposal has no effect if that arrives later.
    pub fn results_if_unchanged(&self, batch: &ConfigBatch) -> Option<Arc<[ConfigResult]>> {
        let is_repeated =
            |it: &AppliedBatch| it.writer == batch.writer && it.sequence >= batch.sequence;
        if batch.is_retry || self.batches.iter().any(is_repeated) {
            return None;
        }
        let mut entries = self.entries.clone();
        let results = batch
            .commands
            .iter()
            .map(|command| apply(&mut entries, command));
        let unchanged = |result: ConfigResult| (!matches!(result, Ok(1..))).then_some(result);
        results.map(unchanged).collect()
    }

    /// Applies a command.
    pub(in crate::meta) fn apply(&mut self, command: &ConfigCommand) -> ConfigResult {
        apply(&mut self.entries, command)
    }

    /// Applies a batch once. A batch that its writer has given up has no effect and no results.
    pub(in crate::meta) fn apply_batch(&mut self, batch: &ConfigBatch) -> Arc<[ConfigResult]> {
        if let Some(index) = self
            .batches
            .iter()
            .rposition(|it| it.writer == batch.writer)
        {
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
        let results: Arc<[_]> = batch.commands.iter().map(|it| self.apply(it)).collect();
        self.batches.push(AppliedBatch {
            writer: batch.writer,
            sequence: batch.sequence,
            results: Arc::clone(&results),
        });
        results
    }
}

fn apply(map: &mut EntryMap, command: &ConfigCommand) -> ConfigResult {
    command.check_sizes()?;
    match command {
        ConfigCommand::Put { entry, expected } => {
            if !expected.is_met_by(map.get(entry.key()).map(Arc::as_ref)) {
                return Err(ConfigRefusal::Conflict);
            }
            put(map, entry)
        }
        ConfigCommand::RemoveIf { key, md5 }
            if map.get(key).is_none_or(|it| it.md5() != md5.as_str()) =>
        {
            Err(ConfigRefusal::Conflict)
        }
        ConfigCommand::Remove { key } | ConfigCommand::RemoveIf { key, .. } => {
            Ok(usize::from(map.remove(key)))
        }
        ConfigCommand::PutAll { entries, overwrite } => {
            let (mut after, mut changed) = (map.clone(), 0);
            for entry in entries {
                if *overwrite || after.get(entry.key()).is_none() {
                    changed += put(&mut after, entry)?;
                }
            }
            *map = after;
            Ok(changed)
        }
    }
}

fn put(map: &mut EntryMap, entry: &Arc<ConfigEntry>) -> ConfigResult {
    let (mut entry, mut others_bytes) = (Arc::clone(entry), map.content_bytes());
    match map.get(entry.key()) {
        Some(stored) if stored.has_same_value(&entry) => return Ok(0),
        Some(stored) => {
            others_bytes -= stored.content().len();
            entry.succeed(stored);
        }
        None if map.len() >= limits::CONFIG_ENTRIES_MAX => {
            let limit = limits::CONFIG_ENTRIES_MAX;
            return Err(ConfigRefusal::TooManyEntries { limit });
        }
        None => {}
    }
    let limit = limits::CONFIG_TOTAL_BYTES_MAX;
    if others_bytes + entry.content().len() > limit {
        return Err(ConfigRefusal::TooManyBytes { limit });
    }
    map.insert(entry);
    Ok(1)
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
        self.batches == other.batches && self.changes_to(other).next().is_none()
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
        (self.iter().collect::<Vec<_>>(), &self.batches).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ConfigStore {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (entries, batches): (Vec<Arc<ConfigEntry>>, _) =
            Deserialize::deserialize(deserializer)?;
        Ok(Self {
            batches,
            ..entries.into_iter().collect()
        })
    }
}
