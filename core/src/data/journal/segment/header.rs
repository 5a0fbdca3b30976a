//! The segment header: identifies the segment, and holds the salt of its checksums.

/// `RLCLSEG` and a byte that does not occur in text.
const MAGIC: [u8; 8] = *b"RLCLSEG\x97";
/// The format that this build writes.
pub(super) const FORMAT: u16 = 4;
/// The oldest format that is read. It only lacks the dates of leases.
const FORMAT_MIN: u16 = 3;
/// The size of a header. Later formats keep this size and the positions of magic, format and
/// checksum.
pub(super) const HEADER_BYTES: usize = 56;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SegmentHeader {
    /// The id of the cluster that the data belongs to.
    pub cluster: u64,
    /// The core that wrote the segment.
    pub shard: u16,
    /// The segment's number on that core. No number is used twice.
    pub segment: u64,
    /// The secret seed of the checksums. See `Manifest::salt`.
    pub salt: u64,
    /// The boot of the machine in which the segment was written.
    pub boot_id: [u8; 16],
}

/// What a reader knows about a segment before reading it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpectedSegment {
    /// The cluster that it must belong to, or `None` to accept any.
    pub cluster: Option<u64>,
    /// The core whose directory holds it.
    pub shard: u16,
    /// The number in its file name.
    pub segment: u64,
    /// The salt according to the manifest. With it, a segment with a damaged header can still be
    /// read.
    pub salt: Option<u64>,
}

/// Why a file is rejected as a segment.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    /// The magic bytes are missing.
    #[error("not a journal segment")]
    NotASegment,
    /// The magic bytes are present, but the header is short or its checksum is wrong.
    #[error("the segment header is damaged")]
    Damaged,
    /// A build with another format wrote the file.
    #[error(
        "the segment has format {format}, and this version reads formats {FORMAT_MIN} to {FORMAT}: run the version that wrote it, or move the \
         journal away to start without it"
    )]
    OtherFormat {
        /// The format of the file.
        format: u16,
    },
    /// The segment belongs to another cluster.
    #[error(
        "the segment belongs to cluster {cluster:016x}, not {expected:016x}: give this node its own data directory"
    )]
    OtherCluster {
        cluster: u64,
        /// The expected cluster.
        expected: u64,
    },
    /// The segment was written under another name, or in another directory.
    #[error(
        "the file was written as segment {segment} of core {shard} and has been renamed or copied: restore its original path, or move it out of the journal directory"
    )]
    Misplaced {
        /// The core in the header.
        shard: u16,
        /// The segment number in the header.
        segment: u64,
    },
}

impl SegmentHeader {
    /// Appends the encoded header to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend(MAGIC);
        out.extend(FORMAT.to_le_bytes());
        out.extend(self.cluster.to_le_bytes());
        out.extend(self.shard.to_le_bytes());
        out.extend(self.segment.to_le_bytes());
        out.extend(self.salt.to_le_bytes());
        out.extend(self.boot_id);
        out.extend(crc32fast::hash(&out[start..]).to_le_bytes());
        debug_assert_eq!(out.len() - start, HEADER_BYTES);
    }

    /// Decodes the header at the start of `bytes`.
    pub fn decode(bytes: &[u8]) -> Result<Self, HeaderError> {
        if !bytes.starts_with(&MAGIC) {
            return Err(HeaderError::NotASegment);
        }
        let header = bytes.first_chunk::<HEADER_BYTES>();
        let header = header.ok_or(HeaderError::Damaged)?;
        let (content, crc) =
            header.split_last_chunk::<4>().expect("a header is longer than its checksum");
        if crc32fast::hash(content) != u32::from_le_bytes(*crc) {
            return Err(HeaderError::Damaged);
        }
        let format = u16::from_le_bytes(part(content, 8));
        if !(FORMAT_MIN..=FORMAT).contains(&format) {
            return Err(HeaderError::OtherFormat { format });
        }
        Ok(Self {
            cluster: u64::from_le_bytes(part(content, 10)),
            shard: u16::from_le_bytes(part(content, 18)),
            segment: u64::from_le_bytes(part(content, 20)),
            salt: u64::from_le_bytes(part(content, 28)),
            boot_id: part(content, 36),
        })
    }

    /// Checks that this is the expected segment.
    pub fn check(&self, expected: &ExpectedSegment) -> Result<(), HeaderError> {
        if let Some(cluster) = expected.cluster.filter(|&cluster| cluster != self.cluster) {
            return Err(HeaderError::OtherCluster { cluster: self.cluster, expected: cluster });
        }
        let is_in_place = (self.shard, self.segment) == (expected.shard, expected.segment)
            && expected.salt.is_none_or(|salt| salt == self.salt);
        if is_in_place {
            return Ok(());
        }
        Err(HeaderError::Misplaced { shard: self.shard, segment: self.segment })
    }
}

