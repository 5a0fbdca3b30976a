//! The TCP fallback. Each request and response has a two-byte length prefix.
//!
//! A connection holds at most one response, so a client that does not read stops being served.
//! Pipelined requests are answered in order, but their lookups run concurrently.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rollcall_cluster::admission::connections::{Admission, ConnectionPermit};
use rollcall_cluster::limits;
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use rollcall_protocol::support::address_key::AddressKey;
use socket2::SockRef;

use crate::executor::rt;
use crate::runtime::{self, TcpStream};
use crate::sockets::stream::{canonical, read, shut_down, write};

/// The pause after a failed accept, usually caused by a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The length of the prefix of a message.
const PREFIX_BYTES: usize = 2;

/// The two addresses of a connection. An IPv4 address of an IPv6 socket appears as IPv4.
#[derive(Clone, Copy, Debug)]
pub struct TcpEndpoints {
    /// The client's address.
    pub peer: SocketAddr,
    /// The address that the client connected to.
    pub local: SocketAddr,
}

/// Answers requests that arrive over TCP.
pub trait TcpRequestHandler: 'static {
    /// Returns the response to a request. `None` closes the connection.
    fn answer(&self, from: TcpEndpoints, request: &[u8]) -> impl Future<Output = Option<Vec<u8>>>;

    /// Announces a request that is queued behind one whose answer is pending.
    fn prefetch(&self, from: TcpEndpoints, request: &[u8]);

    /// Reports that a connection was closed because of a limit.
    fn on_refused(&self, peer: SocketAddr, refusal: &Refusal);
}

/// Serves connections until it is dropped.
pub struct TcpFallback {
    listeners: Vec<TcpListener>,
    state: Rc<FallbackState>,
}

struct FallbackState {
    admission: Arc<Admission>,
    /// The open connections, except those that were evicted.
    open: RefCell<Vec<Rc<Connection>>>,
    is_stopped: Cell<bool>,
}

struct Connection {
    stream: RefCell<TcpStream>,
    endpoints: TcpEndpoints,
    /// When the connection was opened, or last took a whole response.
    active_at: Cell<Instant>,
    _permit: ConnectionPermit,
}

impl TcpFallback {
    /// Accepts on `listeners` and passes their requests to the handler. The connections count
    /// toward `admission`, like those of every client port.
    pub fn start(
        listeners: Vec<TcpListener>,
        admission: Arc<Admission>,
        handler: &Rc<impl TcpRequestHandler>,
    ) -> io::Result<Self> {
        let state = Rc::new(FallbackState {
            admission,
            open: RefCell::default(),
            is_stopped: Cell::default(),
        });
        for listener in &listeners {
            let accepting = runtime::TcpListener::from_std(listener.try_clone()?)?;
            rt::spawn(accept(accepting, Rc::clone(&state), Rc::clone(handler)));
        }
        Ok(Self { listeners, state })
    }
}

impl Drop for TcpFallback {
    fn drop(&mut self) {
        self.state.is_stopped.set(true);
        for listener in &self.listeners {
            // The shutdown wakes the accepting task.
            let _ = SockRef::from(listener).shutdown(Shutdown::Both);
        }
        self.state.open.take().iter().for_each(|it| it.close());
    }
}

impl FallbackState {
    /// Makes room if all connections are in use. It closes the least active one of the address that
    /// has the most, so one client cannot keep others out. Returns that connection's peer.
    fn evict_if_full(&self) -> Option<SocketAddr> {
        let mut open = self.open.borrow_mut();
        if open.len() < limits::DNS_STREAMS_MAX {
            return None;
        }
        let address = |it: &Connection| AddressKey::exact(it.endpoints.peer.ip());
        let mut counts = BTreeMap::<AddressKey, usize>::new();
        for connection in open.iter() {
            *counts.entry(address(connection)).or_default() += 1;
        }
        let now = Instant::now();
        let (index, _) = open.iter().enumerate().max_by_key(|(_, it)| {
            let idle = now.saturating_duration_since(it.active_at.get());
            (counts.get(&address(it)), idle)
        })?;
        let evicted = open.swap_remove(index);
        evicted.close();
        Some(evicted.endpoints.peer)
    }
}

