//! Decides when `--follow` prints `Following Nacos`, and whether the clients can then be switched.
//!
//! A placeholder that was sent may have been refused or be hidden, so the decision rests on the lists that Rollcall returns.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use rollcall_base::admin_api::services::ServiceList;
use rollcall_base::output::{Output, report, warn};
use rollcall_core::limits;
use serde_json::json;

use super::catalog::NacosCatalog;
use super::comparison::{ListComparison, ListPair, ListVerdict, SETTLING_TIME_MAX};
use super::job::{ImportJob, in_parallel};
use super::placeholders::read_list;
use super::progress::{REPORT_INTERVAL, abridged};
use super::{Fallible, obstacles};

#[derive(Default)]
pub(super) struct SwitchReadiness {
    comparison: ListComparison,
    /// The `read_at` of the last catalog. Each is compared once, so that a Nacos that hangs gets no verdict.
    catalog_at: Option<Instant>,
    /// When the comparison had its first verdict.
    started_at: Option<Instant>,
    reported_at: Option<Instant>,
    /// When this comparison last ended with warnings.
    warned_at: Option<Instant>,
    /// The last warnings, which are not repeated.
    warnings: BTreeSet<String>,
    is_safe: bool,
}

impl SwitchReadiness {
    pub(super) fn round(&mut self, job: &ImportJob<'_>, catalog: &NacosCatalog) -> Fallible {
        let is_recent = |at: Instant| at.elapsed() < limits::IMPORT_REVIEW_INTERVAL;
        let is_known = self.catalog_at == Some(catalog.read_at);
        if self.is_safe || is_known || self.warned_at.is_some_and(is_recent) {
            return Ok(());
        }
        let verdict = compare_lists(job, catalog, &mut self.comparison)?;
        self.catalog_at = Some(catalog.read_at);
        let waited = self.started_at.get_or_insert_with(Instant::now).elapsed();
        if is_worth_waiting(&verdict, waited, !job.tally.problems().is_empty()) {
            self.report_waiting(&verdict.differences);
            return Ok(());
        }
        let differences =
            [job.tally.differences(), abridged(verdict.differences), obstacles::all(job, catalog)]
                .concat();
        job.check_running()?;
        if !differences.is_empty() {
            self.warn_of(job, differences, &verdict.notes);
        } else if self.warned_at.take().is_some() {
            // The operator may have needed hours, so all lists are compared again.
            (self.comparison, self.started_at, self.reported_at) = Default::default();
        } else {
            self.is_safe = true;
            announce(job, &[], &verdict.notes);
        }
        Ok(())
    }

    fn report_waiting(&mut self, differences: &[String]) {
        let reported_at = self.reported_at.get_or_insert_with(Instant::now);
        if let Some(first) =
            differences.first().filter(|_| reported_at.elapsed() >= REPORT_INTERVAL)
        {
            *reported_at = Instant::now();
            report(&format!(
                "waiting for both sides to agree: {first} (1 of {})",
                differences.len()
            ));
        }
    }

    fn warn_of(&mut self, job: &ImportJob<'_>, differences: Vec<String>, notes: &[String]) {
        let is_first = self.warnings.is_empty();
        // The tally has warned of these.
        self.warnings.extend(job.tally.problems());
        for difference in differences.iter().filter(|it| !self.warnings.contains(*it)) {
            warn(difference);
        }
        if is_first {
            announce(job, &differences, notes);
        }
        self.warnings = BTreeSet::from_iter(differences);
        self.warned_at = Some(Instant::now());
    }
}

/// Scripts switch at `Following Nacos`, so it waits for every placeholder, unless a problem may explain why one is missing.
fn is_worth_waiting(verdict: &ListVerdict, waited: Duration, has_problems: bool) -> bool {
    !verdict.differences.is_empty()
        && (waited < SETTLING_TIME_MAX || (verdict.has_missing && !has_problems))
}

fn announce(job: &ImportJob<'_>, differences: &[String], notes: &[String]) {
    for note in abridged(notes.to_vec()) {
        report(&format!("note: {note}"));
    }
    let advice = match differences.len() {
        0 => "both sides agree, so you can switch the clients".to_owned(),
        1 => "check the warning above before you switch".to_owned(),
        count => format!("check the {count} warnings above before you switch"),
    };
    let line = Output::line(format!("Following Nacos; {advice}"));
    let event = json!({"event": "following", "safe": differences.is_empty(), "differences": differences, "notes": notes});
    // The placeholders must outlive a closed terminal.
    let _ = job.print(&job.tally.summary().then(line), &event);
}

/// Reads the lists of Rollcall that the comparison needs. A failed read leaves the comparison as it was.
pub(super) fn compare_lists(
    job: &ImportJob<'_>,
    catalog: &NacosCatalog,
    comparison: &mut ListComparison,
) -> Fallible<ListVerdict> {
    let services = match comparison.services() {
        Some(services) => services,
        None => {
            let listing: ServiceList = job.target.get("/api/services?sort=name")?;
            let listed = listing.services.iter().map(|it| it.id());
            listed.chain(catalog.services.keys().cloned()).collect()
        }
    };
    let services = Vec::from_iter(services);
    let read = in_parallel(&services, |id| {
        job.check_running()?;
        let nacos = catalog.services.get(id).map(|it| &it.instances[..]);
        let rollcall = match read_list(job, id) {
            // One service whose name Rollcall refuses must not stop the comparison. Its instances count as missing.
            Err(error) if !error.is_transient() => Vec::new(),
            listed => listed?,
        };
        Ok(ListPair { service: id.clone(), nacos: nacos.unwrap_or_default(), rollcall })
    });
    let lists: Fallible<Vec<_>> = read.into_iter().map(|(_, pair)| pair).collect();
    let mut verdict = comparison.on_lists(Instant::now(), &lists?);
    // A failed read is a difference already. Details that are merely pending arrive with a later catalog.
    if !catalog.is_complete && job.tally.problems().is_empty() {
        verdict.differences.push("some services of Nacos have not been read in full".to_owned());
    }
    Ok(verdict)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unexplained_missing_placeholder_is_awaited_without_a_limit() {
        assert!(!is_worth_waiting(&ListVerdict::default(), Duration::ZERO, false));
        for (has_missing, has_problems, expected) in
            [(true, false, true), (true, true, false), (false, false, false)]
        {
            let verdict = ListVerdict {
                differences: vec!["shop".to_owned()],
                has_missing,
                ..ListVerdict::default()
            };
            assert!(is_worth_waiting(&verdict, Duration::ZERO, has_problems));
            assert_eq!(is_worth_waiting(&verdict, SETTLING_TIME_MAX, has_problems), expected);
        }
    }
}
