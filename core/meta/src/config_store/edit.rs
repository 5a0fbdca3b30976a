//! Applies one command to the entries.

mod drafts;

use std::sync::Arc;

use super::command::{ConfigCommand, ConfigCondition, GrayChange};
use super::entry::{ConfigEntry, EntryLayout, KeptAttributes};
use super::entry_set::EntrySet;
use super::gray::GrayRule;
use super::key::ConfigKey;
use super::refusal::{ConfigPart, ConfigRefusal};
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

impl EditedEntry {
    pub(super) fn is_draft(&self) -> bool {
        self.before.iter().chain(&self.after).any(|it| it.draft().is_some())
    }
}

impl Default for EditRules {
    fn default() -> Self {
        Self { kept: KeptAttributes::default(), memory_limit: usize::MAX }
    }
}

impl EditRules {
    /// A refusal leaves `set` as it is.
    pub(super) fn apply(
        self,
        set: &mut EntrySet,
        command: &ConfigCommand,
    ) -> Result<Vec<EditedEntry>, ConfigRefusal> {
        command.check_sizes()?;
        // A recovery can lose the command that has prepared the store.
        if command.layout() == EntryLayout::Extended && set.layout != EntryLayout::Extended {
            return Err(ConfigRefusal::NotExtended);
        }
        match command {
            ConfigCommand::Put { entry, expected } => {
                if *expected != ConfigCondition::Any {
                    check(expected, set.counterpart(entry))?;
                }
                self.put(set, entry).map(Vec::from_iter)
            }
            ConfigCommand::RemoveIf { key, md5 }
                if set.ordinary.get(key).is_none_or(|it| it.md5() != md5.as_str()) =>
            {
                Err(ConfigRefusal::Conflict)
            }
            ConfigCommand::Remove { key } | ConfigCommand::RemoveIf { key, .. } => {
                Ok(Vec::from_iter(set.ordinary.get(key).cloned().map(|it| remove(set, it))))
            }
            ConfigCommand::RemoveWithGray { key, expected } => {
                check(expected, set.ordinary.get(key))?;
                let versions: Vec<_> = set.versions(key).cloned().collect();
                Ok(versions.into_iter().map(|it| remove(set, it)).collect())
            }
            ConfigCommand::PutAll { entries, overwrite } => {
                let (mut after, mut edited) = (set.clone(), Vec::new());
                for entry in entries {
                    if *overwrite || after.counterpart(entry).is_none() {
                        edited.extend(self.put(&mut after, entry)?);
                    }
                }
                *set = after;
                Ok(edited)
            }
            ConfigCommand::Gray { key, name, expected, change } => {
                let gray = set.find((key, name)).filter(|it| it.gray().is_some());
                check(expected, gray)?;
                gray.cloned().map_or(Ok(Vec::new()), |it| self.change_gray(set, it, change))
            }
            ConfigCommand::Draft { key, author, expected, change } => {
                let draft = set.draft(key, author);
                check(expected, draft)?;
                draft.cloned().map_or(Ok(Vec::new()), |it| drafts::change(set, it, change))
            }
        }
    }

