//! Why a client connection ends.

/// Who ended a connection. This decides what happens to the client's publishers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SocketEndedBy {
    /// The peer closed or reset it.
    Peer,
    /// The same, but while this core was stalled or seconds behind with reading, which may have been the cause.
    PeerDuringStall,
    /// The peer acknowledged neither data nor keepalive probes.
    Unreachable,
    /// The idle timeout expired.
    Silent,
    /// This node closed it.
    Us(CloseReason),
    /// An operator asked for it.
    Operator,
}

/// Why this node closed a connection.
///
/// The variant names appear in logs through `Debug`, so they must not be renamed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CloseReason {
    /// Its unsent output exceeded a limit.
    SlowReader,
    /// It read nothing for too long.
    Stalled,
    /// The partial frames of its core took too much memory.
    PartialLimit,
    /// It sent an invalid frame.
    BadFrame,
    /// A limit of connections or registrations.
    Limit,
    /// This node is shutting down.
    Drain,
    /// An incomplete frame timed out.
    FrameDeadline,
    /// This host lacks memory for it.
    LocalError,
    /// The client's permission was revoked.
    NoRight,
}

impl SocketEndedBy {
    /// Whether queued output is written before closing. In the other cases the client cannot or
    /// should not receive it.
    pub fn flushes(self) -> bool {
        matches!(
            self,
            Self::Peer
                | Self::PeerDuringStall
                | Self::Operator
                | Self::Us(
                    CloseReason::BadFrame
                        | CloseReason::Limit
                        | CloseReason::Drain
                        | CloseReason::NoRight
                )
        )
    }
}
