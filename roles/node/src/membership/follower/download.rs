//! Reassembles a payload from its pieces.

use rollcall_core::limits;
use rollcall_meta_core::cluster::EncodedState;
use rollcall_meta_core::consensus::ConsensusEvent;
use rollcall_raft::database::decode;

use crate::membership::messages::{Payload, PayloadContent, Wanted};

/// The received part of one payload.
pub(super) struct Download {
    payload: Payload,
    received: Received,
}

enum Received {
    State(EncodedState),
    Command(Vec<u8>),
}

impl Received {
    fn len(&self) -> usize {
        match self {
            Self::State(state) => state.len(),
            Self::Command(bytes) => bytes.len(),
        }
    }
}

impl Download {
    /// Continues `previous` if it is the same payload. `None` if there is no room for the payload.
    pub(super) fn resume(previous: Option<Self>, payload: Payload) -> Option<Self> {
        if let Some(same) = previous.filter(|previous| previous.payload == payload) {
            return Some(same);
        }
        let received = match payload.content {
            PayloadContent::State => Received::State(EncodedState::default()),
            PayloadContent::Command => Received::Command(Vec::new()),
        };
        let has_room = payload.bytes <= limits::STATE_TRANSFER_BYTES_MAX;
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
            match &mut self.received {
                Received::State(state) => state.push(piece),
                Received::Command(bytes) => bytes.extend_from_slice(piece),
            }
        }
        fits
    }

    /// Decodes the payload. `None` if the bytes are not those that were offered.
    pub(super) fn finish(self) -> Option<ConsensusEvent> {
        let Payload { content, index, .. } = self.payload;
        match self.received {
            Received::State(state) if Payload::of_state(index, &state) == self.payload => {
                Some(ConsensusEvent::Snapshot(index, Box::new(state.decode()?)))
            }
            Received::Command(bytes) if Payload::of(content, index, &bytes) == self.payload => {
                Some(ConsensusEvent::Committed(index, decode(&bytes)?))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use rollcall_meta_core::cluster::ClusterState;
    use rollcall_meta_core::consensus::LogIndex;
    use rollcall_raft::database::encode;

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
}
