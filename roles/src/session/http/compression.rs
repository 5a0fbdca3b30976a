//! Compresses long responses according to `Accept-Encoding`, once for all clients that get the same
//! list.

use std::io::{self, Write};

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use hyper::HeaderMap;
use hyper::header::ACCEPT_ENCODING;
use rollcall_core::limits;

use super::changes::Once;

/// Shorter responses are not compressed.
const PACKED_FROM_BYTES: usize = 1 << 10;
/// The fastest level, as for gzip.
const ZSTD_LEVEL: i32 = 1;

/// A supported content encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Packing {
    Zstd,
    Gzip,
}

impl Packing {
    /// The name in HTTP headers.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Zstd => "zstd",
            Self::Gzip => "gzip",
        }
    }

    /// The encoding that the client prefers, or `None` if it accepts neither or prefers `identity`.
    /// On a tie zstd wins, because it costs both sides less.
    fn liked(head: &HeaderMap) -> Option<Self> {
        let lines = head.get_all(ACCEPT_ENCODING).iter();
        let lines = lines.filter_map(|line| line.to_str().ok());
        let said: Vec<_> = lines
            .flat_map(|line| line.split(','))
            .map(weighted)
            .collect();
        let weight = |name: &str| {
            let named = said.iter().find(|(it, _)| it.eq_ignore_ascii_case(name));
            named.map(|(_, weight)| *weight)
        };
        let of_others = weight("*").unwrap_or(0.0);
        let of_plain = weight("identity").unwrap_or(0.0);
        let of = |packing: Self| weight(packing.name()).unwrap_or(of_others);
        let liked = if of(Self::Gzip) > of(Self::Zstd) {
            Self::Gzip
        } else {
            Self::Zstd
        };
        (of(liked) > 0.0 && of(liked) >= of_plain).then_some(liked)
    }

    fn pack(self, text: &[u8]) -> io::Result<Vec<u8>> {
        match self {
            Self::Zstd => zstd::bulk::compress(text, ZSTD_LEVEL),
            Self::Gzip => {
                let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
                packed.write_all(text)?;
                packed.finish()
            }
        }
    }
}

/// Parses an item such as `gzip;q=0.5` into its name and weight.
fn weighted(item: &str) -> (&str, f32) {
    let (name, parameters) = item.split_once(';').unwrap_or((item, ""));
    let weight = parameters.trim().strip_prefix("q=");
    let weight = weight.map_or(1.0, |weight| weight.trim().parse().unwrap_or(0.0));
    (name.trim(), weight)
}

/// The most recent response in each encoding.
#[derive(Default)]
pub(super) struct Packed {
    zstd: Once,
    gzip: Once,
}

impl Packed {
    /// Compresses `text` in the client's preferred encoding. Returns `None` if the client wants
    /// none, or if the text is too short to gain from it or so long that it would block the core.
    pub(super) fn liked(&self, head: &HeaderMap, text: &Bytes) -> Option<(Packing, Bytes)> {
        let range = PACKED_FROM_BYTES..=limits::LIST_PACKED_BYTES_MAX;
        let packing = Packing::liked(head).filter(|_| range.contains(&text.len()))?;
        let once = match packing {
            Packing::Zstd => &self.zstd,
            Packing::Gzip => &self.gzip,
        };
        let packed = once.made(&[text], || Some(packing.pack(text).ok()?.into()));
        Some((packing, packed?))
    }

    /// Drops the cached responses, so that they do not hold memory.
    pub(super) fn forget(&self) {
        self.zstd.forget();
        self.gzip.forget();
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
    fn a_reader_is_told_in_the_packing_that_it_likes_best() {
        let liked = |lines: &[&'static str]| Packing::liked(&head(lines)).map(Packing::name);

        assert_eq!(liked(&["gzip, deflate, br, zstd"]), Some("zstd"));
        assert_eq!(liked(&["deflate, GZIP"]), Some("gzip"));
        assert_eq!(liked(&["zstd;q=0.5", "gzip; q=0.8"]), Some("gzip"));
        assert_eq!(liked(&["zstd;q=0, *"]), Some("gzip"));
        assert_eq!(liked(&["*;q=0.1"]), Some("zstd"));
        for plain in [
            &[][..],
            &["br"],
            &["gzip;q=0"],
            &["*;q=0"],
            &["identity, gzip;q=0.5"],
            &["gzip;q=much"],
        ] {
            assert_eq!(liked(plain), None, "{plain:?}");
        }
    }

    #[test]
    fn a_long_text_is_packed_once_for_each_packing() {
        let (packed, long) = (Packed::default(), Bytes::from("10.0.0.1:80 ".repeat(1_000)));
        let made = |accepts, text| packed.liked(&head(&[accepts]), text);

        let first = made("zstd", &long).expect("a long text");
        made("gzip", &long).expect("a long text");
        let again = made("zstd", &long).expect("a long text");

        assert_eq!(first.1.as_ptr(), again.1.as_ptr());
        let whole = zstd::bulk::decompress(&again.1, long.len());
        assert_eq!(whole.expect("it is whole"), long);
        assert_eq!(made("zstd", &Bytes::from_static(b"short")), None);
    }
}
