//! A record of the Raft file: an index, a body, and a checksum over both.
//!
//! ```text
//! crc32 of the rest: 4 │ index: 8 │ body
//! ```
//! redb checksums pages. The record's index also detects an intact record under the wrong key.

use rollcall_io::encryption::SEAL_BYTES;

/// The length of the checksum and the index.
const HEAD: usize = 4 + 8;

/// Why a record is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RaftRecordError {
    /// The record is shorter than its header.
    #[error("has {0} bytes, less than its {HEAD}-byte header")]
    Short(usize),
    /// The record changed after it was written.
    #[error("has checksum {found:08x}, expected {written:08x}")]
    Checksum {
        /// The stored checksum.
        written: u32,
        /// The computed checksum.
        found: u32,
    },
    /// The record was written for another index.
    #[error("was written for index {0}")]
    WrongIndex(u64),
    /// The body cannot be decoded.
    #[error("cannot be decoded")]
    Undecodable,
}

/// Builds the record for a body.
pub(crate) fn encode_record(index: u64, body: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(HEAD + body.len() + SEAL_BYTES);
    bytes.resize(HEAD, 0);
    bytes[4..].copy_from_slice(&index.to_le_bytes());
    bytes.extend_from_slice(body);
    let checksum = crc32fast::hash(&bytes[4..]);
    bytes[..4].copy_from_slice(&checksum.to_le_bytes());
    bytes
}

/// Verifies a record against its expected index and returns the body.
pub(crate) fn decode_record(index: u64, bytes: &[u8]) -> Result<&[u8], RaftRecordError> {
    let (Some((written, rest)), Some(body)) = (bytes.split_first_chunk(), bytes.get(HEAD..)) else {
        return Err(RaftRecordError::Short(bytes.len()));
    };
    let (written, found) = (u32::from_le_bytes(*written), crc32fast::hash(rest));
    if written != found {
        return Err(RaftRecordError::Checksum { written, found });
    }
    match rest.first_chunk() {
        Some(stored) if u64::from_le_bytes(*stored) == index => Ok(body),
        Some(stored) => Err(RaftRecordError::WrongIndex(u64::from_le_bytes(*stored))),
        None => Err(RaftRecordError::Short(bytes.len())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip() {
        for body in [&b""[..], b"vote", &[7; 5_000]] {
            assert_eq!(decode_record(17, &encode_record(17, body)), Ok(body));
        }
    }

    #[test]
    fn every_truncation_and_every_changed_bit_is_an_error() {
        let sound = encode_record(17, b"entry");

        for end in 0..sound.len() {
            assert!(decode_record(17, &sound[..end]).is_err(), "{end} bytes");
        }
        for bit in 0..sound.len() * 8 {
            let mut changed = sound.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert!(decode_record(17, &changed).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn a_record_under_another_index_is_detected() {
        assert_eq!(
            decode_record(18, &encode_record(17, b"entry")),
            Err(RaftRecordError::WrongIndex(17))
        );
    }
}