async fn accept(
    listener: runtime::TcpListener,
    state: Rc<FallbackState>,
    handler: Rc<impl TcpRequestHandler>,
) {
    while !state.is_stopped.get() {
        let Ok(stream) = listener.accept().await else {
            rt::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let (Ok(peer), Ok(local)) = (stream.peer_addr(), stream.local_addr()) else {
            continue;
        };
        let (peer, local) = (canonical(peer), canonical(local));
        let permit = match ConnectionPermit::acquire(&state.admission, peer.ip()) {
            Ok(permit) => permit,
            Err(error) => {
                handler.on_refused(peer, &Refusal::new(RefusalKind::Busy, error.to_string()));
                continue;
            }
        };
        if let Some(evicted) = state.evict_if_full() {
            let limit = limits::DNS_STREAMS_MAX;
            let reason = format!("too many DNS connections: limit is {limit} per core");
            handler.on_refused(evicted, &Refusal::new(RefusalKind::Busy, reason));
        }
        let connection = Rc::new(Connection {
            stream: RefCell::new(stream),
            endpoints: TcpEndpoints { peer, local },
            active_at: Cell::new(Instant::now()),
            _permit: permit,
        });
        state.open.borrow_mut().push(Rc::clone(&connection));
        let (state, handler) = (Rc::clone(&state), Rc::clone(&handler));
        rt::spawn(async move {
            // A disconnect or an invalid request ends only this connection.
            let _ = connection.serve(&*handler).await;
            state.open.borrow_mut().retain(|it| !Rc::ptr_eq(it, &connection));
        });
        // A burst of connections must not evict those that have not had their turn.
        runtime::yield_to_io().await;
    }
}

impl Connection {
    /// Ends the connection. Its task notices at its next read or write.
    fn close(&self) {
        shut_down(&self.stream.borrow(), Shutdown::Both);
    }

    async fn serve(&self, handler: &impl TcpRequestHandler) -> io::Result<()> {
        let mut received = Vec::new();
        loop {
            for _ in 0..limits::DNS_QUESTIONS_PER_TURN {
                let reading = self.read_request(&mut received, handler);
                within_limit(reading).await?;
                let mut requests = requests_in(&received);
                let request = requests.next().unwrap_or_default();
                let response = self.answer(request, requests, handler).await;
                let answered_bytes = PREFIX_BYTES + request.len();
                received.drain(..answered_bytes);
                let response = response.ok_or(io::ErrorKind::ConnectionAborted)?;
                let sent = within_limit(self.send(response)).await;
                if sent.as_ref().is_err_and(|it| it.kind() == io::ErrorKind::TimedOut) {
                    let reason = "the client does not read its responses";
                    handler
                        .on_refused(self.endpoints.peer, &Refusal::new(RefusalKind::Busy, reason));
                }
                sent?;
                self.active_at.set(Instant::now());
            }
            // A client that always has another request must not occupy the core.
            runtime::yield_to_io().await;
        }
    }

    /// Reads until `received` begins with a whole request.
    async fn read_request(
        &self,
        received: &mut Vec<u8>,
        handler: &impl TcpRequestHandler,
    ) -> io::Result<()> {
        loop {
            let length = received.first_chunk().map_or(0, |it| u16::from_be_bytes(*it));
            let limit = limits::DNS_QUESTION_BYTES_MAX;
            if length > limit {
                let reason = format!("query of {length} bytes: limit is {limit}");
                handler
                    .on_refused(self.endpoints.peer, &Refusal::new(RefusalKind::TooLarge, reason));
                return Err(io::ErrorKind::InvalidData.into());
            }
            if requests_in(received).next().is_some() {
                return Ok(());
            }
            if read(&self.stream, received).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// Awaits the response to a request. If it has to wait, the queued requests are announced.
    async fn answer<'a>(
        &self,
        request: &[u8],
        queued: impl Iterator<Item = &'a [u8]>,
        handler: &impl TcpRequestHandler,
    ) -> Option<Vec<u8>> {
        let mut queued = queued.take(limits::DNS_QUESTIONS_PER_TURN);
        let mut answer = pin!(handler.answer(self.endpoints, request));
        poll_fn(|context| {
            let response = answer.as_mut().poll(context);
            if response.is_pending() {
                queued.by_ref().for_each(|request| handler.prefetch(self.endpoints, request));
            }
            response
        })
        .await
    }

    async fn send(&self, mut response: Vec<u8>) -> io::Result<()> {
        let length = u16::try_from(response.len()).map_err(io::Error::other)?;
        response.splice(..0, length.to_be_bytes());
        let mut rest = &response[..];
        while !rest.is_empty() {
            rest = &rest[write(&self.stream, rest).await?..];
        }
        Ok(())
    }
}

/// The whole requests at the start of `received`, without their prefixes.
fn requests_in(mut received: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = received.split_first_chunk()?;
        let (request, rest) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
        received = rest;
        Some(request)
    })
}

/// Fails a transfer that takes longer than a connection may be idle.
async fn within_limit(transfer: impl Future<Output = io::Result<()>>) -> io::Result<()> {
    let result = rt::timeout(limits::DNS_STREAM_IDLE, transfer).await;
    result.unwrap_or(Err(io::ErrorKind::TimedOut.into()))
}
