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

/// The most bytes per read.
const READ_BYTES: usize = 16 << 10;

/// Shuts down one or both directions. Before a drop, this sends the FIN at once. Errors from a
/// disconnected peer are ignored.
pub(crate) fn shut_down(stream: &TcpStream, how: Shutdown) {
    let _ = SockRef::from(stream).shutdown(how);
}

/// Duplicates the socket for a new owner, in blocking mode like a newly accepted one.
pub(crate) fn duplicate_socket(stream: &TcpStream) -> io::Result<OwnedFd> {
    let socket = stream.as_fd().try_clone_to_owned()?;
    SockRef::from(&socket).set_nonblocking(false)?;
    Ok(socket)
}

/// Converts an IPv4-mapped IPv6 address to IPv4.
pub(crate) fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Appends the next received bytes. Returns 0 at the end of the stream.
pub(crate) async fn read(stream: &RefCell<TcpStream>, into: &mut Vec<u8>) -> io::Result<usize> {
    poll_fn(|context| {
        // On the stack, so that an idle connection holds no buffer.
        let mut scratch = [0; READ_BYTES];
        let read = Pin::new(&mut *stream.borrow_mut()).poll_read(context, &mut scratch);
        read.map_ok(|bytes| {
            into.extend_from_slice(&scratch[..bytes]);
            bytes
        })
    })
    .await
}

/// Writes some of `bytes` and returns how many.
pub(crate) async fn write(stream: &RefCell<TcpStream>, bytes: &[u8]) -> io::Result<usize> {
    poll_fn(|context| Pin::new(&mut *stream.borrow_mut()).poll_write(context, bytes)).await
}
