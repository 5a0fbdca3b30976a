//! Datum versions: strictly increasing, in the format that SOFARegistry clients already hold.
//!
//! The format is `(milliseconds since 2019-01-01 00:00 Beijing time) << 15 | sequence`, because a
//! client that migrates from the Java server compares our versions with those it has. The lowest
//! three bits come from the slot's ownership epoch, so that two owners of one shard never issue the
//! same version. The last eighth of each millisecond's sequence belongs to isolated nodes.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::limits;
use crate::machine::{Instant, Now};
use crate::model::names::NodeId;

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
/// What a punctual clock has left when it stops following the time: a second's worth of versions.
const PUNCTUAL_SPARE: u64 = 1 << 25;
const OWNERSHIP_MASK: u64 = (1 << OWNERSHIP_BITS) - 1;
const SEQUENCE_MASK: u64 = (1 << SEQUENCE_BITS) - 1;
/// The bits of a degraded version that identify its node, above the ownership bits.
const NODE_BITS: u32 = 9;
/// The highest sequence bits. All are set in a degraded version, and never in an owner's.
const DEGRADED_MARK: u64 = SEQUENCE_MASK & !((1 << (NODE_BITS + OWNERSHIP_BITS)) - 1);
/// The clock of partial lists runs this many times slower, which keeps it years behind.
const PARTIAL_SLOWDOWN: u64 = 16;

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

    /// Returns the version that a clock reaches this many milliseconds after this one.
    pub fn later_by_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms << SEQUENCE_BITS))
    }

    /// Returns the lowest version that was issued at this time or later, in Unix milliseconds.
    pub fn first_at(wall_ms: u64) -> Self {
        Self(by_clock(wall_ms))
    }

    /// Returns whether the version is in the range of isolated nodes.
    pub fn is_degraded(self) -> bool {
        self.0 & DEGRADED_MARK == DEGRADED_MARK
    }

    /// Returns whether it belongs to a list that has only the publishers of one isolated node.
    pub fn is_partial(self, now: Now) -> bool {
        self.is_degraded() && self.0 < 2 * (by_clock(now.wall_ms) / PARTIAL_SLOWDOWN)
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
    punctuality: Option<Punctuality>,
}

/// Keeps the time in versions close to the real time, for clients that receive it as a timestamp.
#[derive(Debug)]
struct Punctuality {
    /// How far ahead versions are reserved, and so how far a restart can put them ahead.
    reserved: Duration,
    /// When the reservation is renewed, even if no version was issued.
    renews_at: Instant,
    /// When versions that are ahead of the clock may next advance by a millisecond.
    steps_at: Instant,
}

impl VersionClock {
    /// Creates a clock that issues only versions above `floor`, for this ownership epoch.
    pub fn new(floor: DatumVersion, ownership: u64) -> Self {
        Self { highest: floor.0, ownership: ownership & OWNERSHIP_MASK, punctuality: None }
    }

    /// Makes the clock punctual: it reserves only seconds ahead, and does so at intervals.
    /// Otherwise the first version after a long pause has the time of the one before it, and versions
    /// are a minute ahead after a restart. A reservation may wait `sync_interval` for its fsync.
    pub fn make_punctual(&mut self, sync_interval: Duration) {
        self.punctuality = Some(Punctuality {
            reserved: 2 * (limits::VERSIONS_RENEWAL_INTERVAL + sync_interval),
            renews_at: Instant::default(),
            steps_at: Instant::default(),
        });
    }

    /// When a punctual clock renews its reservation.
    #[inline]
    pub fn next_renewal(&self) -> Option<Instant> {
        self.punctuality.as_ref().map(|it| it.renews_at)
    }

    /// Returns the next reservation of a punctual clock, if it is due.
    #[inline]
    pub fn take_renewal(&mut self, now: Now) -> Option<Reservation> {
        let punctuality = self.punctuality.as_mut();
        let due = punctuality.filter(|it| it.renews_at <= now.monotonic)?;
        due.renews_at = now.monotonic + limits::VERSIONS_RENEWAL_INTERVAL;
        Some(self.reserve(now))
    }

    /// Issues a version above all earlier ones. It follows the wall clock, unless that has jumped
    /// back or has reached `clock_max`.
    #[inline]
    pub fn next(&mut self, now: Now, clock_max: DatumVersion) -> DatumVersion {
        self.next_of(self.ownership, now, clock_max)
    }

