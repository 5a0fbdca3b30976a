//! Bolt framing errors, and how the server responds to invalid input.

use super::Status;

/// Why the start of a connection's buffer is not a valid frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The first byte is neither 1 nor 2.
    #[error("unknown Bolt protocol {code:#04x}: must be 1 or 2")]
    UnknownProtocol {
        /// The received byte.
        code: u8,
    },
    /// The version byte of protocol 2 is neither 1 nor 2.
    #[error("version {version} of protocol 2: must be 1 or 2")]
    UnknownVersion {
        /// The received byte.
        version: u8,
    },
    /// The type is not response, request or one-way.
    #[error("frame type {code}: must be 0, 1 or 2")]
    UnknownType {
        /// The received byte.
        code: u8,
    },
    /// The command is not heartbeat, request or response, or contradicts the type.
    #[error("unknown command {code} in a frame of type {type_byte}")]
    UnknownCommand {
        /// The frame's type byte.
        type_byte: u8,
        /// The command.
        code: u16,
    },
    /// The switch of protocol 2 has its highest bit set.
    #[error("switch {switch:#04x}: must be below 0x80")]
    BadSwitch {
        /// The received byte.
        switch: u8,
    },
    /// A response has an unknown status.
    #[error("unknown response status {code:#06x}")]
    UnknownStatus {
        /// The status code.
        code: u16,
    },
    /// A length is negative.
    #[error("negative {part} length {length}")]
    NegativeLength {
        /// The part of the frame: class, header or content.
        part: &'static str,
        /// The length as sent.
        length: i32,
    },
    /// The class name exceeds the limit.
    #[error("class name of {bytes} bytes: limit is {limit}")]
    ClassTooLong {
        /// The name's length.
        bytes: usize,
        /// The maximum length.
        limit: usize,
    },
    /// The frame exceeds the size limit.
    #[error("frame of {bytes} bytes: limit is {limit}")]
    TooLarge {
        /// The frame's total length.
        bytes: usize,
        /// The maximum length.
        limit: usize,
    },
    /// The checksum is wrong.
    #[error("checksum mismatch: the frame has {sent:#010x}, computed {computed:#010x}")]
    WrongCrc {
        /// The checksum in the frame.
        sent: u32,
        /// The checksum computed from the frame.
        computed: u32,
    },
}

/// How the server responds to invalid input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consequence {
    /// Close the connection without a response.
    Close,
    /// Respond with this status and an exception as the content. A one-way request gets no
    /// response.
    Answer(Status),
    /// Send the request's normal response, with `success` = false and the reason as its message.
    Refuse,
}

impl FrameError {
    /// Returns what a Java Bolt server does: it closes the connection, since frame boundaries are
    /// lost.
    pub fn consequence(&self) -> Consequence {
        Consequence::Close
    }
}
