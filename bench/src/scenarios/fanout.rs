//! The `fanout` scenario: the time until one change reaches all N subscribers, and the server's CPU
//! time per delivery.
//!
//! Each subscriber has its own connection, as in production. All servers run at once and are
//! measured in alternating rounds; an idle server costs nothing. Between changes, a ping ensures
//! that the server has processed the previous acknowledgements. All servers are driven by the same
//! loop, with the protocols in [`crate::peers`].

mod failures;
mod results;
mod rounds;

use std::fmt;
use std::io;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use crate::args::Fanout;
use crate::harness::clients::{ByteHandler, Clients};
use crate::harness::host::{self, CpuLayout};
use crate::harness::kind::Kind;
use crate::harness::meter::{Meter, Window};
use crate::harness::options::CommonOptions;
use crate::harness::target::Target;
use crate::harness::timeline::{latency_histogram, nanos};
use crate::harness::wire;
use crate::peers::{self, PUBLISHER, PubSubProtocol, Received};
use crate::report::{Report, bytes, format_number, median, ms};

use failures::Failures;
use rounds::IdleServers;
pub(crate) use rounds::{alternate, run_servers};

/// The time after which a ping counts as lost.
const PING_TIMEOUT: Duration = Duration::from_secs(30);
/// The time after which a change counts as lost. It is short because the other servers are not
/// pinged in the meantime.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);
/// Deliveries per round if `--changes` is not given.
const DELIVERIES_PER_ROUND: usize = 20_000;
/// The time limit for all subscriptions. The slowest known server needs several seconds for 9,000.
const SET_UP_TIMEOUT: Duration = Duration::from_secs(60);
/// Subscribers that register at once during setup.
const SET_UP_BATCH: usize = 500;
/// File descriptors reserved for purposes other than clients.
const SPARE_DESCRIPTORS: usize = 100;
/// The ping interval of idle clients, for servers that require pings. It is below the 10 s TCP
/// keepalive time: the kernel would probe all connections almost at once, which on loopback takes
/// CPU time from the server being measured.
const PING_INTERVAL: Duration = Duration::from_secs(8);
/// How long to wait for the ping response of an idle server.
const IDLE_PING_TIMEOUT: Duration = Duration::from_secs(1);
/// The round duration after which no further change starts, if `--changes` is not given. Otherwise
/// a server that needs 500 ms per change could stretch a run to an hour.
const ROUND_MAX: Duration = Duration::from_secs(2);
/// The total time per load after which a third-party server is dropped. With only [`CHANGES_MIN`],
/// a nearly failing server could take minutes.
const PEER_TIME_MAX: Duration = Duration::from_secs(60);
/// The minimum number of changes per round.
const CHANGES_MIN: usize = 3;

/// The title of this scenario's table.
pub(crate) const TITLE: &str = "fanout: one change until all have it";

/// Measures every subscriber count with every payload, smallest first. A server that fails skips
/// the larger loads.
pub(crate) fn run(
    common: &CommonOptions,
    options: &Fanout,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let mut failures = Failures::default();
    for subscribers in smallest_first(&options.subscribers) {
        let length = RoundLength::of(options, subscribers);
        let load = |payload| FanoutLoad { subscribers, payload, length };
        let payloads = smallest_first(&options.payload);
        let loads: Vec<_> = payloads.into_iter().map(load).collect();
        for common in groups(common, subscribers) {
            compare(&common, &loads, layout, &mut failures, report)?;
        }
    }
    Ok(())
}

fn smallest_first(sizes: &[usize]) -> Vec<usize> {
    let mut sizes = sizes.to_vec();
    sizes.sort_unstable();
    sizes.dedup();
    sizes
}

/// Measures the servers under loads with the same subscriber count. The subscribers connect only
/// once.
fn compare(
    common: &CommonOptions,
    loads: &[FanoutLoad],
    layout: CpuLayout,
    failures: &mut Failures,
    report: &mut Report,
) -> io::Result<()> {
    let Some(&first) = loads.first() else {
        return Ok(());
    };
    let remaining = failures.without_failed(common, first);
    let targets = rounds::targets(&remaining, layout, &mut failures.handler_for(first))?;
    let mut benches = rounds::set_up(targets, first, &mut failures.handler_for(first))?;
    for &load in loads {
        benches.retain(|bench| failures.find(bench.target.kind, load).is_none());
        rounds::run_rounds(&mut benches, load, common.rounds, &mut failures.handler_for(load))?;
        results::write_rows(&benches, load, report);
        results::draw(&benches, load, report);
        failures.write_rows(common, load, report);
        benches.iter_mut().for_each(FanoutBench::reset);
    }
    Ok(())
}

/// The load applied to every server.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FanoutLoad {
    /// The number of subscribers, each with its own connection.
    pub(crate) subscribers: usize,
    /// The size of the published value in bytes.
    pub(crate) payload: usize,
    pub(crate) length: RoundLength,
}

