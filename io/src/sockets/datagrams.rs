//! A UDP socket connected to one peer.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};

use socket2::SockRef;

use crate::runtime;

/// Sends datagrams to one peer, and receives only from that peer.
#[derive(Debug)]
pub struct ConnectedUdpSocket {
    socket: UdpSocket,
    /// The same socket, registered with the runtime.
    incoming: runtime::UdpSocket,
}

impl ConnectedUdpSocket {
    /// Binds a free port on `local` and connects it to `peer`.
    pub fn connect(local: IpAddr, peer: SocketAddr) -> io::Result<Self> {
        let socket = UdpSocket::bind((local, 0))?;
        socket.connect(peer)?;
        let incoming = runtime::UdpSocket::from_std(socket.try_clone()?)?;
        Ok(Self { socket, incoming })
    }

    /// Sends a datagram without blocking.
    pub fn send(&self, datagram: &[u8]) -> io::Result<usize> {
        SockRef::from(&self.socket).send_with_flags(datagram, libc::MSG_DONTWAIT)
    }

    /// Receives the next datagram, truncated to fit `into`. Fails if the peer's port is closed.
    pub async fn receive<'a>(&self, into: &'a mut [u8]) -> io::Result<&'a [u8]> {
        let len = self.incoming.recv(into).await?;
        Ok(&into[..len])
    }
}
