//! Decides whether to report the journal's disk as slow.
//!
//! Pushes stop waiting after one late write, but that says little about the disk: the write may be
//! large, or the process may have had no CPU. A disk is slow if most writes take too long for their
//! size over several seconds, or if one write hangs.

use std::time::Duration;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

use super::DataReport;
use crate::limits;

/// The number of checks that a write must outlast to be slow. The first check only starts the
/// clock, because a write is submitted at the end of a turn that may have been long.
const CHECKS_UNTIL_SLOW: u32 = 2;
/// The interval between further checks. Counting checks instead of time ignores a paused process.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The number of checks after which a write hangs.
const CHECKS_UNTIL_HUNG: u32 = CHECKS_UNTIL_SLOW + limits::SLOW_DISK_PERIOD.as_secs() as u32;
/// How many more slow writes than fast ones make a disk slow.
const SURPLUS_MIN: u32 = 3;
/// The surplus is capped, so that this many fast writes always end the report.
const SURPLUS_MAX: u32 = 8;

/// The write in flight.
#[derive(Debug)]
struct WatchedWrite {
    /// The time that it may take after its first check.
    allowance: Duration,
    check_at: Instant,
    /// The number of checks that found it unfinished.
    checks: u32,
}

/// The recent speed of the journal's writes.
#[derive(Debug, Default)]
pub(super) struct DiskSpeed {
    write: Option<WatchedWrite>,
    /// The slow writes minus the fast ones, since `first_slow_at`.
    surplus: u32,
    first_slow_at: Instant,
    last_slow_at: Instant,
    is_slow: bool,
}

impl DiskSpeed {
    /// The message for operators, while the disk is slow.
    pub(super) fn degraded_reason(&self) -> Option<Message> {
        self.is_slow.then(|| {
            let seconds = limits::SLOW_DISK_PERIOD.as_secs();
            message!(
                "health_slow_disk",
                "slow disk: journal writes have been late for over {seconds} s",
                seconds
            )
        })
    }

    /// A write of this size has started.
    pub(super) fn begin(&mut self, now: Instant, bytes: usize) {
        let transfer = Duration::from_secs_f64(bytes as f64 / limits::SLOW_DISK_BYTES_PER_SECOND);
        self.write = Some(WatchedWrite {
            allowance: limits::SLOW_DISK_MARGIN + transfer,
            check_at: now + limits::JOURNAL_WRITE_MAX,
            checks: 0,
        });
    }

    /// The write has succeeded.
    pub(super) fn end(&mut self, now: Instant) -> Option<DataReport> {
        if self.write.take()?.checks < CHECKS_UNTIL_SLOW {
            self.surplus = self.surplus.saturating_sub(1);
            return self.set_slow(self.is_slow && self.surplus > 0);
        }
        if self.surplus == 0 {
            self.first_slow_at = now;
        }
        self.last_slow_at = now;
        self.surplus = (self.surplus + 1).min(SURPLUS_MAX);
        let has_lasted = now.since(self.first_slow_at) >= limits::SLOW_DISK_PERIOD;
        self.set_slow(self.is_slow || has_lasted && self.surplus >= SURPLUS_MIN)
    }

    /// Checks on the write in flight, and forgets slow writes that were not repeated.
    pub(super) fn check(&mut self, now: Instant) -> Option<DataReport> {
        if self.next_timeout()? > now {
            return None;
        }
        let Some(write) = &mut self.write else {
            self.surplus = 0;
            return self.set_slow(false);
        };
        write.checks = write.checks.saturating_add(1);
        let pause = match write.checks {
            1 => write.allowance,
            _ => CHECK_INTERVAL,
        };
        write.check_at = now + pause;
        let is_hung = write.checks >= CHECKS_UNTIL_HUNG;
        self.set_slow(self.is_slow || is_hung)
    }

    /// When `check` has work, unless a write starts or ends first.
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        match &self.write {
            Some(write) => Some(write.check_at),
            None => (self.surplus > 0).then(|| self.last_slow_at + limits::SLOW_DISK_MEMORY),
        }
    }

    /// Returns a report if the verdict changes.
    fn set_slow(&mut self, is_slow: bool) -> Option<DataReport> {
        if std::mem::replace(&mut self.is_slow, is_slow) == is_slow {
            return None;
        }
        let degraded = self.degraded_reason().map(DataReport::JournalDegraded);
        degraded.or(Some(DataReport::JournalRecovered))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SMALL: usize = 200;

    /// A disk whose timeouts fire on time.
    #[derive(Default)]
    struct WatchedDisk {
        speed: DiskSpeed,
        now: Instant,
        reports: Vec<DataReport>,
    }

    impl WatchedDisk {
        fn pass(&mut self, ms: u64) {
            let until = self.now + Duration::from_millis(ms);
            while let Some(at) = self.speed.next_timeout().filter(|at| *at <= until) {
                self.reports.extend(self.speed.check(at));
            }
            self.now = until;
        }

        fn write(&mut self, bytes: usize, ms: u64) {
            self.speed.begin(self.now, bytes);
            self.pass(ms);
            self.reports.extend(self.speed.end(self.now));
        }
    }

    #[test]
    fn large_writes_at_a_normal_rate_are_not_reported() {
        let mut disk = WatchedDisk::default();

        (0..50).for_each(|_| disk.write(32 << 20, 1_000));

        assert_eq!(disk.reports, []);
    }

    #[test]
    fn occasional_slow_writes_are_not_reported() {
        let mut disk = WatchedDisk::default();

        for _ in 0..50 {
            disk.write(SMALL, 2_000);
            disk.write(SMALL, 1);
        }
        for _ in 0..50 {
            disk.write(SMALL, 500);
            disk.pass(30_000);
        }

        assert_eq!(disk.reports, []);
    }

    #[test]
    fn long_turns_and_pauses_do_not_count_against_the_disk() {
        let mut disk = WatchedDisk::default();

        for _ in 0..50 {
            disk.speed.begin(disk.now, SMALL);
            disk.now = disk.now + Duration::from_secs(10);
            disk.reports.extend(disk.speed.check(disk.now));
            disk.reports.extend(disk.speed.end(disk.now));
        }

        assert_eq!(disk.reports, []);
    }

    #[test]
    fn writes_that_stay_slow_are_reported_until_they_are_fast() {
        let mut disk = WatchedDisk::default();

        (0..50).for_each(|_| disk.write(SMALL, 50));
        assert_eq!(disk.reports, []);
        (0..50).for_each(|_| disk.write(SMALL, 50));
        disk.write(SMALL, 1);
        assert!(disk.speed.degraded_reason().is_some());
        (0..SURPLUS_MAX).for_each(|_| disk.write(SMALL, 1));

        assert!(matches!(
            disk.reports[..],
            [DataReport::JournalDegraded(_), DataReport::JournalRecovered]
        ));
    }

    #[test]
    fn a_hung_write_is_reported_before_it_ends() {
        let mut disk = WatchedDisk::default();

        disk.speed.begin(disk.now, SMALL);
        disk.pass(4_000);
        assert!(disk.speed.degraded_reason().is_some());
        assert_eq!(disk.speed.end(disk.now), None);
        disk.pass(60_000);

        assert_eq!(disk.speed.degraded_reason(), None);
        assert_eq!(disk.speed.next_timeout(), None);
    }
}
