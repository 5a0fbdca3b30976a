//! Compression of long provider lists, for clients that accept it.
//!
//! The `data` of such a push is binary data that holds the compressed map: a zstd frame, or a raw
//! Snappy block. The official clients never request this, and SOFARegistry 6 has a different format
//! for Protobuf clients, so these encodings have their own names.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use zstd::zstd_safe::get_frame_content_size;

use super::MessageError;
use crate::encoding::hessian::Writer;
use crate::limits;

/// The `acceptEncoding` value with which a client requests lists that are compressed with zstd.
pub const ENCODING: &str = "hessian+zstd";
/// The `acceptEncoding` value with which a client requests lists that are compressed with Snappy.
pub const ENCODING_SNAPPY: &str = "hessian+snappy";
/// The fastest zstd level. Higher levels save little on such repetitive text.
const LEVEL: i32 = 1;
/// The start of a zstd frame. A Snappy block starts with its length, which this would make 40 bytes:
/// too short to be compressed.
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// The format in which long provider lists are compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Compression {
    /// Zstandard, which gives the smallest lists.
    Zstd,
    /// Snappy, which takes less CPU time and gives larger lists.
    Snappy,
}

impl Compression {
    /// Returns the first of a client's accepted encodings that this server supports.
    pub fn negotiate(encodings: Option<&str>) -> Option<Self> {
        encodings?.split(',').find_map(|name| match name.trim() {
            ENCODING => Some(Self::Zstd),
            ENCODING_SNAPPY => Some(Self::Snappy),
            _ => None,
        })
    }

    /// The `acceptEncoding` of a client that prefers this format. A server without Snappy uses zstd.
    pub fn accept_encoding(self) -> &'static str {
        match self {
            Self::Zstd => ENCODING,
            Self::Snappy => "hessian+snappy,hessian+zstd",
        }
    }

    /// Fails only if memory runs out.
    fn encode(self, body: &[u8]) -> Option<Vec<u8>> {
        match self {
            Self::Zstd => zstd::bulk::compress(body, LEVEL).ok(),
            Self::Snappy => snap::raw::Encoder::new().compress_vec(body).ok(),
        }
    }
}

/// Compresses a push body. Returns it unchanged if compression would save little or block the core
/// for too long.
pub fn compress(body: Bytes, compression: Compression) -> Bytes {
    let range = limits::LIST_COMPRESS_BYTES_MIN..=limits::LIST_COMPRESS_BYTES_MAX;
    if !range.contains(&body.len()) {
        return body;
    }
    let compressed = compression.encode(&body);
    let Some(compressed) = compressed.filter(|compressed| compressed.len() < body.len() / 2) else {
        return body;
    };
    let mut out = Vec::with_capacity(compressed.len() + compressed.len() / 1_000 + 8);
    Writer::new(&mut out).binary(&compressed);
    out.into()
}

/// Decompresses a list in either format. Both decoders fail if the data exceeds its declared size.
pub(super) fn decompress(compressed: &[u8]) -> Result<Vec<u8>, MessageError> {
    let body = if compressed.starts_with(&ZSTD_MAGIC) {
        let size = get_frame_content_size(compressed).ok().flatten();
        let size = check_size(size.and_then(|size| usize::try_from(size).ok()))?;
        zstd::bulk::decompress(compressed, size).ok()
    } else {
        check_size(snap::raw::decompress_len(compressed).ok())?;
        snap::raw::Decoder::new().decompress_vec(compressed).ok()
    };
    body.ok_or(MessageError::NotPacked)
}

/// No server compresses more than the limit, so a larger declared size is refused before allocating.
fn check_size(declared: Option<usize>) -> Result<usize, MessageError> {
    let size = declared.ok_or(MessageError::NotPacked)?;
    let limit = limits::LIST_COMPRESS_BYTES_MAX;
    if size > limit {
        return Err(MessageError::OverLimit { field: "data", size, limit });
    }
    Ok(size)
}

#[cfg(test)]
mod tests {
    use super::Compression::{Snappy, Zstd};
    use super::*;

    #[test]
    fn the_first_supported_encoding_is_chosen() {
        for (encodings, expected) in [
            (Some("gzip, hessian+zstd"), Some(Zstd)),
            (Some("hessian+zstd,hessian+snappy"), Some(Zstd)),
            (Some("gzip,hessian+snappy ,hessian+zstd"), Some(Snappy)),
            (Some(Zstd.accept_encoding()), Some(Zstd)),
            (Some(Snappy.accept_encoding()), Some(Snappy)),
            (Some("gzip,zstd,snappy"), None),
            (None, None),
        ] {
            assert_eq!(Compression::negotiate(encodings), expected, "{encodings:?}");
        }
    }

    #[test]
    fn short_long_and_incompressible_bodies_are_unchanged() {
        let mut random = 1_u32;
        let noise = std::iter::repeat_with(|| {
            random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            random.to_be_bytes()[0]
        });
        let bodies: [Bytes; 3] = [
            vec![b'x'; limits::LIST_COMPRESS_BYTES_MIN - 1].into(),
            vec![b'x'; limits::LIST_COMPRESS_BYTES_MAX + 1].into(),
            noise.take(10_000).collect(),
        ];
        for body in bodies {
            for compression in [Zstd, Snappy] {
                assert_eq!(compress(body.clone(), compression), body);
            }
        }
    }

    #[test]
    fn an_excessive_declared_size_is_refused_before_decompressing() {
        let much = vec![0; limits::LIST_COMPRESS_BYTES_MAX + 1];
        for compression in [Zstd, Snappy] {
            let bomb = compression.encode(&much).expect("memory");

            let refused = MessageError::OverLimit {
                field: "data",
                size: much.len(),
                limit: limits::LIST_COMPRESS_BYTES_MAX,
            };
            assert_eq!(decompress(&bomb), Err(refused));
        }
    }

    #[test]
    fn a_snappy_block_that_exceeds_its_declared_size_is_refused() {
        let mut block = Snappy.encode(&[0; 100_000]).expect("memory");
        // The last byte of the length holds its highest bits.
        block[2] = 1;

        assert_eq!(decompress(&block), Err(MessageError::NotPacked));
    }

    /// This includes the truncations that lose the declared size.
    #[test]
    fn every_truncation_is_refused() {
        for compression in [Zstd, Snappy] {
            let whole = compression.encode(b"abc").expect("memory");
            assert_eq!(decompress(&whole).as_deref(), Ok(&b"abc"[..]));
            for len in 0..whole.len() {
                let result = decompress(&whole[..len]);
                assert_eq!(result, Err(MessageError::NotPacked), "{len}");
            }
        }
    }
}
