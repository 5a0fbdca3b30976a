//! Clean shutdown. The last record states that the journal is complete, and shutdown ends when
//! everything is fsynced.

use rollcall_protocol::machine::Instant;

use super::Journal;
use super::active_segment::ActiveSegment;
use super::record::JournalEntry;
use super::snapshot::JournalSnapshot;

/// The progress of a clean shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Seal {
    Open,
    Requested,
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
        let is_failed = self.gate.health.is_failed();
        if is_failed {
            self.gate.health.retry_now(Instant::default());
            self.gap_marker.retry_now();
        }
        self.seal = if is_failed || self.active.is_some() { Seal::Requested } else { Seal::Done };
    }

    /// Whether the seal is fsynced, or cannot be.
    pub fn is_sealed(&self) -> bool {
        self.seal == Seal::Done || self.is_off()
    }

    /// Appends the final record, if a shutdown has requested it.
    pub(super) fn append_seal(&mut self) {
        let version = self.version_limit.version();
        // A journal that may lack changes is not sealed, so that the next start continues the
        // recovery.
        let last = if self.is_complete() {
            JournalEntry::Sealed
        } else {
            JournalEntry::VersionLimit { version }
        };
        if let (Seal::Requested, Some(active)) = (self.seal, &mut self.active) {
            active.append(&last, self.gate.written());
            self.seal = Seal::Written;
        }
    }

    /// Finishes the shutdown once everything is fsynced.
    pub(super) fn finish_seal(&mut self) {
        let is_synced = |active: &ActiveSegment| !active.has_pending() && !active.is_unsynced();
        let snapshot = self.snapshot.as_ref();
        if self.seal == Seal::Written
            && self.active.as_ref().is_some_and(is_synced)
            && !snapshot.is_some_and(JournalSnapshot::has_unsynced_log)
        {
            self.seal = Seal::Done;
        }
    }
}
