//! HTTP/2 frames (RFC 9113, sections 4 and 6): parsing with every check that needs no state, and
//! writing.
//!
//! ```text
//! length (3) · type (1) · flags (1) · stream id, or 0 for the connection (4) · payload
//! ```

use crate::bolt::Measured;
use crate::limits;

use super::error::{Http2Error, Http2ErrorCode};

/// The connection preface, which a client sends before any frame.
pub(super) const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HEADER_BYTES: usize = 9;
/// The largest payload that every HTTP/2 peer must accept, and the largest that this one does.
pub(super) const PAYLOAD_BYTES_MAX: usize = 16 << 10;
/// The largest flow-control window, and the mask of a stream id.
pub(super) const WINDOW_MAX: u32 = (1 << 31) - 1;
/// The initial flow-control window, until settings change it.
pub(super) const WINDOW_INITIAL: u32 = (1 << 16) - 1;
/// The receive window of the whole connection.
pub(super) const CONNECTION_WINDOW: u32 = 4 * limits::GRPC_WINDOW_BYTES;

/// Frame types.
pub(super) const DATA: u8 = 0;
pub(super) const HEADERS: u8 = 1;
pub(super) const PRIORITY: u8 = 2;
pub(super) const RESET: u8 = 3;
pub(super) const SETTINGS: u8 = 4;
pub(super) const PUSH_PROMISE: u8 = 5;
pub(super) const PING: u8 = 6;
pub(super) const GO_AWAY: u8 = 7;
pub(super) const WINDOW_UPDATE: u8 = 8;
pub(super) const CONTINUATION: u8 = 9;

/// Frame flags. Their meaning depends on the frame type.
pub(super) const ACK: u8 = 1;
pub(super) const END_STREAM: u8 = 1;
pub(super) const END_HEADERS: u8 = 4;
const PADDED: u8 = 8;
const HAS_PRIORITY: u8 = 0x20;

/// The identifiers of settings.
const HEADER_TABLE_SIZE: u16 = 1;
const ENABLE_PUSH: u16 = 2;
const MAX_CONCURRENT_STREAMS: u16 = 3;
const INITIAL_WINDOW_SIZE: u16 = 4;
const MAX_FRAME_SIZE: u16 = 5;
const MAX_HEADER_LIST_SIZE: u16 = 6;

/// Measures the frame or the connection preface at the start of `bytes`.
pub fn measure(bytes: &[u8]) -> Result<Measured, Http2Error> {
    // No frame of an allowed length starts with this byte.
    if bytes.first() == PREFACE.first() {
        let len = bytes.len().min(PREFACE.len());
        return if bytes[..len] == PREFACE[..len] {
            Ok(measured(PREFACE.len(), bytes))
        } else {
            Err(Http2Error::Preface)
        };
    }
    let Some(&[l0, l1, l2]) = bytes.first_chunk() else {
        return Ok(Measured::Incomplete { needed: HEADER_BYTES });
    };
    let payload = u32::from_be_bytes([0, l0, l1, l2]) as usize;
    if payload <= PAYLOAD_BYTES_MAX {
        Ok(measured(HEADER_BYTES + payload, bytes))
    } else {
        Err(Http2Error::FrameSize)
    }
}

fn measured(len: usize, bytes: &[u8]) -> Measured {
    if len <= bytes.len() { Measured::Whole { len } } else { Measured::Incomplete { needed: len } }
}

