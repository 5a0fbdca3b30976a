//! A single-threaded epoll loop for many client connections, with minimal overhead on top of the
//! system calls.
//!
//! Every server is measured through this loop, so the load generator's cost is the same for all of
//! them.

use std::io::{self, ErrorKind, Read, Write};
use std::mem::MaybeUninit;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use rollcall_protocol::bolt::{Decoded, Frame, FrameError, decode};
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use socket2::{Domain, Socket, Type};

use crate::harness::netns::NetnsGuard;
use crate::harness::retries::Retries;
use crate::harness::tls::TlsClient;
use crate::harness::{interrupt, wire};

/// Bytes read from a socket at a time.
const READ_BYTES: usize = 256 << 10;
/// The maximum number of events per `epoll_wait`.
const EVENTS_MAX: usize = 512;
/// Read interest. It is edge-triggered because level triggering costs an extra check of each
/// socket.
const READ_INTEREST: EventFlags = EventFlags::IN.union(EventFlags::RDHUP).union(EventFlags::ET);
/// Connections per source address, well below the number of available ports.
const CONNECTIONS_PER_SOURCE: usize = 10_000;

/// Handles received bytes, for any protocol.
pub(crate) trait ByteHandler {
    /// Handles new bytes, preceded by those left over from the last call, and returns how many were
    /// consumed. Bytes appended to `out` are sent on the same connection.
    fn on_bytes(&mut self, connection: usize, bytes: &[u8], out: &mut Vec<u8>)
    -> io::Result<usize>;

    /// Called when the server closes a connection.
    fn on_close(&mut self, connection: usize);
}

/// Handles received Bolt frames.
pub(crate) trait FrameHandler {
    /// Handles one frame. Bytes appended to `out` are sent on the same connection.
    fn on_frame(&mut self, connection: usize, frame: &Frame<'_>, out: &mut Vec<u8>);

    /// Called when the server closes a connection.
    fn on_close(&mut self, connection: usize);
}

impl<H: FrameHandler> ByteHandler for H {
    fn on_bytes(
        &mut self,
        connection: usize,
        bytes: &[u8],
        out: &mut Vec<u8>,
    ) -> io::Result<usize> {
        let mut consumed = 0;
        while let Some((frame, len)) = first_frame(&bytes[consumed..])? {
            self.on_frame(connection, &frame, out);
            consumed += len;
        }
        Ok(consumed)
    }

    fn on_close(&mut self, connection: usize) {
        FrameHandler::on_close(self, connection);
    }
}

/// Returns the first frame in `bytes` and its length, if it is complete.
pub(crate) fn first_frame(bytes: &[u8]) -> io::Result<Option<(Frame<'_>, usize)>> {
    if bytes.is_empty() {
        return Ok(None);
    }
    match decode(bytes) {
        Ok(Decoded::Frame { frame, len }) => Ok(Some((frame, len))),
        Ok(Decoded::Incomplete { .. }) => Ok(None),
        // Only pushed lists exceed the frame size that a server accepts.
        Err(FrameError::TooLarge { bytes: len, .. }) => {
            let whole = bytes.get(..len);
            Ok(whole.map(|whole| (wire::oversized_push(whole), len)))
        }
        Err(error) => Err(io::Error::new(ErrorKind::InvalidData, error.to_string())),
    }
}

/// The endpoint that clients connect to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Address {
    /// The server's socket address.
    pub(crate) socket: SocketAddr,
    /// The server's process id, if it runs in its own network namespace.
    pub(crate) netns_pid: Option<u32>,
    /// Whether the endpoint uses TLS.
    pub(crate) is_tls: bool,
}

impl From<SocketAddr> for Address {
    fn from(socket: SocketAddr) -> Self {
        Self { socket, netns_pid: None, is_tls: false }
    }
}

/// Connections to one server.
pub(crate) struct Clients {
    epoll: OwnedFd,
    connections: Vec<Connection>,
    buffer: Vec<u8>,
    out: Vec<u8>,
    /// Scratch buffer for decrypted input.
    plaintext: Vec<u8>,
    source: Ipv4Addr,
    pub(crate) retries: Retries,
}

struct Connection {
    stream: Option<TcpStream>,
    tls: Option<TlsClient>,
    /// The start of an incomplete frame.
    partial: Vec<u8>,
    /// Bytes that did not fit in the socket's send buffer.
    unsent: Vec<u8>,
}

