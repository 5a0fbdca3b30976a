//! HTTP/2 frames (RFC 9113, section 4): a nine-byte header and a payload.
//!
//! ```text
//! length (3) · type (1) · flags (1) · stream id, or 0 for the connection (4) · payload
//! ```

use crate::protocol::bolt::Measured;

use super::FRAME_BYTES_MAX;

/// The connection preface, which a client sends before any frame.
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HEAD_BYTES: usize = 9;

/// Frame flags. Their meaning depends on the frame type.
pub(super) const ACK: u8 = 1;
pub(super) const END: u8 = 1;
pub(super) const WHOLE_HEAD: u8 = 4;
const PADDED: u8 = 8;
const HAS_PRIORITY: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;

/// The error codes for RST_STREAM.
pub(super) const REFUSED: u32 = 7;
pub(super) const CANCEL: u32 = 8;

/// An error that ends the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// The client does not speak HTTP/2.
    #[error("invalid HTTP/2 connection preface")]
    Other,
    /// A frame is not allowed at this point.
    #[error("unexpected HTTP/2 frame")]
    Protocol,
    /// A window update is zero, or a window exceeds its maximum.
    #[error("HTTP/2 flow control violation")]
    Window,
    /// A frame has an invalid length.
    #[error("invalid HTTP/2 frame size")]
    TooLong,
    /// A header block cannot be decoded.
    #[error("invalid HTTP/2 header block")]
    Heads,
    /// A header block exceeds the limit.
    #[error("HTTP/2 header block too large")]
    TooMuch,
}

impl Fault {
    /// The HTTP/2 error code (RFC 9113, section 7).
    pub(super) fn number(self) -> u32 {
        match self {
            Self::Other | Self::Protocol => 1,
            Self::Window => 3,
            Self::TooLong => 6,
            Self::Heads => 9,
            Self::TooMuch => 11,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Data,
    Headers,
    Reset,
    Settings,
    Push,
    Ping,
    GoAway,
    Window,
    Continuation,
    Other,
}

/// The frame types by number. PRIORITY frames are ignored.
const KINDS: [Kind; 10] = [
    Kind::Data,
    Kind::Headers,
    Kind::Other,
    Kind::Reset,
    Kind::Settings,
    Kind::Push,
    Kind::Ping,
    Kind::GoAway,
    Kind::Window,
    Kind::Continuation,
];

impl Kind {
    fn of(number: u8) -> Self {
        let kind = KINDS.get(usize::from(number));
        kind.copied().unwrap_or(Self::Other)
    }

    fn number(self) -> u8 {
        let place = KINDS.iter().position(|&kind| kind == self);
        place.unwrap_or(KINDS.len()) as u8
    }
}

/// Measures the frame or the connection preface at the start of `bytes`.
pub fn measure(bytes: &[u8]) -> Result<Measured, Fault> {
    if bytes.first() == PREFACE.first() {
        let len = bytes.len().min(PREFACE.len());
        return if bytes[..len] == PREFACE[..len] {
            Ok(measured(PREFACE.len(), bytes))
        } else {
            Err(Fault::Other)
        };
    }
    let Some(&[l0, l1, l2]) = bytes.first_chunk() else {
        return Ok(Measured::Incomplete { needed: HEAD_BYTES });
    };
    let payload = u32::from_be_bytes([0, l0, l1, l2]) as usize;
    if payload <= FRAME_BYTES_MAX {
        Ok(measured(HEAD_BYTES + payload, bytes))
    } else {
        Err(Fault::TooLong)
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
pub(super) struct Frame<'a> {
    pub(super) kind: Kind,
    flags: u8,
    pub(super) stream: u32,
    pub(super) payload: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Parses a complete frame. Returns `None` for the connection preface.
    pub(super) fn of(bytes: &'a [u8]) -> Option<Self> {
        let (&[_, _, _, kind, flags, stream @ ..], payload) =
            bytes.split_first_chunk::<HEAD_BYTES>()?;
        if bytes.first() == PREFACE.first() {
            return None;
        }
        Some(Self {
            kind: Kind::of(kind),
            flags,
            stream: u32::from_be_bytes(stream) & 0x7fff_ffff,
            payload,
        })
    }

    pub(super) fn is_answer(&self) -> bool {
        self.flags & ACK != 0
    }

    /// Whether the END_STREAM flag is set.
    pub(super) fn ends(&self) -> bool {
        self.flags & END != 0
    }

    pub(super) fn is_whole_head(&self) -> bool {
        self.flags & WHOLE_HEAD != 0
    }

    /// The payload without padding.
    pub(super) fn data(&self) -> Result<&'a [u8], Fault> {
        if self.flags & PADDED == 0 {
            return Ok(self.payload);
        }
        let (&padding, rest) = self.payload.split_first().ok_or(Fault::TooLong)?;
        let len = rest.len().checked_sub(padding.into());
        Ok(&rest[..len.ok_or(Fault::Protocol)?])
    }

    /// The header block fragment.
    pub(super) fn block(&self) -> Result<&'a [u8], Fault> {
        let data = self.data()?;
        match self.flags & HAS_PRIORITY {
            0 => Ok(data),
            _ => data.get(PRIORITY_BYTES..).ok_or(Fault::TooLong),
        }
    }
}

/// Appends the header of a frame with `len` bytes of payload.
pub(super) fn head(kind: Kind, flags: u8, stream: u32, len: usize, out: &mut Vec<u8>) {
    let [_, l0, l1, l2] = (len as u32).to_be_bytes();
    out.extend_from_slice(&[l0, l1, l2, kind.number(), flags]);
    out.extend_from_slice(&stream.to_be_bytes());
}

/// Appends a frame.
pub(super) fn write(kind: Kind, flags: u8, stream: u32, payload: &[u8], out: &mut Vec<u8>) {
    head(kind, flags, stream, payload.len(), out);
    out.extend_from_slice(payload);
}

/// Appends a WINDOW_UPDATE frame.
pub(super) fn window(stream: u32, bytes: u32, out: &mut Vec<u8>) {
    write(Kind::Window, 0, stream, &bytes.to_be_bytes(), out);
}

/// Appends an RST_STREAM frame.
pub(super) fn reset(call: u32, why: u32, out: &mut Vec<u8>) {
    write(Kind::Reset, 0, call, &why.to_be_bytes(), out);
}
