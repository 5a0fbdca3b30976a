//! How long the other end of a link has been silent.

use std::time::Duration;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::NodeId;

/// The silence on one data link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerSilence {
    /// The node at the other end.
    pub node: NodeId,
    /// Whether this node dialed the link, and so sends its messages on it.
    pub is_outbound: bool,
    /// The time since anything was received. On a healthy link it stays at or below about a second.
    pub silent_for: Duration,
}

/// Measures a peer's silence, without the time in which this side did not read.
#[derive(Clone, Copy, Debug)]
pub struct SilenceTimer {
    received_at: Instant,
    excused: Duration,
}

impl SilenceTimer {
    /// Starts at a moment when something was received.
    pub fn new(received_at: Instant) -> Self {
        Self { received_at, excused: Duration::ZERO }
    }

    /// When something was last received.
    pub fn received_at(self) -> Instant {
        self.received_at
    }

    /// Excludes the `stall` that ended at `now`.
    #[must_use]
    pub fn excusing(self, stall: Duration, now: Instant) -> Self {
        let excused = self.excused.saturating_add(stall);
        Self { excused: excused.min(now.since(self.received_at)), ..self }
    }

    /// The silence up to `now`.
    pub fn silence(self, now: Instant) -> Duration {
        now.since(self.received_at).saturating_sub(self.excused)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant(0) + Duration::from_secs(seconds)
    }

    #[test]
    fn a_stall_of_this_side_is_not_silence() {
        let timer = SilenceTimer::new(at(10)).excusing(Duration::from_secs(60), at(71));

        assert_eq!(timer.silence(at(71)), Duration::from_secs(1));
        assert_eq!(timer.silence(at(73)), Duration::from_secs(3));
        assert_eq!(timer.received_at(), at(10));
    }

    #[test]
    fn a_stall_before_the_last_frame_does_not_excuse_later_silence() {
        let timer = SilenceTimer::new(at(70)).excusing(Duration::from_secs(60), at(71));

        assert_eq!(timer.silence(at(73)), Duration::from_secs(2));
    }
}