impl Clients {
    /// Creates an empty set of connections with its own source address.
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self {
            epoll: epoll::create(CreateFlags::CLOEXEC)?,
            connections: Vec::new(),
            buffer: vec![0; READ_BYTES],
            out: Vec::new(),
            plaintext: Vec::new(),
            source: fresh_source(),
            retries: Retries::default(),
        })
    }

    /// Opens `count` more connections and returns their indexes.
    pub(crate) fn connect(&mut self, server: Address, count: usize) -> io::Result<Range<usize>> {
        let _netns = server.netns_pid.map(NetnsGuard::enter).transpose()?;
        let first = self.connections.len();
        for number in first..first + count {
            if number > 0 && number % CONNECTIONS_PER_SOURCE == 0 {
                self.source = fresh_source();
            }
            let connection = self.open(server, number)?;
            self.connections.push(connection);
        }
        Ok(first..first + count)
    }

    /// Replaces a connection with a new one that has the same index.
    pub(crate) fn reconnect(&mut self, connection: usize, server: Address) -> io::Result<()> {
        let _netns = server.netns_pid.map(NetnsGuard::enter).transpose()?;
        self.connections[connection] = self.open(server, connection)?;
        Ok(())
    }

    fn open(&self, server: Address, number: usize) -> io::Result<Connection> {
        let stream = connect(self.source, server.socket)?;
        epoll::add(&self.epoll, &stream, event_data(number), READ_INTEREST)?;
        Ok(Connection {
            stream: Some(stream),
            tls: server.is_tls.then(TlsClient::new).transpose()?,
            partial: Vec::new(),
            unsent: Vec::new(),
        })
    }

    /// Sends Bolt requests, and repeats those that are refused temporarily. The handler gets only their final responses.
    pub(crate) fn register(&mut self, connection: usize, frames: &[u8]) -> io::Result<()> {
        let frames = self.retries.track(connection, frames);
        self.send(connection, &frames)
    }

    /// Sends bytes, and buffers what the socket does not accept until it is writable.
    pub(crate) fn send(&mut self, connection: usize, bytes: &[u8]) -> io::Result<()> {
        match &mut self.connections[connection].tls {
            None => self.send_raw(connection, bytes),
            Some(tls) => {
                let records = tls.encrypt(bytes)?;
                self.send_raw(connection, &records)
            }
        }
    }

    fn send_raw(&mut self, connection: usize, bytes: &[u8]) -> io::Result<()> {
        let state = &mut self.connections[connection];
        let Some(stream) = &mut state.stream else {
            return Ok(());
        };
        if !state.unsent.is_empty() {
            state.unsent.extend_from_slice(bytes);
            return Ok(());
        }
        let sent = match stream.write(bytes) {
            Ok(sent) => sent,
            Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
            // The next read reports the closed connection.
            Err(error) if is_disconnect(&error) => return Ok(()),
            Err(error) => return Err(error),
        };
        if sent < bytes.len() {
            state.unsent.extend_from_slice(&bytes[sent..]);
            epoll::modify(
                &self.epoll,
                &*stream,
                event_data(connection),
                READ_INTEREST | EventFlags::OUT,
            )?;
        }
        Ok(())
    }

    /// Pauses or resumes reading from a connection.
    pub(crate) fn set_reading(&mut self, connection: usize, on: bool) -> io::Result<()> {
        let flags = if on { READ_INTEREST } else { EventFlags::empty() };
        let stream = self.connections[connection].stream.as_ref();
        stream.map_or(Ok(()), |stream| {
            Ok(epoll::modify(&self.epoll, stream, event_data(connection), flags)?)
        })
    }

    /// Handles ready connections, waiting up to `wait` if there are none. Returns the number of
    /// connections with events.
    pub(crate) fn poll(
        &mut self,
        wait: Duration,
        handler: &mut impl ByteHandler,
    ) -> io::Result<usize> {
        interrupt::check()?;
        let mut events = [const { MaybeUninit::<Event>::uninit() }; EVENTS_MAX];
        let timeout = wait.try_into().map_err(|_| io::Error::from(ErrorKind::InvalidInput))?;
        let events = match epoll::wait(&self.epoll, &mut events, Some(&timeout)) {
            Ok((events, _)) => events,
            Err(rustix::io::Errno::INTR) => return Ok(0),
            Err(error) => return Err(error.into()),
        };
        for event in &*events {
            let connection = usize::try_from(event.data.u64()).expect("it was a number of ours");
            let flags = event.flags;
            if flags.contains(EventFlags::OUT) {
                self.flush(connection)?;
            }
            let is_closed = flags.intersects(EventFlags::RDHUP | EventFlags::HUP | EventFlags::ERR);
            if is_closed || flags.contains(EventFlags::IN) {
                while self.read_once(connection, is_closed, handler)? {}
            }
        }
        Ok(events.len())
    }

    /// Polls until `done` returns true. Returns false if that takes longer than `within`.
    pub(crate) fn poll_until<H: ByteHandler>(
        &mut self,
        within: Duration,
        handler: &mut H,
        done: impl Fn(&H) -> bool,
    ) -> io::Result<bool> {
        let deadline = Instant::now() + within;
        while !done(handler) {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(false);
            }
            self.poll(left, handler)?;
        }
        Ok(true)
    }

    fn flush(&mut self, connection: usize) -> io::Result<()> {
        let state = &mut self.connections[connection];
        if let Some(stream) = &state.stream {
            epoll::modify(&self.epoll, stream, event_data(connection), READ_INTEREST)?;
        }
        let rest = std::mem::take(&mut state.unsent);
        self.send_raw(connection, &rest)
    }

    /// Reads once and returns whether more may be available. A short read has drained the socket,
    /// unless the end of the stream follows.
    fn read_once(
        &mut self,
        connection: usize,
        is_closed: bool,
        handler: &mut impl ByteHandler,
    ) -> io::Result<bool> {
        let state = &mut self.connections[connection];
        let Some(stream) = &mut state.stream else {
            return Ok(false);
        };
        let len = match stream.read(&mut self.buffer) {
            Ok(len) => len,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
            Err(error) if error.kind() == ErrorKind::Interrupted => return Ok(true),
            Err(error) if is_disconnect(&error) => 0,
            Err(error) => return Err(error),
        };
        if len == 0 {
            state.stream = None;
            handler.on_close(connection);
            return Ok(false);
        }
        let mut out = std::mem::take(&mut self.out);
        out.clear();
        let mut bytes = &self.buffer[..len];
        let mut records = Vec::new();
        if let Some(tls) = &mut state.tls {
            self.plaintext.clear();
            records = tls.decrypt(bytes, &mut self.plaintext)?;
            bytes = &self.plaintext;
        }
        if state.partial.is_empty() {
            let consumed = deliver(handler, &mut self.retries, connection, bytes, &mut out)?;
            state.partial.extend_from_slice(&bytes[consumed..]);
        } else {
            state.partial.extend_from_slice(bytes);
            let consumed =
                deliver(handler, &mut self.retries, connection, &state.partial, &mut out)?;
            state.partial.drain(..consumed);
        }
        if !records.is_empty() {
            self.send_raw(connection, &records)?;
        }
        let sent = if out.is_empty() { Ok(()) } else { self.send(connection, &out) };
        self.out = out;
        sent?;
        Ok(is_closed || len == READ_BYTES)
    }
}

