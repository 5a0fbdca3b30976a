//! Decides when a link's peer has been silent, or has not read, for too long.

use std::cell::Cell;
use std::time::Duration;

use rollcall_cluster::limits;
use rollcall_cluster::link::{LinkPurpose, SilenceTimer};
use rollcall_protocol::machine::Instant;

use super::errors::LinkEnd;

/// The heartbeat timeout for a peer that does no long-running work.
pub(super) const SILENCE_MAX: Duration = limits::LINK_CHECK_INTERVAL.saturating_mul(3);

/// The interval at which this node sends heartbeats on the links of a purpose.
pub(super) fn heartbeat_interval(purpose: LinkPurpose) -> Duration {
    match purpose {
        LinkPurpose::PRESENCE => limits::LINK_PRESENCE_HEARTBEAT_INTERVAL,
        _ => limits::LINK_CHECK_INTERVAL,
    }
}

/// The timers of one link.
pub(super) struct Liveness {
    timer: Cell<SilenceTimer>,
    /// Reading is paused on this side, so the silence is not the peer's.
    is_paused: Cell<bool>,
    full_since: Cell<Option<Instant>>,
    timeout: Duration,
    /// The longest interval between the peer's heartbeats.
    peer_interval: Duration,
}

impl Liveness {
    pub(super) fn new(purpose: LinkPurpose, now: Instant) -> Self {
        let timeout = match purpose.data_core() {
            Some(_) => limits::LINK_STALL_TIMEOUT,
            None => SILENCE_MAX,
        };
        Self {
            timer: Cell::new(SilenceTimer::new(now)),
            is_paused: Cell::default(),
            full_since: Cell::default(),
            timeout,
            peer_interval: heartbeat_interval(purpose),
        }
    }

    pub(super) fn on_received(&self, now: Instant) {
        self.timer.set(SilenceTimer::new(now));
    }

    pub(super) fn received_at(&self) -> Instant {
        self.timer.get().received_at()
    }

    pub(super) fn pause(&self) {
        self.is_paused.set(true);
    }

    /// Ends a pause in reading, if there is one.
    pub(super) fn resume(&self, now: impl FnOnce() -> Instant) {
        if self.is_paused.replace(false) {
            self.on_received(now());
        }
    }

    pub(super) fn on_queue_full(&self, now: Instant) {
        self.full_since.set(self.full_since.get().or(Some(now)));
    }

    pub(super) fn on_queue_drained(&self) {
        self.full_since.set(None);
    }

    /// Excludes a stall of this executor that ended at `now`.
    pub(super) fn excuse(&self, stall: Duration, now: Instant) {
        self.timer.set(self.timer.get().excusing(stall, now));
        let full_since = self.full_since.get();
        self.full_since.set(full_since.map(|since| since + stall));
    }

    /// Whether the peer's heartbeat is late enough for a probe of the path.
    pub(super) fn is_overdue(&self, now: Instant) -> bool {
        self.silence(now) >= self.overdue_after()
    }

    fn overdue_after(&self) -> Duration {
        self.peer_interval + limits::LINK_HEARTBEAT_DELAY_MAX
    }

    /// Why the link must be closed, if it must.
    pub(super) fn failure(&self, now: Instant) -> Option<LinkEnd> {
        let silence = self.silence(now);
        if silence >= self.timeout {
            return Some(LinkEnd::Silent(silence));
        }
        let full_for = now.since(self.full_since.get()?);
        (full_for >= limits::LINK_QUEUE_FULL_TIMEOUT).then_some(LinkEnd::Full)
    }

    /// The time until further silence makes the heartbeat overdue, or else closes the link.
    pub(super) fn next_deadline(&self, now: Instant) -> Duration {
        let silence = self.silence(now);
        let overdue = self.overdue_after();
        let deadline = if silence < overdue { overdue } else { self.timeout };
        deadline.saturating_sub(silence)
    }

    /// The peer's silence. On a healthy link it stays within a check interval.
    pub(super) fn silence(&self, now: Instant) -> Duration {
        if self.is_paused.get() {
            return Duration::ZERO;
        }
        self.timer.get().silence(now)
    }
}

#[cfg(test)]
mod tests {
    use rollcall_protocol::model::names::CoreId;

    use super::*;

    fn at(millis: u64) -> Instant {
        Instant(0) + Duration::from_millis(millis)
    }

    fn data_link() -> Liveness {
        Liveness::new(LinkPurpose::data(CoreId(0)), at(0))
    }

    #[test]
    fn a_data_link_closes_after_ten_seconds_of_silence() {
        let link = data_link();

        assert_eq!(link.failure(at(9_999)), None);
        assert!(matches!(link.failure(at(10_000)), Some(LinkEnd::Silent(_))));
    }

    #[test]
    fn a_pause_in_reading_is_not_silence() {
        let link = data_link();

        link.pause();
        assert_eq!(link.silence(at(60_000)), Duration::ZERO);
        link.resume(|| at(60_000));
        link.resume(|| at(61_000));

        assert_eq!(link.silence(at(62_000)), Duration::from_secs(2));
    }

    #[test]
    fn the_next_deadline_is_the_overdue_heartbeat_and_then_the_timeout() {
        let link = Liveness::new(LinkPurpose::PRESENCE, at(0));

        assert_eq!(link.next_deadline(at(500)), Duration::from_millis(200));
        assert!(!link.is_overdue(at(699)) && link.is_overdue(at(700)));
        assert_eq!(link.next_deadline(at(2_500)), Duration::from_millis(500));
    }

    #[test]
    fn a_stall_delays_the_timeout_of_a_full_queue() {
        let link = data_link();
        link.on_queue_full(at(0));
        link.on_queue_full(at(500));

        link.excuse(Duration::from_secs(60), at(61_000));

        assert_eq!(link.failure(at(64_999)), None);
        assert_eq!(link.failure(at(65_000)), Some(LinkEnd::Full));
    }
}
