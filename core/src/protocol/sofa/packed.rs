//! Compression of long provider lists to about a tenth of their size, for clients that accept it.
//!
//! The `data` of such a push is binary data that holds the compressed map. The official clients
//! never request this, and SOFARegistry 6 has a different format for Protobuf clients, so this
//! encoding has its own name.

use bytes::Bytes;
use zstd::zstd_safe::get_frame_content_size;

use super::MessageError;
use crate::encoding::hessian::Writer;
use crate::limits;

/// The `acceptEncoding` value with which a client requests compressed lists.
pub const ENCODING: &str = "hessian+zstd";
/// The fastest zstd level. Higher levels save little on such repetitive text.
const LEVEL: i32 = 1;

/// Returns whether these accepted encodings include compressed lists.
pub(crate) fn is_accepted(encodings: Option<&str>) -> bool {
    let mut encodings = encodings.into_iter().flat_map(|all| all.split(','));
    encodings.any(|encoding| encoding.trim() == ENCODING)
}

/// Compresses a push body. Returns it unchanged if compression would save little or block the core
/// for too long.
pub(crate) fn compress(body: Bytes) -> Bytes {
    let range = limits::LIST_COMPRESS_BYTES_MIN..=limits::LIST_COMPRESS_BYTES_MAX;
    if !range.contains(&body.len()) {
        return body;
    }
    let compressed = zstd::bulk::compress(&body, LEVEL);
    // Compression fails only if memory runs out.
    let Some(compressed) = compressed
        .ok()
        .filter(|compressed| compressed.len() < body.len() / 2)
    else {
        return body;
    };
    let mut out = Vec::with_capacity(compressed.len() + compressed.len() / 1_000 + 8);
    Writer::new(&mut out).binary(&compressed);
    out.into()
}

/// Decompresses a list. No server compresses more than the limit, so a larger declared size is
/// refused before allocating.
pub(super) fn decompress(compressed: &[u8]) -> Result<Vec<u8>, MessageError> {
    let size = get_frame_content_size(compressed).ok().flatten();
    let size = size.and_then(|size| usize::try_from(size).ok());
    let size = size.ok_or(MessageError::NotPacked)?;
    let limit = limits::LIST_COMPRESS_BYTES_MAX;
    if size > limit {
        return Err(MessageError::OverLimit {
            field: "data",
            size,
            limit,
        });
    }
    zstd::bulk::decompress(compressed, size).map_err(|_| MessageError::NotPacked)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compression_is_requested_by_its_encoding_name() {
        assert!(is_accepted(Some("gzip, hessian+zstd")));
        assert!(!is_accepted(Some("gzip,zstd")));
        assert!(!is_accepted(None));
    }

    #[test]
    fn short_long_and_incompressible_bodies_are_unchanged() {
        let limits = [
            limits::LIST_COMPRESS_BYTES_MIN - 1,
            limits::LIST_COMPRESS_BYTES_MAX + 1,
        ];
        for len in limits {
            let body = Bytes::from(vec![b'x'; len]);
            assert_eq!(compress(body.clone()), body);
        }
        let mut random = 1_u32;
        let noise = std::iter::repeat_with(|| {
            random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            random.to_be_bytes()[0]
        });
        let noise: Bytes = noise.take(10_000).collect();
        assert_eq!(compress(noise.clone()), noise);
    }

    #[test]
    fn an_excessive_declared_size_is_refused_before_decompressing() {
        let much = vec![0; limits::LIST_COMPRESS_BYTES_MAX + 1];
        let bomb = zstd::bulk::compress(&much, LEVEL).expect("memory");

        let refused = MessageError::OverLimit {
            field: "data",
            size: much.len(),
            limit: limits::LIST_COMPRESS_BYTES_MAX,
        };
        assert_eq!(decompress(&bomb), Err(refused));
        // Every truncation is refused, including those that lose the declared size.
        let whole = zstd::bulk::compress(b"abc", LEVEL).expect("memory");
        assert_eq!(decompress(&whole).as_deref(), Ok(&b"abc"[..]));
        for len in 0..whole.len() {
            assert_eq!(
                decompress(&whole[..len]),
                Err(MessageError::NotPacked),
                "{len}"
            );
        }
    }
}
