//! One Bolt frame as it was received, borrowed from the connection's buffer.

use super::Status;

/// The only codec of the registry's clients: Hessian, the 3.x dialect.
pub const CODEC_HESSIAN: u8 = 1;

/// A frame without its checksum, which [`decode`](super::decode) has already verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame<'a> {
    /// The protocol version of this frame. The response must use the same one.
    pub protocol: Protocol,
    /// The frame type, with its timeout or status.
    pub kind: Kind,
    /// The serialization of the content. Responses repeat it.
    pub codec: u8,
    /// Pairs a response with its request; each side counts its own requests.
    pub request_id: u32,
    /// Name of the content's class; empty for heartbeats and null results.
    pub class: &'a [u8],
    /// Bytes that Bolt carries and the registry does not use.
    pub header: &'a [u8],
    /// One serialized object.
    pub content: &'a [u8],
}

/// A peer's framing variant, which a response must repeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Protocol {
    /// Version 1, which all known registry clients use.
    V1,
    /// Version 2 with version byte 1. It never has a checksum, whatever its switch says.
    V2Plain,
    /// Version 2 with version byte 2. Each frame's switch selects the checksum.
    V2 {
        /// Whether a CRC-32 of the whole frame follows the content.
        crc: bool,
    },
}

impl Protocol {
    /// Whether frames of this protocol end in a checksum.
    pub fn has_crc(self) -> bool {
        self == Self::V2 { crc: true }
    }

    /// Returns the length of a request's fixed header. A response's is shorter by
    /// [`STATUS_SHORTER`].
    pub(super) fn request_header_len(self) -> usize {
        match self {
            Self::V1 => 22,
            Self::V2Plain | Self::V2 { .. } => 24,
        }
    }
}

/// A response has a two-byte status where a request has a four-byte timeout.
pub(super) const STATUS_SHORTER: usize = 2;

/// The type of a frame. Only the meaningful combinations of type and command are represented.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A request that expects a response.
    Request {
        /// How long the sender waits, in milliseconds; negative is no limit.
        timeout_ms: i32,
    },
    /// A request that must get no response, not even an error.
    OneWay {
        /// Unused, but preserved.
        timeout_ms: i32,
    },
    /// A heartbeat request.
    Heartbeat {
        /// How long the sender waits, in milliseconds; negative is no limit.
        timeout_ms: i32,
    },
    /// The response to a request.
    Response {
        /// The outcome of the request.
        status: Status,
    },
    /// The response to a heartbeat.
    HeartbeatAck {
        /// Always success from known peers.
        status: Status,
    },
}

impl Kind {
    /// The type byte on the wire.
    pub(super) fn type_byte(self) -> u8 {
        match self {
            Self::Response { .. } | Self::HeartbeatAck { .. } => 0,
            Self::Request { .. } | Self::Heartbeat { .. } => 1,
            Self::OneWay { .. } => 2,
        }
    }

    /// The command on the wire.
    pub(super) fn command(self) -> u16 {
        match self {
            Self::Heartbeat { .. } | Self::HeartbeatAck { .. } => 0,
            Self::Request { .. } | Self::OneWay { .. } => 1,
            Self::Response { .. } => 2,
        }
    }
}
