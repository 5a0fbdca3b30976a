//! Sums one kind of buffer over the servers of an executor, and decides which of them frees memory.
//!
//! The server that holds the most does, unless another has a connection that has been stalled clearly
//! longer. Size alone would close a healthy reader of a large list because of a slow reader elsewhere.
//! Time alone would close a healthy reader whose send began just before a burst elsewhere.

use std::time::Duration;

use rollcall_cluster::limits;
use rollcall_protocol::machine::Instant;
use slab::Slab;

/// The limits on one kind of buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BufferLimit {
    /// The part of the host's memory. Above it, stalled connections are closed.
    pub share_bytes: usize,
    /// Above this, connections are closed even if they make progress. It exceeds the share only if
    /// the largest allowed message does.
    pub peak_bytes: usize,
}

impl BufferLimit {
    /// A share that clients which make progress may exceed up to `message_bytes`.
    pub fn new(share_bytes: usize, message_bytes: usize) -> Self {
        Self { share_bytes, peak_bytes: share_bytes.max(message_bytes) }
    }
}

impl Default for BufferLimit {
    /// No limit.
    fn default() -> Self {
        Self::new(usize::MAX, 0)
    }
}

/// What a server must free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Eviction {
    /// It stops once it holds no more than this.
    pub(crate) keep_bytes: usize,
    /// It spares connections that have been stalled for less than this.
    pub(crate) stall_min: Duration,
}

#[derive(Default)]
pub(super) struct BufferLedger {
    pub(super) limit: BufferLimit,
    total_bytes: usize,
    accounts: Slab<LedgerEntry>,
}

#[derive(Default)]
struct LedgerEntry {
    bytes: usize,
    is_review_due: bool,
    /// The time of the last review, and the longest stall at that time.
    reviewed: Option<(Instant, Duration)>,
}

impl LedgerEntry {
    /// An upper bound, so an outdated review makes the other servers wait for the next one.
    fn longest_stall(&self, now: Instant) -> Duration {
        self.reviewed.map_or(Duration::MAX, |(at, stall)| stall + now.since(at))
    }
}

impl BufferLedger {
    pub(super) fn open(&mut self) -> usize {
        self.accounts.insert(LedgerEntry::default())
    }

    pub(super) fn close(&mut self, key: usize) {
        self.total_bytes -= self.accounts.remove(key).bytes;
    }

    pub(super) fn charge(&mut self, key: usize, bytes: usize) {
        let previous = std::mem::replace(&mut self.accounts[key].bytes, bytes);
        self.total_bytes = self.total_bytes - previous + bytes;
    }

    pub(super) fn is_exceeded(&self) -> bool {
        self.total_bytes > self.limit.share_bytes
    }

    pub(super) fn start_review(&mut self) {
        let is_exceeded = self.is_exceeded();
        for (_, account) in &mut self.accounts {
            account.is_review_due = is_exceeded;
        }
    }

    pub(super) fn is_review_due(&self, key: usize) -> bool {
        let account = &self.accounts[key];
        account.is_review_due && account.bytes > 0 && self.is_exceeded()
    }

    pub(super) fn review(
        &mut self,
        key: usize,
        now: Instant,
        longest_stall: Duration,
    ) -> Option<Eviction> {
        let account = &mut self.accounts[key];
        account.is_review_due = false;
        account.reviewed = Some((now, longest_stall));
        let bytes = account.bytes;
        let (limit, stall_min) = if self.total_bytes > self.limit.peak_bytes {
            (self.limit.peak_bytes, Duration::ZERO)
        } else {
            (self.limit.share_bytes, limits::BUFFER_STALL_MAX)
        };
        let stall_min = stall_min.max(self.stall_to_go_first(key, now)?);
        let keep_bytes = limit.saturating_sub(self.total_bytes - bytes);
        (bytes > keep_bytes && longest_stall >= stall_min)
            .then_some(Eviction { keep_bytes, stall_min })
    }

    /// How long a connection of this account must be stalled to be closed before those of the others.
    fn stall_to_go_first(&self, key: usize, now: Instant) -> Option<Duration> {
        let margin = limits::BUFFER_STALL_MARGIN;
        let holders = || self.accounts.iter().filter(|(_, it)| it.bytes > 0);
        let (largest_key, largest) = holders().max_by_key(|(_, it)| it.bytes)?;
        if key != largest_key {
            return Some(largest.longest_stall(now).saturating_add(margin));
        }
        let others = holders().filter(|&(other, _)| other != key);
        let longest = others.map(|(_, it)| it.longest_stall(now)).max();
        Some(longest.unwrap_or_default().saturating_sub(margin))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reviews servers that have the given bytes and stalls, with a share of 100 bytes. Returns the
    /// bytes that they keep.
    fn kept(peak_bytes: usize, mut bytes: [usize; 3], stalls_ms: [u64; 3]) -> [usize; 3] {
        let mut ledger =
            BufferLedger { limit: BufferLimit::new(100, peak_bytes), ..BufferLedger::default() };
        for held in bytes {
            let key = ledger.open();
            ledger.charge(key, held);
        }
        for _ in 0..3 {
            ledger.start_review();
            for (key, stall) in stalls_ms.map(Duration::from_millis).into_iter().enumerate() {
                if ledger.is_review_due(key)
                    && let Some(eviction) = ledger.review(key, Instant(1), stall)
                {
                    bytes[key] = eviction.keep_bytes;
                    ledger.charge(key, eviction.keep_bytes);
                }
            }
        }
        bytes
    }

    #[test]
    fn one_server_may_use_all_that_the_others_leave() {
        assert_eq!(kept(100, [95, 5, 0], [9_000; 3]), [95, 5, 0]);
    }

    #[test]
    fn a_slow_reader_goes_before_a_larger_healthy_one_of_another_server() {
        assert_eq!(kept(100, [80, 30, 10], [0, 2_000, 5]), [80, 10, 10]);
        assert_eq!(kept(100, [95, 30, 10], [0, 2_000, 3_000]), [95, 0, 5]);
    }

    #[test]
    fn a_burst_costs_only_the_server_that_holds_the_most() {
        assert_eq!(kept(100, [20, 90, 10], [200, 0, 50]), [20, 70, 10]);
    }

    #[test]
    fn only_clients_that_make_progress_may_exceed_the_share_up_to_the_peak() {
        assert_eq!(kept(200, [150, 20, 0], [0; 3]), [150, 20, 0]);
        assert_eq!(kept(200, [190, 20, 0], [0; 3]), [180, 20, 0]);
        assert_eq!(kept(200, [150, 20, 0], [6_000, 0, 0]), [80, 20, 0]);
    }

    #[test]
    fn the_sum_fits_after_the_reviews_whoever_is_stalled() {
        for case in 0..4_096_usize {
            let bytes = [0, 2, 4].map(|shift| [0, 10, 60, 100][(case >> shift) & 3]);
            let stalls = [6, 8, 10].map(|shift| [0, 1_000, 1_001, 9_000][(case >> shift) & 3]);

            let sum: usize = kept(100, bytes, stalls).iter().sum();

            assert_eq!(sum, bytes.iter().sum::<usize>().min(100), "{case}");
        }
    }
}
