//! Finds the newest entries that match a filter in one node's files, and merges the results of all
//! nodes.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::record::records_in;
use super::{Cause, Change, HistoryEntry, HistoryFilter, Note, OperatorCommand};
use crate::limits;

/// A replica learns the version at the end of the owner's turn, which is at most this much higher
/// than that of the change: one second.
const COPY_VERSION_LEAD: i64 = 1_000 << 15;

/// The newest entries that match a filter, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryPage {
    pub entries: Vec<HistoryEntry>,
    /// Whether older entries match too.
    pub is_truncated: bool,
}

/// Limits a search to the services that its caller may see.
pub trait ServiceSelector: Debug + Send + Sync {
    /// Whether it selects the service with this name, instance id and group.
    fn selects(&self, names: [&str; 3]) -> bool;
}

/// A search in progress. Its memory is bounded by the filter's limit, in whatever order it reads.
#[derive(Debug)]
pub struct Search {
    filter: HistoryFilter,
    services: Option<Arc<dyn ServiceSelector>>,
    page: HistoryPage,
}

impl Search {
    /// Starts a search.
    pub fn new(mut filter: HistoryFilter) -> Self {
        filter.limit = filter.limit.clamp(1, limits::HISTORY_ROWS_MAX);
        let page = HistoryPage::default();
        Self { filter, services: None, page }
    }

    /// Passes over all other services, so that their entries do not count toward the limit.
    #[must_use]
    pub fn within(self, services: Arc<dyn ServiceSelector>) -> Self {
        Self { services: Some(services), ..self }
    }

    /// Nothing older than this can be in the result any more.
    pub fn since_ms(&self) -> u64 {
        self.filter.since_ms
    }

    /// Searches the records of a block.
    pub fn add_block(&mut self, block: &[u8]) {
        for record in records_in(block) {
            let filter = &self.filter;
            if !self.is_in_time(record.at_ms())
                || !filter.selects_names(record.service, record.app)
                || !self.is_within(record.service)
                || filter.address.as_ref().is_some_and(|it| !record.may_have_address(it))
            {
                continue;
            }
            for entry in record.entries() {
                self.add(entry);
            }
        }
    }

    /// Searches a note.
    pub fn add_note(&mut self, json: &[u8]) {
        if let Ok(Note::Override(entry)) = serde_json::from_slice(json)
            && self.is_in_time(entry.at_ms)
            && self.filter.selects(&entry.service, &entry.app)
            && let service = &entry.service
            && self.is_within(
                [service.data_id(), service.instance_id(), service.group()].map(str::as_bytes),
            )
        {
            self.add(*entry);
        }
    }

    /// The result, without the operators of removals; see [`HistoryPage::attribute`].
    pub fn finish(mut self) -> HistoryPage {
        self.page.keep_newest(self.filter.limit);
        self.page
    }

    fn is_within(&self, service: [&[u8]; 3]) -> bool {
        self.services.as_ref().is_none_or(|it| match service.map(str::from_utf8) {
            [Ok(name), Ok(instance_id), Ok(group)] => it.selects([name, instance_id, group]),
            _ => false,
        })
    }

    fn is_in_time(&self, at_ms: u64) -> bool {
        (self.filter.since_ms..=self.filter.until_ms.unwrap_or(u64::MAX)).contains(&at_ms)
    }

    fn add(&mut self, entry: HistoryEntry) {
        if !self.filter.selects_address(&entry.address, entry.client) {
            return;
        }
        self.page.entries.push(entry);
        if self.page.entries.len() >= 2 * self.filter.limit {
            self.page.keep_newest(self.filter.limit);
            self.filter.since_ms = self.page.entries[0].at_ms;
        }
    }
}

impl HistoryPage {
    /// The times in which the commands lie that can explain these entries, if any needs one.
    pub fn unattributed_ms(&self) -> Option<std::ops::RangeInclusive<u64>> {
        let mut entries = self.entries.iter().filter(|it| needs_command(it));
        let (first, last) = (entries.clone().next()?, entries.next_back()?);
        Some(first.at_ms.saturating_sub(window_ms())..=last.at_ms.saturating_add(window_ms()))
    }

