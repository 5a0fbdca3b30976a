//! A disk that is slow or fails: pushes go on without it, and what follows counts once a snapshot is complete.

use crate::machine::Instant;

use super::condition::Condition;
use super::mark::Mark;
use super::seal::Seal;
use super::snapshot::Snapshot;
use super::{Failure, Journal, Report};

impl Journal {
    /// What is wrong with it, for whoever asks after its health.
    pub fn trouble(&self) -> Option<String> {
        self.gate.condition.trouble()
    }

    /// Why nothing of it counts, if the disk fails; of a disk that is only slow all does.
    pub fn failure(&self) -> Option<&str> {
        match &self.gate.condition {
            Condition::Failed { error, .. } => Some(error),
            Condition::Off | Condition::Healthy | Condition::Behind { .. } => None,
        }
    }

    /// A write that takes too long is not waited for any more, and one before which too much waits counts as failed.
    pub(super) fn notice_delay(&mut self, now: Instant) {
        self.reports.extend(self.gate.notice_delay(now));
        if let Some(failure) = self.gate.notice_stall(now, self.pending_bytes()) {
            self.fail(now, failure);
        }
    }

    /// Nothing that was written counts any more, until a snapshot is complete.
    pub(super) fn fail(&mut self, now: Instant, failure: Failure) {
        let retry_at = self.gate.condition.retry_at();
        if retry_at.is_some_and(|retry_at| now < retry_at) {
            // What was under way when the disk failed ends so, too.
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
                // The segment stays until a snapshot is complete: up to its damage it is sound.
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

    /// A disk that the log itself has filled has no room for what is left of it unless the log goes first: most of it is outdated, and
    /// what it knows does not count without caution any more.
    fn make_room(&mut self, now: Instant) {
        if self.mark == Mark::Set && self.accounts.is_mostly_dead(self.shelf.bytes()) {
            self.shelf.discard_all();
            self.gate.condition.retry_now(now);
        }
    }
}
