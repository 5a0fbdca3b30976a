//! Decides which config entries are read, and which may be deleted. It does no I/O and reads no clock.
//!
//! The lists of Nacos show new and deleted entries, and its listener shows changed content. A slow review of all entries finds
//! the rest: descriptions, tags and new gray versions. The entries with gray versions also have a turn of their own.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use rollcall_core::limits;

use super::entry::{ContentHashes, EntryName};

/// One entry is reviewed per interval, which takes up to `REVIEW_REQUESTS`.
const REVIEW_INTERVAL: Duration = Duration::from_millis(500);
/// The requests for an entry, its beta and its history. Each version by tag takes another.
const REVIEW_REQUESTS: u32 = 3;
/// The average time between two requests for the entries with gray versions.
const GRAY_REQUEST_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of reviews in a round, however late it is.
const REVIEWS_PER_ROUND_MAX: u128 = 20;
/// An entry that was read more recently is not reviewed.
const REVIEW_AGE_MIN: Duration = Duration::from_secs(5);
/// How often the delay before another attempt doubles, starting from one round.
const RETRY_DOUBLINGS_MAX: u32 = 9;
/// After this many reports without a change, an entry is rarely probed. A beta for this host has that effect if a
/// proxy replaces `X-Forwarded-For`.
const FALSE_REPORTS_MAX: u32 = 3;

/// An entry in a list of Nacos.
#[derive(Clone, PartialEq)]
pub(super) struct ListedEntry {
    pub(super) tenant: String,
    /// A fingerprint of its row, without the content.
    pub(super) stamp: u64,
}

/// The last lists that Nacos has returned.
#[derive(Default)]
pub(super) struct EntryListing {
    pub(super) entries: BTreeMap<EntryName, ListedEntry>,
    /// The namespaces whose list could not be read this time.
    pub(super) unread: BTreeSet<String>,
}

/// The question whether an entry still has the content that was read.
pub(super) struct EntryProbe<'a> {
    pub(super) name: &'a EntryName,
    pub(super) tenant: &'a str,
    pub(super) hashes: &'a ContentHashes,
}

/// What it means that Nacos does not return an entry.
#[derive(Debug, PartialEq)]
pub(super) enum EntryAbsence {
    /// The list agrees, so the copy may be deleted.
    Confirmed,
    /// The list has the entry, and must be read again.
    Unconfirmed,
    /// The list still has the entry.
    Contradicted,
}

/// The last comparison of an entry.
#[derive(Default)]
struct EntryReview {
    listed: Option<ListedEntry>,
    hashes: Option<ContentHashes>,
    read_at: Option<Instant>,
    /// When to compare it again, even if its stamp stays.
    again_at: Option<Instant>,
    failures: u32,
    /// How often it was reported since its content last changed.
    reports: u32,
    was_absent: bool,
    gray_count: u32,
}

impl EntryReview {
    fn is_older_than(&self, age: Duration, now: Instant) -> bool {
        self.read_at.is_none_or(|at| at + age <= now)
    }
}

#[derive(Default)]
pub(super) struct EntrySchedule {
    listing: EntryListing,
    reviews: BTreeMap<EntryName, EntryReview>,
    reviewed_at: Option<Instant>,
    gray_due_at: Option<Instant>,
}

impl EntrySchedule {
    pub(super) fn on_listing(&mut self, listing: EntryListing) {
        // An entry is known before it is copied, because a write whose response is lost leaves a copy too.
        for name in listing.entries.keys() {
            self.reviews.entry(name.clone()).or_default();
        }
        self.listing = listing;
    }

    /// Notes that an entry may have changed. It stays due until it is compared.
    pub(super) fn on_reported(&mut self, now: Instant, name: EntryName) {
        let review = self.reviews.entry(name).or_default();
        review.again_at = Some(now);
        review.reports = review.reports.saturating_add(1);
    }

    /// Before Nacos 3 an absent entry is just an empty response, so a deletion also needs the list.
    pub(super) fn on_absent(&mut self, name: &EntryName) -> EntryAbsence {
        if !self.listing.entries.contains_key(name) {
            return EntryAbsence::Confirmed;
        }
        let review = self.reviews.entry(name.clone()).or_default();
        match std::mem::replace(&mut review.was_absent, true) {
            true => EntryAbsence::Contradicted,
            false => EntryAbsence::Unconfirmed,
        }
    }

