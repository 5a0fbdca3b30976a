//! The bytes exchanged with a client.

use std::ops::Add;

/// Byte counts in both directions, as the node sees them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientTraffic {
    /// Bytes from the client.
    pub received_bytes: u64,
    /// Bytes to the client.
    pub sent_bytes: u64,
}

impl ClientTraffic {
    /// The traffic of a request.
    pub fn received(bytes: usize) -> Self {
        Self { received_bytes: bytes as u64, sent_bytes: 0 }
    }

    /// The traffic of a response or a push.
    pub fn sent(bytes: usize) -> Self {
        Self { received_bytes: 0, sent_bytes: bytes as u64 }
    }
}

impl Add for ClientTraffic {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            received_bytes: self.received_bytes + other.received_bytes,
            sent_bytes: self.sent_bytes + other.sent_bytes,
        }
    }
}
