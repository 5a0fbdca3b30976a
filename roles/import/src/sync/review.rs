//! Checks the changes of a round that could lose or bring back an entry, mostly against the histories of both sides.

use rollcall_meta_core::config_store::ConfigKey;

use super::comparison::NamespaceComparison;
use super::history::{DeletionSearch, has_replaced, last_deletion};
use super::job::{BulkDeletes, ConflictPolicy, SyncJob};
use super::report::SyncReport;
use super::store::StoreClient;
use crate::Fallible;
use crate::job::in_parallel;

/// Each method returns the entries that may be changed, and reports the others.
pub(super) struct ChangeReview<'a> {
    pub(super) job: &'a SyncJob,
    pub(super) sides: &'a NamespaceComparison,
    pub(super) report: &'a mut SyncReport,
}

impl ChangeReview<'_> {
    /// An entry that the target has deleted since its last change returns only if the source has undone a deletion.
    /// Otherwise it may be from a backup, or a copy of what the target had.
    pub(super) fn creations(&mut self, keys: &[ConfigKey]) -> Fallible<Vec<ConfigKey>> {
        let (job, sides) = (self.job, self.sides);
        let Some(source) = job.source.cluster().filter(|_| !job.rules().overwrites) else {
            return Ok(keys.to_vec());
        };
        let deletions = DeletionSearch::new(&job.target, keys)?;
        let [allowed, deleted] = self.partition(keys, |key| {
            let (Some(deletion), Some(entry)) = (deletions.last(key)?, sides.entry(key).source)
            else {
                return Ok(true);
            };
            if !deletion.follows(entry) {
                return Ok(true);
            }
            // A restore keeps the entry's time, and a sync may repeat a deletion after it was undone.
            let repeated = sides.deletions.find(key);
            Ok(last_deletion(source, key)?.is_some_and(|undone| {
                undone.follows(entry)
                    || repeated.is_some_and(|it| undone.time_ms >= it.copy.source_ms)
            }))
        })?;
        self.add_conflicts(&deleted, "deleted in the target");
        Ok(allowed)
    }

    pub(super) fn older_writes(&mut self, keys: &[ConfigKey]) -> Fallible<Vec<ConfigKey>> {
        let (job, sides) = (self.job, self.sides);
        let Some(source) = job.source.cluster() else { return Ok(keys.to_vec()) };
        let [allowed, unexplained] = self.partition(keys, |key| {
            let entry = sides.entry(key);
            entry.target.map_or(Ok(false), |copy| has_replaced(source, key, copy, entry.source))
        })?;
        let why = "the source has an older version than was copied, and may have been restored from a backup";
        self.add_conflicts(&unexplained, why);
        Ok(allowed)
    }

    pub(super) fn deletes(&mut self, keys: &[ConfigKey]) -> Fallible<Vec<ConfigKey>> {
        let (job, mut keys) = (self.job, keys.to_vec());
        if !keys.is_empty() {
            // A deletion would take the gray versions too.
            let gray = job.target.gray_keys()?;
            let kept = Vec::from_iter(keys.extract_if(.., |it| gray.contains(it)));
            self.add_conflicts(&kept, "not deleted: it has a gray version in the target");
        }
        let (Some(source), sides) = (job.source.cluster(), self.sides) else { return Ok(keys) };
        let deletions = DeletionSearch::new(source, &keys)?;
        let [mut allowed, unrecorded] = self.partition(&keys, |key| {
            let entry = sides.entry(key);
            let (Some(deletion), Some(copy)) = (deletions.last(key)?, entry.target) else {
                return Ok(false);
            };
            // The source never had the content of an edit that is to be overwritten.
            let is_known = entry.has_unknown_target() || deletion.md5 == copy.md5;
            Ok(is_known || has_replaced(source, key, copy, None)?)
        })?;
        allowed.extend(self.unrecorded_deletes(source, &unrecorded)?);
        Ok(allowed)
    }

    fn unrecorded_deletes(
        &mut self,
        source: &StoreClient,
        keys: &[ConfigKey],
    ) -> Fallible<Vec<ConfigKey>> {
        let (job, sides) = (self.job, self.sides);
        let why = "not deleted: the source lacks it but has no record of its deletion; it may have been rebuilt, or the copy may be from another source";
        // No flag makes a source that was rebuilt empty delete the copies.
        if !job.rules().overwrites || sides.source.entries.is_empty() {
            self.add_conflicts(keys, why);
            return Ok(Vec::new());
        }
        // A listing omits what the key may not read, while a read is refused.
        let [absent, _] = self.partition(keys, |key| Ok(source.find(key)?.is_none()))?;
        let is_confirmed = match job.options.bulk_deletes {
            BulkDeletes::Confirmed => true,
            BulkDeletes::Ask(confirm) if !job.options.dry_run && !absent.is_empty() => {
                let (count, id) = (absent.len(), &sides.id);
                confirm(&format!(
                    "The source has no record of deleting {count} of the entries in namespace {id}. Delete them?"
                ))
            }
            BulkDeletes::Ask(_) | BulkDeletes::Skip => false,
        };
        if is_confirmed {
            return Ok(absent);
        }
        self.add_conflicts(&absent, &format!("{why}; confirm with --yes"));
        Ok(Vec::new())
    }

    /// The entries that pass `check`, and those that do not. One that a node refuses to check is a failure.
    fn partition(
        &mut self,
        keys: &[ConfigKey],
        check: impl Fn(&ConfigKey) -> Fallible<bool> + Sync,
    ) -> Fallible<[Vec<ConfigKey>; 2]> {
        let mut results = in_parallel(keys, check);
        results.sort_by_key(|(key, _)| *key);
        let (mut passed, mut others) = (Vec::new(), Vec::new());
        for (key, result) in results {
            match result {
                Ok(true) => passed.push(key.clone()),
                Ok(false) => others.push(key.clone()),
                Err(error) if error.is_transient() => return Err(error),
                Err(error) => self.report.failures.push(format!("{key}: {error}")),
            }
        }
        Ok([passed, others])
    }

    fn add_conflicts(&mut self, keys: &[ConfigKey], why: &str) {
        keys.iter().for_each(|key| add_conflict(self.job, key, why, self.report));
    }
}

pub(super) fn add_conflict(job: &SyncJob, key: &ConfigKey, why: &str, report: &mut SyncReport) {
    let lines = match job.options.on_conflict {
        ConflictPolicy::Warn => &mut report.warnings,
        ConflictPolicy::Fail => &mut report.conflicts,
        // The advice for conflicts is to overwrite, which has not resolved this one.
        ConflictPolicy::Overwrite => &mut report.failures,
    };
    lines.push(format!("conflict: {key}: {why}"));
}