impl FanoutLoad {
    /// Whether this load is no larger than `other` in both dimensions.
    fn is_within(self, other: Self) -> bool {
        self.subscribers <= other.subscribers && self.payload <= other.payload
    }
}

impl fmt::Display for FanoutLoad {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plural = if self.subscribers == 1 { "" } else { "s" };
        let subscribers = format_number(self.subscribers as f64);
        write!(out, "{subscribers} subscriber{plural}, {}", bytes(self.payload))
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct RoundLength {
    changes: usize,
    /// The time after which the round ends early, with fewer changes.
    at_most: Duration,
}

impl RoundLength {
    /// Returns the requested length, or the default for this subscriber count.
    fn of(options: &Fanout, subscribers: usize) -> Self {
        let given = options.changes.map(Self::exactly);
        given.unwrap_or_else(|| Self::default_for(subscribers))
    }

    /// A fixed number of changes without a time limit.
    pub(crate) fn exactly(changes: usize) -> Self {
        Self { changes, at_most: Duration::MAX }
    }

    /// The number of changes, unless the time limit ends the round first.
    pub(crate) fn changes(self) -> usize {
        self.changes
    }

    /// The default length for this subscriber count.
    pub(crate) fn default_for(subscribers: usize) -> Self {
        Self {
            changes: (DELIVERIES_PER_ROUND / subscribers.max(1)).clamp(CHANGES_MIN, 100),
            at_most: ROUND_MAX,
        }
    }
}

/// Splits the servers into groups that fit the file descriptor limit. The first server is part of
/// every group.
fn groups(common: &CommonOptions, subscribers: usize) -> Vec<CommonOptions> {
    let descriptors = usize::try_from(host::raise_descriptors()).unwrap_or(usize::MAX);
    let at_once = descriptors.saturating_sub(SPARE_DESCRIPTORS) / (subscribers + 1);
    if at_once > common.vs.len() {
        return vec![common.clone()];
    }
    let others = common.vs.chunks(at_once.saturating_sub(1).max(1));
    let group = |vs: &[Kind]| CommonOptions { vs: vs.to_vec(), ..common.clone() };
    others.map(group).collect()
}

/// One server with its clients.
pub(crate) struct FanoutBench {
    pub(crate) target: Target,
    clients: Clients,
    subscribers: Subscribers,
    changes: u64,
    pinged: Instant,
    /// The total time of its rounds under the current load.
    spent: Duration,
    pub(crate) rounds: Vec<FanoutRound>,
}

/// The result of one round.
pub(crate) struct FanoutRound {
    /// When each change was published, and how long it took to reach all subscribers.
    changes: Vec<(Instant, Duration)>,
    /// The latency of each delivery.
    deliveries: Histogram<u64>,
    pub(crate) window: Window,
}

impl FanoutRound {
    /// The median time for a change to reach all subscribers.
    pub(crate) fn p50_ms(&self) -> f64 {
        median(self.changes.iter().map(|(_, latency)| ms(*latency)))
    }

    /// A lower bound of the median, as if the server had never waited for its clients: it cannot be
    /// faster than its CPU time.
    fn lower_bound_ms(&self) -> f64 {
        self.p50_ms() * self.window.server_busy().map_or(1.0, |busy| busy.min(1.0))
    }

    /// The 99th percentile of delivery latency.
    pub(crate) fn p99_ms(&self) -> f64 {
        self.deliveries.value_at_quantile(0.99) as f64 / 1e6
    }

    /// The number of deliveries.
    pub(crate) fn count(&self) -> usize {
        usize::try_from(self.deliveries.len()).expect("a run ends")
    }

