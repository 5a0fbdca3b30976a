//! Closed-loop load: each connection sends its next request as soon as it receives a response.

use std::io;
use std::time::{Duration, Instant};

use crate::harness::clients::{Address, ByteHandler, Clients};
use crate::harness::meter::{self, Meter, Window};
use crate::harness::target::Target;
use crate::report::Report;

/// The time limit for the first responses, and for those in flight at the end of a round.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The protocol of a closed-loop load: how to write requests and recognize responses.
pub(crate) trait RequestProtocol {
    /// Whether the server may close a connection, so that the client opens another and repeats its
    /// request.
    const RECONNECTS: bool = false;

    /// Selects the server address to connect to.
    fn address(target: &Target) -> io::Result<Address>;

    /// Appends the connection's handshake.
    fn write_handshake(&mut self, _connection: usize, _out: &mut Vec<u8>) {}

    /// Appends the connection's next request.
    fn write_request(&mut self, connection: usize, out: &mut Vec<u8>);

    /// Parses the first message in `bytes`, if it is complete. Returns its length and whether it is
    /// a response.
    fn parse_message(
        &mut self,
        connection: usize,
        bytes: &[u8],
        out: &mut Vec<u8>,
    ) -> io::Result<Option<(usize, bool)>>;
}

/// One server with its clients.
pub(crate) struct RequestBench<S> {
    pub(crate) target: Target,
    clients: Clients,
    load: RequestLoad<S>,
    pub(crate) rounds: Vec<RequestRound>,
}

/// The result of one round.
pub(crate) struct RequestRound {
    answered: usize,
    window: Window,
}

impl RequestRound {
    pub(crate) fn per_second(&self) -> f64 {
        self.answered as f64 / self.window.wall.as_secs_f64()
    }

    /// Server CPU time per response, in microseconds.
    pub(crate) fn server_us(&self) -> Option<f64> {
        self.window.server_us_each(self.answered)
    }

    pub(crate) fn client_busy(&self) -> f64 {
        self.window.client_busy()
    }
}

struct RequestLoad<S> {
    protocol: S,
    answered: usize,
    in_flight: usize,
    /// Whether each connection has a request in flight.
    is_waiting: Vec<bool>,
    is_stopping: bool,
    closed: u64,
    /// The closed connections that have yet to be opened again.
    to_reconnect: Vec<usize>,
}

impl<S: RequestProtocol> RequestBench<S> {
    /// Connects the clients and completes one request on each connection.
    pub(crate) fn set_up(protocol: S, target: Target, connections: usize) -> io::Result<Self> {
        let mut clients = Clients::new()?;
        let mut load = RequestLoad {
            protocol,
            answered: 0,
            in_flight: 0,
            is_waiting: vec![false; connections],
            is_stopping: true,
            closed: 0,
            to_reconnect: Vec::new(),
        };
        for connection in clients.connect(S::address(&target)?, connections)? {
            let mut handshake = Vec::new();
            load.protocol.write_handshake(connection, &mut handshake);
            clients.send(connection, &handshake)?;
        }
        let mut bench = Self { target, clients, load, rounds: Vec::new() };
        bench.send_requests()?;
        bench.await_responses()?;
        Ok(bench)
    }

    /// The state of the clients.
    pub(crate) fn protocol(&self) -> &S {
        &self.load.protocol
    }

    /// Sends requests on all connections for `length`.
    pub(crate) fn round(&mut self, length: Duration) -> io::Result<()> {
        let (before, meter, start) =
            (self.load.answered, Meter::start(&self.target), Instant::now());
        self.load.is_stopping = false;
        self.send_requests()?;
        self.poll_until(length, |_| start.elapsed() >= length)?;
        self.rounds
            .push(RequestRound { window: meter.stop(), answered: self.load.answered - before });
        self.load.is_stopping = true;
        self.await_responses()
    }

    fn send_requests(&mut self) -> io::Result<()> {
        for connection in 0..self.load.is_waiting.len() {
            let mut out = Vec::new();
            self.load.write_request(connection, &mut out);
            self.clients.send(connection, &out)?;
        }
        Ok(())
    }

    /// Like [`Clients::poll_until`], and replaces the connections that the server may close.
    fn poll_until(
        &mut self,
        within: Duration,
        done: impl Fn(&RequestLoad<S>) -> bool,
    ) -> io::Result<bool> {
        let deadline = Instant::now() + within;
        while !done(&self.load) {
            let Some(left) = deadline.checked_duration_since(Instant::now()) else {
                return Ok(false);
            };
            self.clients.poll(left, &mut self.load)?;
            while let Some(connection) = self.load.to_reconnect.pop() {
                self.clients.reconnect(connection, S::address(&self.target)?)?;
                let mut out = Vec::new();
                self.load.protocol.write_handshake(connection, &mut out);
                if self.load.is_waiting[connection] {
                    self.load.protocol.write_request(connection, &mut out);
                }
                self.clients.send(connection, &out)?;
            }
        }
        Ok(true)
    }

    fn await_responses(&mut self) -> io::Result<()> {
        let done = self.poll_until(TIMEOUT, |load| load.in_flight == 0)?;
        done.then_some(()).ok_or_else(|| {
            let RequestLoad { in_flight, closed, .. } = self.load;
            io::Error::other(format!(
                "{}: {in_flight} questions were never answered, {closed} connections ended",
                self.target.name
            ))
        })
    }

    /// Adds a doubt to the report if the load generator was the bottleneck.
    pub(crate) fn check_bottleneck(&self, what: &str, report: &mut Report) {
        let windows: Vec<_> = self.rounds.iter().map(|round| round.window).collect();
        meter::check_bottleneck(what, &self.target.name, &windows, report);
    }
}

impl<S: RequestProtocol> RequestLoad<S> {
    fn write_request(&mut self, connection: usize, out: &mut Vec<u8>) {
        self.in_flight += 1;
        self.is_waiting[connection] = true;
        self.protocol.write_request(connection, out);
    }
}

impl<S: RequestProtocol> ByteHandler for RequestLoad<S> {
    fn on_bytes(
        &mut self,
        connection: usize,
        bytes: &[u8],
        out: &mut Vec<u8>,
    ) -> io::Result<usize> {
        let mut consumed = 0;
        while let Some((len, is_response)) =
            self.protocol.parse_message(connection, &bytes[consumed..], out)?
        {
            consumed += len;
            if is_response {
                self.answered += 1;
                self.in_flight -= 1;
                self.is_waiting[connection] = false;
                if !self.is_stopping {
                    self.write_request(connection, out);
                }
            }
        }
        Ok(consumed)
    }

    fn on_close(&mut self, connection: usize) {
        self.closed += 1;
        if S::RECONNECTS {
            self.to_reconnect.push(connection);
        }
    }
}
