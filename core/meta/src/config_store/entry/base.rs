//! The base of a gray version: the ordinary content from which it was made.
//!
//! It is stored after the search labels, which no search reads in a gray version.
//! The proposer of a write sets it, and applying a command must never depend on it. A promotion
//! without ordinary content therefore leaves it in the entry, where it is hidden and means nothing.

use super::ConfigEntry;
use crate::config_store::draft::Draft;
use crate::config_store::refusal::MD5_HEX_BYTES;
use crate::limits;

/// Precedes the MD5 of the base, which is empty if there was no ordinary content.
const MARKER: &str = ",rollcall-base=";
/// Takes the place of the MD5 after labels that would otherwise be read as a base.
const NO_BASE: &str = "none";

fn is_base(md5: &str) -> bool {
    [0, MD5_HEX_BYTES].contains(&md5.len()) && md5.bytes().all(|it| it.is_ascii_hexdigit())
}

/// Splits the stored labels into those of the author and the base.
pub(super) fn split(stored: &str) -> (&str, Option<&str>) {
    match stored.rsplit_once(MARKER) {
        Some((tags, md5)) if is_base(md5) => (tags, Some(md5)),
        Some((tags, NO_BASE)) => (tags, None),
        _ => (stored, None),
    }
}

/// How an author's labels are stored without a base.
pub(super) fn escape(tags: &str) -> String {
    if split(tags).0 == tags { tags.to_owned() } else { format!("{tags}{MARKER}{NO_BASE}") }
}

impl ConfigEntry {
    /// The MD5 of the base of a gray version, if it is recorded, or of a draft. It is empty if there was
    /// no ordinary content.
    pub fn base(&self) -> Option<&str> {
        self.draft().map(Draft::base).or_else(|| self.gray().and(split(self.stored_tags()).1))
    }

    /// Like [`Self::has_same_value`], but ignores the base that a promotion has left behind.
    pub fn is_equivalent(&self, other: &Self) -> bool {
        let mut relabeled = self.clone();
        relabeled.record.tags.clone_from(&other.record.tags);
        (self.tags(), self.base()) == (other.tags(), other.base())
            && relabeled.has_same_value(other)
    }

    /// Whether promoting this gray version would undo a change of the `ordinary` content. `None` if
    /// its base is unknown.
    pub fn is_outdated(&self, ordinary: Option<&Self>) -> Option<bool> {
        let current = ordinary.map_or("", Self::md5);
        if current == self.md5() {
            return Some(false);
        }
        self.base().map(|base| base != current)
    }

    /// Sets the base of a gray version that replaces `previous`, and takes the search labels of that
    /// one if it `keeps_tags`. An edit keeps the base, because it need not have merged anything.
    /// A new version takes the MD5 `origin`, if its author is known to have started from that content.
    #[must_use]
    pub fn with_base(
        mut self,
        ordinary: Option<&Self>,
        previous: Option<&Self>,
        origin: Option<&str>,
        keeps_tags: bool,
    ) -> Self {
        let current = ordinary.map_or("", Self::md5);
        let base = match previous {
            _ if self.md5() == current => Some(current),
            Some(it) if it.md5() == current => Some(current),
            Some(it) => it.base(),
            None => origin.filter(|it| is_base(it)).or(Some(current)),
        };
        let tags = previous.filter(|_| keeps_tags).unwrap_or(&self).tags();
        let stored = base
            .map(|md5| format!("{tags}{MARKER}{md5}"))
            .filter(|it| it.len() <= limits::CONFIG_TAGS_BYTES_MAX)
            .unwrap_or_else(|| escape(tags));
        self.record.tags = stored.into();
        self
    }
}
