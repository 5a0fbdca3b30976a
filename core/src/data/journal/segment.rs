//! The segment file format: a header, then fixed-size blocks. Each batch of records is stored as
//! one or more fragments.
//!
//! ```text
//! block     0: header (56)          1, 2, …: sequence of its first fragment (8), CRC-32 (4)
//!           then fragments; trailing bytes too few for a fragment are zero
//! fragment  CRC-32 of the rest (4), length of the content (2), kind (1), content: a batch, or a part of one
//! batch     number of records (1), records; they share one checksum, as one each takes twice the time
//! header    magic (8), format (2), cluster (8), shard (2), segment (8), salt (8), boot id (16), CRC-32 of all before (4)
//! ```
//!
//! All numbers are little endian. Damage costs at most the rest of a block: a reader that finds a
//! bad fragment resumes at the next intact block. Published data cannot forge such a block, because
//! every block starts with a head that the writer made. Also, the checksums of heads and fragments
//! are seeded with the segment's salt, which no client knows, and with the block number or fragment
//! sequence. Even a copy of valid bytes is therefore invalid at any other position.

mod header;
mod scanner;
#[cfg(test)]
mod tests;
mod writer;

pub use header::{ExpectedSegment, HeaderError, SegmentHeader};
pub use scanner::{DamageKind, Scanned, Scanner, Tail};
pub use writer::SegmentWriter;

use rollcall_protocol::model::names::mix;

/// The size of a block. A damaged byte costs at most one block, and the block head takes 1/2,700 of
/// it.
pub const BLOCK_BYTES: usize = 32 << 10;
/// The size of the head of every block but the first.
const HEAD_BYTES: usize = 12;
/// The size of a fragment's head.
pub(super) const FRAGMENT_HEAD_BYTES: usize = 7;
/// The bytes before the records of a single-fragment batch: the fragment head and the record count.
const BATCH_HEAD_BYTES: usize = FRAGMENT_HEAD_BYTES + 1;

const _: () = assert!(BLOCK_BYTES <= 1 << 16, "a fragment length must fit in u16");

/// Which part of a batch a fragment is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FragmentKind {
    Full = 1,
    First = 2,
    Middle = 3,
    Last = 4,
}

impl FragmentKind {
    fn of(is_first: bool, is_last: bool) -> Self {
        match (is_first, is_last) {
            (true, true) => Self::Full,
            (true, false) => Self::First,
            (false, false) => Self::Middle,
            (false, true) => Self::Last,
        }
    }

    /// Zero is not a kind, so unwritten disk space is never a fragment.
    fn from_byte(byte: u8) -> Option<Self> {
        [Self::Full, Self::First, Self::Middle, Self::Last]
            .into_iter()
            .find(|&kind| kind as u8 == byte)
    }
}

/// The checksum of a fragment's length, kind and content, bound to its segment and sequence number.
fn fragment_crc(salt: u64, sequence: u64, bytes: &[u8]) -> u32 {
    crc(mix(salt).wrapping_add(sequence), bytes)
}

/// The checksum of the sequence number in a block head, bound to its segment and block number.
fn head_crc(salt: u64, block: u64, bytes: &[u8]) -> u32 {
    crc(mix(!salt).wrapping_add(block), bytes)
}

fn crc(seed: u64, bytes: &[u8]) -> u32 {
    // The low half differs between consecutive seeds, so a fragment is never mistaken for an
    // adjacent one.
    let mut crc = crc32fast::Hasher::new_with_initial(seed as u32);
    crc.update(bytes);
    crc.finalize()
}
