//! Sockets that belong to the current executor: HTTP connections, links between nodes, and outgoing connections.
//!
//! Sockets are bound with std or socket2 and handed over, because glommio's own `bind` panics on errors. Bolt and gRPC clients do not come
//! through here; see [`crate::net`].
#![expect(
    unsafe_code,
    reason = "glommio accepts sockets only as raw descriptors"
)]

use std::io::{self, ErrorKind};
use std::net::{self, SocketAddr};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, IntoRawFd};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_io::{AsyncRead, AsyncWrite};
use socket2::SockRef;
use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};

use super::RuntimeBackend;

/// A listening TCP socket.
pub(crate) enum TcpListener {
    IoUring(glommio::net::TcpListener),
    Epoll(tokio::net::TcpListener),
}

impl TcpListener {
    pub(crate) fn from_std(socket: net::TcpListener) -> io::Result<Self> {
        if RuntimeBackend::current() == RuntimeBackend::Epoll {
            socket.set_nonblocking(true)?;
            return tokio::net::TcpListener::from_std(socket).map(Self::Epoll);
        }
        // SAFETY: the descriptor is a listening TCP socket, and `into_raw_fd` gives up our ownership of it.
        let listener = unsafe { glommio::net::TcpListener::from_raw_fd(socket.into_raw_fd()) };
        Ok(Self::IoUring(listener))
    }

    /// Waits for a connection. Dropping the future can lose one on io_uring; shut the socket down to end the wait.
    pub(crate) async fn accept(&self) -> io::Result<TcpStream> {
        Ok(match self {
            Self::IoUring(listener) => TcpStream::IoUring(listener.accept().await?),
            Self::Epoll(listener) => TcpStream::Epoll(listener.accept().await?.0),
        })
    }
}

/// A TCP connection.
#[derive(Debug)]
pub(crate) enum TcpStream {
    IoUring(glommio::net::TcpStream),
    Epoll(tokio::net::TcpStream),
}

impl TcpStream {
    pub(crate) fn from_std(socket: net::TcpStream) -> io::Result<Self> {
        if RuntimeBackend::current() == RuntimeBackend::Epoll {
            socket.set_nonblocking(true)?;
            return tokio::net::TcpStream::from_std(socket).map(Self::Epoll);
        }
        // SAFETY: the descriptor is a connected TCP socket, and `into_raw_fd` gives up our ownership of it.
        let stream = unsafe { glommio::net::TcpStream::from_raw_fd(socket.into_raw_fd()) };
        Ok(Self::IoUring(stream))
    }

    pub(crate) async fn connect_timeout(to: SocketAddr, timeout: Duration) -> io::Result<Self> {
        if RuntimeBackend::current() == RuntimeBackend::Epoll {
            let connected = tokio::time::timeout(timeout, tokio::net::TcpStream::connect(to)).await;
            let timed_out = |_| io::Error::new(ErrorKind::TimedOut, "connection timed out");
            return connected.map_err(timed_out)?.map(Self::Epoll);
        }
        let stream = glommio::net::TcpStream::connect_timeout(to, timeout).await?;
        Ok(Self::IoUring(stream))
    }

    pub(crate) fn peer_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::IoUring(stream) => Ok(stream.peer_addr()?),
            Self::Epoll(stream) => stream.peer_addr(),
        }
    }

    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::IoUring(stream) => Ok(stream.local_addr()?),
            Self::Epoll(stream) => stream.local_addr(),
        }
    }

    pub(crate) fn set_nodelay(&self, on: bool) -> io::Result<()> {
        SockRef::from(self).set_tcp_nodelay(on)
    }

    /// Waits for bytes and copies them without consuming them.
    pub(crate) async fn peek(&self, into: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::IoUring(stream) => Ok(stream.peek(into).await?),
            Self::Epoll(stream) => stream.peek(into).await,
        }
    }
}

impl AsFd for TcpStream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            // SAFETY: the stream keeps its descriptor open for as long as it is borrowed.
            Self::IoUring(stream) => unsafe { BorrowedFd::borrow_raw(stream.as_raw_fd()) },
            Self::Epoll(stream) => stream.as_fd(),
        }
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::IoUring(stream) => Pin::new(stream).poll_read(context, into),
            Self::Epoll(stream) => {
                let mut into = ReadBuf::new(into);
                ready!(Pin::new(stream).poll_read(context, &mut into))?;
                Poll::Ready(Ok(into.filled().len()))
            }
        }
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::IoUring(stream) => Pin::new(stream).poll_write(context, bytes),
            Self::Epoll(stream) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    /// Nothing is buffered here.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::IoUring(stream) => Pin::new(stream).poll_close(context),
            Self::Epoll(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }
}

/// The receiving side of a connected UDP socket.
#[derive(Debug)]
pub(crate) enum UdpSocket {
    IoUring(glommio::net::UdpSocket),
    Epoll(tokio::net::UdpSocket),
}

impl UdpSocket {
    pub(crate) fn from_std(socket: net::UdpSocket) -> io::Result<Self> {
        if RuntimeBackend::current() == RuntimeBackend::Epoll {
            socket.set_nonblocking(true)?;
            return tokio::net::UdpSocket::from_std(socket).map(Self::Epoll);
        }
        // SAFETY: the descriptor is a UDP socket, and `into_raw_fd` gives up our ownership of it.
        let socket = unsafe { glommio::net::UdpSocket::from_raw_fd(socket.into_raw_fd()) };
        Ok(Self::IoUring(socket))
    }

    /// Waits for a datagram, or for an error such as "port unreachable".
    pub(crate) async fn recv(&self, into: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::IoUring(socket) => Ok(socket.recv(into).await?),
            Self::Epoll(socket) => socket.recv(into).await,
        }
    }
}
