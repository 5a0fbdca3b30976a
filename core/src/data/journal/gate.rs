//! Holds back pushes until their changes are written, so that no subscriber sees what a crash could
//! lose.
//!
//! The changes of a turn go to the disk in one write. Their pushes wait for it, and changes that
//! arrive meanwhile wait for the next write. While the disk is slow or has failed, the gate stays
//! open and pushes do not wait.

use std::time::Duration;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::disk::DiskFailure;
use rollcall_protocol::model::version::DatumVersion;

use super::health::JournalHealth;
use crate::limits;

/// The write that pushes wait for.
#[derive(Clone, Copy, Debug)]
pub(super) struct InFlightWrite {
    pub(super) started_at: Instant,
    pub(super) segment: u64,
    /// The length of the segment after this write.
    pub(super) end: u64,
    /// The newest version in this write.
    pub(super) through: DatumVersion,
    /// The write is done and its fsync is in flight. Only with `Durability::Always`.
    pub(super) is_syncing: bool,
}

/// Decides which changes may be sent to sessions.
#[derive(Debug)]
pub(super) struct PushGate {
    pub(super) health: JournalHealth,
    /// How long pushes wait for one write.
    pub(super) wait_max: Duration,
    in_flight: Option<InFlightWrite>,
    /// The newest version that is written.
    written: DatumVersion,
    /// The number of writes that every list waits for, whatever its version.
    awaited_writes: u8,
}

impl PushGate {
    /// Creates a gate that passes all versions up to `written`.
    pub(super) fn new(health: JournalHealth, written: DatumVersion) -> Self {
        Self {
            health,
            wait_max: limits::JOURNAL_WRITE_MAX,
            in_flight: None,
            written,
            awaited_writes: 0,
        }
    }

    /// Whether pushes wait for writes.
    pub(super) fn is_enforced(&self) -> bool {
        self.health == JournalHealth::Healthy
    }

    /// Whether a list with this version may be sent.
    pub(super) fn may_push(&self, version: DatumVersion) -> bool {
        !self.is_enforced() || version <= self.written && self.awaited_writes == 0
    }

    /// Makes every list wait for the write in flight, and for the next one if `has_pending`.
    pub(super) fn await_writes(&mut self, has_pending: bool) {
        self.awaited_writes = u8::from(self.in_flight.is_some()) + u8::from(has_pending);
    }

    /// Whether changes may be sent: pushes wait for no write in flight.
    pub(super) fn is_open(&self) -> bool {
        !self.is_enforced() || self.in_flight.is_none()
    }

    /// The write in flight, whether or not pushes wait for it.
    pub(super) fn in_flight(&self) -> Option<&InFlightWrite> {
        self.in_flight.as_ref()
    }

    /// The newest version that is written.
    pub(super) fn written(&self) -> DatumVersion {
        self.written
    }

    /// A write or its fsync has started.
    pub(super) fn begin(&mut self, write: InFlightWrite) {
        self.in_flight = Some(write);
    }

    /// Takes the write in flight, which has succeeded or failed.
    pub(super) fn end(&mut self) -> InFlightWrite {
        let write = self.in_flight.take();
        write.expect("a foreground completion has a write in flight")
    }

    /// A write has succeeded.
    pub(super) fn on_written(&mut self, now: Instant, write: &InFlightWrite) {
        self.written = self.written.max(write.through);
        self.awaited_writes = self.awaited_writes.saturating_sub(1);
        if let JournalHealth::Slow { since } = &mut self.health
            && now.since(write.started_at) >= self.wait_max
        {
            *since = now;
        }
    }

    /// Stops enforcing the gate when a write takes too long, and resumes after a period without
    /// slow writes.
    pub(super) fn check_latency(&mut self, now: Instant) {
        match (&self.health, &self.in_flight) {
            (JournalHealth::Healthy, Some(write))
                if now.since(write.started_at) >= self.wait_max =>
            {
                self.health = JournalHealth::Slow { since: now };
            }
            (JournalHealth::Slow { since }, None)
                if now.since(*since) >= limits::JOURNAL_RECOVERY_PERIOD =>
            {
                self.health = JournalHealth::Healthy;
            }
            _ => {}
        }
    }

