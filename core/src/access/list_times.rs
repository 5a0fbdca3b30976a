//! The `lastRefTime` of the lists of one gRPC subscription.
//!
//! A shared list has the time of its last change. A new subscriber may hold a later list from another
//! registry or a cache file, and would discard ours. So its first list gets the current time, and each
//! further change a higher time than the list before. Once a change has a higher time of its own, the
//! subscriber gets the shared bytes as they are.

use rollcall_protocol::machine::Now;

/// What one subscriber was sent, in Unix milliseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ListTimes {
    /// The encoded time of its newest list.
    encoded_ms: u64,
    /// The time with which that list was sent.
    sent_ms: u64,
    /// Its next list gets the current time, if that list is known to be current.
    pub(crate) needs_current_time: bool,
    /// Its lists are known to come from the owner.
    pub(crate) is_confirmed: bool,
    /// The number of the barrier that is repeated until then.
    pub(crate) barrier: u32,
}

impl ListTimes {
    pub(crate) fn has_list(&self) -> bool {
        self.encoded_ms > 0
    }

    /// The time to send for a list with this encoded time. An older list must not overtake a newer one.
    #[inline]
    pub(crate) fn on_list(&mut self, encoded_ms: u64) -> u64 {
        if encoded_ms < self.encoded_ms {
            return encoded_ms;
        }
        if encoded_ms > self.encoded_ms {
            (self.encoded_ms, self.sent_ms) = (encoded_ms, encoded_ms.max(self.sent_ms + 1));
        }
        self.sent_ms
    }

    /// Like [`Self::on_list`], but the newest list gets at least `floor_ms`.
    pub(crate) fn raise(&mut self, encoded_ms: u64, floor_ms: u64) -> u64 {
        if self.on_list(encoded_ms) == self.sent_ms {
            self.sent_ms = self.sent_ms.max(floor_ms);
        }
        self.on_list(encoded_ms)
    }
}

/// The current time for lists. It must not be lower at a client's next subscription, on any node.
#[derive(Debug)]
pub(crate) struct ListClock {
    /// What the wall clock lacks to agree with the other nodes.
    pub(crate) correction_ms: i64,
    /// The latest reading that did not follow a step back.
    highest: Now,
}

impl ListClock {
    pub(crate) fn new(now: Now) -> Self {
        Self { correction_ms: 0, highest: now }
    }

    /// The time on a node with peers.
    pub(crate) fn corrected_ms(&self, now: Now) -> u64 {
        now.wall_ms.saturating_add_signed(self.correction_ms)
    }

    /// The time on a single node. After the wall clock was set back, it runs at half speed until they agree.
    pub(crate) fn steady_ms(&mut self, now: Now) -> u64 {
        let elapsed_ms = now.monotonic.since(self.highest.monotonic).as_millis() as u64;
        let slowed_ms = self.highest.wall_ms + elapsed_ms / 2;
        if now.wall_ms >= slowed_ms {
            self.highest = now;
        }
        now.wall_ms.max(slowed_ms)
    }
}

#[cfg(test)]
mod tests {
    use rollcall_protocol::machine::Instant;

    use super::*;

    #[test]
    fn lists_keep_their_order_until_their_own_times_have_caught_up() {
        let mut times = ListTimes::default();

        assert_eq!(times.raise(10, 100), 100);
        assert_eq!([10, 20, 20, 30].map(|it| times.on_list(it)), [100, 101, 101, 102]);
        assert_eq!(times.raise(20, 500), 20);
        assert_eq!([102, 200].map(|it| times.on_list(it)), [103, 200]);
    }

    #[test]
    fn the_clock_of_a_single_node_slows_down_instead_of_going_back() {
        let at = |ms: u64, wall_ms| Now { monotonic: Instant(ms * 1_000_000), wall_ms };
        let mut clock = ListClock::new(at(0, 1_000));

        let readings = [at(10, 1_010), at(20, 920), at(110, 1_010), at(300, 1_200)];

        assert_eq!(readings.map(|it| clock.steady_ms(it)), [1_010, 1_015, 1_060, 1_200]);
    }
}
