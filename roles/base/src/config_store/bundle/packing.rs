//! Recognizes compressed files and archives other than zip files, which must be unpacked first.

/// Enough for every signature. That of tar is the last.
pub(super) const HEAD_BYTES: u64 = 262;

/// The program that has packed the file with this beginning.
pub(super) fn packer(head: &[u8]) -> Option<&'static str> {
    match head {
        [0x1f, 0x8b, ..] => Some("gzip"),
        [b'B', b'Z', b'h', _, b'1', b'A', b'Y', ..] => Some("bzip2"),
        [0xfd, b'7', b'z', b'X', b'Z', ..] => Some("xz"),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => Some("zstd"),
        [0x04, 0x22, 0x4d, 0x18, ..] => Some("lz4"),
        [b'7', b'z', 0xbc, 0xaf, ..] => Some("7-Zip"),
        [b'R', b'a', b'r', b'!', 0x1a, ..] => Some("RAR"),
        // Unpacking does not help with pg_dump's tar format, which the SQL reader explains.
        _ if head.starts_with(b"toc.dat\0") => None,
        _ => (head.contains(&0) && head.get(257..) == Some(b"ustar")).then_some("tar"),
    }
}
