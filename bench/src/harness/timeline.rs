//! Latency histograms, and timelines with the event count and maximum latency per short time
//! bucket.

use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use crate::report::TimeSeries;

/// The bucket width: short enough to show a stall, long enough to contain events.
const BUCKET: Duration = Duration::from_millis(50);

/// Creates an empty histogram of nanoseconds, from 1 µs to 1 minute with three significant digits.
pub(crate) fn latency_histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1_000, 60_000_000_000, 3).expect("a valid range")
}

/// Converts a duration to nanoseconds, the unit of the histograms.
pub(crate) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// The events of one server over all its rounds.
#[derive(Debug, Default)]
pub(crate) struct Timeline {
    rounds: Vec<TimelineRound>,
}

#[derive(Debug)]
struct TimelineRound {
    start: Instant,
    buckets: Vec<Bucket>,
}

#[derive(Clone, Debug, Default)]
struct Bucket {
    count: u64,
    slowest_nanos: u64,
}

impl Timeline {
    /// Starts a new round.
    pub(crate) fn begin(&mut self) {
        self.rounds.push(TimelineRound { start: Instant::now(), buckets: Vec::new() });
    }

    /// Records an event that took `nanos` and ended at `now`. Events before the first round are
    /// ignored.
    pub(crate) fn record(&mut self, now: Instant, nanos: u64) {
        let Some(round) = self.rounds.last_mut() else {
            return;
        };
        let index = (now - round.start).as_millis() / BUCKET.as_millis();
        let index = usize::try_from(index).expect("a run ends");
        if round.buckets.len() <= index {
            round.buckets.resize(index + 1, Bucket::default());
        }
        let bucket = &mut round.buckets[index];
        bucket.count += 1;
        bucket.slowest_nanos = bucket.slowest_nanos.max(nanos);
    }

    /// Events per second.
    pub(crate) fn rates(&self, name: &str) -> TimeSeries {
        self.series(name, |bucket| Some(bucket.count as f64 / BUCKET.as_secs_f64()))
    }

    /// The maximum latency of each non-empty bucket, in milliseconds.
    pub(crate) fn slowest_ms(&self, name: &str) -> TimeSeries {
        self.series(name, |bucket| (bucket.count > 0).then(|| bucket.slowest_nanos as f64 / 1e6))
    }

    fn series(&self, name: &str, value: impl Fn(&Bucket) -> Option<f64>) -> TimeSeries {
        let line = |round: &TimelineRound| {
            // Skip the last bucket, which is incomplete.
            let complete = round.buckets.len().saturating_sub(1).max(1);
            let buckets = round.buckets.iter().take(complete).enumerate();
            let at = |index: usize| {
                round.start + BUCKET * u32::try_from(index).expect("a run ends") + BUCKET / 2
            };
            buckets.filter_map(|(index, bucket)| Some((at(index), value(bucket)?))).collect()
        };
        TimeSeries { name: name.to_owned(), lines: self.rounds.iter().map(line).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_give_the_rate_and_the_maximum_latency() {
        let mut timeline = Timeline::default();
        timeline.begin();
        let start = timeline.rounds[0].start;

        timeline.record(start, 1_000_000);
        timeline.record(start + BUCKET / 2, 3_000_000);
        timeline.record(start + BUCKET * 3, 0);

        let values = |series: TimeSeries| -> Vec<f64> {
            series.lines[0].iter().map(|(_, value)| *value).collect()
        };
        assert_eq!(values(timeline.rates("a")), [40.0, 0.0, 0.0]);
        assert_eq!(values(timeline.slowest_ms("a")), [3.0]);
    }
}
