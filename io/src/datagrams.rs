//! Datagrams between a port of ours and one peer.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};

use socket2::SockRef;

use crate::runtime;

/// The way to one peer, and back from nobody else.
#[derive(Debug)]
pub struct Datagrams {
    socket: UdpSocket,
    /// The same socket, for waiting.
    incoming: runtime::UdpSocket,
}

impl Datagrams {
    /// From a free port of this address to that peer.
    pub fn between(local: IpAddr, peer: SocketAddr) -> io::Result<Self> {
        let socket = UdpSocket::bind((local, 0))?;
        socket.connect(peer)?;
        let incoming = runtime::UdpSocket::from_std(socket.try_clone()?)?;
        Ok(Self { socket, incoming })
    }

    /// Sends one if the kernel takes it at once.
    pub fn send(&self, datagram: &[u8]) -> io::Result<usize> {
        SockRef::from(&self.socket).send_with_flags(datagram, libc::MSG_DONTWAIT)
    }

    /// The next one that comes, as much of it as there is room for; an error once the peer takes none.
    pub async fn receive<'a>(&self, into: &'a mut [u8]) -> io::Result<&'a [u8]> {
        let len = self.incoming.recv(into).await?;
        Ok(&into[..len])
    }
}
