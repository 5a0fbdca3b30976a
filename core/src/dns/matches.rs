//! The recent results of searches. One result serves every spelling of its name.

use std::collections::BTreeMap;

use rollcall_protocol::dns::rate_limit::RateWindow;
use rollcall_protocol::dns::search::{NameMatch, NameSearch};
use rollcall_protocol::machine::Instant;

use crate::limits;

/// The search results of one core.
#[derive(Debug, Default)]
pub(super) struct MatchCache {
    by_search: BTreeMap<NameSearch, CachedMatch>,
    /// The searches that found nothing and those that found something, the oldest first. They are
    /// bounded separately, so that made-up names do not evict real ones.
    by_age: [BTreeMap<u64, NameSearch>; 2],
    last_number: u64,
}

#[derive(Debug)]
pub(super) struct CachedMatch {
    pub(super) found: NameMatch,
    pub(super) searched_at: Instant,
    /// Counts the further spellings of the name that were subscribed to.
    pub(super) spellings: RateWindow,
    /// The key in `by_age`.
    number: u64,
}

impl MatchCache {
    pub(super) fn is_empty(&self) -> bool {
        self.by_search.is_empty()
    }

    pub(super) fn get_mut(&mut self, search: &NameSearch) -> Option<&mut CachedMatch> {
        self.by_search.get_mut(search)
    }

    pub(super) fn insert(&mut self, now: Instant, search: NameSearch, mut found: NameMatch) {
        if let Some(earlier) = self.by_search.remove(&search) {
            self.by_age[usize::from(earlier.found.is_hit())].remove(&earlier.number);
            found.fall_back_to(earlier.found);
        }
        let by_age = &mut self.by_age[usize::from(found.is_hit())];
        if by_age.len() >= limits::DNS_NAMES_MAX
            && let Some((_, oldest)) = by_age.pop_first()
        {
            self.by_search.remove(&oldest);
        }
        self.last_number += 1;
        by_age.insert(self.last_number, search.clone());
        let cached = CachedMatch {
            found,
            searched_at: now,
            spellings: RateWindow::default(),
            number: self.last_number,
        };
        self.by_search.insert(search, cached);
    }

    /// Removes old results. A result that is in use is replaced long before.
    pub(super) fn remove_old(&mut self, now: Instant) {
        let is_old = |it: &CachedMatch| now.since(it.searched_at) >= limits::DNS_NAME_TTL;
        for by_age in &mut self.by_age {
            while let Some(oldest) = by_age.first_entry()
                && self.by_search.get(oldest.get()).is_none_or(is_old)
            {
                self.by_search.remove(&oldest.remove());
            }
        }
    }
}
