//! Reassembles a snapshot that arrives in chunks.

use std::cell::RefCell;

use openraft::raft::SnapshotResponse;
use openraft::{AnyError, ErrorSubject, ErrorVerb, StorageIOError};
use rollcall_meta_core::cluster::EncodedState;
use rollcall_meta_core::limits;

use super::network::{ChunkResponse, RaftSnapshotChunk};
use super::types::{Snapshot, StorageError, TypeConfig, Vote};

/// The received part of one snapshot from one leader. Another snapshot replaces it.
#[derive(Debug, Default)]
pub(crate) struct IncomingSnapshot {
    from: Option<(Vote, String)>,
    bytes: EncodedState,
}

impl IncomingSnapshot {
    /// Adds a chunk, and passes the snapshot to Raft when it is complete.
    pub(crate) async fn receive_chunk(
        incoming: &RefCell<Self>,
        raft: &openraft::Raft<TypeConfig>,
        chunk: RaftSnapshotChunk,
    ) -> ChunkResponse {
        let vote = raft.metrics().borrow().vote;
        if vote > chunk.vote {
            // The sender is a deposed leader.
            return ChunkResponse::Done(Box::new(Ok(SnapshotResponse::new(vote))));
        }
        let RaftSnapshotChunk { vote, meta, total, .. } = &chunk;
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
            return ChunkResponse::Done(Box::new(Err(StorageError::from(error).into())));
        }
        if !incoming.borrow_mut().add(chunk) {
            return ChunkResponse::Restart;
        }
        if (incoming.borrow().bytes.len() as u64) < total {
            return ChunkResponse::Next;
        }
        let whole = incoming.take();
        let snapshot = Snapshot { meta, snapshot: Box::new(whole.bytes.into()) };
        ChunkResponse::Done(Box::new(raft.install_full_snapshot(vote, snapshot).await))
    }

    /// Appends the chunk if it is the next one, and returns whether it was.
    fn add(&mut self, chunk: RaftSnapshotChunk) -> bool {
        let from = Some((chunk.vote, chunk.meta.snapshot_id));
        if chunk.offset == 0 {
            self.from = from;
            self.bytes = EncodedState::default();
        } else if self.from != from || chunk.offset != self.bytes.len() as u64 {
            return false;
        }
        self.bytes.push(&chunk.bytes);
        true
    }
}