    /// Names the operator of each removal: that of the nearest command in time. If the commands of
    /// several were running, all are named.
    pub fn attribute(&mut self, commands: &[OperatorCommand]) {
        for entry in self.entries.iter_mut().filter(|it| needs_command(it)) {
            let distance = |it: &OperatorCommand| {
                let early = it.started_ms.saturating_sub(entry.at_ms);
                early.max(entry.at_ms.saturating_sub(it.finished_ms))
            };
            let near =
                commands.iter().filter(|it| it.cause == entry.cause && distance(it) <= window_ms());
            let least = near.clone().map(distance).min();
            let nearest: Vec<_> = near.filter(|it| Some(distance(it)) == least).collect();
            let mut names: Vec<_> = nearest.iter().map(|it| it.by.as_str()).collect();
            names.sort_unstable();
            names.dedup();
            if let Some(command) = nearest.last() {
                entry.by = Some(names.join(" or "));
                entry.detail = Some(command.path.clone());
            }
        }
    }

    /// Merges the results of several nodes. A replica's entry counts only if the owner's is missing.
    pub fn merge(pages: Vec<Self>, limit: usize) -> Self {
        let is_truncated = pages.iter().any(|it| it.is_truncated);
        let mut entries: Vec<_> = pages.into_iter().flat_map(|it| it.entries).collect();
        let named = entries.iter().filter_map(|it| Some((it.node?, it.node_name.clone()?)));
        let names: BTreeMap<_, _> = named.collect();
        for entry in &mut entries {
            entry.node_name = entry.node.and_then(|node| names.get(&node).cloned());
        }
        entries.sort_by(|a, b| {
            let order =
                |it: &HistoryEntry| (it.client, it.version, it.is_copy, it.at_ms, it.change);
            (&a.service, &a.address, order(a)).cmp(&(&b.service, &b.address, order(b)))
        });
        entries.dedup_by(|entry, kept| {
            let is_repeated = entry == kept || is_copy_of(entry, kept);
            if is_repeated && kept.by.is_none() {
                (kept.by, kept.detail) = (entry.by.take(), entry.detail.take());
            }
            is_repeated
        });
        let mut page = Self { entries, is_truncated };
        page.keep_newest(limit);
        page
    }

    /// Sorts the entries, and drops the oldest beyond `limit`.
    pub fn keep_newest(&mut self, limit: usize) {
        // The owner lists a restarted client first, but its history must not end with a removal.
        let is_later = |it: &HistoryEntry| it.cause != Cause::ClientRestarted;
        self.entries.sort_by_key(|it| (it.at_ms, is_later(it), it.version, it.change));
        let excess = self.entries.len().saturating_sub(limit);
        self.is_truncated |= excess > 0;
        self.entries.drain(..excess);
    }
}

fn window_ms() -> u64 {
    limits::HISTORY_ATTRIBUTION_WINDOW.as_millis() as u64
}

fn needs_command(entry: &HistoryEntry) -> bool {
    entry.by.is_none() && matches!(entry.cause, Cause::Operator | Cause::Revoked)
}

/// Whether a replica's entry describes the same change as the one before it in the order of
/// versions.
fn is_copy_of(entry: &HistoryEntry, kept: &HistoryEntry) -> bool {
    let versions = entry.version.zip(kept.version);
    let lead = versions.map(|(own, kept)| own.saturating_sub(kept));
    let lead_max = if kept.is_copy { 0 } else { COPY_VERSION_LEAD };
    entry.is_copy
        && (&entry.service, &entry.address, entry.client)
            == (&kept.service, &kept.address, kept.client)
        && (entry.change == Change::Removed) == (kept.change == Change::Removed)
        && lead.is_some_and(|lead| lead <= lead_max)
}
