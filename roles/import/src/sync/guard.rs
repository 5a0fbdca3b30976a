//! Tells a few deletions from a bulk delete, also if that is spread over many rounds.

use std::time::Instant;

use rollcall_core::limits;

/// The deletions that a round wants to make in one namespace.
#[derive(Clone, Copy)]
pub(super) struct PendingDeletes {
    pub(super) count: usize,
    /// The number of copies in the target, including those to delete.
    pub(super) copies: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeleteVerdict {
    Allowed,
    /// Further deletions may follow, and make it a bulk delete.
    Deferred,
    Bulk,
}

/// Watches the deletions of a sync that follows its source.
#[derive(Default)]
pub(super) struct DeleteGuard {
    /// The number of pending deletions, and when it last changed.
    pending: Option<(usize, Instant)>,
    is_blocked: bool,
}

impl PendingDeletes {
    pub(super) fn is_bulk(self) -> bool {
        self.count > limits::SYNC_DELETES_MAX || self.count > 1 && 2 * self.count > self.copies
    }
}

impl DeleteGuard {
    /// After a bulk delete, it allows nothing until no deletion is pending, or until [`Self::release`].
    /// `recent` is the number of earlier deletions that count toward one.
    pub(super) fn check(
        &mut self,
        now: Instant,
        deletes: PendingDeletes,
        recent: usize,
    ) -> DeleteVerdict {
        if deletes.count == 0 {
            (self.pending, self.is_blocked) = (None, false);
            return DeleteVerdict::Allowed;
        }
        let [count, copies] = [deletes.count, deletes.copies].map(|it| it + recent);
        self.is_blocked |= PendingDeletes { count, copies }.is_bulk();
        let unchanged = self.pending.filter(|(count, _)| *count == deletes.count);
        let (_, since) = *self.pending.insert(unchanged.unwrap_or((deletes.count, now)));
        match now.duration_since(since) {
            _ if self.is_blocked => DeleteVerdict::Bulk,
            waited if waited < limits::SYNC_DELETE_DELAY => DeleteVerdict::Deferred,
            _ => {
                self.pending = None;
                DeleteVerdict::Allowed
            }
        }
    }

    /// Ends a bulk delete whose entries have been deleted or are back.
    pub(super) fn release(&mut self) {
        self.is_blocked = false;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::DeleteVerdict::{Allowed, Bulk, Deferred};
    use super::*;

    const MOST: usize = limits::SYNC_DELETES_MAX;

    fn of(count: usize) -> PendingDeletes {
        PendingDeletes { count, copies: 100 }
    }

    #[test]
    fn a_bulk_delete_takes_many_entries_or_most_of_a_namespace() {
        let is_bulk = |(count, copies)| PendingDeletes { count, copies }.is_bulk();

        assert_eq!([(1, 1), (2, 4), (MOST, 999)].map(is_bulk), [false; 3]);
        assert_eq!([(2, 2), (3, 5), (MOST + 1, 999)].map(is_bulk), [true; 3]);
    }

    #[test]
    fn deletions_in_consecutive_rounds_are_all_held_back() {
        let (mut guard, start) = (DeleteGuard::default(), Instant::now());
        let mut round =
            |count| guard.check(start + Duration::from_secs(count as u64), of(count), 0);

        assert!((1..=MOST).all(|count| round(count) == Deferred));
        assert_eq!(round(MOST + 1), Bulk);
    }

    #[test]
    fn slow_deletions_add_up_and_stay_blocked_until_none_is_pending() {
        let (mut guard, mut now) = (DeleteGuard::default(), Instant::now());
        for recent in 0..MOST {
            assert_eq!(guard.check(now, of(1), recent), Deferred);
            now += limits::SYNC_DELETE_DELAY;
            assert_eq!(guard.check(now, of(1), recent), Allowed);
        }

        assert_eq!(guard.check(now, of(1), MOST), Bulk);
        assert_eq!([1, 0, 1].map(|it| guard.check(now, of(it), 0)), [Bulk, Allowed, Deferred]);
    }
}
