//! Why bytes are no Bolt frame, and what the sender should see of it.

use super::Status;

/// Why the bytes at the head of a connection's buffer are not a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The first byte is neither 1 nor 2.
    #[error("unknown Bolt protocol {code:#04x}: must be 1 or 2")]
    UnknownProtocol {
        /// The byte.
        code: u8,
    },
    /// The version byte of protocol 2 is neither 1 nor 2.
    #[error("version {version} of protocol 2: must be 1 or 2")]
    UnknownVersion {
        /// The byte.
        version: u8,
    },
    /// The type is not response, request or one-way.
    #[error("frame type {code}: must be 0, 1 or 2")]
    UnknownType {
        /// The byte.
        code: u8,
    },
    /// The command is not heartbeat, request or response, or contradicts the type.
    #[error("unknown command {code} in a frame of type {type_byte}")]
    UnknownCommand {
        /// The type it came with.
        type_byte: u8,
        /// The command.
        code: u16,
    },
    /// The switch of protocol 2 has its highest bit set.
    #[error("switch {switch:#04x}: must be below 0x80")]
    BadSwitch {
        /// The byte.
        switch: u8,
    },
    /// A response with a status that does not exist.
    #[error("unknown response status {code:#06x}")]
    UnknownStatus {
        /// The number.
        code: u16,
    },
    /// A length is negative.
    #[error("negative {part} length {length}")]
    NegativeLength {
        /// Which part of the frame: class, header or content.
        part: &'static str,
        /// The length as sent.
        length: i32,
    },
    /// The class name is longer than a class name may be.
    #[error("class name of {bytes} bytes: limit is {limit}")]
    ClassTooLong {
        /// Its length.
        bytes: usize,
        /// What is allowed.
        limit: usize,
    },
    /// The whole frame is longer than a frame may be.
    #[error("frame of {bytes} bytes: limit is {limit}")]
    TooLarge {
        /// Its length, all parts together.
        bytes: usize,
        /// What is allowed.
        limit: usize,
    },
    /// The checksum is wrong.
    #[error("checksum mismatch: the frame has {sent:#010x}, computed {computed:#010x}")]
    WrongCrc {
        /// The checksum in the frame.
        sent: u32,
        /// The checksum of the frame.
        computed: u32,
    },
}

/// What a peer sees when something it sent cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consequence {
    /// The connection is closed without a word.
    Close,
    /// A response with this status and an exception as its content; nothing at all for a one-way request.
    Answer(Status),
    /// The normal answer of the request with `success` = false and the reason as its message.
    Refuse,
}

impl FrameError {
    /// What a Java Bolt server does about it: where frames begin is no longer known, so it closes.
    pub fn consequence(&self) -> Consequence {
        Consequence::Close
    }
}
