//! HTTP/2 frames (RFC 9113, section 4): a nine-byte header and a payload.
//!
//! ```text
//! length (3) · type (1) · flags (1) · stream id, or 0 for the connection (4) · payload
//! ```

use crate::protocol::bolt::Measured;

use super::FRAME_BYTES_MAX;

/// The connection preface, which a client sends before any frame.
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HEADER_BYTES: usize = 9;

/// Frame flags. Their meaning depends on the frame type.
pub(super) const ACK: u8 = 1;
pub(super) const END_STREAM: u8 = 1;
pub(super) const END_HEADERS: u8 = 4;
const PADDED: u8 = 8;
const HAS_PRIORITY: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;

/// The error codes for RST_STREAM.
pub(super) const REFUSED: u32 = 7;
pub(super) const CANCEL: u32 = 8;

/// An error that ends the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Http2Error {
    /// The client does not speak HTTP/2.
    #[error("invalid HTTP/2 connection preface")]
    Preface,
    /// A frame is not allowed at this point.
    #[error("unexpected HTTP/2 frame")]
    Protocol,
    /// A window update is zero, or a window exceeds its maximum.
    #[error("HTTP/2 flow control violation")]
    FlowControl,
    /// A frame has an invalid length.
    #[error("invalid HTTP/2 frame size")]
    FrameSize,
    /// A header block cannot be decoded.
    #[error("invalid HTTP/2 header block")]
    Compression,
    /// A header block exceeds the limit.
    #[error("HTTP/2 header block too large")]
    HeadersTooLarge,
}

impl Http2Error {
    /// The HTTP/2 error code (RFC 9113, section 7).
    pub(super) fn code(self) -> u32 {
        match self {
            Self::Preface | Self::Protocol => 1,
            Self::FlowControl => 3,
            Self::FrameSize => 6,
            Self::Compression => 9,
            Self::HeadersTooLarge => 11,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Http2FrameType {
    Data,
    Headers,
    Reset,
    Settings,
    PushPromise,
    Ping,
    GoAway,
    WindowUpdate,
    Continuation,
    Other,
}

/// The frame types by number. PRIORITY frames are ignored.
const KINDS: [Http2FrameType; 10] = [
    Http2FrameType::Data,
    Http2FrameType::Headers,
    Http2FrameType::Other,
    Http2FrameType::Reset,
    Http2FrameType::Settings,
    Http2FrameType::PushPromise,
    Http2FrameType::Ping,
    Http2FrameType::GoAway,
    Http2FrameType::WindowUpdate,
    Http2FrameType::Continuation,
];

impl Http2FrameType {
    fn of(number: u8) -> Self {
        let kind = KINDS.get(usize::from(number));
        kind.copied().unwrap_or(Self::Other)
    }

    fn number(self) -> u8 {
        let index = KINDS.iter().position(|&kind| kind == self);
        index.unwrap_or(KINDS.len()) as u8
    }
}

/// Measures the frame or the connection preface at the start of `bytes`.
pub fn measure(bytes: &[u8]) -> Result<Measured, Http2Error> {
    if bytes.first() == PREFACE.first() {
        let len = bytes.len().min(PREFACE.len());
        return if bytes[..len] == PREFACE[..len] {
            Ok(measured(PREFACE.len(), bytes))
        } else {
            Err(Http2Error::Preface)
        };
    }
    let Some(&[l0, l1, l2]) = bytes.first_chunk() else {
        return Ok(Measured::Incomplete {
            needed: HEADER_BYTES,
        });
    };
    let payload = u32::from_be_bytes([0, l0, l1, l2]) as usize;
    if payload <= FRAME_BYTES_MAX {
        Ok(measured(HEADER_BYTES + payload, bytes))
    } else {
        Err(Http2Error::FrameSize)
    }
}

fn measured(len: usize, bytes: &[u8]) -> Measured {
    if len <= bytes.len() {
        Measured::Whole { len }
    } else {
        Measured::Incomplete { needed: len }
    }
}

#[derive(Debug)]
pub(super) struct Http2Frame<'a> {
    pub(super) kind: Http2FrameType,
    flags: u8,
    pub(super) stream: u32,
    pub(super) payload: &'a [u8],
}

impl<'a> Http2Frame<'a> {
    /// Parses a complete frame. Returns `None` for the connection preface.
    pub(super) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (&[_, _, _, kind, flags, stream @ ..], payload) =
            bytes.split_first_chunk::<HEADER_BYTES>()?;
        if bytes.first() == PREFACE.first() {
            return None;
        }
        Some(Self {
            kind: Http2FrameType::of(kind),
            flags,
            stream: u32::from_be_bytes(stream) & 0x7fff_ffff,
            payload,
        })
    }

    pub(super) fn is_ack(&self) -> bool {
        self.flags & ACK != 0
    }

    /// Whether the END_STREAM flag is set.
    pub(super) fn ends_stream(&self) -> bool {
        self.flags & END_STREAM != 0
    }

    pub(super) fn ends_headers(&self) -> bool {
        self.flags & END_HEADERS != 0
    }

    /// The payload without padding.
    pub(super) fn data(&self) -> Result<&'a [u8], Http2Error> {
        if self.flags & PADDED == 0 {
            return Ok(self.payload);
        }
        let (&padding, rest) = self.payload.split_first().ok_or(Http2Error::FrameSize)?;
        let len = rest.len().checked_sub(padding.into());
        Ok(&rest[..len.ok_or(Http2Error::Protocol)?])
    }

    /// The header block fragment.
    pub(super) fn block(&self) -> Result<&'a [u8], Http2Error> {
        let data = self.data()?;
        match self.flags & HAS_PRIORITY {
            0 => Ok(data),
            _ => data.get(PRIORITY_BYTES..).ok_or(Http2Error::FrameSize),
        }
    }
}

/// Appends the header of a frame with `len` bytes of payload.
pub(super) fn write_header(
    kind: Http2FrameType,
    flags: u8,
    stream: u32,
    len: usize,
    out: &mut Vec<u8>,
) {
    let [_, l0, l1, l2] = (len as u32).to_be_bytes();
    out.extend_from_slice(&[l0, l1, l2, kind.number(), flags]);
    out.extend_from_slice(&stream.to_be_bytes());
}

/// Appends a frame.
pub(super) fn write(
    kind: Http2FrameType,
    flags: u8,
    stream: u32,
    payload: &[u8],
    out: &mut Vec<u8>,
) {
    write_header(kind, flags, stream, payload.len(), out);
    out.extend_from_slice(payload);
}

/// Appends a WINDOW_UPDATE frame.
pub(super) fn write_window_update(stream: u32, bytes: u32, out: &mut Vec<u8>) {
    write(
        Http2FrameType::WindowUpdate,
        0,
        stream,
        &bytes.to_be_bytes(),
        out,
    );
}

/// Appends an RST_STREAM frame.
pub(super) fn write_reset(call: u32, error_code: u32, out: &mut Vec<u8>) {
    write(
        Http2FrameType::Reset,
        0,
        call,
        &error_code.to_be_bytes(),
        out,
    );
}
