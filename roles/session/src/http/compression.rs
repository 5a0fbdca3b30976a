//! Compresses long responses according to `Accept-Encoding`, once for all clients that get the same
//! list.

use std::io::{self, Write};

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use hyper::HeaderMap;
use hyper::header::ACCEPT_ENCODING;
use rollcall_core::limits;
use rollcall_protocol::http::Preferences;

use super::changes::LastResultCache;
use super::query::header_lines;

/// Shorter responses are not compressed.
const COMPRESSED_BYTES_MIN: usize = 1 << 10;
/// The fastest level, as for gzip.
const ZSTD_LEVEL: i32 = 1;

/// A supported content encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ContentEncoding {
    Zstd,
    Gzip,
}

impl ContentEncoding {
    /// The name in HTTP headers.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Zstd => "zstd",
            Self::Gzip => "gzip",
        }
    }

    /// The encoding for a text of this length. Returns `None` if the client accepts neither or
    /// prefers `identity`, or if the text is too short to gain or so long that it would block the
    /// core. On a tie zstd wins, because it costs both sides less.
    pub(super) fn select(head: &HeaderMap, text_bytes: usize) -> Option<Self> {
        let accepted = Preferences::parse(header_lines(head, ACCEPT_ENCODING));
        let identity = accepted.weight(&["identity", "*"]);
        let is_worthwhile = text_bytes >= COMPRESSED_BYTES_MIN || identity == Some(0);
        if !is_worthwhile || text_bytes > limits::LIST_COMPRESS_BYTES_MAX {
            return None;
        }
        let gzip = accepted.weight(&["gzip", "x-gzip", "*"]).unwrap_or(0);
        let zstd = accepted.weight(&["zstd", "*"]).unwrap_or(0);
        let (preferred, weight) = if gzip > zstd { (Self::Gzip, gzip) } else { (Self::Zstd, zstd) };
        (weight > 0 && weight >= identity.unwrap_or(0)).then_some(preferred)
    }

    fn compress(self, text: &[u8]) -> io::Result<Vec<u8>> {
        match self {
            Self::Zstd => zstd::bulk::compress(text, ZSTD_LEVEL),
            Self::Gzip => {
                let mut compressed = GzEncoder::new(Vec::new(), Compression::fast());
                compressed.write_all(text)?;
                compressed.finish()
            }
        }
    }
}

/// The most recent response in each encoding.
#[derive(Default)]
pub(super) struct CompressionCache {
    zstd: LastResultCache,
    gzip: LastResultCache,
}

impl CompressionCache {
    /// Compresses `text`. Returns `None` if the encoder fails.
    pub(super) fn compress(&self, encoding: ContentEncoding, text: &Bytes) -> Option<Bytes> {
        let cache = match encoding {
            ContentEncoding::Zstd => &self.zstd,
            ContentEncoding::Gzip => &self.gzip,
        };
        cache.get_or_make(&[text], || Some(encoding.compress(text).ok()?.into()))
    }

    /// Drops the cached responses, so that they do not hold memory.
    pub(super) fn clear(&self) {
        self.zstd.clear();
        self.gzip.clear();
    }
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;

    use super::*;

    fn head(lines: &[&'static str]) -> HeaderMap {
        let lines = lines.iter();
        let lines = lines.map(|line| (ACCEPT_ENCODING, HeaderValue::from_static(line)));
        lines.collect()
    }

    #[test]
    fn the_preferred_encoding_is_chosen() {
        let preferred = |lines: &[&'static str]| {
            ContentEncoding::select(&head(lines), COMPRESSED_BYTES_MIN).map(ContentEncoding::name)
        };

        assert_eq!(preferred(&["gzip, deflate, br, zstd"]), Some("zstd"));
        assert_eq!(preferred(&["deflate, GZIP"]), Some("gzip"));
        assert_eq!(preferred(&["zstd;q=0.5", "gzip; q=0.8"]), Some("gzip"));
        assert_eq!(preferred(&["zstd;q=0, *"]), Some("gzip"));
        assert_eq!(preferred(&["*;q=0.1"]), Some("zstd"));
        for plain in [
            &[][..],
            &["br"],
            &["gzip;q=0"],
            &["*;q=0"],
            &["identity, gzip;q=0.5"],
            &["gzip;q=much"],
        ] {
            assert_eq!(preferred(plain), None, "{plain:?}");
        }
    }

    #[test]
    fn a_long_text_is_compressed_once_per_encoding() {
        let (compressed, long) =
            (CompressionCache::default(), Bytes::from("10.0.0.1:80 ".repeat(1_000)));
        let made = |encoding| compressed.compress(encoding, &long).expect("valid");

        let first = made(ContentEncoding::Zstd);
        made(ContentEncoding::Gzip);
        let again = made(ContentEncoding::Zstd);

        assert_eq!(first.as_ptr(), again.as_ptr());
        let whole = zstd::bulk::decompress(&again, long.len());
        assert_eq!(whole.expect("it is whole"), long);
    }

    #[test]
    fn a_short_text_is_compressed_only_if_the_client_refuses_identity() {
        let select = |line| ContentEncoding::select(&head(&[line]), 10);

        assert_eq!(select("gzip"), None);
        assert_eq!(select("gzip, identity;q=0"), Some(ContentEncoding::Gzip));
        assert_eq!(select("x-gzip, *;q=0"), Some(ContentEncoding::Gzip));
    }
}
