//! The callbacks from a connection table to its service, and their results.

use std::net::SocketAddr;

use rollcall_protocol::model::closing::SocketEndedBy;
use rollcall_protocol::model::names::ConnectId;

use super::outgoing::Outgoing;
use crate::tls::PeerCertificate;

/// Splits bytes into frames. The table itself knows no protocol.
pub trait Framing {
    /// Why bytes cannot be a frame.
    type Error;

    /// The length of the frame at the start of `bytes`, header included. `bytes` is never empty.
    fn frame_len(bytes: &[u8]) -> Result<FrameLen, Self::Error>;
}

/// The length of the frame at the start of a buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameLen {
    /// The frame is complete and has this length.
    Complete(usize),
    /// The frame needs more bytes than the buffer has.
    Incomplete {
        /// The minimum length, from the start of the frame.
        needed: usize,
    },
}

/// Handles the connections of one core. All methods are called from [`super::Net::poll`].
pub trait FrameService<F: Framing> {
    /// A connection was accepted. `local` identifies the listener. On a port with TLS, this is called
    /// when the key exchange starts or plaintext arrives.
    fn opened(&mut self, id: ConnectId, peer: SocketAddr, local: SocketAddr);

    /// The connection began with a PROXY protocol header, so its client is not local whatever its
    /// address. Called after `opened`.
    fn on_forwarded(&mut self, _id: ConnectId) {}

    /// The client presented a certificate. Called before its first frame.
    fn on_certificate(&mut self, _id: ConnectId, _certificate: &PeerCertificate) {}

    /// Handles a complete frame. Responses are appended to `out`, this connection's queue.
    fn frame(&mut self, id: ConnectId, bytes: &[u8], out: &mut Outgoing) -> Flow;

    /// The input is not a valid frame. A final response may be appended, after which the connection
    /// closes.
    fn bad_frame(&mut self, id: ConnectId, error: &F::Error, out: &mut Outgoing);

    /// The connection has timed out. Returns the bytes with which the protocol announces a close,
    /// if it has any. Otherwise the connection is aborted.
    fn close_notice(&mut self, _id: ConnectId, _ended_by: SocketEndedBy) -> Option<Vec<u8>> {
        None
    }

    /// All bytes before this mark have reached the kernel.
    fn sent(&mut self, id: ConnectId, tag: u32);

    /// There is room again, after [`Outgoing::has_room`] returned false.
    fn writable(&mut self, id: ConnectId);

    /// The connection has ended. Called once for each `opened`, after its last frame.
    fn closed(&mut self, id: ConnectId, ended_by: SocketEndedBy);
}

/// What to do after a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    /// The frame was accepted.
    Continue,
    /// The frame was declined. Reading pauses until [`super::Net::resume`], which offers it again.
    Pause,
    /// The frame was accepted and is the last. The connection closes once its output is written.
    Close(SocketEndedBy),
}
