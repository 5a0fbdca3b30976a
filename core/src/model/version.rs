//! Datum versions: strictly increasing, in the format that SOFARegistry clients already hold.
//!
//! The format is `(milliseconds since 2019-01-01 00:00 Beijing time) << 15 | sequence`, because a
//! client that migrates from the Java server compares our versions with those it has. The lowest
//! three bits come from the slot's ownership epoch, so that two owners of one shard never issue the
//! same version.

use serde::{Deserialize, Serialize};

use crate::limits;
use crate::machine::Now;

/// 2019-01-01 00:00 Beijing time, in Unix milliseconds.
const BASE_TIME_MS: u64 = 1_546_272_000_000;
const SEQUENCE_BITS: u32 = 15;
const OWNERSHIP_BITS: u32 = 3;
/// No valid version exceeds this before the year 4000. Accepting a higher one from a peer could
/// exhaust the version space.
const OBSERVED_MAX: u64 = 1 << 61;
/// Versions that run ahead of the clock are reserved in blocks of this many bits: half a minute's
/// worth.
const VERSIONS_RESERVED_BITS: u32 = 30;
const OWNERSHIP_MASK: u64 = (1 << OWNERSHIP_BITS) - 1;

/// The version of a datum. Clients accept a list only if its version is higher than the one they
/// hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct DatumVersion(u64);

impl DatumVersion {
    /// The version of a service that the server has never seen. Every client that holds a list
    /// ignores it, so an empty server cannot wipe a client's list.
    pub const UNKNOWN: Self = Self(1);

    /// Higher than every issued version.
    pub const MAX: Self = Self(u64::MAX);

    /// Creates a version from its number.
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    /// Returns the number as sent to clients. It stays below 2^63 until the year 10,000.
    pub fn wire(self) -> i64 {
        i64::try_from(self.0).unwrap_or(i64::MAX)
    }

    /// Returns when the version was issued, in Unix milliseconds, or `None` if it is lower than
    /// every clock-based version.
    pub fn issued_ms(self) -> Option<u64> {
        let since = self.0 >> SEQUENCE_BITS;
        (since > 0).then_some(BASE_TIME_MS + since)
    }

    /// Returns the lowest version above this one.
    pub fn successor(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// Returns the number.
    pub fn number(self) -> u64 {
        self.0
    }
}

/// A range of versions that may be issued once its limit has been fsynced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reservation {
    /// The highest reserved version.
    pub version_limit: DatumVersion,
    /// The midpoint of the range, at which the next range should be reserved.
    pub renew_at: DatumVersion,
}

fn by_clock(wall_ms: u64) -> u64 {
    wall_ms.saturating_sub(BASE_TIME_MS) << SEQUENCE_BITS
}

/// Issues the versions of one shard.
#[derive(Debug)]
pub struct VersionClock {
    highest: u64,
    ownership: u64,
}

impl VersionClock {
    /// Creates a clock that issues only versions above `floor`, for this ownership epoch.
    pub fn new(floor: DatumVersion, ownership: u64) -> Self {
        Self {
            highest: floor.0,
            ownership: ownership & OWNERSHIP_MASK,
        }
    }

    /// Issues a version above all earlier ones. It follows the wall clock, unless that has jumped
    /// back or has reached `clock_max`.
    pub fn next(&mut self, now: Now, clock_max: DatumVersion) -> DatumVersion {
        self.next_of(self.ownership, now, clock_max)
    }

    /// Issues a version for this ownership epoch. Its lowest bits differ from those of the slot's
    /// previous owner.
    pub fn next_of(&mut self, ownership: u64, now: Now, clock_max: DatumVersion) -> DatumVersion {
        let by_clock = by_clock(now.wall_ms);
        let by_sequence = (self.highest | OWNERSHIP_MASK).saturating_add(1);
        let next = if by_clock < clock_max.0 {
            by_clock.max(by_sequence)
        } else {
            by_sequence
        };
        self.highest = next | ownership & OWNERSHIP_MASK;
        DatumVersion(self.highest)
    }