    /// Records a comparison. `hashes` are those of the content, if Nacos has returned it.
    pub(super) fn on_compared(
        &mut self,
        now: Instant,
        name: &EntryName,
        hashes: Option<ContentHashes>,
        has_failed: bool,
    ) {
        let before = self.reviews.remove(name).unwrap_or_default();
        let listed = self.listing.entries.get(name).cloned();
        if listed.is_none() && hashes.is_none() && !has_failed {
            return;
        }
        let is_same = before.listed == listed && before.hashes == hashes;
        let (failures, reports) = if is_same { (before.failures, before.reports) } else { (0, 0) };
        let delay = limits::IMPORT_POLL_INTERVAL * 2_u32.pow(failures);
        let review = EntryReview {
            was_absent: before.was_absent && hashes.is_none(),
            listed,
            hashes,
            read_at: Some(now),
            again_at: has_failed.then(|| now + delay),
            failures: if has_failed { RETRY_DOUBLINGS_MAX.min(failures + 1) } else { 0 },
            reports,
            gray_count: before.gray_count,
        };
        self.reviews.insert(name.clone(), review);
    }

    /// Records how many gray versions of a compared entry have to be followed.
    pub(super) fn on_gray_versions(&mut self, name: &EntryName, count: u32) {
        if let Some(review) = self.reviews.get_mut(name) {
            review.gray_count = count;
        }
    }

    /// Makes the entries due that have gone unread the longest, as many as the time since the last review allows.
    pub(super) fn start_reviews(&mut self, now: Instant) {
        self.start_gray_review(now);
        let elapsed = now - *self.reviewed_at.get_or_insert(now);
        let count = REVIEWS_PER_ROUND_MAX.min(elapsed.as_millis() / REVIEW_INTERVAL.as_millis());
        if count == 0 {
            return;
        }
        self.reviewed_at = Some(now);
        let old = self.reviews.iter_mut().filter(|(name, it)| {
            // A new entry is due anyway.
            it.read_at.is_some()
                && self.listing.covers(name)
                && it.is_older_than(REVIEW_AGE_MIN, now)
        });
        let mut old = Vec::from_iter(old.map(|(_, review)| review));
        old.sort_by_key(|it| it.read_at);
        for review in old.into_iter().take(count as usize) {
            review.again_at = Some(now);
        }
    }

    /// Makes the entry with gray versions due that has gone unread the longest. Neither a list nor the listener shows their changes.
    fn start_gray_review(&mut self, now: Instant) {
        if self.gray_due_at.is_some_and(|at| now < at) {
            return;
        }
        let with_gray = self
            .reviews
            .iter_mut()
            .filter(|(name, it)| it.gray_count > 0 && self.listing.covers(name));
        if let Some((_, review)) = with_gray.min_by_key(|(_, it)| it.read_at) {
            review.again_at = Some(now);
            let requests = REVIEW_REQUESTS + review.gray_count;
            self.gray_due_at = Some(now + GRAY_REQUEST_INTERVAL * requests);
        }
    }

    /// The entries to read and compare.
    pub(super) fn due(&self, now: Instant) -> Vec<EntryName> {
        if self.is_wiped() {
            return Vec::new();
        }
        let listed = &self.listing.entries;
        let outdated = self.reviews.iter().filter(|(name, it)| {
            it.read_at.is_none()
                || it.listed.as_ref() != listed.get(name)
                || it.again_at.is_some_and(|at| at <= now)
        });
        let due = outdated.map(|(name, _)| name);
        due.filter(|it| self.listing.covers(it)).cloned().collect()
    }

    pub(super) fn probes(&self, now: Instant) -> Vec<EntryProbe<'_>> {
        let heeded = self.reviews.iter().filter(|(_, it)| {
            it.reports < FALSE_REPORTS_MAX || it.is_older_than(limits::IMPORT_REVIEW_INTERVAL, now)
        });
        let probes = heeded.filter_map(|(name, it)| {
            Some(EntryProbe { name, tenant: self.tenant(name)?, hashes: it.hashes.as_ref()? })
        });
        probes.collect()
    }

    /// Whether all entries have vanished at once, as they do if Nacos loses its database.
    pub(super) fn is_wiped(&self) -> bool {
        self.listing.entries.is_empty() && self.reviews.len() > 1
    }

    /// The tenant that lists an entry.
    pub(super) fn tenant(&self, name: &EntryName) -> Option<&str> {
        self.listing.entries.get(name).map(|it| it.tenant.as_str())
    }

    /// The namespaces of all known entries.
    pub(super) fn namespaces(&self) -> BTreeSet<&str> {
        self.reviews.keys().map(|it| it.namespace.as_str()).collect()
    }
}

impl EntryListing {
    /// Whether the lists show that the entry exists, or that it does not.
    fn covers(&self, name: &EntryName) -> bool {
        !self.unread.contains(&name.namespace) || self.entries.contains_key(name)
    }
}

#[cfg(test)]
mod tests;
