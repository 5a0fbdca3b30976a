//! One round for one namespace: compares both sides, and selects what to write and to delete.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use rollcall_io::clock::Clock;
use rollcall_meta_core::config_store::ConfigKey;
use rollcall_meta_core::namespaces;

use super::changes::TargetChanges;
use super::comparison::{MANY_COPIES, NamespaceComparison};
use super::guard::{DeleteGuard, DeleteVerdict, PendingDeletes};
use super::job::{BulkDeletes, SyncJob};
use super::plan::{SentChange, SyncStep, TargetChange};
use super::report::SyncReport;
use super::review::{ChangeReview, add_conflict};
use super::writer::TargetWriter;
use crate::Fallible;

#[derive(Default)]
pub(super) struct NamespaceSync {
    sides: NamespaceComparison,
    sent: BTreeMap<ConfigKey, SentChange>,
    guard: DeleteGuard,
    /// The entries of the bulk delete that the guard holds back.
    skipped: BTreeSet<ConfigKey>,
    /// The entries whose deletion waits for further ones.
    deferred: BTreeSet<ConfigKey>,
    /// Whether the target has refused the last announcement of deletions.
    was_refused: bool,
    /// The entries that the next round must compare besides the changed ones. `None` stands for all.
    pending: Option<BTreeSet<ConfigKey>>,
    /// Whether the last round has compared all entries.
    pub(super) was_whole: bool,
}

/// The entries of one round that are to be changed.
#[derive(Default)]
struct RoundPlan {
    writes: Vec<ConfigKey>,
    /// Writes of entries that the target lacks.
    creations: Vec<ConfigKey>,
    older: Vec<ConfigKey>,
    deletes: Vec<ConfigKey>,
    /// The number of entries in the target that have a mark, or are to be deleted. See [`MANY_COPIES`].
    copies: usize,
}

impl NamespaceSync {
    pub(super) fn new(id: String) -> Self {
        Self { sides: NamespaceComparison::new(id), ..Self::default() }
    }

    pub(super) fn id(&self) -> &str {
        &self.sides.id
    }

    /// Whether it needs a round, if the source has `changed` these namespaces.
    pub(super) fn is_due(&self, changed: &BTreeSet<String>) -> bool {
        changed.contains(self.id()) || !self.deferred.is_empty()
    }

    /// Unless it `is_whole`, the round may compare only the entries that have changed since the last one.
    pub(super) fn round(
        &mut self,
        job: &SyncJob,
        is_whole: bool,
        report: &mut SyncReport,
    ) -> Fallible {
        report.namespaces.push(self.id().to_owned());
        // A bulk delete ends only when a round finds none of its entries to delete.
        let pending = self.pending.take().filter(|_| !is_whole && self.skipped.is_empty());
        self.deferred.clear();
        self.sides.start_round(job, &mut self.sent, pending)?;
        self.was_whole = self.sides.changed.is_none();
        self.pending = self.resolve_differences(job, report)?;
        Ok(())
    }

    /// Returns what is pending for the next round.
    fn resolve_differences(
        &mut self,
        job: &SyncJob,
        report: &mut SyncReport,
    ) -> Fallible<Option<BTreeSet<ConfigKey>>> {
        let mut plan = self.plan(job, report);
        let mut review = ChangeReview { job, sides: &self.sides, report };
        plan.writes.extend(review.creations(&plan.creations)?);
        plan.writes.extend(review.older_writes(&plan.older)?);
        plan.writes.sort();
        let deletes = review.deletes(&plan.deletes)?;
        let deletes = self.guarded_deletes(job, deletes, plan.copies, report);
        let deletes = self.announced_deletes(job, deletes, report)?;
        if plan.copies == 0 && !plan.writes.is_empty() {
            self.create_namespace(job, report)?;
        }
        self.apply(job, &plan.writes, &deletes, report)?;
        if deletes.is_empty() || job.options.dry_run || job.source.is_folder() {
            return Ok(Some(self.deferred.clone()));
        }
        // The source may have undone a deletion since it was listed.
        self.sides.refresh(job, &mut self.sent)?;
        let undone = Vec::from_iter(deletes.into_iter().filter(|it| self.sides.is_missing(it)));
        let undone = ChangeReview { job, sides: &self.sides, report }.creations(&undone)?;
        self.apply(job, &undone, &[], report)?;
        // The refresh may have read other changes, which the history will not show again.
        Ok(self.sides.changed.clone())
    }

    /// Changes the target, and records the result in its ledger.
    fn apply(
        &mut self,
        job: &SyncJob,
        writes: &[ConfigKey],
        deletes: &[ConfigKey],
        report: &mut SyncReport,
    ) -> Fallible {
        let mut changes = TargetChanges::new(job, &self.sides, &mut self.sent, report);
        let result = changes.write(writes).and_then(|()| changes.delete(deletes));
        let refused = changes.into_refused();
        if !self.sent.is_empty() {
            self.sides.record(job, &mut self.sent)?;
        }
        for (key, why) in refused {
            match self.sides.entry(&key).step(job.rules()) {
                // Another sync has made the same change, or a repeated request has met its own result.
                SyncStep::Unchanged => report.unchanged += 1,
                SyncStep::Conflict(change) => add_conflict(job, &key, describe(change), report),
                _ => report.failures.push(format!("{key}: {why}")),
            }
        }
        result
    }

