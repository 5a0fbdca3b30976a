//! A minimal HTTP/1.1 response parser for the measured servers: fixed-length and chunked bodies.

use std::borrow::Cow;
use std::io;

use super::{first_line, invalid, number};

/// A parsed response head.
pub(super) struct Head {
    pub(super) len: usize,
    /// `None` for a streamed response.
    pub(super) content_len: Option<usize>,
}

/// Parses the response head, if it is complete. Fails unless the status is 200.
pub(super) fn head(bytes: &[u8]) -> io::Result<Option<Head>> {
    let end = bytes.windows(4).position(|window| window == b"\r\n\r\n");
    let Some(end) = end else {
        return Ok(None);
    };
    let text = String::from_utf8_lossy(&bytes[..end]).to_lowercase();
    if !text.starts_with("http/1.1 200") {
        return Err(invalid(text));
    }
    let mut fields = text.lines().filter_map(|line| line.split_once(": "));
    let len = fields.find(|(name, _)| *name == "content-length");
    Ok(Some(Head {
        len: end + 4,
        content_len: len.map(|(_, len)| number(len.as_bytes())).transpose()?,
    }))
}

/// Returns the body of the first response and the response's length, if it is complete.
pub(super) fn response(bytes: &[u8]) -> io::Result<Option<(Cow<'_, [u8]>, usize)>> {
    let Some(Head { len, content_len }) = head(bytes)? else {
        return Ok(None);
    };
    if let Some(content_len) = content_len {
        let body = bytes[len..].get(..content_len);
        return Ok(body.map(|body| (body.into(), len + content_len)));
    }
    let (mut body, mut end) = (Vec::new(), len);
    while let Some((data, len)) = chunk(&bytes[end..])? {
        end += len;
        if data.is_empty() {
            return Ok(Some((body.into(), end)));
        }
        body.extend_from_slice(data);
    }
    Ok(None)
}

/// Returns the data of the first complete chunk, and its length including framing.
pub(super) fn chunk(bytes: &[u8]) -> io::Result<Option<(&[u8], usize)>> {
    let Some((line, head)) = first_line(bytes) else {
        return Ok(None);
    };
    let len = std::str::from_utf8(line).ok();
    let len = len.and_then(|digits| usize::from_str_radix(digits, 16).ok());
    let end = head + len.ok_or_else(|| invalid("a chunk without its length"))?;
    Ok((bytes.len() >= end + 2).then(|| (&bytes[head..end], end + 2)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_is_complete_only_with_its_last_byte() {
        for whole in [
            &b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nabc"[..],
            b"HTTP/1.1 200 \r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n1\r\nc\r\n0\r\n\r\n",
        ] {
            for end in 0..whole.len() {
                assert_eq!(response(&whole[..end]).expect("valid"), None);
            }
            let (body, len) = response(whole).expect("valid").expect("complete");
            assert_eq!((&*body, len), (&b"abc"[..], whole.len()));
        }
    }
}