    /// Reserves versions ahead. After a restart, no version at or below the limit counts as new.
    ///
    /// The range is based on time if versions follow the clock. If they are ahead of it, as after a
    /// quick restart, it is a fixed count.
    pub fn reserve(&self, now: Now) -> Reservation {
        let reserved = u64::try_from(limits::VERSIONS_RESERVED.as_millis()).unwrap_or(0);
        let ahead = by_clock(now.wall_ms.saturating_add(reserved));
        let version_limit = ahead.max(self.highest.saturating_add(1 << VERSIONS_RESERVED_BITS));
        let present = self.highest.max(by_clock(now.wall_ms));
        Reservation {
            version_limit: DatumVersion(version_limit),
            renew_at: DatumVersion(present + version_limit.saturating_sub(present) / 2),
        }
    }

    /// Returns whether more versions should be reserved.
    pub fn has_reached(&self, now: Now, renew_at: DatumVersion) -> bool {
        self.highest >= renew_at.0 || by_clock(now.wall_ms) >= renew_at.0
    }

    /// Returns the highest version issued or observed.
    pub fn highest(&self) -> DatumVersion {
        DatumVersion(self.highest)
    }

    /// Observes a version issued elsewhere. Later versions are higher, unless it is implausibly
    /// large.
    pub fn raise(&mut self, observed: DatumVersion) {
        self.highest = self.highest.max(observed.0.min(OBSERVED_MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::Instant;

    fn at(wall_ms: u64) -> Now {
        Now {
            monotonic: Instant(0),
            wall_ms,
        }
    }

    #[test]
    fn versions_have_the_form_clients_already_hold() {
        let mut clock = VersionClock::new(DatumVersion::UNKNOWN, 0);

        let version = clock.next(at(BASE_TIME_MS + 7), DatumVersion::MAX);

        assert_eq!(version.wire(), 7 << 15);
    }

    #[test]
    fn versions_grow_when_the_clock_stops_or_jumps_back() {
        let mut clock = VersionClock::new(DatumVersion::UNKNOWN, 5);

        let first = clock.next(at(BASE_TIME_MS + 1000), DatumVersion::MAX);
        let same_ms = clock.next(at(BASE_TIME_MS + 1000), DatumVersion::MAX);
        let jumped_back = clock.next(at(BASE_TIME_MS), DatumVersion::MAX);

        assert!(first < same_ms && same_ms < jumped_back);
    }

    #[test]
    fn two_epochs_never_issue_the_same_version() {
        let mut one = VersionClock::new(DatumVersion::UNKNOWN, 1);
        let mut two = VersionClock::new(DatumVersion::UNKNOWN, 2);

        let ones: Vec<_> = (0..100)
            .map(|_| one.next(at(BASE_TIME_MS + 5), DatumVersion::MAX))
            .collect();

        assert!(
            (0..100).all(|_| !ones.contains(&two.next(at(BASE_TIME_MS + 5), DatumVersion::MAX)))
        );
    }

    #[test]
    fn reserved_versions_last_whether_the_clock_is_ahead_or_behind() {
        let mut on_time = VersionClock::new(DatumVersion::UNKNOWN, 0);
        on_time.next(at(BASE_TIME_MS + 1_000_000), DatumVersion::MAX);
        let mut ahead = VersionClock::new(
            on_time.reserve(at(BASE_TIME_MS + 1_000_000)).version_limit,
            0,
        );

        for clock in [&mut on_time, &mut ahead] {
            let Reservation {
                version_limit,
                renew_at,
            } = clock.reserve(at(BASE_TIME_MS + 1_000_000));
            for _ in 0..1_000_000 {
                assert!(clock.next(at(BASE_TIME_MS + 1_000_001), renew_at) < renew_at);
            }
            // After a long idle period, the clock is far ahead of the reserved range.
            let rested = at(BASE_TIME_MS + 3_600_000);
            assert!(clock.has_reached(rested, renew_at));
            for _ in 0..1_000_000 {
                assert!(clock.next(rested, renew_at) < version_limit);
            }
        }
    }

    #[test]
    fn versions_exceed_an_observed_version() {
        let mut clock = VersionClock::new(DatumVersion::UNKNOWN, 0);

        clock.raise(DatumVersion::new(1 << 60));

        assert!(clock.next(at(BASE_TIME_MS), DatumVersion::MAX) > DatumVersion::new(1 << 60));
    }

    #[test]
    fn versions_do_not_wrap_around_after_the_largest_floor() {
        let mut clock = VersionClock::new(DatumVersion::MAX, 0);

        assert_eq!(
            clock.next(at(BASE_TIME_MS), DatumVersion::MAX),
            DatumVersion::MAX
        );
    }
}
