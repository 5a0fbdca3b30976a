//! Carries out the writes and deletions of one round, in batches of a bounded size.

use std::collections::BTreeMap;

use rollcall_core::limits;
use rollcall_meta_core::config_store::ConfigKey;

use super::comparison::NamespaceComparison;
use super::job::SyncJob;
use super::listing::EntryState;
use super::plan::SentChange;
use super::report::{EntryAction, SyncReport};
use super::writer::{TargetWriter, creation_result, record_of};
use crate::Fallible;
use crate::config_store::record::VersionRecord;
use crate::job::in_parallel;

pub(super) struct TargetChanges<'a> {
    job: &'a SyncJob,
    sides: &'a NamespaceComparison,
    sent: &'a mut BTreeMap<ConfigKey, SentChange>,
    report: &'a mut SyncReport,
    /// The entries that a node has refused, with its reasons.
    refused: Vec<(ConfigKey, String)>,
}

/// An entry as it was read from the source.
struct FetchedEntry<'a> {
    key: &'a ConfigKey,
    record: VersionRecord,
}

impl<'a> TargetChanges<'a> {
    pub(super) fn new(
        job: &'a SyncJob,
        sides: &'a NamespaceComparison,
        sent: &'a mut BTreeMap<ConfigKey, SentChange>,
        report: &'a mut SyncReport,
    ) -> Self {
        Self { job, sides, sent, report, refused: Vec::new() }
    }

    pub(super) fn into_refused(self) -> Vec<(ConfigKey, String)> {
        self.refused
    }

    pub(super) fn write(&mut self, mut keys: &[ConfigKey]) -> Fallible {
        let sides = self.sides;
        let exists = |key: &ConfigKey| sides.entry(key).target.is_some();
        if self.job.options.dry_run {
            let action = |key| if exists(key) { EntryAction::Update } else { EntryAction::Create };
            self.report.changed.extend(keys.iter().map(|key| (action(key), key.clone())));
            return Ok(());
        }
        while !keys.is_empty() {
            self.job.stop.check_running()?;
            let sizes = keys.iter().map(|key| sides.entry(key).source.map_or(0, |it| it.bytes));
            let (batch, rest) = keys.split_at(batch_length(sizes));
            let (updates, creations): (Vec<_>, Vec<_>) =
                self.fetch(batch)?.into_iter().partition(|it| exists(it.key));
            self.update(&updates)?;
            self.create(&creations)?;
            keys = rest;
        }
        Ok(())
    }

    pub(super) fn delete(&mut self, keys: &[ConfigKey]) -> Fallible {
        let (job, sides) = (self.job, self.sides);
        if job.options.dry_run {
            self.report.changed.extend(keys.iter().map(|key| (EntryAction::Delete, key.clone())));
            return Ok(());
        }
        let deletion = SentChange { digest: None, source_ms: 0, is_confirmed: false };
        self.sent.extend(keys.iter().map(|key| (key.clone(), deletion)));
        let mut results = in_parallel(keys, |key| {
            sides.entry(key).target.map_or(Ok(()), |it| TargetWriter(&job.target).delete(key, it))
        });
        results.sort_by_key(|(key, _)| *key);
        let ends =
            results.into_iter().map(|(key, it)| self.on_result(EntryAction::Delete, key, it));
        Vec::from_iter(ends).into_iter().collect()
    }

