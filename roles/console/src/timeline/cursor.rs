//! Divides the history into pages that neither repeat nor omit a change.
//!
//! A time alone cannot separate two pages, because many changes share a millisecond. Owners and
//! replicas also record a change at different times, and their entries are merged only if one search
//! finds them all. A search therefore extends beyond both ends of its page.

use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_base::http::time::utc;
use rollcall_cluster::history::{HistoryEntry, HistoryFilter, HistoryPage};
use rollcall_core::limits;
use rollcall_protocol::message;

const PAGE_ROWS: usize = 200;
/// The rows of a search: the page, up to two pages of newer rows, and older ones.
const SEARCH_ROWS: usize = 5 * PAGE_ROWS;
/// The most rows of one millisecond that a search can pass over.
const SKIPPED_MAX: usize = limits::HISTORY_ROWS_MAX - SEARCH_ROWS;

/// The newest end of a page.
#[derive(Clone, Copy)]
pub(super) struct HistoryCursor {
    until_ms: u64,
    /// The number of rows of that millisecond on the previous pages.
    skipped: usize,
    /// How far the search reaches into the previous page.
    overlap_ms: u64,
}

/// The rows of one page, oldest first.
pub(super) struct TimelinePage<'a> {
    pub(super) entries: &'a [HistoryEntry],
    pub(super) older: Option<HistoryCursor>,
    /// Whether the next page leaves out the rest of the oldest millisecond.
    pub(super) has_gap: bool,
}

impl HistoryCursor {
    fn at(until_ms: u64) -> Self {
        Self { until_ms, skipped: 0, overlap_ms: 0 }
    }

    pub(super) fn parse(params: &Params, filter: &HistoryFilter) -> Result<Self, ApiError> {
        let number = |name| {
            params.value(name).map_or(Ok(0), str::parse::<u64>).map_err(|_| ApiError::Parameter {
                name,
                why: message!("parameter_number", "must be a number"),
            })
        };
        Ok(Self {
            until_ms: filter.until_ms.unwrap_or(u64::MAX),
            skipped: number("skip")?.min(SKIPPED_MAX as u64) as usize,
            overlap_ms: number("overlap")?,
        })
    }

    /// The parameters of a link to the page.
    pub(super) fn params(self) -> [(&'static str, String); 3] {
        [
            ("until", utc(self.until_ms)),
            ("skip", self.skipped.to_string()),
            ("overlap", self.overlap_ms.to_string()),
        ]
    }

    /// The search for the page and the rows around it.
    pub(super) fn widen(self, filter: HistoryFilter) -> HistoryFilter {
        HistoryFilter {
            until_ms: Some(self.until_ms.saturating_add(self.overlap_ms)),
            limit: SEARCH_ROWS + self.skipped,
            ..filter
        }
    }

    /// Takes the page from the result of that search.
    pub(super) fn cut(self, found: &HistoryPage) -> TimelinePage<'_> {
        let count_until = |ms: u64| found.entries.partition_point(|it| it.at_ms <= ms);
        let earlier = found.entries.partition_point(|it| it.at_ms < self.until_ms);
        let end = count_until(self.until_ms).saturating_sub(self.skipped).max(earlier);
        let start = end.saturating_sub(PAGE_ROWS);
        let entries = &found.entries[start..end];
        if start == 0 && !found.is_truncated {
            return TimelinePage { entries, older: None, has_gap: false };
        }
        let oldest_ms = entries.first().map_or(self.until_ms, |it| it.at_ms);
        let skipped = count_until(oldest_ms) - start;
        let Some(newest) = entries.last().filter(|_| skipped <= SKIPPED_MAX) else {
            let older = oldest_ms.checked_sub(1).map(Self::at);
            return TimelinePage { entries, older, has_gap: true };
        };
        // The rows of a crowded millisecond would displace the next page from its search.
        let is_crowded = count_until(newest.at_ms) - end > PAGE_ROWS;
        let overlap_ms = (newest.at_ms - oldest_ms).saturating_sub(is_crowded.into());
        let older = Some(Self { until_ms: oldest_ms, skipped, overlap_ms });
        TimelinePage { entries, older, has_gap: false }
    }
}

#[cfg(test)]
mod tests {
    use rollcall_cluster::history::{Cause, Change};
    use rollcall_protocol::model::names::DataInfoId;

    use super::*;

    /// The registration of the instance with this number, as its owner records it.
    fn history_entry(number: u32, at_ms: u64) -> HistoryEntry {
        HistoryEntry {
            at_ms,
            service: DataInfoId::new("shop", "DEFAULT_INSTANCE_ID", "DEFAULT_GROUP"),
            address: format!("host-{number}:80"),
            app: String::new(),
            client: None,
            node: None,
            node_name: None,
            version: Some(number.into()),
            change: Change::Added,
            cause: Cause::Registered,
            by: None,
            detail: None,
            is_copy: false,
        }
    }

    /// The versions on all pages, for nodes with these entries.
    fn versions(nodes: &[Vec<HistoryEntry>]) -> Vec<i64> {
        let mut versions = Vec::new();
        let mut next = Some(HistoryCursor::at(u64::MAX));
        while let Some(cursor) = next {
            let filter = cursor.widen(HistoryFilter::default());
            let results = nodes.iter().map(|entries| {
                let mut result = HistoryPage { entries: entries.clone(), is_truncated: false };
                result.entries.retain(|it| Some(it.at_ms) <= filter.until_ms);
                result.keep_newest(filter.limit);
                result
            });
            let found = HistoryPage::merge(results.collect(), filter.limit);
            let page = cursor.cut(&found);
            versions.extend(page.entries.iter().rev().filter_map(|it| it.version));
            next = page.older;
        }
        versions
    }

    #[test]
    fn each_change_is_on_one_page_however_many_share_a_millisecond() {
        for per_ms in [1, 7, 200, 201, 1_300] {
            let entries = (0..2_600).map(|n| history_entry(n, u64::from(n / per_ms)));

            assert_eq!(
                versions(&[entries.collect()]),
                Vec::from_iter((0..2_600).rev()),
                "{per_ms}"
            );
        }
    }

    #[test]
    fn a_change_that_a_replica_recorded_at_another_time_is_on_one_page() {
        let node = |start_ms: u64, is_copy| -> Vec<_> {
            let entries = (0..1_500).map(|n| history_entry(n, start_ms + u64::from(n / 3)));
            entries.map(|it| HistoryEntry { is_copy, ..it }).collect()
        };
        let nodes = [node(100, false), node(80, true), node(120, true)];

        assert_eq!(versions(&nodes), Vec::from_iter((0..1_500).rev()));
    }
}
