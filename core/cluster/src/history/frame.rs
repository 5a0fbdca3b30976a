//! The frames of a history file. Each can be found and checked alone, so damage loses only the
//! frames that it touches.
//!
//! ```text
//! magic (4) | format (1) | length (4) | CRC-32 of the payload (4) | payload
//! ```

use memchr::memmem;

use crate::limits;

/// The magic and the format. A frame of another format is skipped like damage.
const START: [u8; 5] = *b"RLH\x97\x01";
const HEADER_BYTES: usize = START.len() + 8;

/// The header that precedes a payload of at most one block.
pub fn frame_header(payload: &[u8]) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[..5].copy_from_slice(&START);
    header[5..9].copy_from_slice(&(payload.len() as u32).to_le_bytes());
    header[9..].copy_from_slice(&crc32fast::hash(payload).to_le_bytes());
    header
}

/// The payloads of the intact frames in a file.
pub fn frame_payloads(mut file: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        loop {
            if let Some((payload, rest)) = split_frame(file) {
                file = rest;
                return Some(payload);
            }
            let rest = file.get(1..)?;
            file = &rest[memmem::find(rest, &START)?..];
        }
    })
}

fn split_frame(file: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = file.strip_prefix(&START)?.split_first_chunk()?;
    let (crc, rest) = rest.split_first_chunk()?;
    let len = u32::from_le_bytes(*len) as usize;
    let (payload, rest) = rest.split_at_checked(len)?;
    let is_intact =
        len <= limits::HISTORY_BLOCK_BYTES && crc32fast::hash(payload) == u32::from_le_bytes(*crc);
    is_intact.then_some((payload, rest))
}