    fn plan(&self, job: &SyncJob, report: &mut SyncReport) -> RoundPlan {
        let (sides, mut plan) = (&self.sides, RoundPlan::default());
        if sides.changed.is_some() {
            plan.copies = MANY_COPIES;
        }
        if sides.source.entries.is_empty() {
            report.warnings.push(format!("the source has no entry in namespace {}", sides.id));
        }
        for (side, listing) in [("source", &sides.source), ("target", &sides.target)] {
            let keys = listing.unreadable.iter().filter(|it| job.source.covers(it));
            report
                .failures
                .extend(keys.map(|key| format!("{key}: you may not read it in the {side}")));
        }
        for key in sides.keys(job) {
            let entry = sides.entry(key);
            let step = entry.step(job.rules());
            let is_copy = entry.target.is_some() && entry.mark.is_some();
            plan.copies += usize::from(is_copy || step == SyncStep::Delete);
            match step {
                SyncStep::Unchanged => report.unchanged += 1,
                SyncStep::Write if entry.target.is_none() => plan.creations.push(key.clone()),
                SyncStep::Write => plan.writes.push(key.clone()),
                SyncStep::WriteOlder => plan.older.push(key.clone()),
                SyncStep::Delete => plan.deletes.push(key.clone()),
                SyncStep::Keep => report.kept.push(key.clone()),
                SyncStep::Conflict(change) if entry.source.is_none() => {
                    let advice =
                        "the source lacks it, so add it there or use `rollcall config delete`";
                    add_conflict(job, key, &format!("{}; {advice}", describe(change)), report);
                }
                SyncStep::Conflict(change) => add_conflict(job, key, describe(change), report),
            }
        }
        plan
    }

    /// Returns the `keys`, unless they are a bulk delete that nobody confirms, or a follower waits for more.
    fn guarded_deletes(
        &mut self,
        job: &SyncJob,
        keys: Vec<ConfigKey>,
        copies: usize,
        report: &mut SyncReport,
    ) -> Vec<ConfigKey> {
        let (id, pending) = (&self.sides.id, PendingDeletes { count: keys.len(), copies });
        match job.options.bulk_deletes {
            BulkDeletes::Skip => {
                let recent = self.sides.deletions.count_recent(Clock::now().wall_ms, &keys);
                if !keys.iter().any(|it| self.skipped.contains(it)) {
                    self.guard.release();
                }
                self.skipped.clear();
                match self.guard.check(Instant::now(), pending, recent) {
                    DeleteVerdict::Allowed => return keys,
                    DeleteVerdict::Deferred => self.deferred.extend(keys),
                    DeleteVerdict::Bulk => {
                        self.skipped.extend(keys);
                        report.failures.push(format!(
                            "skipped a bulk delete in namespace {id}; check the source, and run the command once without --follow to confirm it"
                        ));
                    }
                }
                Vec::new()
            }
            BulkDeletes::Ask(confirm) if pending.is_bulk() => {
                let what = format!("{} of {copies} entries in namespace {id}", keys.len());
                if job.options.dry_run {
                    report.warnings.push(format!("deleting {what} needs a confirmation, or --yes"));
                } else if !confirm(&format!("Delete {what}?")) {
                    report.failures.push(format!(
                        "skipped a bulk delete of {what}; list them with --dry-run, and confirm with --yes"
                    ));
                    return Vec::new();
                }
                keys
            }
            BulkDeletes::Ask(_) | BulkDeletes::Confirmed => keys,
        }
    }

    /// Returns the `keys`, unless the target has not stored that they will be deleted.
    fn announced_deletes(
        &mut self,
        job: &SyncJob,
        keys: Vec<ConfigKey>,
        report: &mut SyncReport,
    ) -> Fallible<Vec<ConfigKey>> {
        if keys.is_empty() {
            return Ok(keys);
        }
        let result = self.sides.announce_deletes(job, &keys);
        let is_repeated = std::mem::replace(&mut self.was_refused, result.is_err());
        match result {
            Ok(()) => return Ok(keys),
            Err(error) if error.is_transient() => return Err(error),
            // Another follower came first, so its deletions must be counted.
            Err(_) if matches!(job.options.bulk_deletes, BulkDeletes::Skip) && !is_repeated => {}
            Err(error) => {
                let id = self.id();
                report
                    .failures
                    .push(format!("cannot record the deletions in namespace {id}: {error}"));
            }
        }
        report.has_deferred = true;
        Ok(Vec::new())
    }

    fn create_namespace(&self, job: &SyncJob, report: &mut SyncReport) -> Fallible {
        let id = self.id();
        let Some(info) =
            namespaces::check_new_id(id).ok().and_then(|()| job.source.namespace_info(id))
        else {
            return Ok(());
        };
        match TargetWriter(&job.target).create_namespace(id, &info, job.options.dry_run) {
            Ok(was_missing) => report.created_namespaces.extend(was_missing.then(|| id.to_owned())),
            Err(error) if error.is_transient() => return Err(error),
            // Entries need no created namespace, and the key may only have the permission to write them.
            Err(_) => {}
        }
        Ok(())
    }
}

fn describe(change: TargetChange) -> &'static str {
    match change {
        TargetChange::Created => "created or edited in the target, and never copied",
        TargetChange::Edited => "edited in the target",
        TargetChange::Deleted => "deleted in the target",
    }
}
