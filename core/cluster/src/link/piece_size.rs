//! Sizes the pieces of a large transfer for their link.

use std::time::Duration;

use crate::limits;

/// The size of the next piece. One piece is in flight at a time, so a long link needs large pieces,
/// and on a slow link they must be small because other messages wait behind them.
#[derive(Debug)]
pub struct PieceSize {
    bytes: usize,
    /// The shortest time that a piece has taken, which estimates the round trip.
    fastest: Duration,
}

impl Default for PieceSize {
    fn default() -> Self {
        Self { bytes: limits::STATE_PIECE_BYTES_MIN, fastest: Duration::MAX }
    }
}

impl PieceSize {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adapts the size to the time that a full piece took.
    pub fn on_piece(&mut self, elapsed: Duration) {
        self.fastest = self.fastest.min(elapsed);
        let delay = elapsed - self.fastest;
        if delay > limits::STATE_PIECE_DELAY_MAX || elapsed > limits::STATE_PIECE_DURATION_MAX {
            self.bytes = (self.bytes / 2).max(limits::STATE_PIECE_BYTES_MIN);
        } else if delay < limits::STATE_PIECE_DELAY_MAX / 2 {
            self.bytes = (self.bytes * 2).min(limits::STATE_PIECE_BYTES_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The times in seconds for which successive pieces occupy a link.
    fn occupation(round_trip_ms: u64, bytes_per_second: f64) -> Vec<f64> {
        let mut size = PieceSize::default();
        let mut next = || {
            let seconds = size.bytes() as f64 / bytes_per_second;
            size.on_piece(Duration::from_millis(round_trip_ms) + Duration::from_secs_f64(seconds));
            seconds
        };
        (0..20).map(|_| next()).collect()
    }

    #[test]
    fn pieces_grow_on_a_long_link_and_stay_brief_on_a_slow_one() {
        let largest = limits::STATE_PIECE_BYTES_MAX as f64 / 1e8;
        assert_eq!(occupation(300, 1e8).last(), Some(&largest));

        for bytes_per_second in [3e4, 1e5, 3e5, 1e6, 1e7] {
            let times = occupation(1, bytes_per_second);
            assert!(times.iter().all(|time| *time < 0.6), "{times:?}");
        }
    }
}
