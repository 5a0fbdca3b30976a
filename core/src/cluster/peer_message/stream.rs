//! The encoding of a link's stream of peer messages, which depends on the link's protocol version.
//!
//! Both ends have state, so every frame must be decoded, in order. The only exception is a message
//! longer than [`POOLED_BUFFER_BYTES_MAX`](crate::limits::POOLED_BUFFER_BYTES_MAX), which the link
//! may discard after encoding it.

use super::PeerMessage;
use super::compact::{CompactDecoder, CompactEncoder};
use super::whole::{WholeDecoder, WholeEncoder};
use crate::cluster::link::ProtocolRange;

/// The first protocol version with the compact encoding.
const COMPACT_PROTOCOL: u8 = 5;

/// The encoder for the peer messages sent over one link.
#[derive(Debug)]
pub struct PeerEncoder {
    protocol: u8,
    format: Format<WholeEncoder, CompactEncoder>,
}

/// The decoder for the peer messages received over one link.
#[derive(Debug)]
pub struct PeerDecoder(Format<WholeDecoder, CompactDecoder>);

#[derive(Debug)]
enum Format<W, C> {
    Whole(W),
    Compact(C),
}

/// A frame of peer messages is truncated, has trailing bytes, or names a slot that does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MalformedPeerFrame;

impl<W: Default, C: Default> Format<W, C> {
    fn of(protocol: u8) -> Self {
        if protocol < COMPACT_PROTOCOL {
            Self::Whole(W::default())
        } else {
            Self::Compact(C::default())
        }
    }
}

impl Default for PeerEncoder {
    fn default() -> Self {
        Self::new(ProtocolRange::SUPPORTED.highest)
    }
}

impl PeerEncoder {
    /// Creates the encoder for a link with this protocol version.
    pub fn new(protocol: u8) -> Self {
        let format = Format::of(protocol);
        Self { protocol, format }
    }

    /// Appends a message. If the link's protocol lacks it, appends its older form or nothing.
    pub fn encode(&mut self, message: &PeerMessage, out: &mut Vec<u8>) {
        if message.content.protocol() > self.protocol {
            if let Some(content) = message.content.older_form() {
                let older = PeerMessage { content, ..*message };
                self.encode(&older, out);
            }
            return;
        }
        match &mut self.format {
            Format::Whole(encoder) => encoder.encode(message, out),
            Format::Compact(encoder) => encoder.encode(message, out),
        }
    }

    /// Ends the frame.
    pub fn end(&self, out: &mut Vec<u8>) {
        if let Format::Whole(_) = self.format {
            WholeEncoder::end(out);
        }
    }
}

impl Default for PeerDecoder {
    fn default() -> Self {
        Self::new(ProtocolRange::SUPPORTED.highest)
    }
}

impl PeerDecoder {
    /// Creates the decoder for a link with this protocol version.
    pub fn new(protocol: u8) -> Self {
        Self(Format::of(protocol))
    }

    /// Passes each message of a frame to the callback, in order. The length of each string and list
    /// is checked against the input before memory is allocated for it.
    pub fn decode(
        &mut self,
        frame: &[u8],
        on_message: impl FnMut(PeerMessage),
    ) -> Result<(), MalformedPeerFrame> {
        let decoded = match &mut self.0 {
            Format::Whole(decoder) => decoder.decode(frame, on_message),
            Format::Compact(decoder) => decoder.decode(frame, on_message),
        };
        decoded.ok_or(MalformedPeerFrame)
    }
}
