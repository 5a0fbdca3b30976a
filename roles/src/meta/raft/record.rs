//! A record of the Raft file: which it is, what it says, and a checksum over both.
//!
//! ```text
//! crc32 of the rest: 4 │ place: 8 │ body
//! ```
//! redb's own checksums are of pages; these also find a record that is whole but stands in the place of another.

/// Checksum and place.
const HEAD: usize = 4 + 8;

/// Why a record cannot be used.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Flaw {
    /// It has fewer bytes than its head.
    #[error("has {0} bytes, less than its {HEAD}-byte header")]
    Short(usize),
    /// It has changed since it was written.
    #[error("has checksum {found:08x}, expected {written:08x}")]
    Checksum {
        /// What it says.
        written: u32,
        /// What it has.
        found: u32,
    },
    /// It was written for another place.
    #[error("was written for index {0}")]
    Place(u64),
    /// What it says is none of what is written there.
    #[error("cannot be decoded")]
    Content,
}

/// The record of this body.
pub(crate) fn seal(place: u64, body: &[u8]) -> Vec<u8> {
    let mut bytes = vec![0; HEAD];
    bytes[4..].copy_from_slice(&place.to_le_bytes());
    bytes.extend_from_slice(body);
    let checksum = crc32fast::hash(&bytes[4..]);
    bytes[..4].copy_from_slice(&checksum.to_le_bytes());
    bytes
}

/// The body of the record that was written for this place.
pub(crate) fn unseal(place: u64, bytes: &[u8]) -> Result<&[u8], Flaw> {
    let (Some((written, rest)), Some(body)) = (bytes.split_first_chunk(), bytes.get(HEAD..)) else {
        return Err(Flaw::Short(bytes.len()));
    };
    let (written, found) = (u32::from_le_bytes(*written), crc32fast::hash(rest));
    if written != found {
        return Err(Flaw::Checksum { written, found });
    }
    match rest.first_chunk() {
        Some(said) if u64::from_le_bytes(*said) == place => Ok(body),
        Some(said) => Err(Flaw::Place(u64::from_le_bytes(*said))),
        None => Err(Flaw::Short(bytes.len())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip() {
        for body in [&b""[..], b"vote", &[7; 5_000]] {
            assert_eq!(unseal(17, &seal(17, body)), Ok(body));
        }
    }

    #[test]
    fn every_truncation_and_every_changed_bit_is_an_error() {
        let sound = seal(17, b"entry");

        for end in 0..sound.len() {
            assert!(unseal(17, &sound[..end]).is_err(), "{end} bytes");
        }
        for bit in 0..sound.len() * 8 {
            let mut changed = sound.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert!(unseal(17, &changed).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn a_record_in_the_place_of_another_is_found() {
        assert_eq!(unseal(18, &seal(17, b"entry")), Err(Flaw::Place(17)));
    }
}
