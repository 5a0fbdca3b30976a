//! Measures how long input waits because a core has no time or no buffers to read it.
//!
//! A transport reads in rounds. A round ends when everything that was ready at its start has been
//! read, which usually takes one poll. Input waits about as long as a round lasts, so the lag of a core
//! that never catches up is still short if its rounds are.

use rollcall_protocol::machine::Instant;

/// The rounds of one transport. Waits are plain numbers, because each poll updates them.
#[derive(Debug, Default)]
pub(super) struct ReadRounds {
    now: Instant,
    number: u64,
    /// `None` between rounds.
    began_at: Option<Instant>,
    longest_wait_ns: u64,
    previous_wait_ns: u64,
}

/// A socket's wait for a receive buffer.
#[derive(Clone, Copy, Debug)]
pub(super) struct BufferWait {
    since: Instant,
    /// The round in which its receive was last repeated.
    round: u64,
}

impl ReadRounds {
    /// Returns whether this poll begins a round.
    #[inline]
    pub(super) fn on_poll(&mut self, now: Instant) -> bool {
        self.now = now;
        if let Some(began_at) = self.began_at {
            self.record_wait(began_at);
            return false;
        }
        self.number += 1;
        self.began_at = Some(now);
        self.previous_wait_ns = std::mem::take(&mut self.longest_wait_ns);
        true
    }

    #[inline]
    pub(super) fn end_round(&mut self) {
        self.began_at = None;
    }

    /// When the wait of a receive that has found no buffer began. A repeated receive fails by the next round,
    /// so a wait that has skipped a round is over: the socket had no input.
    pub(super) fn wait_began_at(&self, earlier: Option<BufferWait>) -> Instant {
        let unbroken = earlier.filter(|it| it.round + 1 >= self.number);
        unbroken.map_or(self.now, |it| it.since)
    }

    /// Records that a receive that has waited for a buffer since this time is the next to be repeated.
    pub(super) fn on_retry(&mut self, since: Instant) -> BufferWait {
        self.record_wait(since);
        BufferWait { since, round: self.number }
    }

    /// Input that arrived before about this time has been read.
    #[inline]
    pub(super) fn read_until(&self) -> Instant {
        let lag_ns = self.longest_wait_ns.max(self.previous_wait_ns);
        Instant(self.now.0.saturating_sub(lag_ns))
    }

    fn record_wait(&mut self, since: Instant) {
        self.longest_wait_ns = self.longest_wait_ns.max(self.now.0.saturating_sub(since.0));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const TURN: Duration = Duration::from_millis(100);

    fn lag(rounds: &ReadRounds) -> Duration {
        rounds.now.since(rounds.read_until())
    }

    fn run_round(rounds: &mut ReadRounds, polls: u32) {
        for poll in 0..polls {
            assert_eq!(rounds.on_poll(rounds.now + TURN), poll == 0);
        }
        rounds.end_round();
    }

    #[test]
    fn a_core_that_never_catches_up_lags_by_one_round() {
        let mut rounds = ReadRounds::default();
        for _ in 0..100 {
            run_round(&mut rounds, 4);
            assert_eq!(lag(&rounds), 3 * TURN);
        }

        run_round(&mut rounds, 1);
        run_round(&mut rounds, 1);

        assert_eq!(lag(&rounds), Duration::ZERO);
    }

    #[test]
    fn a_wait_for_a_buffer_counts_only_while_it_is_unbroken() {
        let (mut rounds, mut wait) = (ReadRounds::default(), None);
        for turns in 0..10 {
            run_round(&mut rounds, 1);
            wait = Some(rounds.on_retry(rounds.wait_began_at(wait)));
            assert_eq!(lag(&rounds), TURN * turns);
        }

        run_round(&mut rounds, 1);
        run_round(&mut rounds, 1);
        rounds.on_retry(rounds.wait_began_at(wait));

        assert_eq!(lag(&rounds), Duration::ZERO);
    }
}
