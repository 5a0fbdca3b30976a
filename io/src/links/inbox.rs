//! Accepted links in transit from the listener's executor to the executor for their purpose.

use std::net::SocketAddr;

use rollcall_core::cluster::link::Peer;

use crate::executor::Mailbox;
use crate::peer_socket::DetachedSocket;

/// A link whose handshake is done.
#[derive(Debug)]
pub(super) struct AcceptedLink {
    pub(super) socket: DetachedSocket,
    pub(super) peer: Peer,
    /// Bytes received after the handshake.
    pub(super) unread: Vec<u8>,
    pub(super) from: SocketAddr,
}

/// The accepted links waiting for one executor.
pub(super) type LinkInbox = Mailbox<AcceptedLink>;
