//! Helpers for TCP streams: shutting down, handing over, and reading and writing a stream that two tasks share.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::net::{Shutdown, SocketAddr};
use std::os::fd::{AsFd, OwnedFd};
use std::pin::Pin;

use futures_io::{AsyncRead, AsyncWrite};
use socket2::SockRef;

use crate::runtime::TcpStream;

/// Bytes taken from a socket at once.
const READ_BYTES: usize = 16 << 10;

/// Ends one or both directions. Before a drop it makes the FIN leave at once; a peer that is gone already is no error.
pub(crate) fn shut_down(stream: &TcpStream, how: Shutdown) {
    let _ = SockRef::from(stream).shutdown(how);
}

/// The socket for whoever goes on with it, as others are that were just accepted.
pub(crate) fn another_handle(stream: &TcpStream) -> io::Result<OwnedFd> {
    let socket = stream.as_fd().try_clone_to_owned()?;
    SockRef::from(&socket).set_nonblocking(false)?;
    Ok(socket)
}

/// An IPv4 address of an IPv6 socket as the IPv4 address that it is.
pub(crate) fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Appends what comes next; 0 bytes are the end.
pub(crate) async fn read(stream: &RefCell<TcpStream>, into: &mut Vec<u8>) -> io::Result<usize> {
    poll_fn(|context| {
        // On the stack, so that a silent connection holds no buffer of ours.
        let mut scratch = [0; READ_BYTES];
        let read = Pin::new(&mut *stream.borrow_mut()).poll_read(context, &mut scratch);
        read.map_ok(|bytes| {
            into.extend_from_slice(&scratch[..bytes]);
            bytes
        })
    })
    .await
}

/// Hands bytes to the kernel; says how many it took.
pub(crate) async fn write(stream: &RefCell<TcpStream>, bytes: &[u8]) -> io::Result<usize> {
    poll_fn(|context| Pin::new(&mut *stream.borrow_mut()).poll_write(context, bytes)).await
}
