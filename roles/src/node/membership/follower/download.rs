//! Reassembles a payload from its pieces, and sizes the pieces for the link.

use std::time::Duration;

use rollcall_core::limits;
use rollcall_core::meta::consensus::ConsensusEvent;
use rollcall_meta::database::decode;

use crate::node::membership::messages::{Payload, PayloadContent, Wanted};

/// The received part of one payload.
pub(super) struct Download {
    payload: Payload,
    received: Vec<u8>,
}

impl Download {
    /// Continues `previous` if it is the same payload. `None` if there is no room for the payload.
    pub(super) fn resume(previous: Option<Self>, payload: Payload) -> Option<Self> {
        if let Some(same) = previous.filter(|previous| previous.payload == payload) {
            return Some(same);
        }
        let mut received = Vec::new();
        let has_room = payload.bytes <= limits::STATE_TRANSFER_BYTES_MAX
            && received.try_reserve_exact(payload.bytes).is_ok();
        has_room.then_some(Self { payload, received })
    }

    /// The request for the next piece, or `None` if the payload is complete.
    pub(super) fn wanted(&self) -> Option<Wanted> {
        let offset = self.received.len();
        (offset < self.payload.bytes).then_some(Wanted::Piece(self.payload, offset))
    }

    /// Appends a piece. Returns false if it is empty or too long.
    pub(super) fn add(&mut self, piece: &[u8]) -> bool {
        let missing = self.payload.bytes - self.received.len();
        let fits = (1..=missing).contains(&piece.len());
        if fits {
            self.received.extend_from_slice(piece);
        }
        fits
    }

    /// Decodes the payload. `None` if the bytes are not those that were offered.
    pub(super) fn finish(self) -> Option<ConsensusEvent> {
        let Payload { content, index, .. } = self.payload;
        if Payload::of(content, index, &self.received) != self.payload {
            return None;
        }
        Some(match content {
            PayloadContent::State => ConsensusEvent::Snapshot(index, decode(&self.received)?),
            PayloadContent::Command => ConsensusEvent::Committed(index, decode(&self.received)?),
        })
    }
}

/// The size of the next piece. One piece is in flight at a time, so a long link needs large pieces,
/// and on a slow link they must be small because other messages wait behind them.
#[derive(Debug)]
pub(super) struct PieceSize {
    bytes: usize,
    /// The shortest time that a piece has taken, which estimates the round trip.
    fastest: Duration,
}

impl Default for PieceSize {
    fn default() -> Self {
        Self {
            bytes: limits::STATE_PIECE_BYTES_MIN,
            fastest: Duration::MAX,
        }
    }
}

impl PieceSize {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adapts the size to the time that a full piece took.
    pub(super) fn on_piece(&mut self, elapsed: Duration) {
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
    use rollcall_core::meta::cluster::ClusterState;
    use rollcall_core::meta::consensus::LogIndex;
    use rollcall_meta::database::encode;

    use super::*;

    fn snapshot(index: u64) -> (Payload, Vec<u8>) {
        let encoded = encode(&ClusterState::default());
        let payload = Payload::of(PayloadContent::State, LogIndex(index), &encoded);
        (payload, encoded)
    }

    fn begun(payload: Payload, piece: &[u8]) -> Download {
        let mut download = Download::resume(None, payload).expect("a small payload");
        assert!(download.add(piece));
        download
    }

    #[test]
    fn a_download_continues_only_with_the_same_payload() {
        let (payload, encoded) = snapshot(7);
        let interrupted = || Some(begun(payload, &encoded[..10]));

        let mut same = Download::resume(interrupted(), payload).expect("room");
        let other = Download::resume(interrupted(), snapshot(8).0).expect("room");

        assert!(matches!(other.wanted(), Some(Wanted::Piece(_, 0))));
        assert!(matches!(same.wanted(), Some(Wanted::Piece(_, 10))));
        assert!(same.add(&encoded[10..]));
        assert!(same.wanted().is_none());
        let expected = ConsensusEvent::Snapshot(LogIndex(7), Box::default());
        assert_eq!(same.finish(), Some(expected));
    }

    #[test]
    fn bytes_that_were_not_offered_are_rejected() {
        let (payload, mut encoded) = snapshot(7);
        let bytes = limits::STATE_TRANSFER_BYTES_MAX + 1;
        encoded[1] ^= 1;

        assert!(Download::resume(None, Payload { bytes, ..payload }).is_none());
        assert!(!begun(payload, &encoded[..1]).add(&[]));
        assert!(!begun(payload, &encoded[..1]).add(&encoded));
        assert_eq!(begun(payload, &encoded).finish(), None);
    }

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
