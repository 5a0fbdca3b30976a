//! Applies one command to the entries.

use std::sync::Arc;

use super::command::ConfigCommand;
use super::entry::{ConfigEntry, KeptAttributes};
use super::entry_map::EntryMap;
use super::key::ConfigKey;
use super::refusal::ConfigRefusal;
use crate::limits;

/// What a command is applied with.
#[derive(Clone, Copy)]
pub(super) struct EditRules {
    pub(super) kept: KeptAttributes,
    pub(super) memory_limit: usize,
}

/// An entry that a command has added, replaced or removed.
pub(super) struct EditedEntry {
    pub(super) key: ConfigKey,
    pub(super) before: Option<Arc<ConfigEntry>>,
    pub(super) after: Option<Arc<ConfigEntry>>,
}

impl Default for EditRules {
    fn default() -> Self {
        Self { kept: KeptAttributes::default(), memory_limit: usize::MAX }
    }
}

impl EditRules {
    /// A refusal leaves `map` as it is.
    pub(super) fn apply(
        self,
        map: &mut EntryMap,
        command: &ConfigCommand,
    ) -> Result<Vec<EditedEntry>, ConfigRefusal> {
        command.check_sizes()?;
        match command {
            ConfigCommand::Put { entry, expected } => {
                if !expected.is_met_by(map.get(entry.key()).map(Arc::as_ref)) {
                    return Err(ConfigRefusal::Conflict);
                }
                self.put(map, entry).map(Vec::from_iter)
            }
            ConfigCommand::RemoveIf { key, md5 }
                if map.get(key).is_none_or(|it| it.md5() != md5.as_str()) =>
            {
                Err(ConfigRefusal::Conflict)
            }
            ConfigCommand::Remove { key } | ConfigCommand::RemoveIf { key, .. } => {
                let edited =
                    EditedEntry { key: key.clone(), before: map.get(key).cloned(), after: None };
                Ok(Vec::from_iter(map.remove(key).then_some(edited)))
            }
            ConfigCommand::PutAll { entries, overwrite } => {
                let (mut after, mut edited) = (map.clone(), Vec::new());
                for entry in entries {
                    if *overwrite || after.get(entry.key()).is_none() {
                        edited.extend(self.put(&mut after, entry)?);
                    }
                }
                *map = after;
                Ok(edited)
            }
        }
    }

    fn put(
        self,
        map: &mut EntryMap,
        entry: &Arc<ConfigEntry>,
    ) -> Result<Option<EditedEntry>, ConfigRefusal> {
        let (key, mut entry) = (entry.key().clone(), Arc::clone(entry));
        let (before, mut totals) = (map.get(&key).cloned(), map.totals());
        if let Some(stored) = &before {
            entry.succeed(stored, self.kept);
            if stored.has_same_value(&entry) {
                return Ok(None);
            }
            totals.remove(stored);
        } else if map.len() >= limits::CONFIG_ENTRIES_MAX {
            let limit = limits::CONFIG_ENTRIES_MAX;
            return Err(ConfigRefusal::TooManyEntries { limit });
        }
        totals.add(&entry);
        if totals.content_bytes > limits::CONFIG_TOTAL_BYTES_MAX {
            let limit = limits::CONFIG_TOTAL_BYTES_MAX;
            return Err(ConfigRefusal::TooManyBytes { limit });
        }
        // New entries leave some room, so that the existing ones can still be corrected.
        let limit = match before {
            Some(_) => self.memory_limit,
            None => memory_for_new_entries(self.memory_limit),
        };
        if totals.memory_bytes > limit.max(map.totals().memory_bytes) {
            return Err(ConfigRefusal::OutOfMemory { limit });
        }
        map.insert(entry);
        let after = map.get(&key).cloned();
        Ok(Some(EditedEntry { key, before, after }))
    }
}

/// The part of the store's memory limit that new entries may fill.
pub fn memory_for_new_entries(limit: usize) -> usize {
    limit - limit / 32
}
