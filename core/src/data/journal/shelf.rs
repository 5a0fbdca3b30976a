//! Tracks the segments of a shard on disk: which the manifest lists, which are not fsynced, and
//! which can be removed.
//!
//! No number is used twice, so a file left by a crash is never mistaken for a later one.

use super::life::Former;
use super::manifest::Manifest;

/// The segments on disk.
#[derive(Debug)]
pub(super) struct Shelf {
    key: u64,
    next_number: u64,
    /// The segments that the manifest may list, with their sizes, oldest first. The active one is
    /// last.
    named: Vec<(u64, u64)>,
    /// Segments of earlier incarnations. The last writes of a killed process may not be fsynced.
    unsynced: Vec<u64>,
    /// Segments that no manifest lists.
    strays: Vec<u64>,
}

impl Shelf {
    /// Starts from the segments that earlier incarnations left.
    pub(super) fn of(former: Former) -> Self {
        let numbers = former.segments.iter().map(|&(segment, _)| segment);
        Self {
            key: former.key,
            next_number: former.next_segment,
            unsynced: numbers.collect(),
            named: former.segments,
            strays: Vec::new(),
        }
    }

    /// Allocates an unused segment number.
    pub(super) fn take_number(&mut self) -> u64 {
        let number = self.next_number;
        self.next_number += 1;
        number
    }

    /// Adds a segment to those that the manifest may list, or updates its size.
    pub(super) fn name(&mut self, segment: u64, bytes: u64) {
        if !self.measure(segment, bytes) {
            self.named.push((segment, bytes));
        }
    }

    /// Updates the size of a segment. Returns false if it is not listed.
    pub(super) fn measure(&mut self, segment: u64, bytes: u64) -> bool {
        let known = self.named.iter_mut().find(|(named, _)| *named == segment);
        known.map(|(_, known)| *known = bytes).is_some()
    }

    /// Schedules the removal of a segment that no manifest lists.
    pub(super) fn discard(&mut self, segment: u64) {
        self.strays.push(segment);
    }

    /// The manifest lists only these segments. Schedules the removal of all others.
    pub(super) fn keep_only(&mut self, kept: Vec<(u64, u64)>) {
        let is_kept = |segment| kept.iter().any(|&(kept, _)| kept == segment);
        let named = self.named.iter().map(|&(segment, _)| segment);
        self.strays
            .extend(named.filter(|&segment| !is_kept(segment)));
        self.named = kept;
    }

    /// Schedules the removal of all listed segments, although they hold data.
    pub(super) fn discard_all(&mut self) {
        self.unsynced.clear();
        self.keep_only(Vec::new());
    }

    /// The number of segments that the manifest may list.
    pub(super) fn len(&self) -> usize {
        self.named.len()
    }

    /// The total size of the listed segments.
    pub(super) fn bytes(&self) -> u64 {
        self.named.iter().map(|(_, bytes)| bytes).sum()
    }

    pub(super) fn has_unsynced(&self) -> bool {
        !self.unsynced.is_empty()
    }

    /// Takes the next segment of an earlier incarnation that needs an fsync.
    pub(super) fn take_unsynced(&mut self) -> Option<u64> {
        self.unsynced.pop()
    }

    /// Whether segments can be removed. Removal waits while one of them is the segment being
    /// `written`.
    pub(super) fn has_removable(&self, written: Option<u64>) -> bool {
        !self.strays.is_empty() && !written.is_some_and(|segment| self.strays.contains(&segment))
    }

    /// Takes the segments to remove.
    pub(super) fn take_strays(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.strays)
    }

    /// The seed of a segment's checksums.
    pub(super) fn salt(&self, segment: u64) -> u64 {
        self.manifest_of([]).salt(segment)
    }

    /// A manifest of all listed segments.
    pub(super) fn manifest(&self) -> Manifest {
        self.manifest_of(self.named.iter().map(|&(segment, _)| segment))
    }

    /// A manifest of the given segments, all of which exist.
    pub(super) fn manifest_of(&self, segments: impl IntoIterator<Item = u64>) -> Manifest {
        Manifest {
            key: self.key,
            segments: segments.into_iter().collect(),
            is_last_to_begin: false,
            next_segment: self.next_number,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two segments of an earlier incarnation.
    fn shelf() -> Shelf {
        Shelf::of(Former {
            segments: vec![(3, 100), (5, 20)],
            next_segment: 6,
            ..Former::default()
        })
    }

    #[test]
    fn a_segment_is_named_once_and_counts_with_its_last_length() {
        let mut shelf = shelf();

        let live = shelf.take_number();
        shelf.name(live, 0);
        shelf.name(live, 7);

        assert_eq!((live, shelf.len(), shelf.bytes()), (6, 3, 127));
        assert_eq!(shelf.manifest().segments, [3, 5, 6]);
        assert_eq!(shelf.manifest().next_segment, 7);
        assert!(!shelf.measure(99, 1), "no manifest names it");
    }

    #[test]
    fn what_a_manifest_no_longer_names_is_removed_once_nothing_is_written_to_it() {
        let mut shelf = shelf();

        shelf.keep_only(vec![(7, 60), (5, 20)]);

        assert_eq!(shelf.manifest().segments, [7, 5]);
        assert!(!shelf.has_removable(Some(3)));
        assert!(shelf.has_removable(Some(5)));
        assert_eq!(shelf.take_strays(), [3]);
        assert!(!shelf.has_removable(None));
    }

    #[test]
    fn nothing_of_a_discarded_log_is_synced() {
        let mut shelf = shelf();
        assert!(shelf.has_unsynced());

        shelf.discard_all();

        assert_eq!((shelf.take_unsynced(), shelf.len()), (None, 0));
        assert_eq!(shelf.take_strays(), [3, 5]);
    }
}
