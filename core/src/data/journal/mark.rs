//! The gap marker on disk. It shows the next start that some pushed changes are in no log.
//!
//! It is needed most when the disk is full. If the marker file cannot be created, the manifest is
//! removed instead, which needs no space.

use crate::limits;
use crate::machine::Instant;

use super::{File, Operation};

/// The state of the gap marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mark {
    None,
    /// The marker must be set.
    Due {
        at: Instant,
        by: By,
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
pub(super) enum By {
    /// Create an empty file, which usually succeeds even on a full disk.
    Note,
    /// Remove the manifest. A journal without one counts as incomplete, and removing needs no
    /// space.
    Loss,
}

impl Mark {
    /// When the next operation is due.
    pub(super) fn due_at(&self) -> Option<Instant> {
        match *self {
            Self::Due { at, .. } | Self::Outdated { at } => Some(at),
            Self::None | Self::Set => None,
        }
    }

    /// The operation that is due, and whether it sets the marker (or else clears it).
    pub(super) fn next(&self, now: Instant) -> Option<(bool, Operation)> {
        if self.due_at()? > now {
            return None;
        }
        let remove = |file| Operation::Remove { files: vec![file] };
        match self {
            Self::Due { by: By::Note, .. } => {
                let (file, bytes) = (File::Gap, Vec::new());
                Some((true, Operation::Replace { file, bytes }))
            }
            Self::Due { by: By::Loss, .. } => Some((true, remove(File::Manifest))),
            Self::Outdated { .. } => Some((false, remove(File::Gap))),
            Self::None | Self::Set => None,
        }
    }

    /// An operation has succeeded. The state may have changed while it ran.
    pub(super) fn on_done(&mut self, comes: bool) {
        match self {
            Self::Due { .. } if comes => *self = Self::Set,
            Self::Outdated { .. } if !comes => *self = Self::None,
            _ => {}
        }
    }

    pub(super) fn on_failed(&mut self, now: Instant) {
        match self {
            Self::Due { by: By::Note, .. } => {
                let (at, by) = (now, By::Loss);
                *self = Self::Due { at, by };
            }
            Self::Due { .. } => {
                let (at, by) = (now + limits::JOURNAL_RETRY_MIN, By::Note);
                *self = Self::Due { at, by };
            }
            Self::Outdated { at } => *at = now + limits::JOURNAL_RETRY_MAX,
            Self::None | Self::Set => {}
        }
    }

    /// Requests that the marker be set.
    pub(super) fn want(&mut self, now: Instant) {
        if matches!(self, Self::None | Self::Outdated { .. }) {
            let (at, by) = (now, By::Note);
            *self = Self::Due { at, by };
        }
    }

    /// Makes a pending attempt due at once, as the last one before shutdown.
    pub(super) fn hasten(&mut self) {
        if let Self::Due { at, .. } = self {
            *at = Instant::default();
        }
    }

    /// Requests that the marker be removed, because the gap is closed.
    pub(super) fn fade(&mut self) {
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
    fn a_gap_is_marked_by_a_note_or_by_the_loss_of_the_manifest() {
        let mut mark = Mark::None;

        mark.want(NOW);
        let (comes, note) = mark.next(NOW).expect("due at once");
        assert!(
            comes
                && matches!(
                    note,
                    Operation::Replace {
                        file: File::Gap,
                        ..
                    }
                )
        );

        mark.on_failed(NOW);
        let (comes, loss) = mark.next(NOW).expect("due at once");
        let files = vec![File::Manifest];
        assert_eq!((comes, loss), (true, Operation::Remove { files }));

        mark.on_done(true);
        assert_eq!((mark, mark.due_at()), (Mark::Set, None));
    }

    #[test]
    fn a_gap_that_is_closed_while_it_is_marked_leaves_no_mark() {
        let mut mark = Mark::None;
        mark.want(NOW);

        mark.fade();
        mark.on_done(true);
        let (comes, gone) = mark.next(NOW).expect("due at once");
        let files = vec![File::Gap];
        assert_eq!((comes, gone), (false, Operation::Remove { files }));

        mark.on_done(false);
        assert_eq!(mark, Mark::None);
    }

    #[test]
    fn nothing_fades_where_there_is_no_mark() {
        let mut mark = Mark::None;

        mark.fade();

        assert_eq!(mark, Mark::None);
    }
}