/// A frame from a client.
#[derive(Debug)]
pub(super) enum Http2Frame<'a> {
    Data(DataFrame<'a>),
    Headers(BlockStart, BlockFragment<'a>),
    Continuation(u32, BlockFragment<'a>),
    /// A frame that is an error of its stream only.
    Invalid(u32, Http2Error),
    Reset(u32),
    Settings(ClientSettings),
    Ping(&'a [u8]),
    GoAway {
        is_error: bool,
    },
    WindowUpdate {
        stream: u32,
        increment: u32,
    },
    /// An acknowledgement, a priority, or a frame of an unknown type.
    Ignored,
}

#[derive(Debug)]
pub(super) struct DataFrame<'a> {
    pub(super) stream: u32,
    pub(super) data: &'a [u8],
    /// The length with padding, which is what flow control counts.
    pub(super) payload_bytes: u32,
    pub(super) ends_stream: bool,
}

/// What a HEADERS frame holds besides its fragment.
#[derive(Clone, Copy, Debug)]
pub(super) struct BlockStart {
    pub(super) stream: u32,
    pub(super) ends_stream: bool,
    pub(super) depends_on_itself: bool,
}

/// A part of a header block.
#[derive(Debug)]
pub(super) struct BlockFragment<'a> {
    pub(super) bytes: &'a [u8],
    pub(super) is_last: bool,
}

/// The settings of one frame that affect this server.
#[derive(Debug, Default)]
pub(super) struct ClientSettings {
    pub(super) initial_window: Option<u32>,
    /// The smallest header table size in the frame.
    pub(super) table_bytes: Option<u32>,
}

pub(super) const SELF_DEPENDENCY: Http2Error = Http2Error::Protocol("stream depends on itself");

impl<'a> Http2Frame<'a> {
    /// Parses a frame as delimited by [`measure`].
    pub(super) fn parse(bytes: &'a [u8]) -> Result<Self, Http2Error> {
        let (&[l0, _, _, kind, flags, stream @ ..], payload) =
            bytes.split_first_chunk::<HEADER_BYTES>().ok_or(Http2Error::FrameSize)?;
        if l0 == PREFACE[0] {
            return Err(Http2Error::Protocol("second connection preface"));
        }
        let stream = read_31_bits(stream);
        let is_ack = flags & ACK != 0;
        Ok(match (kind, payload) {
            (DATA | HEADERS | PRIORITY | RESET | CONTINUATION, _) if stream == 0 => {
                return Err(Http2Error::Protocol("frame needs a stream id"));
            }
            (SETTINGS | PING | GO_AWAY, _) if stream != 0 => {
                return Err(Http2Error::Protocol("frame must not have a stream id"));
            }
            (PUSH_PROMISE, _) => return Err(Http2Error::Protocol("PUSH_PROMISE from a client")),
            (DATA, _) => Self::Data(DataFrame {
                stream,
                data: without_padding(flags, payload, 0)?,
                payload_bytes: payload.len() as u32,
                ends_stream: flags & END_STREAM != 0,
            }),
            (HEADERS, _) => Self::parse_headers(flags, stream, payload)?,
            (CONTINUATION, _) => Self::Continuation(stream, BlockFragment::new(flags, payload)),
            (PRIORITY, [_, _, _, _, _]) if depends_on(payload, stream) => {
                Self::Invalid(stream, SELF_DEPENDENCY)
            }
            (PRIORITY, [_, _, _, _, _]) => Self::Ignored,
            (PRIORITY, _) => Self::Invalid(stream, Http2Error::FrameSize),
            (RESET, [_, _, _, _]) => Self::Reset(stream),
            (SETTINGS, []) if is_ack => Self::Ignored,
            (SETTINGS, _) if !is_ack => Self::Settings(ClientSettings::parse(payload)?),
            (PING, _) if payload.len() == 8 && is_ack => Self::Ignored,
            (PING, _) if payload.len() == 8 => Self::Ping(payload),
            (GO_AWAY, &[_, _, _, _, c0, c1, c2, c3, ..]) => {
                Self::GoAway { is_error: [c0, c1, c2, c3] != [0; 4] }
            }
            (WINDOW_UPDATE, &[i0, i1, i2, i3]) => {
                Self::WindowUpdate { stream, increment: read_31_bits([i0, i1, i2, i3]) }
            }
            (RESET | SETTINGS | PING | GO_AWAY | WINDOW_UPDATE, _) => {
                return Err(Http2Error::FrameSize);
            }
            _ => Self::Ignored,
        })
    }

    fn parse_headers(flags: u8, stream: u32, payload: &'a [u8]) -> Result<Self, Http2Error> {
        let priority_bytes = if flags & HAS_PRIORITY == 0 { 0 } else { 5 };
        let (priority, block) =
            without_padding(flags, payload, priority_bytes)?.split_at(priority_bytes);
        let start = BlockStart {
            stream,
            ends_stream: flags & END_STREAM != 0,
            depends_on_itself: depends_on(priority, stream),
        };
        Ok(Self::Headers(start, BlockFragment::new(flags, block)))
    }
}

impl<'a> BlockFragment<'a> {
    fn new(flags: u8, bytes: &'a [u8]) -> Self {
        let is_last = flags & END_HEADERS != 0;
        Self { bytes, is_last }
    }
}

impl ClientSettings {
    fn parse(payload: &[u8]) -> Result<Self, Http2Error> {
        let (entries, []) = payload.as_chunks::<6>() else {
            return Err(Http2Error::FrameSize);
        };
        let mut settings = Self::default();
        for &[n0, n1, value @ ..] in entries {
            let value = u32::from_be_bytes(value);
            match u16::from_be_bytes([n0, n1]) {
                HEADER_TABLE_SIZE => {
                    settings.table_bytes = Some(settings.table_bytes.unwrap_or(value).min(value));
                }
                ENABLE_PUSH if value > 1 => {
                    return Err(Http2Error::Protocol("invalid SETTINGS_ENABLE_PUSH"));
                }
                INITIAL_WINDOW_SIZE if value > WINDOW_MAX => return Err(Http2Error::FlowControl),
                INITIAL_WINDOW_SIZE => settings.initial_window = Some(value),
                MAX_FRAME_SIZE if !(1 << 14..1 << 24).contains(&value) => {
                    return Err(Http2Error::Protocol("invalid SETTINGS_MAX_FRAME_SIZE"));
                }
                _ => {}
            }
        }
        Ok(settings)
    }
}

/// Reads a number whose top bit is reserved.
fn read_31_bits(bytes: [u8; 4]) -> u32 {
    u32::from_be_bytes(bytes) & WINDOW_MAX
}

fn depends_on(priority: &[u8], stream: u32) -> bool {
    priority.first_chunk().copied().map(read_31_bits) == Some(stream)
}

/// The payload without padding. It is at least `fixed_bytes` long.
fn without_padding(flags: u8, payload: &[u8], fixed_bytes: usize) -> Result<&[u8], Http2Error> {
    let (padding, rest) = match payload {
        _ if flags & PADDED == 0 => (0, payload),
        [padding, rest @ ..] => (usize::from(*padding), rest),
        [] => return Err(Http2Error::FrameSize),
    };
    if rest.len() < fixed_bytes {
        return Err(Http2Error::FrameSize);
    }
    if rest.len() < fixed_bytes + padding {
        return Err(Http2Error::Protocol("padding longer than the frame"));
    }
    Ok(&rest[..rest.len() - padding])
}

/// Appends the header of a frame with `len` bytes of payload.
#[inline]
pub(super) fn write_header(kind: u8, flags: u8, stream: u32, len: usize, out: &mut Vec<u8>) {
    let [_, l0, l1, l2] = (len as u32).to_be_bytes();
    let [s0, s1, s2, s3] = stream.to_be_bytes();
    out.extend_from_slice(&[l0, l1, l2, kind, flags, s0, s1, s2, s3]);
}

/// Appends a frame whose payload is the concatenation of `parts`.
#[inline]
pub(super) fn write(kind: u8, flags: u8, stream: u32, parts: &[&[u8]], out: &mut Vec<u8>) {
    let len = parts.iter().map(|part| part.len()).sum();
    write_header(kind, flags, stream, len, out);
    parts.iter().for_each(|part| out.extend_from_slice(part));
}

/// Appends the server's connection preface.
pub(super) fn write_settings(out: &mut Vec<u8>) {
    let settings = [
        (MAX_CONCURRENT_STREAMS, limits::GRPC_CALLS_MAX),
        (INITIAL_WINDOW_SIZE, limits::GRPC_WINDOW_BYTES),
        (MAX_HEADER_LIST_SIZE, limits::GRPC_HEAD_BYTES_MAX),
    ];
    write_header(SETTINGS, 0, 0, 6 * settings.len(), out);
    for (name, value) in settings {
        out.extend_from_slice(&name.to_be_bytes());
        out.extend_from_slice(&value.to_be_bytes());
    }
    write_window_update(0, CONNECTION_WINDOW - WINDOW_INITIAL, out);
}

pub(super) fn write_window_update(stream: u32, bytes: u32, out: &mut Vec<u8>) {
    write(WINDOW_UPDATE, 0, stream, &[&bytes.to_be_bytes()], out);
}

pub(super) fn write_reset(stream: u32, code: Http2ErrorCode, out: &mut Vec<u8>) {
    write(RESET, 0, stream, &[&(code as u32).to_be_bytes()], out);
}

pub(super) fn write_go_away(last: u32, code: Http2ErrorCode, reason: &str, out: &mut Vec<u8>) {
    let (last, code) = (last.to_be_bytes(), (code as u32).to_be_bytes());
    write(GO_AWAY, 0, 0, &[&last, &code, reason.as_bytes()], out);
}
