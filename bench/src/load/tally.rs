//! The counts and latencies of one thread, or of a whole run.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;

use crate::harness::timeline::nanos;

/// Further error messages are counted as one.
const MESSAGES_MAX: usize = 50;
const OTHER_ERRORS: &str = "other errors";

/// Something that takes time. All count from when they were due.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timing {
    Register,
    Deregister,
    Subscribe,
    Query,
    Poll,
    Heartbeat,
    Reconnect,
    ConfigRead,
    ConfigWrite,
    Pushed,
    Polled,
    ConfigNotified,
    GeneratorLag,
}

impl Timing {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Register => "register",
            Self::Deregister => "deregister",
            Self::Subscribe => "subscribe",
            Self::Query => "query",
            Self::Poll => "poll",
            Self::Heartbeat => "heartbeat",
            Self::Reconnect => "reconnect",
            Self::ConfigRead => "config read",
            Self::ConfigWrite => "config write",
            Self::Pushed => "change to consumer",
            Self::Polled => "change to HTTP consumer",
            Self::ConfigNotified => "change to config listener",
            Self::GeneratorLag => "generator lag",
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Counter {
    Lists,
    /// Lists with the content of the previous one.
    RepeatedLists,
    /// Lists that lacked a change when they arrived.
    LaggingLists,
    Faults,
    BytesReceived,
    /// The part that the clients with subscriptions or queries have received.
    BytesToReaders,
    BytesSent,
    /// Attempts that failed. Most are repeated.
    Errors,
    /// Bolt and gRPC requests that were refused for another reason than overload.
    Refusals,
    /// Queries and reads whose last attempt failed.
    Abandoned,
}

/// The value of each [`Counter`].
pub(super) type Counts = [u64; Counter::Abandoned as usize + 1];

#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(super) times: BTreeMap<Timing, Histogram<u64>>,
    pub(super) counts: Counts,
    pub(super) errors: BTreeMap<String, u64>,
}

impl Tally {
    pub(super) fn record(&mut self, timing: Timing, time: Duration) {
        self.times.entry(timing).or_insert_with(histogram).saturating_record(nanos(time));
    }

    pub(super) fn add(&mut self, counter: Counter, amount: u64) {
        self.counts[counter as usize] += amount;
    }

    pub(super) fn add_message(&mut self, message: &str, count: u64) {
        let has_room = self.errors.len() < MESSAGES_MAX || self.errors.contains_key(message);
        *self
            .errors
            .entry(if has_room { message } else { OTHER_ERRORS }.to_owned())
            .or_default() += count;
    }

    pub(crate) fn most_frequent_error(&self) -> Option<&str> {
        let named = self.errors.iter().filter(|(it, _)| *it != OTHER_ERRORS);
        named.max_by_key(|(_, count)| **count).map(|(it, _)| it.as_str())
    }

    pub(crate) fn count(&self, counter: Counter) -> u64 {
        self.counts[counter as usize]
    }

    pub(crate) fn times(&self, timing: Timing) -> Histogram<u64> {
        self.times.get(&timing).cloned().unwrap_or_else(histogram)
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        for (&timing, times) in &other.times {
            *self.times.entry(timing).or_insert_with(histogram) += times;
        }
        self.counts.iter_mut().zip(other.counts).for_each(|(own, other)| *own += other);
        other.errors.iter().for_each(|(message, &count)| self.add_message(message, count));
    }
}

/// From a microsecond to a day, within 1 %.
fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1_000, nanos(Duration::from_secs(86_400)), 2).expect("a valid range")
}
