//! The encoding of a link's stream of peer messages.
//!
//! Both ends have state, so every frame must be decoded, in order. The only exception is a message
//! longer than [`POOLED_BUFFER_BYTES_MAX`](crate::limits::POOLED_BUFFER_BYTES_MAX), which the link
//! may discard after encoding it.

use super::PeerMessage;
use super::compact::{CompactDecoder, CompactEncoder};

/// The encoder for the peer messages sent over one link.
#[derive(Debug, Default)]
pub struct PeerEncoder(CompactEncoder);

/// The decoder for the peer messages received over one link.
#[derive(Debug, Default)]
pub struct PeerDecoder(CompactDecoder);

/// A frame of peer messages is truncated, has trailing bytes, or names a slot that does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MalformedPeerFrame;

impl PeerEncoder {
    /// Appends a message.
    pub fn encode(&mut self, message: &PeerMessage, out: &mut Vec<u8>) {
        self.0.encode(message, out);
    }
}

impl PeerDecoder {
    /// Passes each message of a frame to the callback, in order. The length of each string and list
    /// is checked against the input before memory is allocated for it.
    pub fn decode(
        &mut self,
        frame: &[u8],
        on_message: impl FnMut(PeerMessage),
    ) -> Result<(), MalformedPeerFrame> {
        self.0.decode(frame, on_message).ok_or(MalformedPeerFrame)
    }
}