/// The bytes of the field at offset `at`.
fn part<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    *bytes[at..].first_chunk().expect("every field lies within a header")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> SegmentHeader {
        SegmentHeader {
            cluster: 0x0123_4567_89ab_cdef,
            shard: 3,
            segment: 77,
            salt: 0x5a17,
            boot_id: *b"0123456789abcdef",
        }
    }

    fn encoded() -> Vec<u8> {
        let mut bytes = Vec::new();
        header().encode(&mut bytes);
        bytes
    }

    #[test]
    fn round_trip() {
        assert_eq!(encoded().len(), HEADER_BYTES);
        assert_eq!(SegmentHeader::decode(&encoded()), Ok(header()));
    }

    #[test]
    fn every_truncation_and_every_flipped_bit_is_an_error() {
        let bytes = encoded();

        for len in 0..bytes.len() {
            assert!(SegmentHeader::decode(&bytes[..len]).is_err(), "{len} bytes");
        }
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(SegmentHeader::decode(&damaged).is_err(), "bit {bit}");
        }
    }

    fn with_format(format: u8) -> Vec<u8> {
        let mut bytes = encoded();
        bytes[8] = format;
        let crc = crc32fast::hash(&bytes[..HEADER_BYTES - 4]);
        bytes[HEADER_BYTES - 4..].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    #[test]
    fn format_4_is_written_and_format_3_is_read_too() {
        assert_eq!(encoded(), with_format(4));
        assert_eq!(SegmentHeader::decode(&with_format(3)), Ok(header()));
    }

    #[test]
    fn another_format_is_distinguished_from_damage() {
        for format in [2, 5] {
            let mut bytes = encoded();
            bytes[8] = format;
            assert_eq!(SegmentHeader::decode(&bytes), Err(HeaderError::Damaged));

            let error = SegmentHeader::decode(&with_format(format)).unwrap_err();

            assert_eq!(error, HeaderError::OtherFormat { format: format.into() });
            assert!(error.to_string().contains("run the version that wrote it"), "{error}");
        }
    }

    #[test]
    fn a_misplaced_segment_or_one_of_another_cluster_is_refused() {
        let expected = ExpectedSegment {
            cluster: Some(header().cluster),
            shard: 3,
            segment: 77,
            salt: Some(0x5a17),
        };
        let check = |expected| header().check(&expected);

        assert_eq!(check(expected.clone()), Ok(()));
        assert_eq!(
            check(ExpectedSegment { cluster: Some(1), ..expected.clone() }),
            Err(HeaderError::OtherCluster { cluster: header().cluster, expected: 1 })
        );
        for misplaced in [
            ExpectedSegment { shard: 4, ..expected.clone() },
            ExpectedSegment { segment: 78, ..expected.clone() },
            ExpectedSegment { salt: Some(1), ..expected },
        ] {
            assert_eq!(check(misplaced), Err(HeaderError::Misplaced { shard: 3, segment: 77 }));
        }
    }
}
