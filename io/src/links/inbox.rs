//! What other executors send to the executor for a purpose: accepted links, and requests to check
//! its links.

use std::net::SocketAddr;

use rollcall_cluster::link::Peer;

use crate::executor::Mailbox;
use crate::sockets::peer_socket::DetachedSocket;

/// A link whose handshake is done.
#[derive(Debug)]
pub(super) struct AcceptedLink {
    pub(super) socket: DetachedSocket,
    pub(super) peer: Peer,
    /// Bytes received after the handshake.
    pub(super) unread: Vec<u8>,
    pub(super) from: SocketAddr,
}

/// A message for the executor of a purpose.
#[derive(Debug)]
pub(super) enum LinkMail {
    Accepted(Box<AcceptedLink>),
    /// This node's cluster id has changed, or a path is cut.
    Recheck,
}

/// The messages waiting for one executor.
pub(super) type LinkInbox = Mailbox<LinkMail>;
