//! The TCP proxy of the tests, for simulating network faults and for observing traffic.
//!
//! It can delay or throttle bytes, change its destination, and drop a client while the server's side of the connection stays open. In front of
//! a Bolt port, it also answers server discovery with its own address, and can connect from a port that lands on a chosen core.

use std::io::{self, Read, Write};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use crate::program::Addresses;
use crate::raw::RawClient;

const CHUNK_BYTES: usize = 8 << 10;
const DELAYED_CHUNKS_MAX: usize = 8_192;

/// The direction of relayed bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the side that connected.
    ToServer,
    /// From the destination.
    ToClient,
}

/// Receives the bytes of one connection, and passes them on with [`Connection::send`]. An error closes the connection.
pub type Filter = Box<dyn Fn(Direction, &[u8]) -> io::Result<()> + Send + Sync>;

/// A relay. It runs until [`Self::stop`], even if it is dropped.
#[derive(Clone, Debug)]
pub struct Relay {
    /// The address that it accepts connections on.
    pub address: SocketAddr,
    state: Arc<Mutex<RelayState>>,
}

#[derive(Debug, Default)]
struct RelayState {
    /// `None` once the relay is stopped.
    destination: Option<SocketAddr>,
    /// The node and the core that connections must land on.
    landing: Option<(Addresses, usize)>,
    delay: Duration,
    /// The limit of each direction.
    bytes_per_second: [Option<u32>; 2],
    open: Vec<Weak<Connection>>,
    held: Vec<Arc<Connection>>,
    /// See [`Relay::connections`].
    used_connections: usize,
}

/// The two sockets of a relayed connection.
#[derive(Debug)]
pub struct Connection {
    /// The socket to the side that connected.
    pub client: TcpStream,
    /// The socket to the destination.
    pub server: TcpStream,
    /// Whether the server's side stays open after the client's has closed.
    is_held: AtomicBool,
}

impl Connection {
    /// Writes bytes to one side.
    pub fn send(&self, direction: Direction, bytes: &[u8]) -> io::Result<()> {
        match direction {
            Direction::ToServer => (&self.server).write_all(bytes),
            Direction::ToClient => (&self.client).write_all(bytes),
        }
    }

    /// Closes both sides.
    pub fn close(&self) {
        let _ = self.client.shutdown(Shutdown::Both);
        let _ = self.server.shutdown(Shutdown::Both);
    }
}

impl Relay {
    /// Starts a relay on the IP address of its destination.
    pub fn to(destination: SocketAddr) -> Self {
        Self::on(destination.ip(), destination)
    }

    /// Starts a relay on `ip`.
    pub fn on(ip: IpAddr, destination: SocketAddr) -> Self {
        Self::with_filter(ip, destination, |connection| {
            Ok(Box::new(move |direction, bytes| connection.send(direction, bytes)))
        })
    }

    /// Starts a relay on `ip` that passes the bytes of each connection through a filter.
    pub fn with_filter(
        ip: IpAddr,
        destination: SocketAddr,
        new_filter: impl Fn(Arc<Connection>) -> io::Result<Filter> + Send + 'static,
    ) -> Self {
        let listener = TcpListener::bind((ip, 0)).expect("a port is free");
        let relay =
            Self { address: listener.local_addr().expect("a bound socket"), state: Arc::default() };
        relay.lead_to(destination);
        let accepting = relay.clone();
        thread::spawn(move || accepting.accept(&listener, new_filter));
        relay
    }

    /// Starts a server discovery endpoint that names this relay, and returns its address.
    pub fn serve_discovery(&self) -> SocketAddr {
        let listener = TcpListener::bind((self.address.ip(), 0)).expect("a port is free");
        let endpoint = listener.local_addr().expect("a bound socket");
        let servers = self.address.to_string();
        thread::spawn(move || answer_discovery(&listener, &servers));
        endpoint
    }

    /// Sets the destination of further connections.
    pub fn lead_to(&self, destination: SocketAddr) {
        self.state().destination = Some(destination);
    }

    /// Makes further connections land on this core of a node's Bolt port.
    pub fn land_on(&self, node: Addresses, core: usize) {
        self.state().landing = Some((node, core));
    }

    /// Delays the bytes of both directions without limiting the bandwidth.
    pub fn set_delay(&self, delay: Duration) {
        self.state().delay = delay;
    }

    /// Limits the bandwidth of each connection in one direction. `None` removes the limit.
    pub fn set_rate(&self, direction: Direction, bytes_per_second: Option<u32>) {
        self.state().bytes_per_second[direction as usize] = bytes_per_second;
    }

    /// Disconnects every client. The server's side stays open until [`Self::release`].
    pub fn cut_clients(&self) {
        let state = &mut *self.state();
        state.used_connections = 0;
        for connection in state.open.drain(..).filter_map(|it| it.upgrade()) {
            connection.is_held.store(true, Ordering::SeqCst);
            let _ = connection.client.shutdown(Shutdown::Both);
            state.held.push(connection);
        }
    }

    /// Closes the server's side of the connections that were cut.
    pub fn release(&self) {
        self.state().held.drain(..).for_each(|it| it.close());
    }

    /// Closes both sides of every connection.
    pub fn close_connections(&self) {
        self.cut_clients();
        self.release();
    }