    fn change_gray(
        self,
        set: &mut EntrySet,
        gray: Arc<ConfigEntry>,
        change: &GrayChange,
    ) -> Result<Vec<EditedEntry>, ConfigRefusal> {
        match change {
            GrayChange::Stop => Ok(vec![remove(set, gray)]),
            GrayChange::Widen { addresses } => {
                let beta = gray.gray().filter(|it| it.beta_addresses().is_some());
                let rule = beta.ok_or(ConfigRefusal::Conflict)?.widened(addresses)?;
                let widened = Arc::unwrap_or_clone(gray).with_gray(Some(rule));
                // A restore must be able to write it in one command.
                ConfigPart::Command.check(widened.encoded_bytes_max())?;
                self.put(set, &Arc::new(widened)).map(Vec::from_iter)
            }
            GrayChange::Raise(percent) => {
                let current = gray.gray().and_then(GrayRule::percent);
                let current = current.ok_or(ConfigRefusal::Conflict)?;
                if *percent < current {
                    return Err(ConfigRefusal::LowerPercentage { current });
                }
                let raised =
                    Arc::unwrap_or_clone(gray).with_gray(Some(GrayRule::percentage(*percent)));
                self.put(set, &Arc::new(raised)).map(Vec::from_iter)
            }
            GrayChange::Promote { replaced, at_ms } => {
                let ordinary = set.ordinary.get(gray.key());
                check(replaced, ordinary)?;
                let promoted = gray.promoted(ordinary.map(Arc::as_ref), *at_ms);
                // A promotion frees more than it takes, so no memory limit applies.
                let rules = Self::default();
                // The ordinary version changes last, so that a rollback restores it.
                let mut after = set.clone();
                let mut edited = vec![remove(&mut after, gray)];
                edited.extend(rules.put(&mut after, &Arc::new(promoted))?);
                *set = after;
                Ok(edited)
            }
        }
    }

    fn put(
        self,
        set: &mut EntrySet,
        entry: &Arc<ConfigEntry>,
    ) -> Result<Option<EditedEntry>, ConfigRefusal> {
        let (key, mut entry) = (entry.key().clone(), Arc::clone(entry));
        let (before, mut totals) = (set.counterpart(&entry).cloned(), set.totals());
        entry.set_layout(set.layout);
        if let Some(stored) = &before {
            entry.succeed(stored, self.kept);
            if stored.has_same_value(&entry) {
                return Ok(None);
            }
            totals.remove(stored);
        } else {
            check_room_for_new(set, &entry)?;
        }
        drafts::check_room(set, &entry, self.memory_limit)?;
        totals.add(&entry);
        if totals.content_bytes > limits::CONFIG_TOTAL_BYTES_MAX {
            let limit = limits::CONFIG_TOTAL_BYTES_MAX;
            return Err(ConfigRefusal::TooManyBytes { limit });
        }
        // New entries and drafts leave some room, so that the existing entries can still be corrected.
        let limit = match before {
            Some(_) if entry.draft().is_none() => self.memory_limit,
            _ => memory_for_new_entries(self.memory_limit),
        };
        if totals.memory_bytes > limit.max(set.totals().memory_bytes) {
            return Err(ConfigRefusal::OutOfMemory { limit });
        }
        Ok(Some(EditedEntry { key, before, after: Some(set.insert(entry)) }))
    }
}

fn check(
    expected: &ConfigCondition,
    stored: Option<&Arc<ConfigEntry>>,
) -> Result<(), ConfigRefusal> {
    expected.is_met_by(stored.map(Arc::as_ref)).then_some(()).ok_or(ConfigRefusal::Conflict)
}

fn check_room_for_new(set: &EntrySet, entry: &ConfigEntry) -> Result<(), ConfigRefusal> {
    if set.len() >= limits::CONFIG_ENTRIES_MAX {
        return Err(ConfigRefusal::TooManyEntries { limit: limits::CONFIG_ENTRIES_MAX });
    }
    if entry.gray().is_none() || entry.draft().is_some() {
        return Ok(());
    }
    // A recovery can lose the command that has prepared the store.
    if set.layout < EntryLayout::Record {
        return Err(ConfigRefusal::without_records());
    }
    let limit = limits::CONFIG_GRAY_VERSIONS_MAX;
    if set.gray.all_of(entry.key()).count() >= limit {
        return Err(ConfigRefusal::TooManyGrayVersions { limit });
    }
    Ok(())
}

fn remove(set: &mut EntrySet, entry: Arc<ConfigEntry>) -> EditedEntry {
    set.remove(&entry);
    EditedEntry { key: entry.key().clone(), before: Some(entry), after: None }
}

/// The part of the store's memory limit that new entries may fill.
pub fn memory_for_new_entries(limit: usize) -> usize {
    limit - limit / 32
}
