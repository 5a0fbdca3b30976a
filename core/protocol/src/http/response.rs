//! Parses HTTP/1.x responses for the health probe and the client's server discovery.
//!
//! Both send HTTP/1.0 requests, so a body ends when the connection closes. Parsing is lenient, because
//! the peer may be any server or proxy. The callers limit the size of the input.

use httparse::ParserConfig;

/// The length of a status line up to the end of its code, as in `HTTP/1.1 200`.
pub const STATUS_PREFIX_BYTES: usize = 12;
const HEAD_END: &[u8] = b"\r\n\r\n";

/// A response whose head is complete.
#[derive(Debug, PartialEq, Eq)]
pub struct ParsedResponse<'a> {
    /// The first line, without its line ending.
    pub status_line: &'a [u8],
    /// The status code, or `None` if the first line has none.
    pub status: Option<u16>,
    /// All bytes after the head.
    pub body: &'a [u8],
}

/// Splits a response into its parts. Returns `None` if the head is incomplete.
pub fn parse_response(bytes: &[u8]) -> Option<ParsedResponse<'_>> {
    let mut windows = bytes.windows(HEAD_END.len());
    let (head, body) = bytes.split_at(windows.position(|it| it == HEAD_END)? + HEAD_END.len());
    let first_line = head.split(|&byte| byte == b'\n').next()?;
    let status_line = first_line.strip_suffix(b"\r").unwrap_or(first_line);
    Some(ParsedResponse { status_line, status: status(head), body })
}

/// The status code in the first [`STATUS_PREFIX_BYTES`] of a response. The rest need not have arrived.
pub fn parse_status(bytes: &[u8]) -> Option<u16> {
    status(bytes.get(..STATUS_PREFIX_BYTES)?)
}

fn status(head: &[u8]) -> Option<u16> {
    // httparse rejects every version but 1.0 and 1.1. No caller depends on the version.
    let version = head.iter().take_while(|it| !it.is_ascii_whitespace());
    let head = [b"HTTP/1.1", &head[version.count()..]].concat();
    let mut response = httparse::Response::new(&mut []);
    let parsed = ParserConfig::default()
        .allow_multiple_spaces_in_response_status_delimiters(true)
        .parse_response(&mut response, &head);
    response.code.filter(|_| parsed != Err(httparse::Error::Status))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> ParsedResponse<'_> {
        parse_response(text.as_bytes()).expect("a complete head")
    }

    #[test]
    fn a_response_is_split_into_its_parts() {
        let response = parse("HTTP/1.1 404 Not Found\r\nCONTENT-length:  2 \r\n\r\nab\r\n\r\n");

        let expected = ParsedResponse {
            status_line: b"HTTP/1.1 404 Not Found",
            status: Some(404),
            body: b"ab\r\n\r\n",
        };
        assert_eq!(response, expected);
    }

    #[test]
    fn any_version_and_any_reason_phrase_are_accepted() {
        for line in [
            "HTTP/1.0 200 OK",
            "HTTP/1.1 200",
            "HTTP/1.1 200 ",
            "HTTP/1.1  200  OK",
            "HTTP/1.1 200 成功",
            "HTTP/2.0 200 OK",
        ] {
            let text = format!("{line}\r\n\r\nbody");
            let response = parse(&text);

            assert_eq!(response.status, Some(200), "{line}");
            assert_eq!(response.body, b"body");
        }
    }

    #[test]
    fn malformed_headers_are_skipped() {
        for header in ["no colon", "a b: c", "a : b", "a: b\r\n folded", "a: é\x01"] {
            let text = format!("HTTP/1.1 200 OK\r\n{header}\r\nContent-Length: 7\r\n\r\n");

            assert_eq!(parse(&text).status, Some(200), "{header:?}");
        }
    }

    #[test]
    fn a_chunked_body_is_returned_undecoded() {
        let response = parse("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n");

        assert_eq!(response.status, Some(200));
        assert_eq!(response.body, b"0\r\n\r\n");
    }

    #[test]
    fn a_first_line_without_a_code_has_no_status() {
        for line in ["", "HTTP/1.1", "HTTP/1.1 OK", "HTTP/1.1 2000", "SSH-2.0-x"] {
            let text = format!("{line}\r\n\r\n");
            let response = parse(&text);

            assert_eq!(response.status, None, "{line}");
            assert_eq!(response.status_line, line.as_bytes());
        }
    }

    #[test]
    fn the_status_is_known_before_the_head_is_complete() {
        let head = b"HTTP/1.0 503 Busy\r\nContent-Length: 0\r\n\r\n";

        for end in 0..head.len() {
            let status = (end >= STATUS_PREFIX_BYTES).then_some(503);
            assert_eq!(parse_status(&head[..end]), status);
            assert_eq!(parse_response(&head[..end]), None);
        }
    }

    #[test]
    fn no_corrupted_byte_causes_a_panic() {
        let valid = *b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\nx";

        for index in 0..valid.len() {
            for byte in 0..=u8::MAX {
                let mut bytes = valid;
                bytes[index] = byte;
                parse_status(&bytes);
                parse_response(&bytes);
            }
        }
    }
}
