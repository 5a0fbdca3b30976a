//! The host's clocks. State machines never read a clock; their drivers pass in the time from here.

use std::cell::Cell;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rollcall_cluster::limits;
use rollcall_protocol::machine::{Instant, Now};

use crate::sys::{self, wall_ms};

/// The time of this process's first reading. Monotonic time starts there at one second, so that no
/// deadline is negative.
static START: LazyLock<u64> = LazyLock::new(sys::time_since_boot_nanos);
/// The last stamp issued.
static LAST_STAMP: AtomicU64 = AtomicU64::new(0);
/// Low bits of a stamp that count within one millisecond.
const STAMP_COUNTER_BITS: u32 = 16;

thread_local! {
    /// This thread's core clock after its last tick.
    static LAST_TICK: Cell<CoreClock> = const { Cell::new(CoreClock { ticked_at: None, stalled_nanos: 0 }) };
}

/// The clocks of this host.
#[derive(Clone, Copy, Debug, Default)]
pub struct Clock;

impl Clock {
    /// Reads both clocks. Monotonic time is the same on all cores of this process.
    pub fn now() -> Now {
        Now { monotonic: Self::monotonic(), wall_ms: wall_ms() }
    }

    /// Monotonic time. It keeps advancing while the machine is suspended.
    pub fn monotonic() -> Instant {
        let start = *START;
        Instant(sys::time_since_boot_nanos().saturating_sub(start) + 1_000_000_000)
    }

    /// The CPU time of the calling thread.
    pub fn thread_cpu_time() -> Duration {
        sys::thread_cpu_time()
    }

    /// The next connection stamp: Unix milliseconds and a counter. It exceeds every earlier stamp
    /// of this process, even if the wall clock jumps. A later process on the same host issues
    /// higher stamps unless the wall clock went back.
    pub fn stamp() -> u64 {
        let floor = wall_ms() << STAMP_COUNTER_BITS;
        let next = |last: u64| Some(floor.max(last + 1));
        let last = LAST_STAMP
            .try_update(Ordering::Relaxed, Ordering::Relaxed, next)
            .expect("the closure always returns Some");
        floor.max(last + 1)
    }

    /// The approximate stamp of a connection opened `ago`.
    pub fn stamp_of(ago: Duration) -> u64 {
        let ago = u64::try_from(ago.as_millis()).unwrap_or(u64::MAX);
        wall_ms().saturating_sub(ago) << STAMP_COUNTER_BITS
    }

    /// The highest stamp issued or observed so far.
    pub fn highest_stamp() -> u64 {
        LAST_STAMP.load(Ordering::Relaxed)
    }

    /// Makes future stamps exceed another node's `stamp`, unless it is further ahead than the
    /// allowed clock skew.
    pub fn observe_stamp(stamp: u64) {
        let skew_max_ms =
            u64::try_from(limits::LINK_CLOCK_SKEW_MAX.as_millis()).unwrap_or(u64::MAX);
        if stamp >> STAMP_COUNTER_BITS <= wall_ms().saturating_add(skew_max_ms) {
            LAST_STAMP.fetch_max(stamp, Ordering::Relaxed);
        }
    }
}

/// A core's clock, which stops while the core stalls: stopped by a signal, on a paused or suspended
/// machine, or starved of CPU. A timeout therefore never expires merely because this core was not
/// running.
#[derive(Clone, Copy, Debug, Default)]
pub struct CoreClock {
    ticked_at: Option<Instant>,
    stalled_nanos: u64,
}

/// One reading of a [`CoreClock`].
#[derive(Clone, Copy, Debug)]
pub struct Tick {
    /// The time of this core.
    pub now: Now,
    /// The length of the stall since the previous tick, if there was one.
    pub stall: Option<Duration>,
}

impl CoreClock {
    /// Reads this thread's core clock between turns. A task must use it for every state machine that the turns
    /// drive too, because [`Clock`] is ahead by all stalls so far.
    pub fn now() -> Now {
        Now { monotonic: Self::monotonic(), wall_ms: wall_ms() }
    }

    /// The monotonic part of [`Self::now`].
    pub fn monotonic() -> Instant {
        LAST_TICK.get().tick_at(Clock::monotonic()).0
    }

    /// Reads the time for one turn. A core takes a turn at least once a second, so a longer gap
    /// counts as a stall.
    pub fn tick(&mut self) -> Tick {
        let (monotonic, stall) = self.tick_at(Clock::monotonic());
        LAST_TICK.set(*self);
        let wall_ms = wall_ms();
        Tick { now: Now { monotonic, wall_ms }, stall }
    }

    fn tick_at(&mut self, time: Instant) -> (Instant, Option<Duration>) {
        let before = self.ticked_at.replace(time).unwrap_or(time);
        let is_stall = time >= before + limits::STALL_THRESHOLD;
        if is_stall {
            self.stalled_nanos += time.0 - before.0;
        }
        (Instant(time.0.saturating_sub(self.stalled_nanos)), is_stall.then(|| time.since(before)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stamps_of_many_threads_are_all_different_and_grow() {
        let threads: Vec<_> = (0..4)
            .map(|_| std::thread::spawn(|| (0..10_000).map(|_| Clock::stamp()).collect::<Vec<_>>()))
            .collect();

        let stamps: Vec<_> =
            threads.into_iter().map(|thread| thread.join().expect("no panic")).collect();

        assert!(stamps.iter().all(|of_thread| of_thread.is_sorted()));
        let mut all = stamps.concat();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), 40_000);
    }

    #[test]
    fn the_core_clock_stops_during_a_stall() {
        let at = |millis: u64| Instant(millis * 1_000_000);
        let mut clock = CoreClock::default();
        assert_eq!(clock.tick_at(at(5_000)), (at(5_000), None));
        assert_eq!(clock.tick_at(at(6_500)), (at(6_500), None));

        let pause = Duration::from_secs(60);
        assert_eq!(clock.tick_at(at(66_500)), (at(6_500), Some(pause)));

        assert_eq!(clock.tick_at(at(67_000)), (at(7_000), None));
    }

    #[test]
    fn tasks_read_the_time_of_their_core_before_and_after_it_notices_a_stall() {
        let mut clock = CoreClock::default();
        let before = clock.tick().now.monotonic;

        std::thread::sleep(limits::STALL_THRESHOLD);

        assert_eq!(CoreClock::monotonic(), before);
        assert!(clock.tick().stall.is_some());
        assert!(CoreClock::monotonic().since(before) < limits::STALL_THRESHOLD);
    }

    #[test]
    fn stamps_exceed_a_peers_unless_its_clock_is_skewed() {
        let ahead = (Clock::now().wall_ms + 300_000) << STAMP_COUNTER_BITS;
        let astray = (Clock::now().wall_ms + 700_000) << STAMP_COUNTER_BITS;

        Clock::observe_stamp(ahead);
        Clock::observe_stamp(astray);

        assert!(Clock::stamp() > ahead && Clock::highest_stamp() < astray);
    }

    #[test]
    fn a_stamp_contains_its_millisecond() {
        let before = Clock::now().wall_ms;

        let stamp = Clock::stamp();

        assert!(stamp >> STAMP_COUNTER_BITS >= before);
    }
}
