//! Encodes records as the bytes of a segment, to be written sequentially.

use super::header::SegmentHeader;
use super::{
    BATCH_HEAD_BYTES, BLOCK_BYTES, FRAGMENT_HEAD_BYTES, FragmentKind, HEAD_BYTES, fragment_crc,
    head_crc,
};
use crate::data::journal::record::{BatchEncoder, JournalEntry};
use crate::limits::JOURNAL_BATCH_BYTES;

/// Writes one segment, starting with its header.
#[derive(Debug)]
pub struct SegmentWriter {
    salt: u64,
    /// The number of bytes produced so far.
    len: u64,
    /// The sequence number of the next fragment.
    sequence: u64,
    batch: RecordBatch,
}

/// The open batch, if it has bytes: a fragment at the end of `out` whose head is still blank.
#[derive(Debug, Default)]
struct RecordBatch {
    /// The size including the head.
    bytes: usize,
    records: usize,
    /// The maximum size in this block.
    bytes_max: usize,
    encoder: BatchEncoder,
}

impl RecordBatch {
    /// The highest count that bincode stores in one byte.
    const RECORDS_MAX: usize = 250;
    const BLANK_HEAD: [u8; BATCH_HEAD_BYTES] = [0; BATCH_HEAD_BYTES];

    fn is_full(&self) -> bool {
        self.bytes >= JOURNAL_BATCH_BYTES || self.records == Self::RECORDS_MAX
    }
}

impl SegmentWriter {
    /// Starts a segment, and appends its header to `out`.
    pub fn new(header: &SegmentHeader, out: &mut Vec<u8>) -> Self {
        let start = out.len();
        header.encode(out);
        Self {
            salt: header.salt,
            len: (out.len() - start) as u64,
            sequence: 0,
            batch: RecordBatch::default(),
        }
    }

    /// The length of the segment in bytes, which is also the offset of the next byte.
    #[expect(clippy::len_without_is_empty, reason = "a segment is never empty: it has a header")]
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Appends a record to the open batch. The caller must not change `out` until the batch is
    /// closed.
    ///
    /// A reader reports a record longer than `JOURNAL_RECORD_BYTES_MAX` as damage and skips it.
    /// Sessions and shards refuse publishers of that size.
    pub fn append(&mut self, entry: &JournalEntry<'_>, out: &mut Vec<u8>) {
        if self.batch.bytes == 0 {
            self.open(out);
        }
        let before = out.len();
        entry.encode(&mut self.batch.encoder, out);
        let bytes = out.len() - before;
        if self.batch.bytes + bytes > self.batch.bytes_max {
            out.truncate(before);
            return self.append_overflow(entry, out);
        }
        self.batch.bytes += bytes;
        self.batch.records += 1;
        self.len += bytes as u64;
        if self.batch.is_full() {
            self.close(out);
        }
    }

    /// Closes the open batch, if any. `out` is then ready to be written.
    pub fn close(&mut self, out: &mut Vec<u8>) {
        let RecordBatch { bytes, records, .. } = std::mem::take(&mut self.batch);
        let start = out.len() - bytes;
        if records == 0 {
            out.truncate(start);
            self.len -= bytes as u64;
            return;
        }
        out[start + FRAGMENT_HEAD_BYTES] =
            u8::try_from(records).expect("a fragment's record count fits in u8");
        self.finish_fragment(FragmentKind::Full, &mut out[start..]);
    }

    fn open(&mut self, out: &mut Vec<u8>) {
        self.batch.bytes_max = self.available_bytes(out);
        self.batch.bytes = RecordBatch::BLANK_HEAD.len();
        out.extend(RecordBatch::BLANK_HEAD);
        self.len += RecordBatch::BLANK_HEAD.len() as u64;
    }

    /// Appends a record that does not fit in the open batch. It goes into a new batch or, if the
    /// open one is empty, is fragmented across blocks.
    #[cold]
    fn append_overflow(&mut self, entry: &JournalEntry<'_>, out: &mut Vec<u8>) {
        let is_alone = self.batch.records == 0;
        self.close(out);
        if !is_alone {
            return self.append(entry, out);
        }
        let mut content = vec![1];
        entry.encode(&mut BatchEncoder::default(), &mut content);

        self.append_content(&content, out);
    }

    /// Appends the content of a batch in as many fragments as needed.
    pub(super) fn append_content(&mut self, content: &[u8], out: &mut Vec<u8>) {
        let mut rest = content;
        while !rest.is_empty() {
            let room = self.available_bytes(out);
            let (part, remainder) = rest.split_at(rest.len().min(room - FRAGMENT_HEAD_BYTES));
            let start = out.len();
            out.extend([0; FRAGMENT_HEAD_BYTES]);
            out.extend_from_slice(part);
            self.len += (out.len() - start) as u64;
            let kind = FragmentKind::of(rest.len() == content.len(), remainder.is_empty());
            self.finish_fragment(kind, &mut out[start..]);
            rest = remainder;
        }
    }

    /// The bytes available for one fragment. Starts a new block if the current one has too few.
    fn available_bytes(&mut self, out: &mut Vec<u8>) -> usize {
        let used = usize::try_from(self.len % BLOCK_BYTES as u64)
            .expect("an offset within a block fits in usize");
        let room = (BLOCK_BYTES - used) % BLOCK_BYTES;
        if room > FRAGMENT_HEAD_BYTES {
            return room;
        }
        out.resize(out.len() + room, 0);
        self.len += room as u64;
        let start = out.len();
        out.extend(self.sequence.to_le_bytes());
        let block = self.len / BLOCK_BYTES as u64;
        let crc = head_crc(self.salt, block, &out[start..]);
        out.extend(crc.to_le_bytes());
        self.len += HEAD_BYTES as u64;
        BLOCK_BYTES - HEAD_BYTES
    }

    /// Fills in the head of a fragment whose content is complete.
    fn finish_fragment(&mut self, kind: FragmentKind, fragment: &mut [u8]) {
        let len = fragment.len() - FRAGMENT_HEAD_BYTES;
        let len = u16::try_from(len).expect("a fragment is shorter than a block");
        fragment[4..6].copy_from_slice(&len.to_le_bytes());
        fragment[6] = kind as u8;
        let crc = fragment_crc(self.salt, self.sequence, &fragment[4..]);
        fragment[..4].copy_from_slice(&crc.to_le_bytes());
        self.sequence += 1;
    }
}
