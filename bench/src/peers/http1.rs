//! A minimal HTTP/1.1 response parser for the measured servers: fixed-length and chunked bodies.

use std::borrow::Cow;
use std::io;

use super::{first_line, invalid, number};

/// A parsed response head.
pub(crate) struct Head {
    pub(crate) status: u16,
    pub(super) len: usize,
    /// `None` for a streamed response.
    pub(super) content_len: Option<usize>,
}

/// Parses the response head, if it is complete.
pub(crate) fn any_head(bytes: &[u8]) -> io::Result<Option<Head>> {
    let mut fields = [httparse::EMPTY_HEADER; 64];
    let mut parsed = httparse::Response::new(&mut fields);
    let httparse::Status::Complete(len) =
        parsed.parse(bytes).map_err(|_| invalid("the response is not HTTP/1.1"))?
    else {
        return Ok(None);
    };
    let field = parsed.headers.iter().find(|it| it.name.eq_ignore_ascii_case("content-length"));
    Ok(Some(Head {
        status: parsed.code.unwrap_or_default(),
        len,
        content_len: field.map(|it| number(it.value)).transpose()?,
    }))
}

/// Like [`any_head`], but fails unless the status is 200.
pub(super) fn head(bytes: &[u8]) -> io::Result<Option<Head>> {
    match any_head(bytes)? {
        Some(head) if head.status != 200 => {
            Err(invalid(String::from_utf8_lossy(&bytes[..head.len]).into_owned()))
        }
        head => Ok(head),
    }
}

/// Returns the body of the first response and the response's length, if it is complete. It may have any status.
pub(super) fn response(bytes: &[u8]) -> io::Result<Option<(Cow<'_, [u8]>, usize)>> {
    any_head(bytes)?.map_or(Ok(None), |head| body(&head, bytes))
}

/// The same for a response whose head is parsed.
pub(crate) fn body<'a>(head: &Head, bytes: &'a [u8]) -> io::Result<Option<(Cow<'a, [u8]>, usize)>> {
    let Head { len, content_len, .. } = *head;
    if let Some(content_len) = content_len {
        let body = bytes[len..].get(..content_len);
        return Ok(body.map(|body| (body.into(), len + content_len)));
    }
    let (mut chunks, mut end) = (Vec::<&[u8]>::new(), len);
    while let Some((data, len)) = chunk(&bytes[end..])? {
        end += len;
        if data.is_empty() {
            return Ok(Some((chunks.concat().into(), end)));
        }
        chunks.push(data);
    }
    Ok(None)
}

/// Returns the data of the first complete chunk, and its length including framing.
pub(super) fn chunk(bytes: &[u8]) -> io::Result<Option<(&[u8], usize)>> {
    let Some((line, head)) = first_line(bytes) else {
        return Ok(None);
    };
    let len = std::str::from_utf8(line).ok();
    let len = len.and_then(|digits| u32::from_str_radix(digits, 16).ok());
    let end = head + len.ok_or_else(|| invalid("a chunk without its length"))? as usize;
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
