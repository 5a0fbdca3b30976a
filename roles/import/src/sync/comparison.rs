//! Lists both sides of one namespace, and keeps the ledger in the target up to date with them.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_meta_core::config_store::ConfigKey;

use super::annotations::renewed_mark;
use super::deletions::{DELETION_LEDGER_PREFIX, DeletionMark, SyncDeletions};
use super::history::{lost_mark, was_restored};
use super::job::{BulkDeletes, SyncJob};
use super::ledger::{LedgerMark, LedgerPage, SyncLedger, SyncMark};
use super::listing::{LEDGER_GROUP, NamespaceListing};
use super::plan::{ComparedEntry, SentChange};
use super::source::CLUSTER_LEDGER_PREFIX;
use super::writer::TargetWriter;
use crate::job::in_parallel;
use crate::{Fallible, StatusError};

/// From this number of copies on, their exact number does not decide whether deletions are a bulk delete.
/// Only then may a round leave some uncounted.
pub(super) const MANY_COPIES: usize = 2 * limits::SYNC_DELETES_MAX;

#[derive(Default)]
pub(super) struct NamespaceComparison {
    pub(super) id: String,
    pub(super) source: NamespaceListing,
    pub(super) target: NamespaceListing,
    ledger: SyncLedger<SyncMark>,
    /// Empty for a folder.
    pub(super) deletions: SyncDeletions,
    /// For a folder, the entries that a sync has copied from another cluster.
    synced: BTreeSet<ConfigKey>,
    /// Whether a comparison has been completed and stored.
    has_started: bool,
    /// The entries that this round compares. `None` stands for all.
    pub(super) changed: Option<BTreeSet<ConfigKey>>,
}

impl NamespaceComparison {
    pub(super) fn new(id: String) -> Self {
        Self { id, ..Self::default() }
    }

