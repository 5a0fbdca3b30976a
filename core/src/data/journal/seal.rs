//! Clean shutdown. The last record states that the journal is complete, and shutdown ends when
//! everything is fsynced.

use super::Journal;
use super::live::Live;
use super::record::Entry;
use super::snapshot::Snapshot;
use crate::machine::Instant;

/// The progress of a clean shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Seal {
    Open,
    Wanted,
    Written,
    Done,
}

impl Journal {
    /// Starts a clean shutdown: writes the pending records, then the seal. A failed disk is retried
    /// once more, immediately.
    pub fn seal(&mut self) {
        if self.seal != Seal::Open {
            return;
        }
        let is_failed = self.gate.condition.is_failed();
        if is_failed {
            self.gate.condition.retry_now(Instant::default());
            self.mark.hasten();
        }
        self.seal = if is_failed || self.live.is_some() {
            Seal::Wanted
        } else {
            Seal::Done
        };
    }

    /// Whether the seal is fsynced, or cannot be.
    pub fn is_sealed(&self) -> bool {
        self.seal == Seal::Done || self.is_off()
    }

    /// Appends the final record, if a shutdown has requested it.
    pub(super) fn append_seal(&mut self) {
        let version = self.ceiling.version();
        // A journal that may lack changes is not sealed, so that the next start continues the
        // recovery.
        let last = if self.is_complete() {
            Entry::Sealed
        } else {
            Entry::Ceiling { version }
        };
        if let (Seal::Wanted, Some(live)) = (self.seal, &mut self.live) {
            live.append(&last, self.gate.written());
            self.seal = Seal::Written;
        }
    }

    /// Finishes the shutdown once everything is fsynced.
    pub(super) fn finish_seal(&mut self) {
        let is_whole = |live: &Live| !live.has_pending() && !live.is_unsynced();
        let former = self.snapshot.as_ref();
        if self.seal == Seal::Written
            && self.live.as_ref().is_some_and(is_whole)
            && !former.is_some_and(Snapshot::awaits_medium)
        {
            self.seal = Seal::Done;
        }
    }
}
