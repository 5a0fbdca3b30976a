//! Reassembles a snapshot that arrives in chunks.

use std::cell::RefCell;

use openraft::raft::SnapshotResponse;
use openraft::{AnyError, ErrorSubject, ErrorVerb, StorageIOError};
use rollcall_core::limits;

use super::peers::{Arrived, Piece};
use super::types::{Snapshot, StorageError, TypeConfig, Vote};

/// The received part of one snapshot from one leader. Another snapshot replaces it.
#[derive(Debug, Default)]
pub(crate) struct Arriving {
    from: Option<(Vote, String)>,
    bytes: Vec<u8>,
}

impl Arriving {
    /// Adds a chunk, and passes the snapshot to Raft when it is complete.
    pub(crate) async fn take(
        arriving: &RefCell<Self>,
        raft: &openraft::Raft<TypeConfig>,
        piece: Piece,
    ) -> Arrived {
        let vote = raft.metrics().borrow().vote;
        if vote > piece.vote {
            // The sender is a deposed leader.
            return Arrived::Done(Box::new(Ok(SnapshotResponse::new(vote))));
        }
        let Piece {
            vote, meta, total, ..
        } = &piece;
        let (vote, meta, total) = (*vote, meta.clone(), *total);
        if total > limits::RAFT_SNAPSHOT_BYTES_MAX as u64 {
            let error = StorageIOError::new(
                ErrorSubject::Snapshot(Some(meta.signature())),
                ErrorVerb::Write,
                AnyError::error(format!(
                    "snapshot of {total} bytes: limit is {}",
                    limits::RAFT_SNAPSHOT_BYTES_MAX
                )),
            );
            return Arrived::Done(Box::new(Err(StorageError::from(error).into())));
        }
        if !arriving.borrow_mut().add(piece) {
            return Arrived::Again;
        }
        if (arriving.borrow().bytes.len() as u64) < total {
            return Arrived::Next;
        }
        let whole = arriving.take();
        let snapshot = Snapshot {
            meta,
            snapshot: Box::new(whole.bytes.into()),
        };
        Arrived::Done(Box::new(raft.install_full_snapshot(vote, snapshot).await))
    }

    /// Appends the chunk if it is the next one, and returns whether it was.
    fn add(&mut self, piece: Piece) -> bool {
        let from = Some((piece.vote, piece.meta.snapshot_id));
        if piece.at == 0 {
            self.from = from;
            self.bytes.clear();
        } else if self.from != from || piece.at != self.bytes.len() as u64 {
            return false;
        }
        self.bytes.extend(piece.bytes);
        true
    }
}
