//! Why a gRPC connection or call ends, in the terms of HTTP/2, the connection table and the
//! front end.

use rollcall_protocol::grpc::{CallError, Http2Error, Http2ErrorCode};
use rollcall_protocol::model::closing::{CloseReason, SocketEndedBy};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

/// Why a connection closes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Closing {
    /// The client violated HTTP/2 or a limit of it.
    Error(Http2Error),
    /// The client, the service or the connection table ended it.
    Ended(SocketEndedBy),
}

impl Closing {
    pub(super) fn ended_by(self) -> SocketEndedBy {
        SocketEndedBy::Us(match self {
            Self::Ended(ended_by) => return ended_by,
            Self::Error(Http2Error::HeadersTimeout) => CloseReason::FrameDeadline,
            Self::Error(Http2Error::Memory) => CloseReason::PartialLimit,
            Self::Error(Http2Error::Unread) => CloseReason::SlowReader,
            Self::Error(_) => CloseReason::BadFrame,
        })
    }

    /// The error code and the debug text of the GOAWAY frame.
    pub(super) fn code_and_reason(self) -> (Http2ErrorCode, String) {
        use Http2ErrorCode::{EnhanceYourCalm, Internal, NoError, Protocol};
        let (code, reason) = match self {
            Self::Error(error) => return (error.code(), error.to_string()),
            Self::Ended(
                SocketEndedBy::Peer | SocketEndedBy::Unreachable | SocketEndedBy::PeerDuringStall,
            ) => (NoError, ""),
            Self::Ended(SocketEndedBy::Silent) => (NoError, "idle timeout"),
            Self::Ended(SocketEndedBy::Operator) => (NoError, "closed by an operator"),
            Self::Ended(SocketEndedBy::Us(reason)) => match reason {
                CloseReason::Drain => (NoError, "the node is draining: connect to another node"),
                CloseReason::NoRight => (NoError, "permission revoked"),
                CloseReason::SlowReader | CloseReason::Stalled => {
                    (EnhanceYourCalm, "the client reads too slowly")
                }
                CloseReason::PartialLimit | CloseReason::Limit => {
                    (EnhanceYourCalm, "a limit of the node is reached")
                }
                CloseReason::FrameDeadline => (EnhanceYourCalm, "frame not completed in time"),
                CloseReason::BadFrame => (Protocol, "invalid frame"),
                CloseReason::LocalError => (Internal, "the node lacks memory"),
            },
        };
        (code, reason.to_owned())
    }
}

/// The refusal that the front end logs and counts for an error of the transport.
pub(super) fn refusal(error: CallError) -> Refusal {
    let kind = match error {
        CallError::UnknownMethod => RefusalKind::NotFound,
        CallError::TooLarge { .. }
        | CallError::HeadersTooLarge
        | CallError::Http2(Http2Error::HeadersTooLarge) => RefusalKind::TooLarge,
        CallError::Http2(Http2Error::Flood) => RefusalKind::Throttled,
        CallError::TooManyCalls
        | CallError::Memory
        | CallError::Unread
        | CallError::ResponseTimeout
        | CallError::Http2(Http2Error::Memory | Http2Error::Unread) => RefusalKind::Busy,
        _ => RefusalKind::Malformed,
    };
    Refusal::new(kind, error.to_string())
}
