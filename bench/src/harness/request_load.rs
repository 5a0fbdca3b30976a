//! Closed-loop load: each connection sends its next request as soon as it receives a response.

use std::io;
use std::time::{Duration, Instant};

use crate::harness::clients::{Clients, Receives};
use crate::harness::meter::{self, Meter, Window};
use crate::harness::target::Target;
use crate::report::Report;

/// The time limit for the first responses, and for those in flight at the end of a round.
const PATIENCE: Duration = Duration::from_secs(20);

/// The protocol of a closed-loop load: how to write requests and recognize responses.
pub(crate) trait Speaks {
    /// Selects the server address to connect to.
    fn address(target: &Target) -> io::Result<crate::harness::clients::Address>;

    /// Appends the connection's handshake.
    fn greet(&mut self, _connection: usize, _out: &mut Vec<u8>) {}

    /// Appends the connection's next request.
    fn ask(&mut self, connection: usize, out: &mut Vec<u8>);

    /// Parses the first message in `bytes`, if it is complete. Returns its length and whether it is
    /// a response.
    fn hear(
        &mut self,
        connection: usize,
        bytes: &[u8],
        out: &mut Vec<u8>,
    ) -> io::Result<Option<(usize, bool)>>;
}

/// One server with its clients.
pub(crate) struct Stage<S> {
    pub(crate) target: Target,
    clients: Clients,
    load: Load<S>,
    pub(crate) rounds: Vec<Round>,
}

/// The result of one round.
pub(crate) struct Round {
    answered: usize,
    window: Window,
}

impl Round {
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

struct Load<S> {
    speaks: S,
    answered: usize,
    under_way: usize,
    stops: bool,
    closed: u64,
}

impl<S: Speaks> Stage<S> {
    /// Connects the clients and completes one request on each connection.
    pub(crate) fn set_up(speaks: S, target: Target, connections: usize) -> io::Result<Self> {
        let mut clients = Clients::new()?;
        let mut load = Load {
            speaks,
            answered: 0,
            under_way: 0,
            stops: true,
            closed: 0,
        };
        for connection in clients.connect(S::address(&target)?, connections)? {
            let mut greeting = Vec::new();
            load.speaks.greet(connection, &mut greeting);
            clients.send(connection, &greeting)?;
        }
        let mut stage = Self {
            target,
            clients,
            load,
            rounds: Vec::new(),
        };
        stage.begin()?;
        stage.end()?;
        Ok(stage)
    }

    /// Sends requests on all connections for `length`.
    pub(crate) fn round(&mut self, length: Duration) -> io::Result<()> {
        let (before, meter, start) = (
            self.load.answered,
            Meter::start(&self.target),
            Instant::now(),
        );
        self.load.stops = false;
        self.begin()?;
        self.clients
            .poll_until(length, &mut self.load, |_| start.elapsed() >= length)?;
        self.rounds.push(Round {
            window: meter.stop(),
            answered: self.load.answered - before,
        });
        self.load.stops = true;
        self.end()
    }

    fn begin(&mut self) -> io::Result<()> {
        for connection in 0..self.clients.addresses().count() {
            let mut out = Vec::new();
            self.load.ask(connection, &mut out);
            self.clients.send(connection, &out)?;
        }
        Ok(())
    }

    fn end(&mut self) -> io::Result<()> {
        let done = self
            .clients
            .poll_until(PATIENCE, &mut self.load, |load| load.under_way == 0)?;
        done.then_some(()).ok_or_else(|| {
            let Load {
                under_way, closed, ..
            } = self.load;
            io::Error::other(format!(
                "{}: {under_way} questions were never answered, {closed} connections ended",
                self.target.name
            ))
        })
    }

    /// Adds a doubt to the report if the load generator was the bottleneck.
    pub(crate) fn judge(&self, what: &str, report: &mut Report) {
        let windows: Vec<_> = self.rounds.iter().map(|round| round.window).collect();
        meter::judge(what, &self.target.name, &windows, report);
    }
}

impl<S: Speaks> Load<S> {
    fn ask(&mut self, connection: usize, out: &mut Vec<u8>) {
        self.under_way += 1;
        self.speaks.ask(connection, out);
    }
}

impl<S: Speaks> Receives for Load<S> {
    fn receive(&mut self, connection: usize, bytes: &[u8], out: &mut Vec<u8>) -> io::Result<usize> {
        let mut taken = 0;
        while let Some((len, answers)) = self.speaks.hear(connection, &bytes[taken..], out)? {
            taken += len;
            if answers {
                self.answered += 1;
                self.under_way -= 1;
                if !self.stops {
                    self.ask(connection, out);
                }
            }
        }
        Ok(taken)
    }

    fn closed(&mut self, _: usize) {
        self.closed += 1;
    }
}
