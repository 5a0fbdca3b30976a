//! Asks Nacos which config entries have other content than was read, as its clients do. A search replaces a refused listener.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use rollcall_base::output::warn;
use rollcall_core::limits;

use super::entry::{ContentHashes, EntryName, namespace_of};
use super::schedule::EntryProbe;
use crate::Fallible;
use crate::job::ImportJob;
use crate::response::nacos::{EntryRow, RowPage};
use crate::routes::NacosRoute;
use crate::tally::{CopyOutcome, ItemKind::Config};

/// Maximum number of entries in a request, as in the Java SDK.
const PROBES_PER_REQUEST_MAX: usize = 3_000;
/// The time between two searches in Nacos 3, which returns hashes in place of the content.
const HASH_SEARCH_INTERVAL: Duration = Duration::from_secs(3);
const FIELD_SEPARATOR: &str = "\u{2}";
const ENTRY_END: &str = "\u{1}";
/// The label of the problem that neither the listener nor a search works.
const CHANGES_LABEL: &str = "*, changes";

#[derive(Default)]
pub(super) struct EntryListener {
    due_at: Option<Instant>,
    has_warned: bool,
}

impl EntryListener {
    pub(super) fn is_due(&self) -> bool {
        self.due_at.is_none_or(|at| at <= Instant::now())
    }

    /// The entries that may have changed. On average, this sends at most one request per round.
    pub(super) fn poll(
        &mut self,
        job: &ImportJob<'_>,
        probes: &[EntryProbe<'_>],
    ) -> Fallible<Vec<EntryName>> {
        let (started, mut pause) = (Instant::now(), Duration::ZERO);
        let (mut changed, mut refused) = (BTreeSet::new(), BTreeSet::new());
        for batch in probes.chunks(PROBES_PER_REQUEST_MAX) {
            pause += limits::IMPORT_POLL_INTERVAL;
            let response = job.source.listen(&encode(batch))?;
            match response.and_then(|it| reported(batch, &it)) {
                Some(names) => changed.extend(names),
                None => refused.extend(batch.iter().map(|it| it.tenant)),
            }
        }
        let mut failure = None;
        for &tenant in &refused {
            pause += limits::IMPORT_POLL_INTERVAL;
            match job
                .source
                .get_all::<RowPage<EntryRow>>(NacosRoute::EntrySearch, &[("tenant", tenant)])
            {
                Ok(RowPage { page_items, .. }) => {
                    changed.extend(differing(probes, tenant, &page_items))
                }
                Err(error) => failure = Some(CopyOutcome::of(Err(error))?),
            }
        }
        if !refused.is_empty() {
            job.source.check()?;
            pause = pause.max(self.search_interval(job)?);
        }
        match failure {
            Some(outcome) => job.tally.record(Config, CHANGES_LABEL, outcome),
            None => job.tally.forget(Config, CHANGES_LABEL),
        }
        self.due_at = Some(started + pause);
        Ok(Vec::from_iter(changed))
    }

    fn search_interval(&mut self, job: &ImportJob<'_>) -> Fallible<Duration> {
        if job.source.major_version()? >= 3 {
            return Ok(HASH_SEARCH_INTERVAL);
        }
        if !std::mem::replace(&mut self.has_warned, true) {
            warn(&format!(
                "Nacos refuses config listeners; until it accepts them, the content of the entries is read every {} s",
                limits::IMPORT_REVIEW_INTERVAL.as_secs()
            ));
        }
        Ok(limits::IMPORT_REVIEW_INTERVAL)
    }
}

fn encode(probes: &[EntryProbe<'_>]) -> String {
    let lines = probes.iter().map(|it| {
        let mut fields: Vec<&str> = vec![&it.name.data_id, &it.name.group, &it.hashes.md5];
        fields.extend((!it.tenant.is_empty()).then_some(it.tenant));
        fields.join(FIELD_SEPARATOR) + ENTRY_END
    });
    lines.collect()
}

/// The probed entries that a response names, or `None` if it is malformed.
fn reported(probes: &[EntryProbe<'_>], response: &str) -> Option<Vec<EntryName>> {
    let mut names = BTreeSet::new();
    for line in response.split_terminator(ENTRY_END) {
        let mut fields = line.split(FIELD_SEPARATOR);
        names.insert(EntryName {
            data_id: fields.next()?.to_owned(),
            group: fields.next()?.to_owned(),
            namespace: namespace_of(fields.next().unwrap_or_default()).to_owned(),
        });
    }
    Some(probes.iter().filter_map(|it| names.take(it.name)).collect())
}

/// The probed entries of a tenant that a search lacks, or shows with other content.
fn differing(probes: &[EntryProbe<'_>], tenant: &str, found: &[EntryRow]) -> Vec<EntryName> {
    let found = BTreeMap::from_iter(found.iter().map(|row| {
        (
            EntryName::new(namespace_of(tenant), &row.group, &row.data_id),
            ContentHashes::of(&row.md5, &row.content),
        )
    }));
    let own = probes.iter().filter(|it| it.tenant == tenant);
    let changed = own.filter(|probe| match found.get(probe.name) {
        Some(hashes) if hashes.md5.is_empty() => hashes.fingerprint != probe.hashes.fingerprint,
        Some(hashes) => hashes.md5 != probe.hashes.md5,
        None => true,
    });
    changed.map(|it| it.name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::response::sample;

    /// Runs a test with probes for the entry `a` of the default tenant and of `prod`.
    fn with_probes(test: impl Fn(&[EntryProbe<'_>])) {
        let hashes = &ContentHashes::of("f97c", "one");
        let names = ["", "prod"].map(|it| (it, EntryName::new(namespace_of(it), "G", "a")));
        test(&names.each_ref().map(|(tenant, name)| EntryProbe { name, tenant, hashes }));
    }

    #[test]
    fn the_listener_reports_only_entries_that_were_probed() {
        with_probes(|probes| {
            let only = |index: usize| Some(vec![probes[index].name.clone()]);

            assert_eq!(encode(probes), "a\x02G\x02f97c\x01a\x02G\x02f97c\x02prod\x01");
            assert_eq!(reported(probes, ""), Some(Vec::new()));
            assert_eq!(reported(probes, "a\x02G\x01b\x02G\x01"), only(0));
            assert_eq!(reported(probes, "a\x02G\x02public\x01"), only(0));
            assert_eq!(reported(probes, "a\x02G\x02prod\x01"), only(1));
            assert_eq!(reported(probes, "<html>"), None);
        });
    }

    #[test]
    fn a_search_shows_a_change_by_its_hash_or_its_content() {
        with_probes(|probes| {
            for (field, value, count) in [
                ("md5", "f97c", 0),
                ("md5", "b8a9", 1),
                ("content", "one", 0),
                ("content", "two", 1),
            ] {
                let row = json!({"dataId": "a", "group": "G", field: value});
                assert_eq!(differing(probes, "prod", &[sample(row)]).len(), count, "{value}");
            }
            assert_eq!(differing(probes, "prod", &[]), [probes[1].name.clone()]);
        });
    }
}
