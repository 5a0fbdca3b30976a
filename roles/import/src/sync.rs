//! `rollcall config sync` and `rollcall config import --prune`: make namespaces equal to those of another cluster or of a folder.
//!
//! Both work in rounds. A round compares listings without content, and reads the entries that it writes.
//! Between two comparisons of everything, a follower lists nothing, and reads each entry that the history of a side shows as changed.

mod annotations;
mod changes;
mod comparison;
mod deletions;
mod guard;
mod history;
mod job;
mod ledger;
mod listing;
mod namespace;
mod plan;
mod report;
mod review;
mod source;
mod store;
mod writer;

use std::collections::BTreeSet;
use std::thread;
use std::time::Instant;

use rollcall_base::admin_client::AdminClient;
use rollcall_base::output::{report, warn};
use rollcall_core::limits;

use crate::stop::StopRequest;
use crate::{Fallible, ImportError, StatusError};
use job::SyncJob;
use listing::LatestChange;
use namespace::NamespaceSync;
use report::SyncReport;
use source::SyncSource;
use store::{StoreClient, StoreSide};

pub use job::{BulkDeletes, ConflictPolicy, SyncOptions};
pub use listing::LEDGER_GROUP;
pub use source::SyncFolder;
pub use store::SOURCE_TOKEN_VARIABLE;

/// A sync that has not contacted either side yet.
pub struct ConfigSync {
    job: SyncJob,
    namespaces: Vec<NamespaceSync>,
    has_common_address: bool,
    are_sides_distinct: bool,
}

impl ConfigSync {
    /// Copies namespaces from the nodes `from` to the nodes `to`. Neither list may be empty.
    pub fn from_cluster(
        from: Vec<AdminClient>,
        namespaces: BTreeSet<String>,
        to: Vec<AdminClient>,
        options: SyncOptions,
    ) -> Self {
        let has_common_address = from.iter().any(|a| to.iter().any(|b| a.address == b.address));
        let source = SyncSource::Cluster(StoreClient::new(StoreSide::Source, from, options.encode));
        Self { has_common_address, ..Self::new(source, namespaces, to, options) }
    }

    /// Copies the entries of a folder to a node.
    pub fn from_folder(folder: SyncFolder, to: AdminClient, options: SyncOptions) -> Self {
        let namespaces = folder.entries.keys().map(|it| it.namespace().to_owned()).collect();
        Self::new(SyncSource::Folder(folder), namespaces, vec![to], options)
    }

    fn new(
        source: SyncSource,
        namespaces: BTreeSet<String>,
        to: Vec<AdminClient>,
        options: SyncOptions,
    ) -> Self {
        let target = StoreClient::new(StoreSide::Target, to, options.encode);
        Self {
            job: SyncJob { source, target, options, stop: StopRequest::default() },
            namespaces: namespaces.into_iter().map(NamespaceSync::new).collect(),
            has_common_address: false,
            are_sides_distinct: false,
        }
    }

    /// Runs one round. The error lists the entries that still differ.
    pub fn run_once(mut self) -> Result<(), ImportError> {
        let mut outcome = SyncReport::default();
        let result = self.round(None, &mut outcome);
        outcome.changes(self.job.options.dry_run, usize::MAX).print()?;
        outcome.warnings.iter().for_each(|it| warn(it));
        if result.is_ok() {
            outcome.summary(self.job.options.dry_run).print()?;
        }
        let mut problems = outcome.problem_lines(usize::MAX, |_| true);
        problems.extend(result.err().iter().flat_map(StatusError::lines));
        if problems.is_empty() { Ok(()) } else { Err(StatusError::Explained(problems).into()) }
    }