    /// Issues a version for this ownership epoch. Its lowest bits differ from those of the slot's
    /// previous owner.
    #[inline]
    pub fn next_of(&mut self, ownership: u64, now: Now, clock_max: DatumVersion) -> DatumVersion {
        let by_clock = by_clock(now.wall_ms);
        let mut by_sequence = (self.highest | OWNERSHIP_MASK).saturating_add(1);
        if DatumVersion(by_sequence).is_degraded() {
            by_sequence = (by_sequence | SEQUENCE_MASK).saturating_add(1);
        }
        let mut next = if by_clock < clock_max.0 { by_clock.max(by_sequence) } else { by_sequence };
        // Versions that are ahead advance slower than the clock, so that it catches up.
        if let Some(punctuality) = &mut self.punctuality
            && next > by_clock | SEQUENCE_MASK
            && punctuality.steps_at <= now.monotonic
            && next | SEQUENCE_MASK < clock_max.0
        {
            punctuality.steps_at = now.monotonic + limits::VERSION_STEP_INTERVAL;
            next = (next | SEQUENCE_MASK) + 1;
        }
        self.highest = next | ownership & OWNERSHIP_MASK;
        DatumVersion(self.highest)
    }

    /// Reserves versions ahead. After a restart, no version at or below the limit counts as new.
    ///
    /// The range is based on time if versions follow the clock. If they are ahead of it, as after a
    /// quick restart, it is a fixed count.
    pub fn reserve(&self, now: Now) -> Reservation {
        if let Some(Punctuality { reserved, .. }) = &self.punctuality {
            let reserved_ms = u64::try_from(reserved.as_millis()).unwrap_or(0);
            let ahead = by_clock(now.wall_ms.saturating_add(reserved_ms));
            let version_limit = ahead.max(self.highest.saturating_add(2 * PUNCTUAL_SPARE));
            return Reservation {
                version_limit: DatumVersion(version_limit),
                renew_at: DatumVersion(version_limit - PUNCTUAL_SPARE),
            };
        }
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
    #[inline]
    pub fn raise(&mut self, observed: DatumVersion) {
        self.highest = self.highest.max(observed.0.min(OBSERVED_MAX));
    }
}

/// Issues the versions of the lists that an isolated node builds for one slot.
///
/// They carry the node's id, so two isolated nodes issue different ones. Owners of earlier releases
/// do not skip the degraded range, so they also carry the ownership bits of a distant epoch.
#[derive(Clone, Copy, Debug)]
pub struct DegradedIssuer {
    sequence: u64,
}

impl DegradedIssuer {
    /// Creates the issuer of a node, for a slot that was last seen in this ownership epoch.
    pub fn new(node: NodeId, ownership: u64) -> Self {
        let node = node.0 % (1 << NODE_BITS);
        // Neither the previous owner nor the next five have these bits.
        let ownership = ownership.wrapping_sub(2) & OWNERSHIP_MASK;
        Self { sequence: DEGRADED_MARK | node << OWNERSHIP_BITS | ownership }
    }

    /// The version of a list with local changes. It follows the clock, so that it exceeds the
    /// versions that clients bring from failed nodes.
    pub fn edited(self, previous: DatumVersion, now: Now) -> DatumVersion {
        self.above(previous, by_clock(now.wall_ms))
    }

    /// The version of an unchanged copy. Any later list of the owner exceeds it.
    pub fn unedited(self, previous: DatumVersion) -> DatumVersion {
        self.above(previous, 0)
    }

    /// The version of a list that has only local publishers. A client that holds a whole list
    /// ignores it.
    pub fn partial(self, previous: DatumVersion, now: Now) -> DatumVersion {
        self.above(previous, by_clock(now.wall_ms) / PARTIAL_SLOWDOWN)
    }

