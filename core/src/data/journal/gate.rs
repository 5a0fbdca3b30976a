//! Holds back pushes until their changes are written, so that no subscriber sees what a crash could
//! lose.
//!
//! The changes of a turn go to the disk in one write. Their pushes wait for it, and changes that
//! arrive meanwhile wait for the next write. While the disk is slow or has failed, the gate stays
//! open and pushes do not wait.

use crate::limits;
use crate::machine::Instant;
use crate::model::version::DatumVersion;

use super::condition::{Condition, behind};
use super::{Failure, Report};

/// The write that pushes wait for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Turn {
    pub(super) began: Instant,
    pub(super) segment: u64,
    /// The length of the segment after this write.
    pub(super) end: u64,
    /// The newest version in this write.
    pub(super) through: DatumVersion,
    /// The write is done and its fsync is in flight. Only with `Durability::Always`.
    pub(super) syncs: bool,
}

/// Decides which changes may be sent to sessions.
#[derive(Debug)]
pub(super) struct Gate {
    pub(super) condition: Condition,
    turn: Option<Turn>,
    /// The newest version that is written.
    written: DatumVersion,
}

impl Gate {
    /// Creates a gate that passes all versions up to `written`.
    pub(super) fn new(condition: Condition, written: DatumVersion) -> Self {
        Self {
            condition,
            turn: None,
            written,
        }
    }

    /// Whether pushes wait for writes.
    pub(super) fn is_in_force(&self) -> bool {
        self.condition == Condition::Healthy
    }

    /// Whether a list with this version may be sent.
    pub(super) fn lets_through(&self, version: DatumVersion) -> bool {
        !self.is_in_force() || version <= self.written
    }

    /// Whether changes may be sent: pushes wait for no write in flight.
    pub(super) fn is_open(&self) -> bool {
        !self.is_in_force() || self.turn.is_none()
    }

    /// The write in flight, whether or not pushes wait for it.
    pub(super) fn turn(&self) -> Option<&Turn> {
        self.turn.as_ref()
    }

    /// The newest version that is written.
    pub(super) fn written(&self) -> DatumVersion {
        self.written
    }

    /// A write or its fsync has started.
    pub(super) fn begin(&mut self, turn: Turn) {
        self.turn = Some(turn);
    }

    /// Takes the write in flight, which has succeeded or failed.
    pub(super) fn end(&mut self) -> Turn {
        let turn = self.turn.take();
        turn.expect("the lane of turns ends only what it began")
    }

    /// A write has succeeded.
    pub(super) fn on_written(&mut self, now: Instant, turn: &Turn) {
        self.written = self.written.max(turn.through);
        if let Condition::Behind { since } = &mut self.condition
            && now.since(turn.began) >= limits::JOURNAL_WRITE_MAX
        {
            *since = now;
        }
    }

    /// Stops enforcing the gate when a write takes too long, and resumes after a period without
    /// slow writes.
    pub(super) fn notice_delay(&mut self, now: Instant) -> Option<Report> {
        match (&self.condition, &self.turn) {
            (Condition::Healthy, Some(turn))
                if now.since(turn.began) >= limits::JOURNAL_WRITE_MAX =>
            {
                self.condition = Condition::Behind { since: now };
                Some(Report::JournalDegraded(behind()))
            }
            (Condition::Behind { since }, None) if now.since(*since) >= limits::JOURNAL_CALM => {
                self.condition = Condition::Healthy;
                Some(Report::JournalRecovered)
            }
            _ => None,
        }
    }

    /// Returns a failure if too many bytes are `pending` behind a slow write. Size alone is not a
    /// failure, because a single turn can exceed the limit.
    pub(super) fn notice_stall(&self, now: Instant, pending: usize) -> Option<Failure> {
        let waited = now.since(self.turn?.began);
        let limit = match waited {
            _ if waited >= limits::JOURNAL_STALL_MAX => limits::JOURNAL_PENDING_BYTES_MAX,
            _ if waited >= limits::JOURNAL_WRITE_MAX => limits::JOURNAL_STALLED_BYTES_MAX,
            _ => return None,
        };
        (pending > limit).then(|| Failure {
            is_full: false,
            said: format!("disk stalled: {pending} bytes are waiting to be written to the journal, the limit is {limit}"),
        })
    }

    /// When `check_latency` has work, unless a write completes first.
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        match (&self.condition, &self.turn) {
            (Condition::Healthy, Some(turn)) => Some(turn.began + limits::JOURNAL_WRITE_MAX),
            (Condition::Behind { since }, None) => Some(*since + limits::JOURNAL_CALM),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const BEFORE: DatumVersion = DatumVersion::new(7);
    const CHANGED: DatumVersion = DatumVersion::new(8);

    fn gate() -> Gate {
        Gate::new(Condition::Healthy, BEFORE)
    }

    fn at(passed: Duration) -> Instant {
        Instant::default() + passed
    }

    fn turn(began: Instant) -> Turn {
        Turn {
            began,
            segment: 0,
            end: 100,
            through: CHANGED,
            syncs: false,
        }
    }

    #[test]
    fn a_change_is_told_once_it_is_written() {
        let mut gate = gate();
        let now = Instant::default();

        gate.begin(turn(now));
        assert!(!gate.is_open());
        assert!(gate.lets_through(BEFORE) && !gate.lets_through(CHANGED));

        let turn = gate.end();
        gate.on_written(now, &turn);
        assert!(gate.is_open() && gate.lets_through(CHANGED));
    }

    #[test]
    fn a_slow_write_opens_the_gate_and_a_calm_disk_puts_it_in_force_again() {
        let mut gate = gate();
        gate.begin(turn(Instant::default()));
        let late = at(limits::JOURNAL_WRITE_MAX);
        assert_eq!(gate.next_timeout(), Some(late));

        let noticed = gate.notice_delay(late);
        assert!(matches!(noticed, Some(Report::JournalDegraded(_))));
        assert!(gate.is_open() && gate.lets_through(CHANGED));
        assert_eq!(gate.notice_delay(late), None);

        let turn = gate.end();
        gate.on_written(late, &turn);
        let calm = late + limits::JOURNAL_CALM;
        assert_eq!(gate.next_timeout(), Some(calm));
        assert_eq!(gate.notice_delay(calm), Some(Report::JournalRecovered));
        assert!(gate.is_in_force());
    }

    #[test]
    fn much_that_waits_is_a_stall_only_behind_a_slow_write() {
        let mut gate = gate();
        let much = limits::JOURNAL_STALLED_BYTES_MAX.max(limits::JOURNAL_PENDING_BYTES_MAX) + 1;
        assert_eq!(gate.notice_stall(at(limits::JOURNAL_CALM), much), None);

        gate.begin(turn(Instant::default()));

        assert_eq!(gate.notice_stall(Instant::default(), much), None);
        assert!(
            gate.notice_stall(at(limits::JOURNAL_WRITE_MAX), much)
                .is_some()
        );
        assert!(
            gate.notice_stall(at(limits::JOURNAL_STALL_MAX), much)
                .is_some()
        );
        assert_eq!(gate.notice_stall(at(limits::JOURNAL_STALL_MAX), 0), None);
    }
}
