//! The stages of an orderly stop, and when each of them ends.
//!
//! A node leaves its cluster last. While it is a member, its subscribers receive pushes and the
//! owners list its publishers. Every stage has a deadline, so a stop never depends on other nodes.

use std::time::Duration;

use rollcall_protocol::machine::Instant;

/// How long the drain waits for the slots. They keep moving during the drain, and replicas take
/// over the rest when the node leaves.
const SLOT_HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long it waits for slots of which no other node has a complete copy.
const ONLY_COPY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a drain may overrun its configured time before the node stops anyway.
const DRAIN_OVERRUN_MAX: Duration = Duration::from_secs(2);
/// How long leaving may take. If it fails, the leader removes the node as it does a dead one.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long leaving may take after a second signal.
const IMMEDIATE_LEAVE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a stop waits for an election. Without a leader, no slot moves and no node can leave.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(2);

/// A stage of a stop, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StopStage {
    /// Slots move to other nodes. Clients are served as usual.
    HandingOver,
    /// Client connections are closed gradually.
    Draining,
    /// The node is being removed from the member list.
    Leaving,
    /// The process can exit.
    Finished,
}

/// The work that a stopping node has left.
#[derive(Clone, Copy, Debug, Default)]
pub struct StopProgress {
    /// Slots are still moving to other nodes.
    pub is_handing_over: bool,
    /// No other node has a complete copy of some of them.
    pub has_only_copy: bool,
    /// Some core still has client connections.
    pub has_clients: bool,
    /// The node has not finished leaving.
    pub is_member: bool,
    /// A Raft leader is known.
    pub has_leader: bool,
}

/// A stop in progress.
#[derive(Debug)]
pub struct StopSequence {
    stage: StopStage,
    deadline: Instant,
    drain: Duration,
    leader_seen_at: Instant,
}

impl StopSequence {
    /// Starts a stop that closes the client connections over `drain`.
    pub fn new(now: Instant, drain: Duration) -> Self {
        Self {
            stage: StopStage::HandingOver,
            deadline: now + SLOT_HANDOVER_TIMEOUT,
            drain,
            leader_seen_at: now,
        }
    }

    /// The longest time that all stages take together.
    pub fn duration_max(&self) -> Duration {
        ONLY_COPY_TIMEOUT + self.drain + DRAIN_OVERRUN_MAX + LEAVE_TIMEOUT
    }

    /// The current stage.
    pub fn stage(&self) -> StopStage {
        self.stage
    }

    /// Skips to leaving, and shortens it. The node still tries to leave, because the remaining
    /// nodes may have no majority to remove it.
    pub fn hurry(&mut self, now: Instant) {
        let deadline = now + IMMEDIATE_LEAVE_TIMEOUT;
        if self.stage < StopStage::Leaving {
            (self.stage, self.deadline) = (StopStage::Leaving, deadline);
        }
        self.deadline = self.deadline.min(deadline);
    }

    /// Enters the next stage if the current one has ended, and returns it.
    pub fn advance(&mut self, now: Instant, progress: StopProgress) -> Option<StopStage> {
        if progress.has_leader {
            self.leader_seen_at = now;
        }
        let can_commit = now.since(self.leader_seen_at) < ELECTION_TIMEOUT;
        let (has_work, next, timeout) = match self.stage {
            StopStage::HandingOver => (
                progress.is_handing_over && can_commit,
                StopStage::Draining,
                self.drain + DRAIN_OVERRUN_MAX,
            ),
            StopStage::Draining => (progress.has_clients, StopStage::Leaving, LEAVE_TIMEOUT),
            StopStage::Leaving => {
                (progress.is_member && can_commit, StopStage::Finished, Duration::ZERO)
            }
            StopStage::Finished => return None,
        };
        let extension = match self.stage {
            StopStage::HandingOver if progress.has_only_copy => {
                ONLY_COPY_TIMEOUT - SLOT_HANDOVER_TIMEOUT
            }
            _ => Duration::ZERO,
        };
        if has_work && now < self.deadline + extension {
            return None;
        }
        (self.stage, self.deadline) = (next, now + timeout);
        Some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DRAIN: Duration = Duration::from_secs(60);
    const STUCK: StopProgress = StopProgress {
        is_handing_over: true,
        has_only_copy: false,
        has_clients: true,
        is_member: true,
        has_leader: true,
    };

    fn at(ms: u64) -> Instant {
        Instant::default() + Duration::from_millis(ms)
    }

    /// The times at which the remaining stages begin, in milliseconds.
    fn stage_starts(mut stop: StopSequence, progress: impl Fn(u64) -> StopProgress) -> Vec<u64> {
        let mut starts = Vec::new();
        for ms in (0..200_000).step_by(100) {
            while stop.advance(at(ms), progress(ms)).is_some() {
                starts.push(ms);
            }
        }
        assert_eq!(stop.stage(), StopStage::Finished);
        starts
    }

    fn stop() -> StopSequence {
        StopSequence::new(at(0), DRAIN)
    }

    #[test]
    fn a_node_hands_over_then_drains_then_leaves() {
        let progress = |ms| StopProgress {
            is_handing_over: ms < 3_000,
            has_only_copy: false,
            has_clients: ms < 50_000,
            is_member: ms < 50_200,
            has_leader: true,
        };

        assert_eq!(stage_starts(stop(), progress), [3_000, 50_000, 50_200]);
    }

    #[test]
    fn a_standalone_node_without_clients_waits_for_nothing() {
        assert_eq!(stage_starts(stop(), |_| StopProgress::default()), [0; 3]);
    }

    #[test]
    fn every_stage_has_a_deadline() {
        assert_eq!(stage_starts(stop(), |_| STUCK), [10_000, 72_000, 75_000]);
    }

    #[test]
    fn the_only_copy_of_a_slot_delays_the_drain_but_not_for_ever() {
        let copied_at =
            |copied_ms| move |ms| StopProgress { has_only_copy: ms < copied_ms, ..STUCK };

        assert_eq!(stage_starts(stop(), copied_at(25_000))[0], 25_000);
        let stuck = stage_starts(stop(), copied_at(u64::MAX));
        assert_eq!(stuck, [60_000, 122_000, 125_000]);
        assert_eq!(stop().duration_max(), Duration::from_secs(125));
    }

    #[test]
    fn a_stop_waits_for_an_election_but_not_for_a_lost_majority() {
        let elected_at =
            |elected_ms| move |ms| StopProgress { has_leader: ms >= elected_ms, ..STUCK };

        let elected = stage_starts(stop(), elected_at(1_000));
        let lost = stage_starts(stop(), elected_at(u64::MAX));

        assert_eq!(elected, [10_000, 72_000, 75_000]);
        assert_eq!(lost, [2_000, 64_000, 64_000]);
    }

    #[test]
    fn further_signals_skip_to_leaving_and_never_extend_it() {
        let mut stop = stop();

        stop.hurry(at(0));
        stop.hurry(at(400));

        assert_eq!(stop.stage(), StopStage::Leaving);
        assert_eq!(stage_starts(stop, |_| STUCK), [500]);
    }
}
