//! The two small files that say which other files are valid: `current` names the journal
//! generation, and a manifest lists the segments of a shard.
//!
//! Each is replaced as a whole. Every truncation and every flipped bit is detected.

use rollcall_protocol::model::names::{mix, unmix};

use super::segment::SegmentHeader;

const MANIFEST_MAGIC: [u8; 8] = *b"RLCLMAN\x97";
const CURRENT_MAGIC: [u8; 8] = *b"RLCLCUR\x97";
const FORMAT: u16 = 1;
/// Follows the segment list if the last segment may not exist yet. No segment has this number, so a
/// build that does not know the marker sees a missing segment.
const LAST_NOT_CREATED: u64 = u64::MAX;
const CRC_BYTES: usize = 4;
/// Segment and generation numbers count up from 0 and never get this far. A larger number is
/// damage, and counting on from it could overflow.
const NUMBER_MAX: u64 = u64::MAX / 2;

/// The valid segments of one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    /// A secret drawn at random when the shard's directory was created. The segment salts derive
    /// from it.
    pub key: u64,
    /// The valid segments, in order of creation.
    pub segments: Vec<u64>,
    /// The last segment may not exist yet. Any other missing segment is lost data.
    pub is_last_pending: bool,
    /// The number of the next segment. No number is used twice.
    pub next_segment: u64,
}

/// The journal generation that is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CurrentGeneration {
    /// The generation number, which names its directory.
    pub generation: u64,
    /// The number of shards in the generation.
    pub cores: u16,
}

/// Why a manifest or a `current` file cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ManifestError {
    /// The magic bytes are missing.
    #[error("not a journal file")]
    BadMagic,
    /// A checksum or a length is wrong.
    #[error("damaged")]
    Damaged,
    /// A newer build wrote the file.
    #[error(
        "journal format {format} was written by a newer version, and this version reads format {FORMAT}: run the newer version, \
         or move the journal away to start without it"
    )]
    Newer {
        /// The format of the file.
        format: u16,
    },
}

impl Manifest {
    /// Reconstructs a lost manifest. All existing segments are valid. The key comes from the intact
    /// header of one of them, or else is the fallback.
    pub fn reconstruct(
        segments: Vec<u64>,
        intact_header: Option<&SegmentHeader>,
        fallback_key: u64,
    ) -> Self {
        let key_of =
            |header: &SegmentHeader| unmix(header.salt) ^ mix(header.segment.wrapping_add(1));
        let plausible = segments.iter().filter(|&&number| number < NUMBER_MAX);
        Self {
            key: intact_header.map_or(fallback_key, key_of),
            next_segment: plausible.max().map_or(0, |last| last + 1),
            segments,
            is_last_pending: false,
        }
    }

    /// The salt of a segment. A reader can compute it even if the segment's header is damaged.
    pub fn salt(&self, segment: u64) -> u64 {
        mix(self.key ^ mix(segment.wrapping_add(1)))
    }

    /// Encodes the manifest. Layout, little endian: magic (8), format (2), key (8), next segment
    /// (8), segments (8 each), CRC-32 (4).
    pub fn encode(&self) -> Vec<u8> {
        encode_framed(MANIFEST_MAGIC, |out| {
            out.extend(self.key.to_le_bytes());
            out.extend(self.next_segment.to_le_bytes());
            let mark = self.is_last_pending.then_some(&LAST_NOT_CREATED);
            out.extend(self.segments.iter().chain(mark).flat_map(|id| id.to_le_bytes()));
        })
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, ManifestError> {
        let (numbers, rest) = decode_framed(MANIFEST_MAGIC, bytes)?.as_chunks::<8>();
        let mut numbers = numbers.iter().map(|number| u64::from_le_bytes(*number));
        let (Some(key), Some(next_segment), []) = (numbers.next(), numbers.next(), rest) else {
            return Err(ManifestError::Damaged);
        };
        if next_segment > NUMBER_MAX {
            return Err(ManifestError::Damaged);
        }
        let mut segments: Vec<u64> = numbers.collect();
        let is_last_pending = segments.pop_if(|last| *last == LAST_NOT_CREATED).is_some();
        Ok(Self { key, segments, is_last_pending, next_segment })
    }
}

impl CurrentGeneration {
    /// Encodes the file. Layout, little endian: magic (8), format (2), generation (8), cores (2),
    /// CRC-32 (4).
    pub fn encode(&self) -> Vec<u8> {
        encode_framed(CURRENT_MAGIC, |out| {
            out.extend(self.generation.to_le_bytes());
            out.extend(self.cores.to_le_bytes());
        })
    }

