//! Decodes text files and values as editors and shells save them.
//!
//! Notepad adds a byte order mark, and `>` in Windows PowerShell writes UTF-16.

use crate::message;
use crate::message::Message;
use encoding_rs::{Encoding, UTF_8};

/// The byte order mark, as a character.
pub const BYTE_ORDER_MARK: char = '\u{feff}';

/// The text without its byte order mark. The error is a reason such as "is not UTF-8 (line 3)".
pub fn decode(mut bytes: Vec<u8>) -> Result<String, Message> {
    let (encoding, mark_bytes) = Encoding::for_bom(&bytes).unwrap_or((UTF_8, 0));
    bytes.drain(..mark_bytes);
    if encoding == UTF_8 {
        return exact_utf8(bytes);
    }
    let text = encoding.decode_without_bom_handling_and_without_replacement(&bytes);
    text.map(String::from).ok_or_else(|| message!("text_damaged_utf16", "is damaged UTF-16"))
}

/// The text byte for byte, which must be UTF-8. The error is a reason, as for [`decode`].
pub fn exact_utf8(bytes: Vec<u8>) -> Result<String, Message> {
    String::from_utf8(bytes).map_err(|error| match error.as_bytes() {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => message!("text_utf16", "is UTF-16, not UTF-8"),
        bytes => {
            let valid = &bytes[..error.utf8_error().valid_up_to()];
            let line = valid.split(|&byte| byte == b'\n').count();
            message!("text_not_utf8", "is not UTF-8 (line {line})", line)
        }
    })
}

/// A value without the byte order mark and the whitespace around it, such as the line break of a file.
pub fn trim(value: &str) -> &str {
    value.trim_start_matches(BYTE_ORDER_MARK).trim()
}

/// A value without one pair of quotes around it. A shell removes them, but `docker --env-file` does not.
pub fn unquote(value: &str) -> &str {
    let inside = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
    inside('"').or_else(|| inside('\'')).unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_unicode_encoding_gives_the_same_text() {
        let marked = "\u{feff}a: 服务 🙂\r\n";
        let utf16 = |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect();

        for bytes in [marked.into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(decode(bytes).as_deref(), Ok("a: 服务 🙂\r\n"));
        }
    }

    #[test]
    fn only_a_matching_pair_of_quotes_is_removed() {
        for (value, plain) in [("\"a\"", "a"), ("'a'", "a"), ("\"a'", "\"a'"), ("\"", "\"")] {
            assert_eq!(unquote(value), plain);
        }
        assert_eq!(trim("\u{feff} a b\r\n"), "a b");
    }

    #[test]
    fn another_encoding_is_refused_with_its_line() {
        let reason = |bytes: &[u8]| exact_utf8(bytes.to_vec()).expect_err("not UTF-8");

        assert_eq!(reason(b"a\nb\n\xb7\xfe"), "is not UTF-8 (line 3)");
        assert_eq!(reason(b"\xff\xfea\0"), "is UTF-16, not UTF-8");
        assert!(decode(b"\xff\xfea".to_vec()).is_err());
    }
}
