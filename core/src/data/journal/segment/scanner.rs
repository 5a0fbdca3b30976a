//! Reads a segment in pieces, and skips its damaged parts.

use std::fmt;

use super::header::{ExpectedSegment, HEADER_BYTES, HeaderError, SegmentHeader};
use super::{BLOCK_BYTES, FRAGMENT_HEAD_BYTES, FragmentKind, HEAD_BYTES, fragment_crc, head_crc};
use crate::data::journal::record::{self, Record, RecordError};
use crate::limits::JOURNAL_RECORD_BYTES_MAX;

/// Reads one segment.
#[derive(Debug)]
pub struct Scanner {
    expected: ExpectedSegment,
    header: Option<SegmentHeader>,
    salt: u64,
    /// The file offset of the next bytes.
    offset: u64,
    /// The sequence number of the next fragment. It is unknown between damage and the next intact
    /// block head.
    sequence: Option<u64>,
    /// The offset of a batch whose last fragment has not been read yet.
    open_batch: Option<u64>,
    /// The content of that batch so far.
    content: Vec<u8>,
    damage: Option<Damage>,
    is_sealed: bool,
}

/// An item found by a scan, in file order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scanned<'a> {
    /// An intact record.
    Record {
        /// The offset of its batch.
        offset: u64,
        record: Record<'a>,
    },
    /// Unreadable bytes that are followed by intact ones.
    Damage {
        /// The offset of the first unreadable byte.
        from: u64,
        /// The offset of the next intact byte.
        to: u64,
        /// The first fault detected.
        kind: DamageKind,
    },
}

