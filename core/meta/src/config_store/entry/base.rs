//! The base of a gray version: the ordinary content from which it was made.
//!
//! It is stored after the search labels, which no search reads in a gray version. Release 0.6.0
//! replicates, stores and restores it there unchanged, so a rollback to that release stays possible.
//! The proposer of a write sets it, and applying a command must never depend on it.

use super::ConfigEntry;
use crate::config_store::refusal::MD5_HEX_BYTES;
use crate::limits;

/// Precedes the MD5 of the base, which is empty if there was no ordinary content.
const MARKER: &str = ",rollcall-base=";

/// Splits the stored labels into those of the author and the base.
pub(super) fn split(stored: &str) -> (&str, Option<&str>) {
    match stored.rsplit_once(MARKER) {
        Some((tags, md5)) if [0, MD5_HEX_BYTES].contains(&md5.len()) => (tags, Some(md5)),
        _ => (stored, None),
    }
}

impl ConfigEntry {
    /// Whether promoting this gray version would undo a change of the `ordinary` content. `None` if
    /// its base is unknown.
    pub fn is_outdated(&self, ordinary: Option<&Self>) -> Option<bool> {
        let current = ordinary.map_or("", Self::md5);
        if current == self.md5() {
            return Some(false);
        }
        split(self.stored_tags()).1.map(|base| base != current)
    }

    /// Sets the base of a gray version that replaces `previous`, and takes the search labels of that
    /// one if it `keeps_tags`. An edit keeps the base, because it need not have merged anything.
    #[must_use]
    pub fn with_base(
        mut self,
        ordinary: Option<&Self>,
        previous: Option<&Self>,
        keeps_tags: bool,
    ) -> Self {
        let current = ordinary.map_or("", Self::md5);
        let base = match previous {
            Some(it) if it.md5() != current && self.md5() != current => split(it.stored_tags()).1,
            _ => Some(current),
        };
        let tags = previous.filter(|_| keeps_tags).unwrap_or(&self).tags();
        let stored = base
            .map(|md5| format!("{tags}{MARKER}{md5}"))
            .filter(|it| it.len() <= limits::CONFIG_TAGS_BYTES_MAX)
            .unwrap_or_else(|| tags.to_owned());
        self.record.tags = stored.into();
        self
    }
}
