//! Minimal HTTP/2 for a gRPC client with few concurrent calls. Response headers are not decoded: a
//! failed call is detected by the absence of a message.

use std::io;

use super::invalid;

pub(crate) const DATA: u8 = 0;
pub(crate) const HEADERS: u8 = 1;
pub(crate) const RESET: u8 = 3;
pub(crate) const SETTINGS: u8 = 4;
pub(crate) const PING: u8 = 6;
pub(crate) const GO_AWAY: u8 = 7;
pub(crate) const WINDOW_UPDATE: u8 = 8;
pub(crate) const ACK: u8 = 1;
pub(crate) const END_STREAM: u8 = 1;
pub(crate) const END_HEADERS: u8 = 4;
pub(crate) const PADDED: u8 = 8;
const HEAD_LEN: usize = 9;
/// The largest frame that every server must accept.
pub(crate) const FRAME_MAX: usize = 16 << 10;
/// The maximum flow-control window. No run receives this much on one connection, so it is granted
/// only once.
const WINDOW: u32 = (1 << 31) - 1;
/// The default flow-control window.
pub(crate) const WINDOW_FIRST: u32 = (1 << 16) - 1;
pub(crate) const INITIAL_WINDOW_SIZE: u16 = 4;
/// The gRPC message prefix: a compression flag and the length.
const MESSAGE_HEAD_LEN: usize = 5;

/// An HTTP/2 frame.
#[derive(Debug)]
pub(crate) struct Frame<'a> {
    pub(crate) kind: u8,
    pub(crate) flags: u8,
    pub(crate) stream: u32,
    pub(crate) payload: &'a [u8],
}

impl Frame<'_> {
    pub(crate) fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }
}

/// Returns the first frame in `bytes` and its length, if it is complete.
pub(crate) fn first_frame(bytes: &[u8]) -> io::Result<Option<(Frame<'_>, usize)>> {
    let Some(head) = bytes.first_chunk::<HEAD_LEN>() else {
        return Ok(None);
    };
    let [l0, l1, l2, kind, flags, stream @ ..] = *head;
    let end = HEAD_LEN + usize::try_from(u32::from_be_bytes([0, l0, l1, l2])).expect("24 bits");
    let Some(payload) = bytes.get(HEAD_LEN..end) else {
        return Ok(None);
    };
    if kind == DATA && flags & PADDED != 0 {
        return Err(invalid("padded data"));
    }
    let stream = u32::from_be_bytes(stream);
    let frame = Frame { kind, flags, stream, payload };
    Ok(Some((frame, end)))
}

/// Appends the connection preface and the window settings.
pub(crate) fn preface(out: &mut Vec<u8>) {
    preface_with_window(WINDOW, out);
}

/// The same for a client that sends window updates.
pub(crate) fn preface_with_window(window_bytes: u32, out: &mut Vec<u8>) {
    out.extend_from_slice(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
    let mut window = INITIAL_WINDOW_SIZE.to_be_bytes().to_vec();
    window.extend_from_slice(&window_bytes.to_be_bytes());
    frame(SETTINGS, 0, 0, &window, out);
    let more = window_bytes - WINDOW_FIRST;
    frame(WINDOW_UPDATE, 0, 0, &more.to_be_bytes(), out);
}

/// Appends the HEADERS frame that starts a call.
pub(crate) fn call(stream: u32, path: &str, out: &mut Vec<u8>) {
    // HPACK: indexed fields for method POST and scheme http, then indexed names with literal
    // values, then one fully literal field.
    let mut block = Vec::with_capacity(128);
    block.extend([0x83, 0x86]);
    text(&[0x04], path, &mut block);
    text(&[0x01], "localhost", &mut block);
    text(&[0x0f, 0x10], "application/grpc", &mut block);
    text(&[0x00], "te", &mut block);
    text(&[], "trailers", &mut block);
    frame(HEADERS, END_HEADERS, stream, &block, out);
}

/// Appends a message and ends the stream if `is_last`. The message must fit the server's
/// flow-control window, which servers have refilled by the time they respond. r-nacos grants 1 MiB.
pub(crate) fn message(stream: u32, bytes: &[u8], is_last: bool, out: &mut Vec<u8>) {
    let mut message = Vec::with_capacity(MESSAGE_HEAD_LEN + bytes.len());
    message.push(0);
    let len = u32::try_from(bytes.len()).expect("messages are small");
    message.extend_from_slice(&len.to_be_bytes());
    message.extend_from_slice(bytes);
    let mut parts = message.chunks(FRAME_MAX).peekable();
    while let Some(part) = parts.next() {
        let ends = is_last && parts.peek().is_none();
        frame(DATA, if ends { END_STREAM } else { 0 }, stream, part, out);
    }
}

/// Returns the first complete gRPC message in `data`, and its length including the prefix.
pub(crate) fn first_message(data: &[u8]) -> Option<(&[u8], usize)> {
    let len = data.get(1..)?.first_chunk()?;
    let end = MESSAGE_HEAD_LEN + usize::try_from(u32::from_be_bytes(*len)).expect("32 bits");
    Some((data.get(MESSAGE_HEAD_LEN..end)?, end))
}

/// Appends a frame.
pub(crate) fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8], out: &mut Vec<u8>) {
    let len = u32::try_from(payload.len()).expect("frames are small");
    out.extend_from_slice(&len.to_be_bytes()[1..]);
    out.extend_from_slice(&[kind, flags]);
    out.extend_from_slice(&stream.to_be_bytes());
    out.extend_from_slice(payload);
}

/// Appends `before`, then a short length-prefixed string without Huffman coding.
fn text(before: &[u8], text: &str, block: &mut Vec<u8>) {
    block.extend_from_slice(before);
    block.push(u8::try_from(text.len()).expect("a short text"));
    block.extend_from_slice(text.as_bytes());
}
