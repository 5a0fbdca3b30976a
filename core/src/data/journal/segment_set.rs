//! Tracks the segments of a shard on disk: which the manifest lists, which are not fsynced, and
//! which can be removed.
//!
//! No number is used twice, so a file left by a crash is never mistaken for a later one.

use super::manifest::Manifest;
use super::options::ExistingLog;

/// The segments on disk.
#[derive(Debug)]
pub(super) struct SegmentSet {
    key: u64,
    next_number: u64,
    /// The segments that the manifest may list, with their sizes, oldest first. The active one is
    /// last.
    listed: Vec<(u64, u64)>,
    /// Segments of earlier incarnations. The last writes of a killed process may not be fsynced.
    unsynced: Vec<u64>,
    /// Segments that no manifest lists.
    orphans: Vec<u64>,
}

impl SegmentSet {
    /// Starts from the segments that earlier incarnations left.
    pub(super) fn new(existing: ExistingLog) -> Self {
        let numbers = existing.segments.iter().map(|&(segment, _)| segment);
        Self {
            key: existing.key,
            next_number: existing.next_segment,
            unsynced: numbers.collect(),
            listed: existing.segments,
            orphans: Vec::new(),
        }
    }

    /// Allocates an unused segment number.
    pub(super) fn take_number(&mut self) -> u64 {
        let number = self.next_number;
        self.next_number += 1;
        number
    }

    /// Adds a segment to those that the manifest may list, or updates its size.
    pub(super) fn list(&mut self, segment: u64, bytes: u64) {
        if !self.set_size(segment, bytes) {
            self.listed.push((segment, bytes));
        }
    }

    /// Updates the size of a segment. Returns false if it is not listed.
    pub(super) fn set_size(&mut self, segment: u64, bytes: u64) -> bool {
        let entry = self.listed.iter_mut().find(|(listed, _)| *listed == segment);
        entry.map(|(_, entry)| *entry = bytes).is_some()
    }

    /// Schedules the removal of a segment that no manifest lists.
    pub(super) fn discard(&mut self, segment: u64) {
        self.orphans.push(segment);
    }

    /// The manifest lists only these segments. Schedules the removal of all others.
    pub(super) fn keep_only(&mut self, retained: Vec<(u64, u64)>) {
        let is_retained = |segment| retained.iter().any(|&(number, _)| number == segment);
        let listed = self.listed.iter().map(|&(segment, _)| segment);
        self.orphans.extend(listed.filter(|&segment| !is_retained(segment)));
        self.listed = retained;
    }

    /// Schedules the removal of all listed segments, although they hold data.
    pub(super) fn discard_all(&mut self) {
        self.unsynced.clear();
        self.keep_only(Vec::new());
    }

    /// The number of segments that the manifest may list.
    pub(super) fn len(&self) -> usize {
        self.listed.len()
    }

    /// The total size of the listed segments.
    pub(super) fn bytes(&self) -> u64 {
        self.listed.iter().map(|(_, bytes)| bytes).sum()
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
        !self.orphans.is_empty() && !written.is_some_and(|segment| self.orphans.contains(&segment))
    }

    /// Takes the segments to remove.
    pub(super) fn take_orphans(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.orphans)
    }

    /// The seed of a segment's checksums.
    pub(super) fn salt(&self, segment: u64) -> u64 {
        self.manifest_of([]).salt(segment)
    }

    /// A manifest of all listed segments.
    pub(super) fn manifest(&self) -> Manifest {
        self.manifest_of(self.listed.iter().map(|&(segment, _)| segment))
    }

    /// A manifest of the given segments, all of which exist.
    pub(super) fn manifest_of(&self, segments: impl IntoIterator<Item = u64>) -> Manifest {
        Manifest {
            key: self.key,
            segments: segments.into_iter().collect(),
            is_last_pending: false,
            next_segment: self.next_number,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two segments of an earlier incarnation.
    fn two_segments() -> SegmentSet {
        SegmentSet::new(ExistingLog {
            segments: vec![(3, 100), (5, 20)],
            next_segment: 6,
            ..ExistingLog::default()
        })
    }

    #[test]
    fn a_segment_is_listed_once_with_its_last_length() {
        let mut segment_set = two_segments();

        let active = segment_set.take_number();
        segment_set.list(active, 0);
        segment_set.list(active, 7);

        assert_eq!((active, segment_set.len(), segment_set.bytes()), (6, 3, 127));
        assert_eq!(segment_set.manifest().segments, [3, 5, 6]);
        assert_eq!(segment_set.manifest().next_segment, 7);
        assert!(!segment_set.set_size(99, 1), "no manifest names it");
    }

    #[test]
    fn an_unlisted_segment_is_removed_once_no_write_to_it_is_in_flight() {
        let mut segment_set = two_segments();

        segment_set.keep_only(vec![(7, 60), (5, 20)]);

        assert_eq!(segment_set.manifest().segments, [7, 5]);
        assert!(!segment_set.has_removable(Some(3)));
        assert!(segment_set.has_removable(Some(5)));
        assert_eq!(segment_set.take_orphans(), [3]);
        assert!(!segment_set.has_removable(None));
    }

    #[test]
    fn nothing_of_a_discarded_log_is_synced() {
        let mut segment_set = two_segments();
        assert!(segment_set.has_unsynced());

        segment_set.discard_all();

        assert_eq!((segment_set.take_unsynced(), segment_set.len()), (None, 0));
        assert_eq!(segment_set.take_orphans(), [3, 5]);
    }
}