/// How a segment ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tail {
    /// With a complete batch.
    Whole,
    /// With [`Record::Sealed`], after a clean shutdown.
    Sealed,
    /// In the middle of a write, as after a kill. The partial data shows no damage.
    Torn {
        /// The end of the intact part.
        offset: u64,
    },
    /// With unreadable bytes, as after a power loss or corruption.
    Damaged {
        /// The end of the intact part.
        offset: u64,
        /// The first fault detected.
        kind: DamageKind,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamageKind {
    /// The segment header is damaged.
    Header,
    /// A block head has a wrong checksum, or does not continue the previous block.
    BlockHead,
    /// A fragment has a wrong checksum, length or kind.
    Fragment,
    /// The padding at the end of a block is not zero.
    Padding,
    /// A batch lacks fragments, or is too long.
    IncompleteBatch,
    /// The fragments are intact, but their content is not a batch of records.
    Record(RecordError),
    /// The file ends unexpectedly.
    UnexpectedEnd,
}

#[derive(Debug)]
struct Damage {
    from: u64,
    kind: DamageKind,
}

impl Scanner {
    /// Creates a scanner for the expected segment.
    pub fn new(expected: ExpectedSegment) -> Self {
        Self {
            expected,
            header: None,
            salt: 0,
            offset: 0,
            sequence: None,
            open_batch: None,
            content: Vec::new(),
            damage: None,
            is_sealed: false,
        }
    }

    /// The header, if it has been read and is intact.
    pub fn header(&self) -> Option<&SegmentHeader> {
        self.header.as_ref()
    }

    /// Scans the next piece of the file, and calls the callback with each complete item. The length
    /// of every piece but the last must be a multiple of the block size.
    ///
    /// # Panics
    /// If an earlier piece ended within a block.
    pub fn scan(
        &mut self,
        bytes: &[u8],
        mut on_item: impl FnMut(Scanned<'_>),
    ) -> Result<(), HeaderError> {
        for block in bytes.chunks(BLOCK_BYTES) {
            assert!(
                self.offset.is_multiple_of(BLOCK_BYTES as u64),
                "a chunk ended at {}, inside a block",
                self.offset
            );
            self.scan_block(block, &mut on_item)?;
            self.offset += block.len() as u64;
        }
        Ok(())
    }

    /// Returns how the segment ends. Call it after the last piece.
    pub fn finish(self) -> Tail {
        let cause = self.damage.as_ref().map(|damage| damage.kind);
        let lost = self.damage.map(|damage| damage.from);
        let unread = (self.offset == 0).then_some(0);
        match [lost, self.open_batch, unread].into_iter().flatten().min() {
            Some(offset) => match cause {
                None | Some(DamageKind::UnexpectedEnd) => Tail::Torn { offset },
                Some(cause) => Tail::Damaged { offset, kind: cause },
            },
            None if self.is_sealed => Tail::Sealed,
            None => Tail::Whole,
        }
    }

    fn scan_block(
        &mut self,
        block: &[u8],
        on_item: &mut dyn FnMut(Scanned<'_>),
    ) -> Result<(), HeaderError> {
        let mut at = if self.offset == 0 {
            self.enter_segment(block)?;
            HEADER_BYTES
        } else {
            self.enter_block(block);
            HEAD_BYTES
        };
        while at < block.len() {
            let Some(sequence) = self.sequence else {
                return Ok(());
            };
            let rest = &block[at..];
            if BLOCK_BYTES - at <= FRAGMENT_HEAD_BYTES {
                if rest.iter().any(|&byte| byte != 0) {
                    self.record_damage(at, DamageKind::Padding);
                }
                return Ok(());
            }
            let is_last_block = block.len() < BLOCK_BYTES;
            match decode_fragment(rest, is_last_block, self.salt, sequence) {
                Ok((kind, content)) => {
                    self.sequence = Some(sequence.wrapping_add(1));
                    self.on_fragment(at, kind, content, on_item);
                    at += FRAGMENT_HEAD_BYTES + content.len();
                }
                Err(cause) => self.lose_sequence(at, cause),
            }
        }
        Ok(())
    }

    /// Reads the header. If it is damaged, the salt from the manifest is enough.
    fn enter_segment(&mut self, block: &[u8]) -> Result<(), HeaderError> {
        match (SegmentHeader::decode(block), self.expected.salt) {
            (Ok(header), _) => {
                header.check(&self.expected)?;
                self.salt = header.salt;
                self.header = Some(header);
            }
            (Err(_), _) if block.len() < HEADER_BYTES => {
                self.lose_sequence(0, DamageKind::UnexpectedEnd);
                return Ok(());
            }
            (Err(HeaderError::Damaged | HeaderError::NotASegment), Some(salt)) => {
                self.salt = salt;
                self.record_damage(0, DamageKind::Header);
            }
            (Err(error), _) => return Err(error),
        }
        self.sequence = Some(0);
        Ok(())
    }

    /// Reads a block head. A reader that knows the sequence can continue without it, because each
    /// fragment has its own checksum.
    fn enter_block(&mut self, block: &[u8]) {
        let block_number = self.offset / BLOCK_BYTES as u64;
        match (decode_block_head(block, self.salt, block_number), self.sequence) {
            (Ok(stored), None) => self.sequence = Some(stored),
            (Ok(stored), Some(sequence)) if stored == sequence => {}
            (Ok(_), Some(_)) => self.lose_sequence(0, DamageKind::BlockHead),
            (Err(cause), Some(_)) => self.record_damage(0, cause),
            (Err(_), None) => {}
        }
    }

    /// Handles an intact fragment.
    fn on_fragment(
        &mut self,
        at: usize,
        kind: FragmentKind,
        content: &[u8],
        on_item: &mut dyn FnMut(Scanned<'_>),
    ) {
        let offset = self.offset + at as u64;
        let is_first = matches!(kind, FragmentKind::Full | FragmentKind::First);
        if is_first == self.open_batch.is_some() {
            self.on_incomplete_batch(at);
        }
        if !is_first && self.open_batch.is_none() {
            return;
        }
        self.end_damage(offset, on_item);
        let open = self.open_batch.take().unwrap_or(offset);
        if kind == FragmentKind::Full {
            return self.on_batch(open, content, on_item);
        }
        self.content.extend_from_slice(content);
        if self.content.len() > JOURNAL_RECORD_BYTES_MAX {
            self.open_batch = Some(open);
            return self.on_incomplete_batch(at);
        }
        if kind == FragmentKind::Last {
            let content = std::mem::take(&mut self.content);
            self.on_batch(open, &content, on_item);
            self.content = content;
            self.content.clear();
        } else {
            self.open_batch = Some(open);
        }
    }

    fn on_batch(&mut self, from: u64, content: &[u8], on_item: &mut dyn FnMut(Scanned<'_>)) {
        let read = record::read(content, |record| {
            self.is_sealed = record == Record::Sealed;
            on_item(Scanned::Record { offset: from, record });
        });
        if let Err(error) = read {
            self.damage = Some(Damage { from, kind: DamageKind::Record(error) });
        }
    }

    /// Records that the open batch cannot be completed, or that this fragment belongs to no batch.
    fn on_incomplete_batch(&mut self, at: usize) {
        let offset = self.offset + at as u64;
        self.content.clear();
        let from = self.open_batch.take().unwrap_or(offset);
        self.damage.get_or_insert(Damage { from, kind: DamageKind::IncompleteBatch });
    }

    /// Records damage after which the reader can continue.
    fn record_damage(&mut self, at: usize, cause: DamageKind) {
        let from = self.offset + at as u64;
        self.damage.get_or_insert(Damage { from, kind: cause });
    }

    /// Records damage that makes everything up to the next intact block head unreadable. An open
    /// batch is lost with it.
    fn lose_sequence(&mut self, at: usize, cause: DamageKind) {
        self.record_damage(at, cause);
        self.sequence = None;
        self.content.clear();
        if let (Some(open), Some(damage)) = (self.open_batch.take(), &mut self.damage) {
            damage.from = damage.from.min(open);
        }
    }

    fn end_damage(&mut self, to: u64, on_item: &mut dyn FnMut(Scanned<'_>)) {
        if let Some(Damage { from, kind: cause }) = self.damage.take() {
            on_item(Scanned::Damage { from, to, kind: cause });
        }
    }
}

/// Decodes the sequence number in a block head.
fn decode_block_head(block: &[u8], salt: u64, number: u64) -> Result<u64, DamageKind> {
    let (head, _) = block.split_first_chunk::<HEAD_BYTES>().ok_or(DamageKind::UnexpectedEnd)?;
    let (sequence, crc) = head.split_first_chunk::<8>().ok_or(DamageKind::UnexpectedEnd)?;
    if head_crc(salt, number, sequence).to_le_bytes() != *crc {
        return Err(DamageKind::BlockHead);
    }
    Ok(u64::from_le_bytes(*sequence))
}

/// Decodes the kind and content of the fragment at the start of `rest`.
fn decode_fragment(
    rest: &[u8],
    is_last_block: bool,
    salt: u64,
    sequence: u64,
) -> Result<(FragmentKind, &[u8]), DamageKind> {
    let (crc, checksummed) = rest.split_first_chunk::<4>().ok_or(DamageKind::UnexpectedEnd)?;
    let &[low, high, kind] = checksummed.first_chunk().ok_or(DamageKind::UnexpectedEnd)?;
    let kind = FragmentKind::from_byte(kind).ok_or(DamageKind::Fragment)?;
    let len = 3 + usize::from(u16::from_le_bytes([low, high]));
    // A fragment can be cut off by the end of the file, but never extends past the end of a block.
    let beyond = if is_last_block { DamageKind::UnexpectedEnd } else { DamageKind::Fragment };
    let checksummed = checksummed.get(..len).ok_or(beyond)?;
    if fragment_crc(salt, sequence, checksummed).to_le_bytes() != *crc {
        return Err(DamageKind::Fragment);
    }
    Ok((kind, &checksummed[3..]))
}

impl fmt::Display for DamageKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Header => f.write_str("the segment header is damaged"),
            Self::BlockHead => f.write_str("a block header is damaged"),
            Self::Fragment => f.write_str("checksum mismatch"),
            Self::Padding => f.write_str("the padding of a block is not zero"),
            Self::IncompleteBatch => f.write_str("a batch of records is incomplete"),
            Self::Record(error) => error.fmt(f),
            Self::UnexpectedEnd => f.write_str("unexpected end of file"),
        }
    }
}
