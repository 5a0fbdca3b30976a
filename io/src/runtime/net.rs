//! Sockets that belong to the current executor: HTTP connections, links between nodes, and outgoing connections.
//!
//! Sockets are bound with std or socket2 and handed over. Bolt and gRPC clients do not come
//! through here; see [`crate::net`].

use std::future::poll_fn;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{self, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_io::{AsyncRead, AsyncWrite};
use socket2::{Domain, SockRef, Socket, Type};
use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};

use super::RuntimeBackend;
use super::reactor::Sleep;
use super::source::{Direction, Source};

/// A listening TCP socket.
pub(crate) enum TcpListener {
    IoUring(Source<net::TcpListener>),
    Epoll(tokio::net::TcpListener),
}

impl TcpListener {
    pub(crate) fn from_std(socket: net::TcpListener) -> io::Result<Self> {
        if RuntimeBackend::current() == RuntimeBackend::Epoll {
            socket.set_nonblocking(true)?;
            return tokio::net::TcpListener::from_std(socket).map(Self::Epoll);
        }
        Source::new(socket).map(Self::IoUring)
    }

    /// Waits for a connection. A shutdown of the socket ends the wait.
    pub(crate) async fn accept(&self) -> io::Result<TcpStream> {
        Ok(match self {
            Self::IoUring(listener) => TcpStream::from_std(
                listener.when(Direction::Read, net::TcpListener::accept).await?.0,
            )?,
            Self::Epoll(listener) => TcpStream::Epoll(listener.accept().await?.0),
        })
    }
}

/// A TCP connection.
#[derive(Debug)]
pub(crate) enum TcpStream {
    IoUring(Source<net::TcpStream>),
    Epoll(tokio::net::TcpStream),
}

impl TcpStream {
    pub(crate) fn from_std(socket: net::TcpStream) -> io::Result<Self> {
        if RuntimeBackend::current() == RuntimeBackend::Epoll {
            socket.set_nonblocking(true)?;
            return tokio::net::TcpStream::from_std(socket).map(Self::Epoll);
        }
        Source::new(socket).map(Self::IoUring)
    }

    pub(crate) async fn connect_timeout(to: SocketAddr, timeout: Duration) -> io::Result<Self> {
        let timed_out = || io::Error::new(ErrorKind::TimedOut, "connection timed out");
        if RuntimeBackend::current() == RuntimeBackend::Epoll {
            let connected = tokio::time::timeout(timeout, tokio::net::TcpStream::connect(to)).await;
            return connected.map_err(|_| timed_out())?.map(Self::Epoll);
        }
        let stream = Source::new(net::TcpStream::from(Socket::new(
            Domain::for_address(to),
            Type::STREAM,
            None,
        )?))?;
        // A repeated call returns the outcome of the first.
        let connect = |socket: &net::TcpStream| {
            SockRef::from(socket).connect(&to.into()).map_err(|error| match error.raw_os_error() {
                Some(libc::EINPROGRESS | libc::EALREADY) => ErrorKind::WouldBlock.into(),
                _ => error,
            })
        };
        let mut deadline = Sleep::new(timeout);
        poll_fn(|context| match stream.poll(Direction::Write, context, connect) {
            Poll::Pending => deadline.poll(context).map(|()| Err(timed_out())),
            ended => ended,
        })
        .await?;
        Ok(Self::IoUring(stream))
    }

    pub(crate) fn peer_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::IoUring(stream) => stream.inner.peer_addr(),
            Self::Epoll(stream) => stream.peer_addr(),
        }
    }

    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::IoUring(stream) => stream.inner.local_addr(),
            Self::Epoll(stream) => stream.local_addr(),
        }
    }

    pub(crate) fn set_nodelay(&self, on: bool) -> io::Result<()> {
        SockRef::from(self).set_tcp_nodelay(on)
    }

    /// Waits for bytes and copies them without consuming them.
    pub(crate) async fn peek(&self, into: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::IoUring(stream) => stream.when(Direction::Read, |it| it.peek(into)).await,
            Self::Epoll(stream) => stream.peek(into).await,
        }
    }
}

impl AsFd for TcpStream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Self::IoUring(stream) => stream.inner.as_fd(),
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
            Self::IoUring(stream) => {
                let read = ready!(stream.poll(Direction::Read, context, |mut it| it.read(into)))?;
                if (1..into.len()).contains(&read) {
                    stream.expect_blocking(Direction::Read);
                }
                Poll::Ready(Ok(read))
            }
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
            Self::IoUring(stream) => {
                stream.poll(Direction::Write, context, |mut it| it.write(bytes))
            }
            Self::Epoll(stream) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    /// Nothing is buffered here.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::IoUring(stream) => Poll::Ready(stream.inner.shutdown(net::Shutdown::Write)),
            Self::Epoll(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }
}

/// The receiving side of a connected UDP socket.
#[derive(Debug)]
pub(crate) enum UdpSocket {
    IoUring(Source<net::UdpSocket>),
    Epoll(tokio::net::UdpSocket),
}

impl UdpSocket {
    pub(crate) fn from_std(socket: net::UdpSocket) -> io::Result<Self> {
        if RuntimeBackend::current() == RuntimeBackend::Epoll {
            socket.set_nonblocking(true)?;
            return tokio::net::UdpSocket::from_std(socket).map(Self::Epoll);
        }
        Source::new(socket).map(Self::IoUring)
    }

    /// Waits for a datagram, or for an error such as "port unreachable".
    pub(crate) async fn recv(&self, into: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::IoUring(socket) => socket.when(Direction::Read, |it| it.recv(into)).await,
            Self::Epoll(socket) => socket.recv(into).await,
        }
    }
}
