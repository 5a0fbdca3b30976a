//! The gap marker on disk. It shows the next start that some pushed changes are in no log.
//!
//! It is needed most when the disk is full. If the marker file cannot be created, the manifest is
//! removed instead, which needs no space.

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::disk::{DiskOperation, JournalFile};

use crate::limits;

/// The state of the gap marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GapMarker {
    None,
    /// The marker must be set.
    Due {
        at: Instant,
        method: MarkMethod,
    },
    /// The marker is on disk, or may be.
    Set,
    /// The marker may be removed.
    Outdated {
        at: Instant,
    },
}

/// How the marker is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MarkMethod {
    /// Create an empty file, which usually succeeds even on a full disk.
    CreateFile,
    /// Remove the manifest. A journal without one counts as incomplete, and removing needs no
    /// space.
    RemoveManifest,
}

impl GapMarker {
    /// When the next operation is due.
    pub(super) fn due_at(&self) -> Option<Instant> {
        match *self {
            Self::Due { at, .. } | Self::Outdated { at } => Some(at),
            Self::None | Self::Set => None,
        }
    }

    /// The operation that is due, and whether it sets the marker (or else clears it).
    pub(super) fn next(&self, now: Instant) -> Option<(bool, DiskOperation)> {
        if self.due_at()? > now {
            return None;
        }
        let remove = |file| DiskOperation::Remove { files: vec![file] };
        match self {
            Self::Due { method: MarkMethod::CreateFile, .. } => {
                let (file, bytes) = (JournalFile::Gap, Vec::new());
                Some((true, DiskOperation::Replace { file, bytes }))
            }
            Self::Due { method: MarkMethod::RemoveManifest, .. } => {
                Some((true, remove(JournalFile::Manifest)))
            }
            Self::Outdated { .. } => Some((false, remove(JournalFile::Gap))),
            Self::None | Self::Set => None,
        }
    }

    /// An operation has succeeded. The state may have changed while it ran.
    pub(super) fn on_done(&mut self, sets: bool) {
        match self {
            Self::Due { .. } if sets => *self = Self::Set,
            Self::Outdated { .. } if !sets => *self = Self::None,
            _ => {}
        }
    }

    pub(super) fn on_failed(&mut self, now: Instant) {
        match self {
            Self::Due { method: MarkMethod::CreateFile, .. } => {
                let (at, method) = (now, MarkMethod::RemoveManifest);
                *self = Self::Due { at, method };
            }
            Self::Due { .. } => {
                let (at, method) = (now + limits::JOURNAL_RETRY_MIN, MarkMethod::CreateFile);
                *self = Self::Due { at, method };
            }
            Self::Outdated { at } => *at = now + limits::JOURNAL_RETRY_MAX,
            Self::None | Self::Set => {}
        }
    }

    /// Requests that the marker be set.
    pub(super) fn request(&mut self, now: Instant) {
        if matches!(self, Self::None | Self::Outdated { .. }) {
            let (at, method) = (now, MarkMethod::CreateFile);
            *self = Self::Due { at, method };
        }
    }

    /// Makes a pending attempt due at once, as the last one before shutdown.
    pub(super) fn retry_now(&mut self) {
        if let Self::Due { at, .. } = self {
            *at = Instant::default();
        }
    }

    /// Requests that the marker be removed, because the gap is closed.
    pub(super) fn clear(&mut self) {
        if *self != Self::None {
            let at = Instant::default();
            *self = Self::Outdated { at };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Instant = Instant(7);

    #[test]
    fn a_gap_is_marked_by_a_file_or_by_removing_the_manifest() {
        let mut marker = GapMarker::None;

        marker.request(NOW);
        let (sets, note) = marker.next(NOW).expect("due at once");
        assert!(sets && matches!(note, DiskOperation::Replace { file: JournalFile::Gap, .. }));

        marker.on_failed(NOW);
        let (sets, loss) = marker.next(NOW).expect("due at once");
        let files = vec![JournalFile::Manifest];
        assert_eq!((sets, loss), (true, DiskOperation::Remove { files }));

        marker.on_done(true);
        assert_eq!((marker, marker.due_at()), (GapMarker::Set, None));
    }

    #[test]
    fn a_gap_that_is_closed_while_it_is_marked_leaves_no_mark() {
        let mut marker = GapMarker::None;
        marker.request(NOW);

        marker.clear();
        marker.on_done(true);
        let (sets, gone) = marker.next(NOW).expect("due at once");
        let files = vec![JournalFile::Gap];
        assert_eq!((sets, gone), (false, DiskOperation::Remove { files }));

        marker.on_done(false);
        assert_eq!(marker, GapMarker::None);
    }

    #[test]
    fn clearing_an_absent_marker_does_nothing() {
        let mut marker = GapMarker::None;

        marker.clear();

        assert_eq!(marker, GapMarker::None);
    }
}