    pub(super) fn entry(&self, key: &ConfigKey) -> ComparedEntry<'_> {
        ComparedEntry {
            source: self.source.entries.get(key),
            target: self.target.entries.get(key),
            mark: self.ledger.get(key),
        }
    }

    /// This round's entries of either side and of the ledger, apart from those that cannot be compared.
    pub(super) fn keys(&self, job: &SyncJob) -> BTreeSet<&ConfigKey> {
        let listed = self.source.entries.keys().chain(self.target.entries.keys());
        let all: Box<dyn Iterator<Item = &ConfigKey>> = match &self.changed {
            Some(changed) => Box::new(changed.iter()),
            None => Box::new(listed.chain(self.ledger.keys())),
        };
        let is_readable = |key: &&ConfigKey| {
            !self.source.unreadable.contains(*key) && !self.target.unreadable.contains(*key)
        };
        let is_foreign = |key: &ConfigKey| {
            self.synced.contains(key)
                && !self.source.entries.contains_key(key)
                && self.ledger.get(key).is_none()
        };
        all.filter(|it| job.source.covers(it) && !is_foreign(it)).filter(is_readable).collect()
    }

    /// Refreshes both sides. With `pending`, the round may compare only those entries and the changed ones.
    pub(super) fn start_round(
        &mut self,
        job: &SyncJob,
        sent: &mut BTreeMap<ConfigKey, SentChange>,
        pending: Option<BTreeSet<ConfigKey>>,
    ) -> Fallible {
        self.changed = pending.filter(|_| self.has_many_copies());
        self.refresh(job, sent)?;
        if self.changed.is_none() || self.has_many_copies() {
            return Ok(());
        }
        self.start_round(job, sent, None)
    }

    fn has_many_copies(&self) -> bool {
        let is_copy = |key: &&ConfigKey| {
            self.target.entries.contains_key(*key) && !self.source.unreadable.contains(*key)
        };
        self.ledger.keys().filter(is_copy).nth(MANY_COPIES - 1).is_some()
    }

    /// Lists the target and then the source, so that no copy is newer than its listed original.
    pub(super) fn refresh(
        &mut self,
        job: &SyncJob,
        sent: &mut BTreeMap<ConfigKey, SentChange>,
    ) -> Fallible {
        if !self.has_started {
            self.check_permissions(job)?;
        }
        self.update(job, sent, true)?;
        self.has_started = true;
        Ok(())
    }

    /// Lists only the target, to record the changes that were `sent`.
    pub(super) fn record(
        &mut self,
        job: &SyncJob,
        sent: &mut BTreeMap<ConfigKey, SentChange>,
    ) -> Fallible {
        self.update(job, sent, false)
    }

    /// Stores that these entries are about to be deleted. It fails if another sync has stored deletions since
    /// they were counted.
    pub(super) fn announce_deletes(&mut self, job: &SyncJob, keys: &[ConfigKey]) -> Fallible {
        if job.source.is_folder() {
            return Ok(());
        }
        let is_by_follower = matches!(job.options.bulk_deletes, BulkDeletes::Skip);
        let time_ms = Clock::now().wall_ms;
        for key in keys {
            let entry = self.entry(key);
            let copy = SyncMark {
                source_ms: entry.mark.map_or(0, |it| it.source_ms),
                target: entry.target.map_or(0, |it| it.version()),
            };
            self.deletions.add(key, DeletionMark { copy, time_ms, is_by_follower });
        }
        save_pages(job, &self.id, DELETION_LEDGER_PREFIX, &mut self.deletions.ledger)
    }

    /// Whether the source has an entry that the target lacks.
    pub(super) fn is_missing(&self, key: &ConfigKey) -> bool {
        self.source.entries.contains_key(key) && !self.target.entries.contains_key(key)
    }

    fn update(
        &mut self,
        job: &SyncJob,
        sent: &mut BTreeMap<ConfigKey, SentChange>,
        lists_source: bool,
    ) -> Fallible {
        let mut attempts = 1;
        loop {
            if !self.read_changes(job, lists_source)? {
                self.target = job.target.list(&self.id)?;
                self.load_ledger(job)?;
                if lists_source {
                    self.source = job.source.list(&self.id)?;
                }
            }
            if lists_source {
                self.forget_deletions();
            }
            self.update_marks(job, sent);
            if !self.has_started {
                self.recover_marks(job)?;
            }
            match self.save_ledger(job) {
                Ok(()) => break,
                Err(error) if error.is_transient() => return Err(error),
                // Another sync may have saved the page first.
                Err(_) if attempts < limits::CONFIG_IMPORT_ATTEMPTS_MAX => {
                    (attempts, self.changed) = (attempts + 1, None);
                }
                Err(error) => {
                    let place = format!("{}/{LEDGER_GROUP}", self.id);
                    let why = format!("cannot record the copies in the group {place}: {error}");
                    return Err(StatusError::Refused(why));
                }
            }
        }
        sent.clear();
        Ok(())
    }

    /// Updates the listings from the histories, and returns whether that was possible. If not, the round covers all entries.
    fn read_changes(&mut self, job: &SyncJob, reads_source: bool) -> Fallible<bool> {
        let (Some(mut changed), Some(source)) = (self.changed.take(), job.source.cluster()) else {
            return Ok(false);
        };
        if !job.target.catch_up(&self.id, &mut self.target, &mut changed)? {
            return Ok(false);
        }
        self.load_ledger(job)?;
        if reads_source && !source.catch_up(&self.id, &mut self.source, &mut changed)? {
            return Ok(false);
        }
        self.changed = Some(changed);
        Ok(true)
    }

    /// The deletion of an entry that is back in the source is needed until that entry is copied.
    fn forget_deletions(&mut self) {
        for key in self.deletions.expired(Clock::now().wall_ms) {
            if !self.is_missing(&key) {
                self.deletions.remove(&key);
            }
        }
    }

    fn update_marks(&mut self, job: &SyncJob, sent: &BTreeMap<ConfigKey, SentChange>) {
        let inherits =
            job.source.is_folder() && !self.ledger.keys().any(|it| job.source.covers(it));
        let changes = self.keys(job).into_iter().filter_map(|key| {
            let entry = self.entry(key);
            let mark = entry.next_mark(sent.get(key).copied());
            let mark = mark.or(entry.inherited_mark().filter(|_| inherits && sent.is_empty()));
            // A sync that has deleted the copy may not have removed its mark.
            let deleted = self.deletions.find(key).filter(|_| entry.target.is_none());
            let mark = mark.filter(|it| deleted.is_none_or(|deleted| deleted.copy != *it));
            (mark != entry.mark).then(|| (key.clone(), mark))
        });
        for (key, mark) in Vec::from_iter(changes) {
            if mark.is_some() {
                self.deletions.remove(&key);
            }
            self.ledger.set(&key, mark);
        }
    }

    /// Marks the copies that were not recorded, as after a sync was killed, or that were made in the other direction.
    fn recover_marks(&mut self, job: &SyncJob) -> Fallible {
        let keys = self.keys(job).into_iter().filter(|key| {
            let entry = self.entry(key);
            entry.has_unknown_target() && (entry.source.is_some() || job.options.prune)
        });
        let keys = Vec::from_iter(keys.cloned());
        let results = in_parallel(&keys, |key| {
            let entry = self.entry(key);
            let Some(source) = job.source.cluster() else { return renewed_mark(job, key, entry) };
            let Some(copy) = entry.target else { return Ok(None) };
            let marked_ms = entry.mark.map_or(0, |it| it.source_ms);
            let mark = lost_mark(source, key, copy)?.filter(|it| it.source_ms >= marked_ms);
            Ok(if mark.is_some() && was_restored(&job.target, key, copy)? { None } else { mark })
        });
        for (key, result) in results {
            match result {
                Ok(Some(mark)) => self.ledger.set(key, Some(mark)),
                Err(error) if error.is_transient() => return Err(error),
                // Without the mark, the entry stays as it is.
                Ok(None) | Err(_) => {}
            }
        }
        Ok(())
    }

    fn check_permissions(&self, job: &SyncJob) -> Fallible {
        let (id, page) = (&self.id, page_key(job.source.ledger_prefix(), &self.id, 0)?);
        TargetWriter(&job.target).check_page(&page).map_err(|error| match error.is_transient() {
            true => error,
            false => error.with_consequence(&format!(
                "the command records its copies in the target's group {LEDGER_GROUP}, so its key needs --read-config and --write-config for '*#@#{id}#@#{LEDGER_GROUP}'"
            )),
        })
    }

    fn load_ledger(&mut self, job: &SyncJob) -> Fallible {
        load_pages(job, &self.id, &self.target, job.source.ledger_prefix(), &mut self.ledger)?;
        if job.source.is_folder() {
            let mut other = SyncLedger::<SyncMark>::default();
            load_pages(job, &self.id, &self.target, CLUSTER_LEDGER_PREFIX, &mut other)?;
            self.synced = other.keys().cloned().collect();
        } else {
            let deleted = &mut self.deletions.ledger;
            load_pages(job, &self.id, &self.target, DELETION_LEDGER_PREFIX, deleted)?;
        }
        Ok(())
    }

    fn save_ledger(&mut self, job: &SyncJob) -> Fallible {
        save_pages(job, &self.id, job.source.ledger_prefix(), &mut self.ledger)?;
        save_pages(job, &self.id, DELETION_LEDGER_PREFIX, &mut self.deletions.ledger)
    }
}

