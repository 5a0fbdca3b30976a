//! Handles a slow or failed disk. Pushes continue without it, and after a failure the journal is
//! valid again once a snapshot completes.

use crate::machine::Instant;

use super::condition::Condition;
use super::mark::Mark;
use super::seal::Seal;
use super::snapshot::Snapshot;
use super::{Failure, Journal, Report};

impl Journal {
    /// Why the journal is degraded, for health checks.
    pub fn trouble(&self) -> Option<String> {
        self.gate.condition.trouble()
    }

    /// The error, if the disk has failed. A disk that is only slow loses nothing and has no error.
    pub fn failure(&self) -> Option<&str> {
        match &self.gate.condition {
            Condition::Failed { error, .. } => Some(error),
            Condition::Off | Condition::Healthy | Condition::Behind { .. } => None,
        }
    }

    /// Stops waiting for a slow write, and fails the journal if too much is pending behind it.
    pub(super) fn notice_delay(&mut self, now: Instant) {
        self.reports.extend(self.gate.notice_delay(now));
        if let Some(failure) = self.gate.notice_stall(now, self.pending_bytes()) {
            self.fail(now, failure);
        }
    }

    /// Marks the journal as failed until a snapshot completes.
    pub(super) fn fail(&mut self, now: Instant, failure: Failure) {
        let retry_at = self.gate.condition.retry_at();
        if retry_at.is_some_and(|retry_at| now < retry_at) {
            // Operations that were in flight at the first failure fail too. They are not new
            // failures.
            return;
        }
        if retry_at.is_none() {
            let said = failure.said.clone();
            self.reports.push(Report::JournalDegraded(said));
        }
        self.gate.condition.fail(now, failure.said);
        let snapshot = self.snapshot.take();
        if let Some(live) = self.live.take() {
            if snapshot.as_ref().is_some_and(Snapshot::closes_gap) {
                self.shelf.discard(live.segment());
            } else {
                // The segment stays until a snapshot completes, because it is valid up to the
                // failure.
                self.shelf.name(live.segment(), live.written());
            }
        }
        self.ceiling.on_live_lost();
        let made_up = snapshot.as_ref().is_some_and(Snapshot::makes_up);
        if let Some(snapshot) = snapshot {
            self.give_up(snapshot);
        }
        if failure.is_full && made_up {
            self.make_room(now);
        }
        self.mark.want(now);
        if self.seal != Seal::Open {
            self.seal = Seal::Done;
        }
    }

    /// Discards the log if it has filled the disk and leaves no space for a snapshot. Most of it is
    /// outdated, and the gap marker already flags it as incomplete.
    fn make_room(&mut self, now: Instant) {
        if self.mark == Mark::Set && self.accounts.is_mostly_dead(self.shelf.bytes()) {
            self.shelf.discard_all();
            self.gate.condition.retry_now(now);
        }
    }
}
