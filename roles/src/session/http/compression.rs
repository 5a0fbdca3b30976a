//! Compresses long responses according to `Accept-Encoding`, once for all clients that get the same
//! list.

use std::io::{self, Write};

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use hyper::HeaderMap;
use hyper::header::ACCEPT_ENCODING;
use rollcall_core::limits;

use super::changes::LastResultCache;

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

    /// The encoding that the client prefers, or `None` if it accepts neither or prefers `identity`.
    /// On a tie zstd wins, because it costs both sides less.
    fn preferred(head: &HeaderMap) -> Option<Self> {
        let lines = head.get_all(ACCEPT_ENCODING).iter();
        let lines = lines.filter_map(|line| line.to_str().ok());
        let accepted: Vec<_> = lines
            .flat_map(|line| line.split(','))
            .map(parse_weighted)
            .collect();
        let weight = |name: &str| {
            let named = accepted
                .iter()
                .find(|(it, _)| it.eq_ignore_ascii_case(name));
            named.map(|(_, weight)| *weight)
        };
        let wildcard_weight = weight("*").unwrap_or(0.0);
        let identity_weight = weight("identity").unwrap_or(0.0);
        let weight_of = |encoding: Self| weight(encoding.name()).unwrap_or(wildcard_weight);
        let preferred = if weight_of(Self::Gzip) > weight_of(Self::Zstd) {
            Self::Gzip
        } else {
            Self::Zstd
        };
        (weight_of(preferred) > 0.0 && weight_of(preferred) >= identity_weight).then_some(preferred)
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

/// Parses an item such as `gzip;q=0.5` into its name and weight.
fn parse_weighted(item: &str) -> (&str, f32) {
    let (name, parameters) = item.split_once(';').unwrap_or((item, ""));
    let weight = parameters.trim().strip_prefix("q=");
    let weight = weight.map_or(1.0, |weight| weight.trim().parse().unwrap_or(0.0));
    (name.trim(), weight)
}

/// The most recent response in each encoding.
#[derive(Default)]
pub(super) struct CompressionCache {
    zstd: LastResultCache,
    gzip: LastResultCache,
}

impl CompressionCache {
    /// Compresses `text` in the client's preferred encoding. Returns `None` if the client wants
    /// none, or if the text is too short to gain from it or so long that it would block the core.
    pub(super) fn compress_for(
        &self,
        head: &HeaderMap,
        text: &Bytes,
    ) -> Option<(ContentEncoding, Bytes)> {
        let range = COMPRESSED_BYTES_MIN..=limits::LIST_COMPRESS_BYTES_MAX;
        let encoding = ContentEncoding::preferred(head).filter(|_| range.contains(&text.len()))?;
        let cache = match encoding {
            ContentEncoding::Zstd => &self.zstd,
            ContentEncoding::Gzip => &self.gzip,
        };
        let compressed = cache.get_or_make(&[text], || Some(encoding.compress(text).ok()?.into()));
        Some((encoding, compressed?))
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
            ContentEncoding::preferred(&head(lines)).map(ContentEncoding::name)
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
        let (compressed, long) = (
            CompressionCache::default(),
            Bytes::from("10.0.0.1:80 ".repeat(1_000)),
        );
        let made = |accepts, text| compressed.compress_for(&head(&[accepts]), text);

        let first = made("zstd", &long).expect("a long text");
        made("gzip", &long).expect("a long text");
        let again = made("zstd", &long).expect("a long text");

        assert_eq!(first.1.as_ptr(), again.1.as_ptr());
        let whole = zstd::bulk::decompress(&again.1, long.len());
        assert_eq!(whole.expect("it is whole"), long);
        assert_eq!(made("zstd", &Bytes::from_static(b"short")), None);
    }
}