    /// CPU time of the server per delivery.
    pub(crate) fn server_us(&self) -> Option<f64> {
        self.window.server_us_each(self.count())
    }
}

impl FanoutBench {
    /// Connects the publisher and the subscribers.
    pub(crate) fn set_up(target: Target, subscribers: usize) -> io::Result<Self> {
        let mut bench = Self {
            clients: Clients::new()?,
            subscribers: Subscribers::new(target.kind, subscribers),
            target,
            changes: 0,
            pinged: Instant::now(),
            spent: Duration::ZERO,
            rounds: Vec::new(),
        };
        bench.clients.connect(bench.target.address, 1)?;
        let mut handshake = Vec::new();
        bench.subscribers.protocol.write_handshake(&mut handshake);
        bench.clients.send(PUBLISHER, &handshake)?;
        bench.settle()?;
        let deadline = Instant::now() + SET_UP_TIMEOUT;
        for first in (0..subscribers).step_by(SET_UP_BATCH) {
            let batch = SET_UP_BATCH.min(subscribers - first);
            bench.subscribers.missing = batch;
            for connection in bench.clients.connect(bench.target.address, batch)? {
                let mut frames = Vec::new();
                bench.subscribers.protocol.subscribe(connection, &mut frames);
                bench.clients.send(connection, &frames)?;
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if !bench.poll_until(left, |state| state.missing == 0)? {
                let missing = bench.subscribers.missing;
                return Err(bench.fault(&format!(
                    "{missing} of {batch} subscriptions behind {first} others were not answered within {SET_UP_TIMEOUT:?} of the first"
                )));
            }
        }
        bench.settle()?;
        Ok(bench)
    }

    /// Silences the publisher without closing its connection, and waits until subscribers receive a
    /// list without its value. Returns false on timeout.
    pub(crate) fn freeze_publisher(&mut self, within: Duration) -> io::Result<bool> {
        self.change(1)?;
        self.clients.set_reading(PUBLISHER, false)?;
        let deadline = Instant::now() + within;
        while self.subscribers.wrong == 0 {
            if Instant::now() > deadline {
                return Ok(false);
            }
            self.poll_until(PING_INTERVAL, |state| state.wrong > 0)?;
            self.ping_subscribers()?;
        }
        Ok(true)
    }

    /// Clears the measurements for the next load.
    fn reset(&mut self) {
        self.spent = Duration::ZERO;
        self.rounds.clear();
        self.subscribers.reset_faults();
    }

    /// Measures one round. Idle servers are pinged between changes, outside the measured time.
    fn round(&mut self, load: FanoutLoad, others: &mut IdleServers<'_>) -> io::Result<()> {
        let FanoutLoad { length, payload, .. } = load;
        // Warm up the caches and wake the CPU.
        self.change(payload)?;
        self.subscribers.deliveries = latency_histogram();
        let mut parts = Vec::new();
        let mut meter = Meter::start(&self.target);
        let start = Instant::now();
        let mut changes = Vec::with_capacity(length.changes);
        while changes.len() < length.changes
            && (changes.len() < CHANGES_MIN || start.elapsed() < length.at_most)
        {
            changes.push(self.change(payload)?);
            if others.is_ping_due() {
                parts.push(meter.stop());
                others.ping();
                meter = Meter::start(&self.target);
            }
        }
        parts.push(meter.stop());
        self.rounds.push(FanoutRound {
            window: Window::sum(&parts),
            changes,
            deliveries: std::mem::replace(&mut self.subscribers.deliveries, latency_histogram()),
        });
        Ok(())
    }

    /// Publishes a change and waits until all subscribers have it and the server is idle.
    fn change(&mut self, payload: usize) -> io::Result<(Instant, Duration)> {
        let latency = self.deliver(payload)?;
        self.settle()?;
        Ok((self.subscribers.published_at, latency))
    }

    /// Publishes a change and waits until all subscribers have it.
    pub(crate) fn deliver(&mut self, payload: usize) -> io::Result<Duration> {
        self.changes += 1;
        let text = wire::text(self.changes, payload);
        let mut frames = Vec::new();
        self.subscribers.protocol.publish(self.changes, &text, &mut frames);
        self.subscribers.expect();
        self.clients.send(PUBLISHER, &frames)?;
        if !self.poll_until(DELIVERY_TIMEOUT, |state| state.missing == 0)? {
            let missing = self.subscribers.missing;
            return Err(
                self.fault(&format!("{missing} subscribers never got change {}", self.changes))
            );
        }
        Ok(self.subscribers.published_at.elapsed())
    }

    /// Makes `count` subscribers stop reading. Only the others are measured.
    pub(crate) fn stop_reading(&mut self, count: usize) -> io::Result<()> {
        let subscribers = self.subscribers.versions.len();
        for number in 0..count.min(subscribers) {
            // Spread them evenly over the server's subscriber list.
            let subscriber = number * subscribers / count;
            self.subscribers.is_not_reading[subscriber] = true;
            self.clients.set_reading(subscriber + 1, false)?;
        }
        Ok(())
    }

    /// Deliveries since the server started, including the warm-up.
    pub(crate) fn all_deliveries(&self) -> usize {
        usize::try_from(self.changes).expect("a run ends") * self.subscribers.versions.len()
    }

    /// Describes the server's misbehavior, if any.
    pub(crate) fn problem(&self) -> Option<String> {
        let Subscribers { wrong, stale, closed, .. } = self.subscribers;
        (wrong + stale + closed > 0).then(|| {
            format!(
                "{}: {wrong} pushes of another list than the complete one, {stale} whose version had not grown, {closed} connections ended",
                self.target.name
            )
        })
    }

    /// Waits until the server has processed all earlier requests.
    fn settle(&mut self) -> io::Result<()> {
        self.ping()?;
        if self.poll_until(PING_TIMEOUT, |state| state.pings == 0)? {
            Ok(())
        } else {
            Err(self.fault("a ping was not answered"))
        }
    }

    fn ping(&mut self) -> io::Result<()> {
        let mut ping = Vec::new();
        self.subscribers.protocol.ping(&mut ping);
        self.subscribers.pings += 1;
        self.clients.send(PUBLISHER, &ping)
    }

    fn ping_subscribers(&mut self) -> io::Result<()> {
        let mut ping = Vec::new();
        for subscriber in 1..=self.subscribers.versions.len() {
            ping.clear();
            self.subscribers.protocol.ping_from(subscriber, &mut ping);
            self.clients.send(subscriber, &ping)?;
        }
        Ok(())
    }

    /// Whether the clients are due for a keepalive ping.
    fn is_ping_due(&self) -> bool {
        self.pinged.elapsed() >= PING_INTERVAL
    }

    /// Keeps all connections alive while other servers are measured, and handles requests from the
    /// server.
    fn ping_all(&mut self) -> io::Result<()> {
        self.pinged = Instant::now();
        if self.subscribers.protocol.must_ping() {
            self.ping_subscribers()?;
        }
        self.ping()?;
        // Wait until the pings are processed, or they would compete with the next server's
        // measurement.
        self.poll_until(IDLE_PING_TIMEOUT, |state| state.pings == 0)?;
        Ok(())
    }

    /// Builds an error that includes the fault counters.
    fn fault(&self, what: &str) -> io::Error {
        let Subscribers { wrong, closed, .. } = self.subscribers;
        io::Error::other(format!(
            "{}: {what}; {wrong} wrong answers, {closed} connections ended",
            self.target.name
        ))
    }

    fn poll_until(
        &mut self,
        within: Duration,
        done: impl Fn(&Subscribers) -> bool,
    ) -> io::Result<bool> {
        let name = &self.target.name;
        self.clients
            .poll_until(within, &mut self.subscribers, done)
            .map_err(|error| io::Error::new(error.kind(), format!("{name}: {error}")))
    }
}

/// All subscribers and what they have received.
struct Subscribers {
    protocol: Box<dyn PubSubProtocol>,
    published_at: Instant,
    /// The last version received by each subscriber, indexed by connection minus 1.
    versions: Vec<i64>,
    /// Whether each subscriber has stopped reading. No deliveries are expected for those.
    is_not_reading: Vec<bool>,
    missing: usize,
    /// The publisher's unanswered pings.
    pings: usize,
    wrong: u64,
    stale: u64,
    closed: u64,
    deliveries: Histogram<u64>,
}

impl Subscribers {
    fn new(kind: Kind, subscribers: usize) -> Self {
        Self {
            protocol: peers::protocol_for(kind, subscribers),
            published_at: Instant::now(),
            versions: vec![0; subscribers],
            is_not_reading: vec![false; subscribers],
            missing: 0,
            pings: 0,
            wrong: 0,
            stale: 0,
            closed: 0,
            deliveries: latency_histogram(),
        }
    }