    /// Reads entries from the source, and notes them as sent.
    fn fetch<'k>(&mut self, keys: &'k [ConfigKey]) -> Fallible<Vec<FetchedEntry<'k>>> {
        let (job, mut fetched) = (self.job, Vec::new());
        let mut results = in_parallel(keys, |key| job.source.find(key));
        results.sort_by_key(|(key, _)| *key);
        for (key, result) in results {
            let listed_ms = self.sides.entry(key).source.map_or(0, |it| it.modified_ms);
            match result {
                Ok(Some(entry)) if entry.modified_ms >= listed_ms => {
                    let digest = Some(EntryState::of(&entry).digest);
                    let sent =
                        SentChange { digest, source_ms: entry.modified_ms, is_confirmed: false };
                    self.sent.insert(key.clone(), sent);
                    fetched.push(FetchedEntry { key, record: record_of(entry) });
                }
                // It was deleted meanwhile, or another node has responded and lags.
                Ok(_) => {
                    self.report.has_deferred = true;
                    self.refused
                        .push((key.clone(), "it was changed in the source meanwhile".into()));
                }
                Err(error) => self.on_result(EntryAction::Update, key, Err(error))?,
            }
        }
        Ok(fetched)
    }

    fn update(&mut self, entries: &[FetchedEntry<'_>]) -> Fallible {
        let (writer, sides) = (TargetWriter(&self.job.target), self.sides);
        let mut results = in_parallel(entries, |FetchedEntry { key, record }| {
            sides.entry(key).target.map_or(Ok(Vec::new()), |it| writer.replace(key, it, record))
        });
        results.sort_by_key(|(entry, _)| entry.key);
        let mut end = Ok(());
        for (entry, result) in results {
            let result = result.map(|warnings| self.on_warnings(warnings));
            end = end.and(self.on_result(EntryAction::Update, entry.key, result));
        }
        end
    }

    fn create(&mut self, entries: &[FetchedEntry<'_>]) -> Fallible {
        if entries.is_empty() {
            return Ok(());
        }
        let records = Vec::from_iter(entries.iter().map(|it| &it.record));
        match (TargetWriter(&self.job.target).create(&records), entries) {
            (Ok(stored), _) => {
                self.on_warnings(stored.warnings.into_iter().map(String::from).collect());
                entries.iter().enumerate().try_for_each(|(index, entry)| {
                    let result = creation_result(stored.actions.get(index));
                    self.on_result(EntryAction::Create, entry.key, result)
                })
            }
            (Err(error), [only]) => self.on_result(EntryAction::Create, only.key, Err(error)),
            (Err(error), _) if error.is_transient() => Err(error),
            // A node refuses a whole batch for one entry.
            (Err(_), _) => entries.chunks(1).try_for_each(|it| self.create(it)),
        }
    }

    /// The content of another cluster is in use already, and its author has seen the warnings.
    fn on_warnings(&mut self, warnings: Vec<String>) {
        if self.job.source.is_folder() {
            self.report.warnings.extend(warnings);
        }
    }

    /// Fails if a side is unavailable.
    fn on_result(&mut self, action: EntryAction, key: &ConfigKey, result: Fallible) -> Fallible {
        match result {
            Ok(()) => {
                self.sent.entry(key.clone()).and_modify(|it| it.is_confirmed = true);
                self.report.changed.push((action, key.clone()));
            }
            Err(error) if error.is_transient() => return Err(error),
            Err(error) => self.refused.push((key.clone(), error.to_string())),
        }
        Ok(())
    }
}

/// How many of the first entries, which have these sizes, go into one request. A large one goes alone.
fn batch_length(sizes: impl Iterator<Item = usize>) -> usize {
    let mut total = 0_usize;
    let fitting = sizes.take(limits::CONFIG_BATCH_COMMANDS_MAX).take_while(|bytes| {
        total = total.saturating_add(*bytes);
        total <= limits::CONFIG_BATCH_BYTES_MAX
    });
    fitting.count().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_limited_in_entries_and_bytes_and_is_never_empty() {
        let most = limits::CONFIG_BATCH_BYTES_MAX;

        assert_eq!(batch_length([1; 999].into_iter()), limits::CONFIG_BATCH_COMMANDS_MAX);
        assert_eq!(batch_length([1, most - 1, 1].into_iter()), 2);
        assert_eq!(batch_length([most + 1, 1].into_iter()), 1);
    }
}
