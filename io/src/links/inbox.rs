//! Links on their way from the executor that accepted them to the one that they are for: a wire, and who is at its other end.

use std::net::SocketAddr;

use rollcall_core::cluster::link::Peer;

use crate::executor::Mailbox;
use crate::wire::Unplugged;

/// A link whose handshake is done.
#[derive(Debug)]
pub(super) struct Arrived {
    pub(super) wire: Unplugged,
    pub(super) peer: Peer,
    /// Received behind the handshake.
    pub(super) unread: Vec<u8>,
    pub(super) from: SocketAddr,
}

/// Where they wait.
pub(super) type Inbox = Mailbox<Arrived>;