    /// Resets the fault counters.
    fn reset_faults(&mut self) {
        (self.wrong, self.stale, self.closed) = (0, 0, 0);
    }

    fn is_not_reading(&self, connection: usize) -> bool {
        connection != PUBLISHER && self.is_not_reading[connection - 1]
    }

    fn expect(&mut self) {
        self.missing =
            self.is_not_reading.iter().filter(|is_not_reading| !**is_not_reading).count();
        self.published_at = Instant::now();
    }

    fn on_received(&mut self, connection: usize, received: Received) {
        match received {
            Received::Pong if connection == PUBLISHER => self.pings = self.pings.saturating_sub(1),
            Received::Nothing | Received::Pong => {}
            Received::Ready(version) => {
                self.versions[connection - 1] = version;
                self.missing = self.missing.saturating_sub(1);
            }
            Received::Value(version) if version > self.versions[connection - 1] => {
                self.versions[connection - 1] = version;
                self.missing = self.missing.saturating_sub(1);
                self.deliveries.saturating_record(nanos(self.published_at.elapsed()));
            }
            Received::Value(_) => self.stale += 1,
            Received::Wrong => self.wrong += 1,
        }
    }
}

impl ByteHandler for Subscribers {
    fn on_bytes(
        &mut self,
        connection: usize,
        bytes: &[u8],
        out: &mut Vec<u8>,
    ) -> io::Result<usize> {
        if self.is_not_reading(connection) {
            return Ok(bytes.len());
        }
        let mut consumed = 0;
        while let Some((received, len)) =
            self.protocol.parse_message(connection, &bytes[consumed..], out)?
        {
            self.on_received(connection, received);
            consumed += len;
        }
        Ok(consumed)
    }

    fn on_close(&mut self, connection: usize) {
        // A server may close a connection that is never read.
        self.closed += u64::from(!self.is_not_reading(connection));
    }
}