    /// Closes the port and every connection.
    pub fn stop(self) {
        self.state().destination = None;
        // Wakes the accepting thread, which closes the port.
        let _ = TcpStream::connect(self.address);
        self.close_connections();
    }

    /// The number of connections since the last cut on which the client has sent data. Before that, a client may not consider the connection
    /// established, so a cut would not make it reconnect.
    pub fn connections(&self) -> usize {
        self.state().used_connections
    }

    fn state(&self) -> MutexGuard<'_, RelayState> {
        self.state.lock().expect("an unpoisoned lock")
    }

    fn accept(
        &self,
        listener: &TcpListener,
        new_filter: impl Fn(Arc<Connection>) -> io::Result<Filter>,
    ) {
        for client in listener.incoming().map_while(Result::ok) {
            if self.state().destination.is_none() {
                return;
            }
            let Some(connection) = self.connect(client) else {
                continue;
            };
            let Ok(filter) = new_filter(Arc::clone(&connection)).map(Arc::new) else {
                continue;
            };
            for direction in [Direction::ToServer, Direction::ToClient] {
                let (relay, connection, filter) =
                    (self.clone(), Arc::clone(&connection), Arc::clone(&filter));
                thread::spawn(move || relay.pump(&connection, direction, &filter));
            }
        }
    }

    fn connect(&self, client: TcpStream) -> Option<Arc<Connection>> {
        let destination = self.state().destination?;
        let landing = self.state().landing;
        let server = match landing {
            Some((node, core)) => connect_to_core(node, core)?,
            None => TcpStream::connect(destination).ok()?,
        };
        client.set_nodelay(true).and(server.set_nodelay(true)).ok()?;
        let connection = Arc::new(Connection { client, server, is_held: AtomicBool::new(false) });
        let mut state = self.state();
        state.open.push(Arc::downgrade(&connection));
        // The destination may have changed meanwhile.
        (state.destination == Some(destination)).then_some(connection)
    }

    /// Forwards the bytes of one direction until either side closes.
    fn pump(&self, connection: &Connection, direction: Direction, filter: &Filter) {
        let is_from_client = direction == Direction::ToServer;
        let is_held = || connection.is_held.load(Ordering::SeqCst);
        let (mut from, to) = match direction {
            Direction::ToServer => (&connection.client, &connection.server),
            Direction::ToClient => (&connection.server, &connection.client),
        };
        let chunks = std::iter::from_fn(|| {
            let mut chunk = [0; CHUNK_BYTES];
            let length = from.read(&mut chunk).ok().filter(|&length| length > 0)?;
            Some((Instant::now(), chunk[..length].to_vec()))
        });
        let mut chunks = chunks.fuse().peekable();
        if is_from_client && chunks.peek().is_some() {
            let mut state = self.state();
            state.used_connections += usize::from(!is_held());
        }
        let deliver = |(read_at, bytes): (Instant, Vec<u8>)| {
            thread::sleep(self.pause(direction, read_at, bytes.len()));
            filter(direction, &bytes)
        };
        // Without a delay there is no queue, so that a slow receiver slows down the sender.
        let undelayed = || chunks.next_if(|_| self.state().delay.is_zero());
        let is_open = std::iter::from_fn(undelayed).try_for_each(deliver).is_ok();
        thread::scope(|scope| {
            if is_open && chunks.peek().is_some() {
                let (queue, delayed) = mpsc::sync_channel(DELAYED_CHUNKS_MAX);
                scope.spawn(move || chunks.try_for_each(|chunk| queue.send(chunk)));
                let _ = delayed.into_iter().try_for_each(deliver);
            }
            if !(is_from_client && is_held()) {
                let _ = to.shutdown(Shutdown::Both);
            }
        });
    }

    /// How long a chunk must still wait before it is delivered.
    fn pause(&self, direction: Direction, read_at: Instant, bytes: usize) -> Duration {
        let state = self.state();
        let rate = state.bytes_per_second[direction as usize];
        let transfer = rate.map(|rate| Duration::from_secs(bytes as u64) / rate);
        state.delay.saturating_sub(read_at.elapsed()) + transfer.unwrap_or_default()
    }
}

fn connect_to_core(node: Addresses, core: usize) -> Option<TcpStream> {
    let mut others = Vec::new();
    while others.len() < 200 {
        let mut client = RawClient::try_connect(node.bolt).ok()?;
        // The response shows that a core has accepted the connection.
        client.heartbeat();
        if node.core_of(client.address()) == Some(core) {
            let stream = client.writer();
            return stream.set_read_timeout(None).ok().map(|()| stream);
        }
        others.push(client);
    }
    None
}

fn answer_discovery(discovery: &TcpListener, servers: &str) {
    for mut stream in discovery.incoming().map_while(Result::ok) {
        let mut request = [0; 4096];
        let Ok(length) = stream.read(&mut request) else {
            continue;
        };
        let text = String::from_utf8_lossy(&request[..length]);
        let (status, body) = if text.starts_with("GET /api/servers/query?") {
            ("200 OK", servers)
        } else {
            ("404 Not Found", "")
        };
        let head = format!(
            "HTTP/1.1 {status}\r\nContent-Type: text/plain\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
            body.len()
        );
        let _ = stream.write_all(format!("{head}{body}").as_bytes());
    }
}