    /// Runs a round after each change in the source, until a signal arrives. Only a refusal at the start is an error.
    pub fn follow(mut self) -> Result<(), ImportError> {
        self.job.stop.catch_signals()?;
        let (mut last, mut known) = (None, BTreeSet::new());
        let (mut has_started, mut pause_reported_at) = (false, None::<Instant>);
        while !self.job.stop.is_set() {
            let mut outcome = SyncReport::default();
            let result = self.round_if_due(&mut last, &mut outcome);
            outcome.changes(false, limits::SYNC_REPORT_LINES_MAX).print()?;
            if let Ok(is_whole) = result {
                outcome.print_new_problems(&mut known, is_whole);
            }
            match result {
                Ok(_) if !has_started => outcome.summary(false).print()?,
                Ok(_) if pause_reported_at.is_some() => report("the sync has resumed"),
                Ok(_) => {}
                Err(_) if self.job.stop.is_set() => break,
                Err(error) if !has_started && !error.is_transient() => return Err(error.into()),
                Err(error) => {
                    let interval = limits::SYNC_PAUSE_REPORT_INTERVAL;
                    if pause_reported_at.is_none_or(|at| at.elapsed() >= interval) {
                        warn(&format!("the sync is paused: {error}"));
                        pause_reported_at = Some(Instant::now());
                    }
                    thread::sleep(limits::IMPORT_POLL_INTERVAL);
                    continue;
                }
            }
            (has_started, pause_reported_at) = (true, None);
            thread::sleep(limits::IMPORT_POLL_INTERVAL);
        }
        Ok(())
    }

    /// Runs a round for the namespaces that need one, and returns whether it has compared everything. `last` has the change up to which nothing is left to do,
    /// and the time of the last round for all.
    fn round_if_due(
        &mut self,
        last: &mut Option<(LatestChange, Instant)>,
        outcome: &mut SyncReport,
    ) -> Fallible<bool> {
        let previous = last.take().filter(|(_, at)| at.elapsed() < limits::IMPORT_REVIEW_INTERVAL);
        let latest = self.job.source.latest_change()?;
        let changed = match previous.zip(self.job.source.cluster()) {
            Some(((change, _), _)) if latest == Some(change) => Some(BTreeSet::new()),
            Some(((change, _), source)) => source.changed_namespaces(change)?,
            None => None,
        };
        self.round(changed.as_ref(), outcome)?;
        let is_for_all = changed.is_none_or(|changed| {
            self.namespaces.iter().all(|it| changed.contains(it.id()) && it.was_whole)
        });
        let at = previous.filter(|_| !is_for_all).map_or_else(Instant::now, |(_, at)| at);
        *last = latest.filter(|_| !outcome.has_deferred).map(|it| (it, at));
        Ok(is_for_all)
    }

    /// A sync of a cluster to itself would mark all of its entries as copies, which a later sync may replace.
    fn check_sides_distinct(&mut self) -> Fallible {
        let latest = self.job.target.latest_change()?;
        if self.has_common_address
            || latest.is_some() && latest == self.job.source.latest_change()?
        {
            let why = "the source and the target are the same cluster; name the target with --http";
            return Err(StatusError::Refused(why.to_owned()));
        }
        self.are_sides_distinct = true;
        Ok(())
    }

    /// Compares everything, or else what is new in the `changed` namespaces.
    fn round(&mut self, changed: Option<&BTreeSet<String>>, outcome: &mut SyncReport) -> Fallible {
        if !self.are_sides_distinct {
            self.check_sides_distinct()?;
        }
        let (mut refusals, count) = (Vec::new(), self.namespaces.len());
        let is_due = |it: &NamespaceSync| changed.is_none_or(|changed| it.is_due(changed));
        for namespace in self.namespaces.iter_mut().filter(|it| is_due(it)) {
            match namespace.round(&self.job, changed.is_none(), outcome) {
                Ok(()) => {}
                Err(error) if error.is_transient() || count == 1 => return Err(error),
                // One namespace must not hold up the others.
                Err(error) => refusals.push((namespace.id().to_owned(), error)),
            }
        }
        if refusals.len() == count
            && let Some((_, error)) = refusals.pop()
        {
            return Err(error);
        }
        let lines = refusals.into_iter().map(|(id, error)| format!("namespace {id}: {error}"));
        outcome.failures.extend(lines);
        Ok(())
    }
}
