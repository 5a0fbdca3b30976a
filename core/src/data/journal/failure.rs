//! Handles a slow or failed disk. Pushes continue without it, and after a failure the journal is
//! valid again once a snapshot completes.

use rollcall_protocol::machine::Instant;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::disk::DiskFailure;

use super::disk_speed::DiskSpeed;
use super::gap_marker::GapMarker;
use super::health::JournalHealth;
use super::seal::Seal;
use super::snapshot::JournalSnapshot;
use super::{DataReport, Journal};

impl Journal {
    /// Why the journal is degraded, for health checks.
    pub fn degraded_reason(&self) -> Option<Message> {
        let failure = self.failure().map(failure_reason);
        failure.or_else(|| self.speed.degraded_reason())
    }

    /// Whether pushes may be ahead of the disk, because it has failed or a recent write was late.
    pub fn is_bypassed(&self) -> bool {
        !self.is_off() && !self.gate.is_enforced()
    }

    /// The error, if the disk has failed. A disk that is only slow loses nothing and has no error.
    pub fn failure(&self) -> Option<&str> {
        match &self.gate.health {
            JournalHealth::Failed { error, .. } => Some(error),
            JournalHealth::Off | JournalHealth::Healthy | JournalHealth::Slow { .. } => None,
        }
    }

    /// Stops waiting for a slow write, and fails the journal if too much is pending behind it.
    pub(super) fn check_latency(&mut self, now: Instant) {
        self.gate.check_latency(now);
        self.reports.extend(self.speed.check(now));
        if let Some(failure) = self.gate.check_stall(now, self.pending_bytes()) {
            self.fail(now, failure);
        }
    }

    /// Marks the journal as failed until a snapshot completes.
    pub(super) fn fail(&mut self, now: Instant, failure: DiskFailure) {
        let retry_at = self.gate.health.retry_at();
        if retry_at.is_some_and(|retry_at| now < retry_at) {
            // Operations that were in flight at the first failure fail too. They are not new
            // failures.
            return;
        }
        if retry_at.is_none() {
            self.reports.push(DataReport::JournalDegraded(failure_reason(&failure.message)));
        }
        self.gate.health.fail(now, failure.message);
        self.speed = DiskSpeed::default();
        let snapshot = self.snapshot.take();
        if let Some(active) = self.active.take() {
            if snapshot.as_ref().is_some_and(JournalSnapshot::closes_gap) {
                self.segments.discard(active.segment());
            } else {
                // The segment stays until a snapshot completes, because it is valid up to the
                // failure.
                self.segments.list(active.segment(), active.written());
            }
        }
        self.version_limit.on_segment_failed();
        let was_recovery = snapshot.as_ref().is_some_and(JournalSnapshot::is_recovery);
        if let Some(snapshot) = snapshot {
            self.abort_snapshot(snapshot);
        }
        if failure.is_full && was_recovery {
            self.free_disk_space(now);
        }
        self.gap_marker.request(now);
        if self.seal != Seal::Open {
            self.seal = Seal::Done;
        }
    }

    /// Discards the log if it has filled the disk and leaves no space for a snapshot. Most of it is
    /// outdated, and the gap marker already flags it as incomplete.
    fn free_disk_space(&mut self, now: Instant) {
        if self.gap_marker == GapMarker::Set && self.usage.is_mostly_dead(self.segments.bytes()) {
            self.segments.discard_all();
            self.gate.health.retry_now(now);
        }
    }
}

fn failure_reason(error: &str) -> Message {
    message!("journal_failed", "{error}", error)
}
