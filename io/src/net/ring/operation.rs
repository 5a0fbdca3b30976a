//! Packs an operation's kind and connection into the 64 bits of user data that its completion
//! returns.

use crate::net::transport::SocketKey;

/// The kind of an operation, in bits 56 to 58 of its user data. The slot and generation follow.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum RingOperation {
    Accept = 1,
    Receive = 2,
    Send = 3,
    Cancel = 4,
    Timer = 5,
    /// Completes only if it fails.
    TimerUpdate = 6,
}

impl RingOperation {
    /// Extracts the kind from user data.
    pub(super) fn of(user_data: u64) -> Option<Self> {
        [Self::Accept, Self::Receive, Self::Send, Self::Cancel, Self::Timer, Self::TimerUpdate]
            .into_iter()
            .find(|operation| *operation as u64 == user_data >> 56)
    }
}

/// Builds the user data of an operation.
pub(super) fn user_data(operation: RingOperation, key: SocketKey) -> u64 {
    (operation as u64) << 56 | u64::from(key.slot) << 32 | u64::from(key.generation)
}

/// Extracts the connection's key from user data.
pub(super) fn key_of(user_data: u64) -> SocketKey {
    SocketKey { slot: (user_data >> 32) as u32 & 0x00ff_ffff, generation: user_data as u32 }
}