/// Passes received bytes to the handler, except for temporary refusals. Returns how many were consumed.
fn deliver(
    handler: &mut impl ByteHandler,
    retries: &mut Retries,
    connection: usize,
    bytes: &[u8],
    out: &mut Vec<u8>,
) -> io::Result<usize> {
    if !retries.has_pending(connection) {
        return handler.on_bytes(connection, bytes, out);
    }
    let mut consumed = 0;
    while let Some((frame, len)) = first_frame(&bytes[consumed..])? {
        let received = &bytes[consumed..][..len];
        match retries.on_frame(connection, &frame, out) {
            None => {}
            Some(request_id) if request_id == frame.request_id => {
                handler.on_bytes(connection, received, out)?;
            }
            Some(request_id) => {
                let mut restored = Vec::new();
                wire::append_as(&mut restored, received, request_id);
                handler.on_bytes(connection, &restored, out)?;
            }
        }
        consumed += len;
    }
    Ok(consumed)
}

/// Returns a loopback address that is unique in this process and unlikely to be used by others, so
/// that a run never collides with the TIME_WAIT ports of an earlier one.
fn fresh_source() -> Ipv4Addr {
    static NEXT: AtomicU8 = AtomicU8::new(1);
    loopback(NEXT.fetch_add(1, Ordering::Relaxed).clamp(1, 254))
}

/// Returns a loopback address derived from the process id, which other processes are unlikely to
/// use.
pub(crate) fn loopback(last: u8) -> Ipv4Addr {
    let process = std::process::id() % (250 * 250);
    let [.., high, low] = process.to_be_bytes();
    Ipv4Addr::new(127, high % 250 + 1, low % 250 + 1, last)
}

fn connect(source: Ipv4Addr, server: SocketAddr) -> io::Result<TcpStream> {
    let socket = Socket::new(Domain::for_address(server), Type::STREAM, None)?;
    if matches!(server.ip(), IpAddr::V4(ip) if ip.is_loopback()) {
        socket.bind(&SocketAddr::from((source, 0)).into())?;
    }
    socket.connect(&server.into())?;
    socket.set_tcp_nodelay(true)?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

fn event_data(connection: usize) -> EventData {
    EventData::new_u64(connection as u64)
}

fn is_disconnect(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe)
}