    fn above(self, previous: DatumVersion, floor: u64) -> DatumVersion {
        let next = previous.0.max(floor) & !SEQUENCE_MASK | self.sequence;
        // Nacos clients compare versions without the ownership bits.
        if next > previous.0 | OWNERSHIP_MASK {
            DatumVersion(next)
        } else {
            DatumVersion(next.saturating_add(1 << SEQUENCE_BITS))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(wall_ms: u64) -> Now {
        Now { monotonic: Instant(0), wall_ms }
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

        let ones: Vec<_> =
            (0..100).map(|_| one.next(at(BASE_TIME_MS + 5), DatumVersion::MAX)).collect();

        assert!(
            (0..100).all(|_| !ones.contains(&two.next(at(BASE_TIME_MS + 5), DatumVersion::MAX)))
        );
    }

    #[test]
    fn reserved_versions_last_whether_the_clock_is_ahead_or_behind() {
        let mut on_time = VersionClock::new(DatumVersion::UNKNOWN, 0);
        on_time.next(at(BASE_TIME_MS + 1_000_000), DatumVersion::MAX);
        let mut ahead =
            VersionClock::new(on_time.reserve(at(BASE_TIME_MS + 1_000_000)).version_limit, 0);

        for clock in [&mut on_time, &mut ahead] {
            let Reservation { version_limit, renew_at } =
                clock.reserve(at(BASE_TIME_MS + 1_000_000));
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

    fn after_ms(ms: u64) -> Now {
        Now {
            monotonic: Instant(0) + Duration::from_millis(ms),
            wall_ms: BASE_TIME_MS + 1_000_000 + ms,
        }
    }

    fn punctual(floor: DatumVersion) -> VersionClock {
        let mut clock = VersionClock::new(floor, 0);
        clock.make_punctual(Duration::from_secs(1));
        clock
    }

    #[test]
    fn a_punctual_clock_follows_the_time_after_any_pause() {
        let mut clock = punctual(DatumVersion::UNKNOWN);
        let mut reserved = clock.reserve(after_ms(0));

        for now in (0..100_000).step_by(500).map(after_ms) {
            // The next reservation is not fsynced yet.
            let version = clock.next(now, reserved.renew_at);
            assert_eq!(version.issued_ms(), Some(now.wall_ms));
            reserved = clock.take_renewal(now).unwrap_or(reserved);
        }
    }

    #[test]
    fn after_a_restart_a_punctual_clock_is_seconds_ahead_and_its_time_still_advances() {
        let floor = punctual(DatumVersion::UNKNOWN).reserve(after_ms(0)).version_limit;
        assert_eq!(floor.issued_ms(), Some(after_ms(10_000).wall_ms));
        let (mut clock, mut previous) = (punctual(floor), floor);

        for now in (0..=21_000).step_by(2).map(after_ms) {
            let version = clock.next(now, DatumVersion::MAX);
            let is_on_time = version.issued_ms() == Some(now.wall_ms);
            assert!(is_on_time || version.issued_ms() > previous.issued_ms());
            previous = version;
        }

        assert_eq!(previous.issued_ms(), Some(after_ms(21_000).wall_ms));
    }

    #[test]
    fn an_owner_never_issues_a_degraded_version() {
        let now = at(BASE_TIME_MS + 5);
        let degraded = DegradedIssuer::new(NodeId(3), 1).edited(DatumVersion::UNKNOWN, now);
        let mut clock = VersionClock::new(degraded, 1);

        assert!(degraded.is_degraded());
        assert!((0..20_000).all(|_| !clock.next(now, DatumVersion::MAX).is_degraded()));
    }

    #[test]
    fn degraded_versions_grow_and_differ_between_nodes_and_from_nearby_epochs() {
        let now = at(BASE_TIME_MS + 5);
        let base = DatumVersion::new(1 << 50);
        let [one, other] = [1, 2].map(|node| DegradedIssuer::new(NodeId(node), 9));

        let first = one.edited(base, now);

        assert!(base < first && first < one.edited(first, now));
        assert_ne!(first, other.edited(base, now));
        assert!((8..=14).all(|epoch| first.0 & OWNERSHIP_MASK != epoch & OWNERSHIP_MASK));
        assert_eq!(one.unedited(DatumVersion::MAX), DatumVersion::MAX);
    }

    #[test]
    fn a_partial_list_ranks_below_a_whole_list_that_is_years_old() {
        let year_ms = 365 * 24 * 3_600_000;
        let old = DatumVersion::new(by_clock(BASE_TIME_MS + 2 * year_ms));
        let issuer = DegradedIssuer::new(NodeId(1), 1);

        let partial = issuer.partial(DatumVersion::UNKNOWN, at(BASE_TIME_MS + 20 * year_ms));

        assert!(DatumVersion::UNKNOWN < partial && partial < old);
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

        assert_eq!(clock.next(at(BASE_TIME_MS), DatumVersion::MAX), DatumVersion::MAX);
    }
}
