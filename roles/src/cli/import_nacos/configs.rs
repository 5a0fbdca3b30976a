//! Finds the config entries that have changed in Nacos, and has them copied.

mod entry;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use rollcall_base::runtime::near_matches;
use rollcall_core::limits;
use rollcall_core::meta::config::DEFAULT_NAMESPACE;
use rollcall_core::migration::ledger::fingerprint;
use serde_json::Value;

use super::Fallible;
use super::job::{ImportJob, in_parallel, rows, text};
use super::tally::{CopyOutcome, ItemKind::Config};
use crate::cli::admin_commands::escaped;
use crate::cli::output::warn;

use entry::{EntryCopier, EntryName};

/// An entry in the list of Nacos.
#[derive(Clone, PartialEq)]
struct ListedEntry {
    tenant: String,
    /// Its modification time, or else a fingerprint.
    stamp: u64,
}

/// What an entry was compared with.
#[derive(Default)]
struct EntryReview {
    listed: Option<ListedEntry>,
    /// When to compare it again, even if its stamp stays.
    again_at: Option<Instant>,
}

#[derive(Default)]
pub(super) struct ConfigCopier {
    reviews: BTreeMap<EntryName, EntryReview>,
    entries: EntryCopier,
    has_started: bool,
}

impl ConfigCopier {
    pub(super) fn round(&mut self, job: &ImportJob<'_>) -> Fallible {
        let is_first = !self.has_started;
        if is_first {
            self.find_earlier_copies(job)?;
            self.has_started = true;
        }
        let listed = self.list(job)?;
        if is_first {
            warn_of_empty(&job.args.extra_namespaces, &listed);
        }
        let is_wiped = listed.is_empty() && self.reviews.len() > 1;
        job.tally.set_problem(
            Config,
            "*",
            is_wiped.then_some(
                "Nacos has no entry left and may have lost its database, so the copies stay",
            ),
        );
        if is_wiped {
            return Ok(());
        }
        let now = Instant::now();
        let is_current = |name: &EntryName| {
            let review = self.reviews.get(name);
            review.is_some_and(|it| {
                it.listed.as_ref() == listed.get(name) && it.again_at.is_none_or(|at| at > now)
            })
        };
        let due = listed
            .keys()
            .chain(self.reviews.keys())
            .filter(|it| !is_current(it));
        let due = Vec::from_iter(BTreeSet::from_iter(due.cloned()));
        let newest = listed.values().map(|it| it.stamp).max().unwrap_or_default();
        let mut done = 0;
        let result = due
            .chunks(limits::IMPORT_BATCH_ITEMS)
            .try_for_each(|batch| {
                self.copy(job, batch, &listed, newest)?;
                done += batch.len();
                job.tally.progress("config entries", done, due.len());
                job.check_running()
            });
        result.and(job.save_ledger())
    }

