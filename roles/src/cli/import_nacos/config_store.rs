//! Finds the config entries that have changed in Nacos, and has them copied.

mod entry;
mod listener;
mod listing;
mod schedule;

use std::collections::BTreeSet;
use std::time::Instant;

use rollcall_base::text::near_matches;
use rollcall_core::limits;

use super::fields::{rows, text};
use super::job::{ImportJob, in_parallel};
use super::tally::{CopyOutcome, ItemKind::Config};
use super::{Fallible, StatusError};
use crate::cli::admin_commands::escaped;
use crate::cli::output::warn;

use entry::{ContentHashes, EntryCopier, EntryName};
use listener::EntryListener;
use listing::EntryLister;
use schedule::{EntryAbsence, EntryListing, EntrySchedule};

#[derive(Default)]
pub(super) struct ConfigCopier {
    schedule: EntrySchedule,
    lister: EntryLister,
    listener: EntryListener,
    entries: EntryCopier,
    has_started: bool,
    has_listed: bool,
}

impl ConfigCopier {
    /// The first round compares every entry.
    pub(super) fn round(&mut self, job: &ImportJob<'_>) -> Fallible {
        if !self.has_started {
            self.find_earlier_copies(job)?;
            self.has_started = true;
        }
        let is_first = !self.has_listed;
        if self.lister.is_due(&job.source.namespaces()?.ids) {
            self.list(job)?;
        }
        self.schedule.start_reviews(Instant::now());
        self.copy_all(job, &self.schedule.due(Instant::now()))?;
        if is_first || !self.listener.is_due() {
            return Ok(());
        }
        let changed = self.listener.poll(job, &self.schedule.probes(Instant::now()))?;
        for name in &changed {
            self.schedule.on_reported(Instant::now(), name.clone());
        }
        self.copy_all(job, &changed)
    }

    fn list(&mut self, job: &ImportJob<'_>) -> Fallible {
        let listing = self.lister.read(job, self.schedule.namespaces())?;
        if !std::mem::replace(&mut self.has_listed, true) {
            warn_of_empty(&job.args.extra_namespaces, &listing);
        }
        let is_whole = listing.unread.is_empty();
        self.schedule.on_listing(listing);
        let why = "Nacos has no entry left and may have lost its database, so the copies stay";
        job.tally.set_problem(Config, "*", (is_whole && self.schedule.is_wiped()).then_some(why));
        Ok(())
    }

    fn copy_all(&mut self, job: &ImportJob<'_>, names: &[EntryName]) -> Fallible {
        let mut done = 0;
        let result = names.chunks(limits::IMPORT_BATCH_ITEMS).try_for_each(|batch| {
            self.copy(job, batch)?;
            done += batch.len();
            job.tally.progress("config entries", done, names.len());
            job.check_running()
        });
        result.and(job.save_ledger())
    }

    fn copy(&mut self, job: &ImportJob<'_>, batch: &[EntryName]) -> Fallible {
        let results = in_parallel(batch, |name| name.read(job, self.schedule.tenant(name)));
        job.source.check()?;
        let (mut read, mut failed) = (Vec::new(), Vec::new());
        for (name, result) in results {
            match result {
                Ok(None) => match self.schedule.on_absent(name) {
                    EntryAbsence::Confirmed => read.push((name, None)),
                    EntryAbsence::Unconfirmed if job.args.follow => {
                        self.lister.expire(self.schedule.tenant(name).unwrap_or_default());
                        self.schedule.on_compared(Instant::now(), name, None, true);
                    }
                    _ => {
                        let why = "Nacos lists it, but does not return it";
                        failed.push((name, StatusError::Refused(why.to_owned())));
                    }
                },
                Ok(entry) => read.push((name, entry)),
                Err(error) => failed.push((name, error)),
            }
        }
        let copied = in_parallel(&read, |(name, entry)| {
            self.entries.copy(job, name, entry.as_ref().map(|it| &it.record))
        });
        for ((name, entry), result) in copied {
            let hashes = entry.as_ref().map(|it| it.hashes.clone());
            self.record(job, name, hashes, CopyOutcome::of(result)?);
        }
        for (name, error) in failed {
            self.record(job, name, None, CopyOutcome::of(Err(error))?);
        }
        Ok(())
    }

    fn record(
        &mut self,
        job: &ImportJob<'_>,
        name: &EntryName,
        hashes: Option<ContentHashes>,
        outcome: CopyOutcome,
    ) {
        let has_failed = matches!(outcome, CopyOutcome::Failed(_));
        self.schedule.on_compared(Instant::now(), name, hashes, has_failed);
        job.tally.record(Config, &name.to_string(), outcome);
    }

    /// Schedules the entries that an earlier run has copied, because Nacos may have deleted them since.
    fn find_earlier_copies(&mut self, job: &ImportJob<'_>) -> Fallible {
        let mut path = "/api/configs".to_owned();
        loop {
            let page = job.target.get(&path)?;
            for row in rows(&page["configs"])? {
                let name = EntryName::new(text(&row["namespace"]), row);
                if job
                    .mark(Config, &name.to_string())
                    .is_some_and(|it| it.rollcall == entry::version(job, row))
                {
                    self.schedule.on_reported(Instant::now(), name);
                }
            }
            let Some(next) = page["next"].as_str() else {
                return Ok(());
            };
            path = format!("/api/configs?after={}", escaped(next));
        }
    }
}

fn warn_of_empty(namespaces: &[String], listing: &EntryListing) {
    let used = BTreeSet::from_iter(listing.entries.keys().map(|it| &it.namespace));
    for namespace in namespaces.iter().filter(|it| !it.is_empty() && !used.contains(it)) {
        let near = near_matches::among(namespace, &used);
        warn(&format!("Nacos lists no config entry in namespace {namespace}{near}"));
    }
}