/// Stores the changed pages of `ledger` under this prefix.
fn save_pages(
    job: &SyncJob,
    namespace: &str,
    prefix: &str,
    ledger: &mut SyncLedger<impl LedgerMark>,
) -> Fallible {
    if job.options.dry_run {
        return Ok(());
    }
    ledger.changed_pages().try_for_each(|(number, page)| {
        TargetWriter(&job.target).save(&page_key(prefix, namespace, number)?, page)
    })
}

/// Makes `ledger` equal to the pages in `target` whose dataIds have this prefix.
fn load_pages(
    job: &SyncJob,
    namespace: &str,
    target: &NamespaceListing,
    prefix: &str,
    ledger: &mut SyncLedger<impl LedgerMark>,
) -> Fallible {
    let stored = target
        .ledger_pages
        .iter()
        .filter_map(|(key, md5)| Some((key.data_id().strip_prefix(prefix)?.parse().ok()?, &**md5)));
    let stored = BTreeMap::from_iter(stored);
    ledger.retain_stored(&stored);
    for number in stored.into_keys() {
        if !ledger.has_page(number)
            && let key = page_key(prefix, namespace, number)?
            && let Some(entry) = job.target.find(&key)?
        {
            let [md5, content] = [entry.md5, entry.content].map(Option::unwrap_or_default);
            let why = format!("{key} in the target is damaged; roll it back or delete it");
            let page = LedgerPage::parse(namespace, md5, &content);
            ledger.add_page(number, page.ok_or(StatusError::Refused(why))?);
        }
    }
    Ok(())
}

fn page_key(prefix: &str, namespace: &str, number: u64) -> Fallible<ConfigKey> {
    let data_id = format!("{prefix}{number}");
    ConfigKey::new(namespace, LEDGER_GROUP, &data_id)
        .map_err(|it| StatusError::Refused(it.to_string()))
}