    fn copy(
        &mut self,
        job: &ImportJob<'_>,
        batch: &[EntryName],
        listed: &BTreeMap<EntryName, ListedEntry>,
        newest: u64,
    ) -> Fallible {
        let (mut read, mut results) = (Vec::new(), Vec::new());
        for (name, result) in in_parallel(batch, |name| {
            name.read(job, listed.get(name).map(|it| &*it.tenant))
        }) {
            match result {
                Ok(record) => read.push((name, record)),
                Err(error) => results.push((name, Err(error))),
            }
        }
        job.source.check()?;
        let copied = in_parallel(&read, |(name, record)| {
            self.entries.copy(job, name, record.as_ref())
        });
        results.splice(
            ..0,
            copied
                .into_iter()
                .map(|((name, _), result)| (*name, result)),
        );
        for (name, result) in results {
            let (outcome, listed) = (CopyOutcome::of(result)?, listed.get(name).cloned());
            let is_new = self.reviews.get(name).is_none_or(|it| it.listed != listed);
            // MySQL stores whole seconds, so a further change may get the same time.
            let is_recent = listed.as_ref().is_some_and(|it| newest - it.stamp <= 1_000);
            let delay = match outcome {
                CopyOutcome::Failed(_) if !is_new => Some(limits::IMPORT_REVIEW_INTERVAL),
                CopyOutcome::Failed(_) => Some(limits::IMPORT_POLL_INTERVAL),
                _ => (is_new && is_recent).then_some(limits::IMPORT_POLL_INTERVAL),
            };
            if listed.is_none() && delay.is_none() {
                self.reviews.remove(name);
            } else {
                let again_at = delay.map(|it| Instant::now() + it);
                self.reviews
                    .insert(name.clone(), EntryReview { listed, again_at });
            }
            job.tally.record(Config, &name.to_string(), outcome);
        }
        Ok(())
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
                    self.reviews.entry(name).or_default().again_at = Some(Instant::now());
                }
            }
            let Some(next) = page["next"].as_str() else {
                return Ok(());
            };
            path = format!("/api/configs?after={}", escaped(next));
        }
    }

    fn list(&self, job: &ImportJob<'_>) -> Fallible<BTreeMap<EntryName, ListedEntry>> {
        let is_nacos_3 = text(&job.source.check()?["version"]).starts_with("3.");
        let used = job.source.namespaces()?.ids;
        let known = self.reviews.keys().map(|it| &it.namespace);
        let tenants = used
            .iter()
            .chain(&job.args.extra_namespaces)
            .chain(known)
            .map(String::as_str);
        // Before Nacos 3, the tenant `public` is not the default one.
        let tenants = Vec::from_iter(BTreeSet::from_iter(
            tenants.chain((!is_nacos_3).then_some("")),
        ));
        let (mut listed, mut lists) = (
            BTreeMap::<_, ListedEntry>::new(),
            in_parallel(&tenants, |it| list_tenant(job, it)),
        );
        job.source.check()?;
        lists.sort_by_key(|(tenant, _)| **tenant);
        for (&tenant, stamps) in lists {
            let all = format!("{tenant}/*");
            match stamps {
                Err(error) => job.tally.record(Config, &all, CopyOutcome::of(Err(error))?),
                Ok(stamps) => {
                    job.tally.forget(Config, &all);
                    for (name, stamp) in stamps {
                        let first = listed.entry(name.clone()).or_insert(ListedEntry {
                            tenant: tenant.to_owned(),
                            stamp,
                        });
                        if first.tenant != tenant {
                            let why = "the default namespace has an entry of this name too, and Rollcall has one namespace for both";
                            job.tally.set_problem(
                                Config,
                                &format!("{name} of the tenant public"),
                                Some(why),
                            );
                        }
                    }
                }
            }
        }
        Ok(listed)
    }
}

fn warn_of_empty(namespaces: &[String], listed: &BTreeMap<EntryName, ListedEntry>) {
    let used = BTreeSet::from_iter(listed.keys().map(|it| &it.namespace));
    for namespace in namespaces
        .iter()
        .filter(|it| !it.is_empty() && !used.contains(it))
    {
        let near = near_matches::among(namespace, &used);
        warn(&format!(
            "Nacos lists no config entry in namespace {namespace}{near}"
        ));
    }
}

/// The stamp of each entry. Older releases list no modification times, so their content is read.
fn list_tenant(job: &ImportJob<'_>, tenant: &str) -> Fallible<Vec<(EntryName, u64)>> {
    let name = |row: &Value| {
        EntryName::new(
            if tenant.is_empty() {
                DEFAULT_NAMESPACE
            } else {
                tenant
            },
            row,
        )
    };
    // This path takes `public` for the default tenant.
    if tenant != DEFAULT_NAMESPACE {
        let timed = |row: &Value| {
            Some((
                name(row),
                row["lastModified"].as_u64().filter(|&it| it > 0)?,
            ))
        };
        match job
            .source
            .get("cs/history/configs", &[("tenant", tenant)])
            .map(|it| it.as_array()?.iter().map(timed).collect())
        {
            Ok(Some(stamps)) => return Ok(stamps),
            Err(error) if error.is_transient() => return Err(error),
            _ => {}
        }
    }
    let search = [
        ("search", "accurate"),
        ("dataId", ""),
        ("group", ""),
        ("tenant", tenant),
    ];
    let page = job.source.get_all("cs/configs", &search)?;
    let stamp = |row: &Value| fingerprint(&["content", "type", "appName"].map(|it| text(&row[it])));
    // A fingerprint must stay below all times, of which the newest is compared again.
    Ok(rows(&page["pageItems"])?
        .iter()
        .map(|row| (name(row), stamp(row) >> 24))
        .collect())
}