    /// Returns a failure if too many bytes are `pending` behind a slow write. Size alone is not a
    /// failure, because a single turn can exceed the limit.
    pub(super) fn check_stall(&self, now: Instant, pending: usize) -> Option<DiskFailure> {
        let waited = now.since(self.in_flight?.started_at);
        let limit = match waited {
            _ if waited >= limits::JOURNAL_STALL_MAX => limits::JOURNAL_PENDING_BYTES_MAX,
            _ if waited >= limits::JOURNAL_WRITE_MAX => limits::JOURNAL_STALLED_BYTES_MAX,
            _ => return None,
        };
        (pending > limit).then(|| DiskFailure {
            is_full: false,
            message: format!("disk stalled: {pending} bytes are waiting to be written to the journal, the limit is {limit}"),
        })
    }

    /// When `check_latency` has work, unless a write completes first.
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        match (&self.health, &self.in_flight) {
            (JournalHealth::Healthy, Some(write)) => Some(write.started_at + self.wait_max),
            (JournalHealth::Slow { since }, None) => Some(*since + limits::JOURNAL_RECOVERY_PERIOD),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_below_those_written_can_be_made_to_wait_for_its_own_write() {
        let version = DatumVersion::new(8);
        let mut gate = PushGate::new(JournalHealth::Healthy, version.successor());
        let write = InFlightWrite {
            started_at: Instant(0),
            segment: 0,
            end: 0,
            through: version,
            is_syncing: false,
        };
        gate.begin(write);

        gate.await_writes(true);

        for _ in 0..2 {
            assert!(!gate.may_push(version));
            gate.on_written(Instant(0), &write);
        }
        assert!(gate.may_push(version));
    }

    const BEFORE: DatumVersion = DatumVersion::new(7);
    const CHANGED: DatumVersion = DatumVersion::new(8);

    fn gate() -> PushGate {
        PushGate::new(JournalHealth::Healthy, BEFORE)
    }

    fn at(passed: Duration) -> Instant {
        Instant::default() + passed
    }

    fn write_started_at(started_at: Instant) -> InFlightWrite {
        InFlightWrite { started_at, segment: 0, end: 100, through: CHANGED, is_syncing: false }
    }

    #[test]
    fn a_longer_wait_holds_pushes_until_it_ends() {
        let mut gate = gate();
        gate.wait_max = limits::JOURNAL_WRITE_MAX * 100;
        gate.begin(write_started_at(Instant::default()));

        gate.check_latency(at(limits::JOURNAL_WRITE_MAX));
        assert!(!gate.may_push(CHANGED));
        assert_eq!(gate.next_timeout(), Some(at(gate.wait_max)));

        gate.check_latency(at(gate.wait_max));
        assert!(gate.may_push(CHANGED));
    }

    #[test]
    fn a_change_is_pushed_once_it_is_written() {
        let mut gate = gate();
        let now = Instant::default();

        gate.begin(write_started_at(now));
        assert!(!gate.is_open());
        assert!(gate.may_push(BEFORE) && !gate.may_push(CHANGED));

        let write = gate.end();
        gate.on_written(now, &write);
        assert!(gate.is_open() && gate.may_push(CHANGED));
    }

    #[test]
    fn a_slow_write_opens_the_gate_until_the_disk_is_fast_again() {
        let mut gate = gate();
        gate.begin(write_started_at(Instant::default()));
        let late = at(limits::JOURNAL_WRITE_MAX);
        assert_eq!(gate.next_timeout(), Some(late));

        gate.check_latency(late);
        assert!(gate.is_open() && gate.may_push(CHANGED));

        let write = gate.end();
        gate.on_written(late, &write);
        let calm = late + limits::JOURNAL_RECOVERY_PERIOD;
        assert_eq!(gate.next_timeout(), Some(calm));
        gate.check_latency(calm);
        assert!(gate.is_enforced());
    }

    #[test]
    fn a_large_backlog_is_a_stall_only_behind_a_slow_write() {
        let mut gate = gate();
        let much = limits::JOURNAL_STALLED_BYTES_MAX.max(limits::JOURNAL_PENDING_BYTES_MAX) + 1;
        assert_eq!(gate.check_stall(at(limits::JOURNAL_RECOVERY_PERIOD), much), None);

        gate.begin(write_started_at(Instant::default()));

        assert_eq!(gate.check_stall(Instant::default(), much), None);
        assert!(gate.check_stall(at(limits::JOURNAL_WRITE_MAX), much).is_some());
        assert!(gate.check_stall(at(limits::JOURNAL_STALL_MAX), much).is_some());
        assert_eq!(gate.check_stall(at(limits::JOURNAL_STALL_MAX), 0), None);
    }
}
