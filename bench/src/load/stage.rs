//! Paces the stages of the setup and the cleanup by what the cluster completes.
//!
//! If thousands of clients started at once, their calls would time out and be repeated, and the setup
//! would be an overload test. As many clients are therefore in a stage as have finished it lately. That
//! number grows until a client takes [`TARGET_TIME`], whatever the speed of the cluster.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::{Duration, Instant};

/// Far below the timeout of a call.
const TARGET_TIME: Duration = Duration::from_millis(500);
/// This many clients of all threads may always be in a stage.
const ACTIVE_CLIENTS_MIN: usize = 32;

/// What every client does once.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// Includes connecting.
    Register,
    Subscribe,
    Deregister,
}

/// Takes the clients of one thread through one stage, in the order of their positions.
pub(super) struct StagePacer {
    pub(super) stage: Stage,
    waiting: Range<usize>,
    active: Vec<usize>,
    active_min: usize,
    /// Further clients begin if the active ones take long.
    overtakes_slow_clients: bool,
    /// When clients last began the stage.
    begun_at: Option<Instant>,
    // Bounded by the number of clients.
    finished_at: VecDeque<Instant>,
}

impl StagePacer {
    pub(super) fn new(stage: Stage, clients: Range<usize>, threads: usize) -> Self {
        Self {
            stage,
            waiting: clients,
            active: Vec::new(),
            active_min: ACTIVE_CLIENTS_MIN.div_ceil(threads),
            // Clients that cannot clean up must not keep the others from it.
            overtakes_slow_clients: stage == Stage::Deregister,
            begun_at: None,
            finished_at: VecDeque::new(),
        }
    }

    /// Takes slow clients one by one. Nacos replicates all instances of a client in each second in which one of them
    /// changes, so many clients with thousands of instances would overload it.
    pub(super) fn for_large_clients(self) -> Self {
        Self { active_min: 1, overtakes_slow_clients: false, ..self }
    }

    /// Returns the clients that begin the stage.
    pub(super) fn advance(
        &mut self,
        now: Instant,
        has_finished: impl Fn(usize) -> bool,
    ) -> &[usize] {
        self.finished_at.extend(self.active.extract_if(.., |it| has_finished(*it)).map(|_| now));
        let expired = self.finished_at.partition_point(|&at| now - at >= TARGET_TIME);
        self.finished_at.drain(..expired);
        let (busy, limit) = (self.active.len(), self.finished_at.len().max(self.active_min));
        let is_stuck = self.overtakes_slow_clients
            && self.begun_at.is_some_and(|at| now - at >= 2 * TARGET_TIME);
        let room = if is_stuck { busy.max(limit) } else { limit.saturating_sub(busy) };
        if room > 0 {
            self.begun_at = Some(now);
        }
        self.active.extend(self.waiting.by_ref().take(room));
        &self.active[busy..]
    }

    /// The number of clients that have not finished.
    pub(super) fn unfinished(&self) -> usize {
        self.waiting.len() + self.active.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_clients_take_turns_however_long_they_need() {
        let mut pacer = StagePacer::new(Stage::Deregister, 0..3, 1).for_large_clients();
        let now = Instant::now();

        assert_eq!(pacer.advance(now, |_| false), [0]);
        assert!(pacer.advance(now + 10 * TARGET_TIME, |_| false).is_empty());
        assert_eq!(pacer.advance(now + 20 * TARGET_TIME, |_| true), [1]);
    }

    #[test]
    fn a_server_of_any_speed_stays_busy_and_has_a_short_queue() {
        const CLIENTS: usize = 10_000;
        const STEP: Duration = Duration::from_millis(20);
        for served_per_step in [1, 10, 200] {
            let mut pacer = StagePacer::new(Stage::Register, 0..CLIENTS, 1);
            let (mut now, mut steps, mut begun, mut served) = (Instant::now(), 0, 0, 0);

            while pacer.unfinished() > 0 {
                begun += pacer.advance(now, |it| it < served).len();
                assert!(begun - served <= 50 * served_per_step, "over a second of work waits");
                served = begun.min(served + served_per_step);
                (now, steps) = (now + STEP, steps + 1);
            }

            assert_eq!(served, CLIENTS);
            assert!(steps <= CLIENTS / served_per_step + 5, "{steps} steps");
        }
    }
}
