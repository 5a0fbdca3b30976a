//! The segment that changes are appended to, and how much of it is buffered, written and fsynced.

use rollcall_protocol::model::version::DatumVersion;

use super::record::JournalEntry;
use super::segment::{SegmentHeader, SegmentWriter};

/// The segment being appended to.
#[derive(Debug)]
pub(super) struct ActiveSegment {
    segment: u64,
    writer: SegmentWriter,
    /// Encoded records that no write has taken yet.
    pending: Vec<u8>,
    /// The buffer of the last write, kept for reuse.
    spare: Vec<u8>,
    newest: DatumVersion,
    written: u64,
    synced: u64,
}

impl ActiveSegment {
    /// Creates an empty segment whose header is pending.
    pub(super) fn new(header: &SegmentHeader, newest: DatumVersion) -> Self {
        let mut pending = Vec::new();
        Self {
            segment: header.segment,
            writer: SegmentWriter::new(header, &mut pending),
            pending,
            spare: Vec::new(),
            newest,
            written: 0,
            synced: 0,
        }
    }

    pub(super) fn segment(&self) -> u64 {
        self.segment
    }

    /// The length including pending bytes.
    pub(super) fn len(&self) -> u64 {
        self.writer.len()
    }

    /// The newest version in the segment.
    pub(super) fn newest(&self) -> DatumVersion {
        self.newest
    }

    pub(super) fn append(&mut self, entry: &JournalEntry<'_>, version: DatumVersion) {
        self.writer.append(entry, &mut self.pending);
        self.newest = self.newest.max(version);
    }

    pub(super) fn pending_bytes(&self) -> usize {
        self.pending.len()
    }

    /// The pending bytes and those of the write in flight.
    pub(super) fn unwritten_bytes(&self) -> u64 {
        self.len().saturating_sub(self.written)
    }

    pub(super) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Takes the pending bytes, with their offset in the file.
    pub(super) fn take_pending(&mut self) -> Option<(u64, Vec<u8>)> {
        self.writer.close(&mut self.pending);
        if self.pending.is_empty() {
            return None;
        }
        let spare = std::mem::take(&mut self.spare);
        let bytes = std::mem::replace(&mut self.pending, spare);
        Some((self.len() - bytes.len() as u64, bytes))
    }

    /// Takes back the buffer of a completed write.
    pub(super) fn recycle(&mut self, mut buffer: Vec<u8>) {
        buffer.clear();
        if buffer.capacity() > crate::limits::JOURNAL_BUFFER_REUSE_BYTES_MAX {
            return;
        }
        self.spare = buffer;
        if self.pending.is_empty() {
            // The most recently used buffer is more likely to be in the cache.
            std::mem::swap(&mut self.pending, &mut self.spare);
        }
    }

    /// The segment is written up to offset `end`. Returns the number of newly written bytes.
    pub(super) fn on_written(&mut self, end: u64) -> u64 {
        end - std::mem::replace(&mut self.written, end)
    }

    pub(super) fn written(&self) -> u64 {
        self.written
    }

    pub(super) fn on_synced(&mut self, end: u64) {
        self.synced = self.synced.max(end);
    }

    /// Whether some written bytes are not fsynced.
    pub(super) fn is_unsynced(&self) -> bool {
        self.synced < self.written
    }

    /// The number of bytes that are not fsynced, including pending ones.
    pub(super) fn unsynced_bytes(&self) -> u64 {
        self.len() - self.synced
    }
}