    /// Decodes a `current` file.
    pub fn decode(bytes: &[u8]) -> Result<Self, ManifestError> {
        let content = decode_framed(CURRENT_MAGIC, bytes)?;
        let (generation, cores) = content.split_first_chunk().ok_or(ManifestError::Damaged)?;
        let cores = cores.try_into().map_err(|_| ManifestError::Damaged)?;
        let generation = u64::from_le_bytes(*generation);
        if generation > NUMBER_MAX {
            return Err(ManifestError::Damaged);
        }
        Ok(Self { generation, cores: u16::from_le_bytes(cores) })
    }
}

fn encode_framed(magic: [u8; 8], write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut bytes = magic.to_vec();
    bytes.extend(FORMAT.to_le_bytes());
    write(&mut bytes);
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    bytes
}

/// Verifies a file and returns the content between its format and its checksum. Later formats keep
/// those two fields in the same positions.
fn decode_framed(magic: [u8; 8], bytes: &[u8]) -> Result<&[u8], ManifestError> {
    let after_magic = bytes.strip_prefix(&magic).ok_or(ManifestError::BadMagic)?;
    let (checksummed, crc) = bytes.split_last_chunk::<CRC_BYTES>().ok_or(ManifestError::Damaged)?;
    if crc32fast::hash(checksummed) != u32::from_le_bytes(*crc) {
        return Err(ManifestError::Damaged);
    }
    let content = &after_magic[..after_magic.len().saturating_sub(CRC_BYTES)];
    let (format, content) = content.split_first_chunk().ok_or(ManifestError::Damaged)?;
    match u16::from_le_bytes(*format) {
        FORMAT => Ok(content),
        format => Err(ManifestError::Newer { format }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest() -> Manifest {
        Manifest {
            key: 0x0123_4567_89ab_cdef,
            segments: vec![1, 7],
            is_last_pending: true,
            next_segment: 8,
        }
    }

    const CURRENT: CurrentGeneration = CurrentGeneration { generation: 3, cores: 64 };

    #[test]
    fn round_trip() {
        assert_eq!(Manifest::decode(&manifest().encode()), Ok(manifest()));
        assert_eq!(CurrentGeneration::decode(&CURRENT.encode()), Ok(CURRENT));
    }

    #[test]
    fn golden_bytes() {
        let manifest = Manifest { segments: vec![7], is_last_pending: false, ..manifest() };
        assert_eq!(
            manifest.encode(),
            b"RLCLMAN\x97\x01\0\xef\xcd\xab\x89\x67\x45\x23\x01\x08\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x78\x5c\xf2\x92"
        );
        assert_eq!(CURRENT.encode(), b"RLCLCUR\x97\x01\0\x03\0\0\0\0\0\0\0\x40\0\xa7\x90\x89\xb0");
    }

    #[test]
    fn every_truncation_and_every_flipped_bit_is_an_error() {
        let noticed = |bytes: &[u8]| {
            Manifest::decode(bytes).is_err() && CurrentGeneration::decode(bytes).is_err()
        };
        for bytes in [manifest().encode(), CURRENT.encode()] {
            for len in 0..bytes.len() {
                assert!(noticed(&bytes[..len]), "{len} bytes");
            }
            for bit in 0..bytes.len() * 8 {
                let mut damaged = bytes.clone();
                damaged[bit / 8] ^= 1 << (bit % 8);
                assert!(noticed(&damaged), "bit {bit}");
            }
        }
    }

    #[test]
    fn a_newer_format_is_distinguished_from_damage() {
        let mut bytes = CURRENT.encode();
        bytes.truncate(bytes.len() - CRC_BYTES);
        bytes[8] = 2;
        bytes.extend(b"more");
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());

        let error = CurrentGeneration::decode(&bytes).unwrap_err();

        assert_eq!(error, ManifestError::Newer { format: 2 });
        assert!(error.to_string().contains("run the newer version"));
    }

    #[test]
    fn the_key_is_known_from_any_header() {
        for segment in [0, 1, 7_000_000_000] {
            let header = SegmentHeader {
                segment,
                salt: manifest().salt(segment),
                ..SegmentHeader::default()
            };

            let reconstructed = Manifest::reconstruct(vec![3, 9], Some(&header), 5);

            assert_eq!(reconstructed.key, manifest().key);
            assert_eq!(reconstructed.next_segment, 10);
        }
        assert_eq!(Manifest::reconstruct(vec![], None, 5).key, 5);
    }

    #[test]
    fn no_two_segments_have_one_salt() {
        let other = Manifest { key: 1, ..manifest() };
        let mut salts: Vec<_> = (0..1_000)
            .flat_map(|segment| [manifest().salt(segment), other.salt(segment)])
            .collect();
        salts.sort_unstable();
        salts.dedup();

        assert_eq!(salts.len(), 2_000);
    }

    #[test]
    fn numbers_that_would_overflow_are_damage() {
        let manifest = Manifest { next_segment: u64::MAX, ..manifest() };
        let current = CurrentGeneration { generation: u64::MAX, ..CURRENT };

        assert_eq!(Manifest::decode(&manifest.encode()), Err(ManifestError::Damaged));
        assert_eq!(CurrentGeneration::decode(&current.encode()), Err(ManifestError::Damaged));
        assert_eq!(Manifest::reconstruct(vec![3, u64::MAX], None, 5).next_segment, 4);
    }

    #[test]
    fn the_salt_of_a_segment_is_as_specified() {
        let manifest = Manifest { key: 7, ..Manifest::default() };

        assert_eq!(manifest.salt(3), 0x91a0_7e38_daef_5cb8);
    }
}
