//! Why a handshake failed, a message was not sent, a request got no reply, or a link ended.

use std::time::Duration;

use rollcall_cluster::limits;
use rollcall_cluster::link::{
    HandshakeError, LinkFrameError, LinkRefusal, LinkRefusalReason, TlsMismatch,
};
use rollcall_cluster::send_queue::Overload;

use crate::tls::Distrust;

/// Why a message was not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// No link is up.
    #[error("no link to that node is up")]
    NotConnected,
    /// The send queue for that peer is full.
    #[error("the send queue for that node is full")]
    Full,
    /// The message exceeds the frame limit.
    #[error("frame of {bytes} bytes: limit is {max}", max = limits::LINK_FRAME_BYTES_MAX)]
    TooLong {
        /// Its length.
        bytes: usize,
    },
}

/// Why a request got no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkRequestError {
    /// It was not sent.
    #[error("{0}")]
    Unsent(SendError),
    /// The request timed out. It may have been carried out.
    #[error("the request timed out")]
    TimedOut,
    /// The link ended before the reply came. The request may have been carried out.
    #[error("the link closed before the response arrived")]
    Ended,
    /// The peer does not handle such requests, or has no reply.
    #[error("the peer cannot handle the request")]
    Unserved,
}

impl From<SendError> for LinkRequestError {
    fn from(error: SendError) -> Self {
        Self::Unsent(error)
    }
}

/// Why a part of a stream was not taken. The link is closed, so nothing is lost without a cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamError {
    /// It cannot be decoded.
    Malformed,
    /// Another link from the same sender has come up.
    Superseded,
}

/// Why a link ended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum LinkEnd {
    /// The other side closed it.
    #[error("closed by the peer")]
    Closed,
    /// A socket error.
    #[error("{0}")]
    Broken(String),
    /// An invalid frame arrived.
    #[error("{0}")]
    InvalidFrame(LinkFrameError),
    /// The peer sent nothing for this long.
    #[error("no heartbeat for {} s", .0.as_secs())]
    Silent(Duration),
    /// The peer read nothing for too long.
    #[error("the peer read nothing for {} s", limits::LINK_QUEUE_FULL_TIMEOUT.as_secs())]
    Full,
    /// The peer refused the link after the handshake.
    #[error("refused by the peer: {0}")]
    Refused(LinkRefusalReason),
    /// This node has stopped dialing the peer.
    #[error("no longer needed")]
    Released,
    /// The link was relayed, and a direct connection is available again.
    #[error("replaced by a direct link")]
    Direct,
    /// The peer has dialed another link for the same stream.
    #[error("replaced by a newer link")]
    Superseded,
    /// The dialed address leads to another node than the one on this link.
    #[error("its address leads to another node")]
    Misdirected,
    /// A notice was dropped, or the link must repeat its handshake.
    #[error("closed because a message could not be queued")]
    Reset,
    /// The stream's send queue has exceeded a limit.
    #[error("{0}")]
    Overloaded(Overload),
    /// The peer is reachable through a relay, but not directly.
    #[error("the direct path is cut")]
    Cut,
    /// The peer and this node are in different clusters.
    #[error("the peer belongs to another cluster")]
    ForeignCluster,
    /// A reload of the TLS files has ended the trust in the peer.
    #[error("{0}")]
    Distrusted(Distrust),
}

/// Why a handshake failed.
pub(super) enum HandshakeFailure {
    Failed(HandshakeError),
    /// The peer disconnected, or the connection failed.
    Disconnected,
    TimedOut,
}

impl HandshakeFailure {
    pub(super) fn tls(fault: TlsMismatch) -> Self {
        LinkRefusal::Tls(fault).into()
    }

    /// Classifies an I/O error. A peer that distrusts our certificate sends a TLS alert in place of
    /// data.
    pub(super) fn from_io(error: std::io::Error) -> Self {
        match error.get_ref() {
            Some(cause) if cause.is::<rustls::Error>() => {
                Self::tls(TlsMismatch::Handshake(cause.to_string().into()))
            }
            _ => Self::Disconnected,
        }
    }
}

impl From<LinkRefusal> for HandshakeFailure {
    fn from(refusal: LinkRefusal) -> Self {
        Self::Failed(refusal.into())
    }
}
