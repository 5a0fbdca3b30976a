//! Opens a client's connections, with or without TLS, and counts their bytes.

use std::cell::Cell;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::message::{Failure, TIMEOUT};
use crate::load::context::{Run, ThreadState};
use crate::load::tally::Counter;
use crate::load::workload::Protocol;

/// A scenario measures how long a response takes, so its clients wait far longer than an SDK.
const FLEET_TIMEOUT: Duration = Duration::from_secs(120);
/// A client of a closed loop that gave up early would add requests to those that a slow server still works on.
const CLOSED_LOOP_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

/// The network side of one client.
pub(in crate::load) struct Dialer {
    pub(in crate::load) run: Arc<Run>,
    /// `None` for the generator's own requests, which are not counted.
    pub(super) client: Option<usize>,
    /// Its connections are not read any more.
    pub(in crate::load) is_stalled: Cell<bool>,
    /// The local address of its latest connection.
    pub(in crate::load) local_address: Cell<Option<SocketAddr>>,
}

impl Dialer {
    pub(in crate::load) fn new(run: &Arc<Run>, client: Option<usize>) -> Rc<Self> {
        Rc::new(Self {
            run: Arc::clone(run),
            client,
            is_stalled: Cell::new(false),
            local_address: Cell::new(None),
        })
    }

    pub(in crate::load) fn thread(&self) -> &ThreadState {
        &self.run.threads[self.client.unwrap_or(0) % self.run.threads.len()]
    }

    pub(in crate::load) fn count_error(&self, failure: &Failure) {
        let mut tally = self.thread().tally();
        tally.add(Counter::Errors, 1);
        tally.add_message(&failure.reason, 1);
        if failure.is_denial {
            self.run.denial.get_or_init(|| failure.reason.clone());
        }
    }

    /// The time limit for a connection attempt or a call.
    pub(super) fn timeout(&self) -> Duration {
        if self.run.is_observed() {
            FLEET_TIMEOUT
        } else if self.client.is_some() && self.run.plan.workload.closed_loop.is_some() {
            CLOSED_LOOP_TIMEOUT
        } else {
            TIMEOUT
        }
    }

    pub(super) fn address(&self, node: usize, protocol: Protocol) -> SocketAddr {
        self.run.cluster.nodes[node].address(protocol)
    }

    /// The host and port for an HTTP request.
    pub(super) fn authority(&self, node: usize, address: SocketAddr) -> String {
        match &self.run.cluster.nodes[node].host {
            host if host.contains(':') => address.to_string(),
            host => format!("{host}:{}", address.port()),
        }
    }

    pub(super) async fn connect(
        self: &Rc<Self>,
        node: usize,
        address: SocketAddr,
        protocol: Protocol,
    ) -> Result<Box<dyn Stream>, Failure> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        self.local_address.set(stream.local_addr().ok());
        let socket = Socket { stream, dialer: Rc::clone(self) };
        let Some(config) = &self.run.cluster.tls else {
            return Ok(Box::new(socket));
        };
        let name = ServerName::try_from(self.run.cluster.nodes[node].host.clone())?;
        let alpn = Vec::from_iter((protocol == Protocol::Grpc).then(|| b"h2".to_vec()));
        let stream =
            Box::pin(TlsConnector::from(Arc::clone(config)).with_alpn(alpn).connect(name, socket))
                .await;
        Ok(Box::new(stream.map_err(|error| format!("TLS handshake failed: {error}"))?))
    }
}

struct Socket {
    stream: TcpStream,
    dialer: Rc<Dialer>,
}

impl Socket {
    fn count(&self, counter: Counter, bytes: usize) {
        if self.dialer.client.is_some() {
            self.dialer.thread().tally().add(counter, bytes as u64);
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.dialer.is_stalled.get() {
            return Poll::Pending;
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        let (bytes, dialer) = (buffer.filled().len() - before, &self.dialer);
        self.count(Counter::BytesReceived, bytes);
        if dialer.client.is_some_and(|it| dialer.run.plan.is_reader(it)) {
            self.count(Counter::BytesToReaders, bytes);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(context, bytes))?;
        self.count(Counter::BytesSent, written);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
