//! The `fanout` scenario: the time until one change reaches all N subscribers, and the server's CPU
//! time per delivery.
//!
//! Each subscriber has its own connection, as in production. All servers run at once and are
//! measured in alternating rounds; an idle server costs nothing. Between changes, a ping ensures
//! that the server has processed the previous acknowledgements. All servers are driven by the same
//! loop, with the protocols in [`crate::peers`].

mod failures;
mod findings;
mod turns;

use std::fmt;
use std::io;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use crate::args::Fanout;
use crate::harness::clients::{Clients, Receives};
use crate::harness::host::{self, Seats};
use crate::harness::kind::Kind;
use crate::harness::meter::{Meter, Window};
use crate::harness::options::Common;
use crate::harness::target::Target;
use crate::harness::timeline::{nanos, times};
use crate::harness::wire;
use crate::peers::{self, Dialect, Heard, PUBLISHER};
use crate::report::{Report, bytes, median, ms, shown};

use failures::Failures;
use turns::Others;
pub(crate) use turns::{alternate, turns};

/// The time after which a ping counts as lost.
const PATIENCE: Duration = Duration::from_secs(30);
/// The time after which a change counts as lost. It is short because the other servers are not
/// pinged in the meantime.
const DELIVERY_MAX: Duration = Duration::from_secs(10);
/// Deliveries per round if `--changes` is not given.
const DELIVERIES_PER_ROUND: usize = 20_000;
/// The time limit for all subscriptions. The slowest known server needs several seconds for 9,000.
const SET_UP_MAX: Duration = Duration::from_secs(60);
/// Subscribers that register at once during setup.
const SET_UP_BATCH: usize = 500;
/// File descriptors reserved for purposes other than clients.
const SPARE_DESCRIPTORS: usize = 100;
/// The ping interval of idle clients, for servers that require pings. It is below the 10 s TCP
/// keepalive time: the kernel would probe all connections almost at once, which on loopback takes
/// CPU time from the server being measured.
const PING_EVERY: Duration = Duration::from_secs(8);
/// How long to wait for the ping response of an idle server.
const PING_MAX: Duration = Duration::from_secs(1);
/// The round duration after which no further change starts, if `--changes` is not given. Otherwise
/// a server that needs 500 ms per change could stretch a run to an hour.
const ROUND_MAX: Duration = Duration::from_secs(2);
/// The total time per load after which a third-party server is dropped. With only [`CHANGES_MIN`],
/// a nearly failing server could take minutes.
const TURNS_MAX: Duration = Duration::from_secs(60);
/// The minimum number of changes per round.
const CHANGES_MIN: usize = 3;

/// The title of this scenario's table.
pub(crate) const TITLE: &str = "fanout: one change until all have it";

/// Measures every subscriber count with every payload, smallest first. A server that fails skips
/// the larger loads.
pub(crate) fn run(
    common: &Common,
    options: &Fanout,
    seats: Seats,
    report: &mut Report,
) -> io::Result<()> {
    let mut failures = Failures::default();
    for subscribers in smallest_first(&options.subscribers) {
        let length = Length::of(options, subscribers);
        let load = |payload| Load {
            subscribers,
            payload,
            length,
        };
        let payloads = smallest_first(&options.payload);
        let loads: Vec<_> = payloads.into_iter().map(load).collect();
        for common in groups(common, subscribers) {
            side_by_side(&common, &loads, seats, &mut failures, report)?;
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
fn side_by_side(
    common: &Common,
    loads: &[Load],
    seats: Seats,
    failures: &mut Failures,
    report: &mut Report,
) -> io::Result<()> {
    let Some(&first) = loads.first() else {
        return Ok(());
    };
    let able = failures.able(common, first);
    let targets = turns::targets(&able, seats, &mut failures.at(first))?;
    let mut stages = turns::set_up(targets, first, &mut failures.at(first))?;
    for &load in loads {
        stages.retain(|stage| failures.of(stage.target.kind, load).is_none());
        turns::take(&mut stages, load, common.rounds, &mut failures.at(load))?;
        findings::tell(&stages, load, report);
        findings::draw(&stages, load, report);
        failures.tell(common, load, report);
        stages.iter_mut().for_each(Stage::begin_again);
    }
    Ok(())
}

/// The load applied to every server.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    /// The number of subscribers, each with its own connection.
    pub(crate) subscribers: usize,
    /// The size of the published value in bytes.
    pub(crate) payload: usize,
    /// The length of a round.
    pub(crate) length: Length,
}

impl Load {
    /// Whether this load is no larger than `other` in both dimensions.
    fn is_within(self, other: Self) -> bool {
        self.subscribers <= other.subscribers && self.payload <= other.payload
    }
}

impl fmt::Display for Load {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plural = if self.subscribers == 1 { "" } else { "s" };
        let subscribers = shown(self.subscribers as f64);
        write!(
            out,
            "{subscribers} subscriber{plural}, {}",
            bytes(self.payload)
        )
    }
}

/// The length of a round.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Length {
    changes: usize,
    /// The time after which the round ends early, with fewer changes.
    at_most: Duration,
}

impl Length {
    /// Returns the requested length, or the default for this subscriber count.
    fn of(options: &Fanout, subscribers: usize) -> Self {
        let given = options.changes.map(Self::exactly);
        given.unwrap_or_else(|| Self::usual(subscribers))
    }

    /// A fixed number of changes without a time limit.
    pub(crate) fn exactly(changes: usize) -> Self {
        Self {
            changes,
            at_most: Duration::MAX,
        }
    }

    /// The number of changes, unless the time limit ends the round first.
    pub(crate) fn changes(self) -> usize {
        self.changes
    }

    /// The default length for this subscriber count.
    pub(crate) fn usual(subscribers: usize) -> Self {
        Self {
            changes: (DELIVERIES_PER_ROUND / subscribers.max(1)).clamp(CHANGES_MIN, 100),
            at_most: ROUND_MAX,
        }
    }
}

/// Splits the servers into groups that fit the file descriptor limit. The first server is part of
/// every group.
fn groups(common: &Common, subscribers: usize) -> Vec<Common> {
    let descriptors = usize::try_from(host::raise_descriptors()).unwrap_or(usize::MAX);
    let at_once = descriptors.saturating_sub(SPARE_DESCRIPTORS) / (subscribers + 1);
    if at_once > common.vs.len() {
        return vec![common.clone()];
    }
    let others = common.vs.chunks(at_once.saturating_sub(1).max(1));
    let group = |vs: &[Kind]| Common {
        vs: vs.to_vec(),
        ..common.clone()
    };
    others.map(group).collect()
}

/// One server with its clients.
pub(crate) struct Stage {
    pub(crate) target: Target,
    clients: Clients,
    audience: Audience,
    changes: u64,
    pinged: Instant,
    /// The total time of its rounds under the current load.
    spent: Duration,
    pub(crate) rounds: Vec<Round>,
}

/// The result of one round.
pub(crate) struct Round {
    /// When each change was published, and how long it took to reach all subscribers.
    changes: Vec<(Instant, Duration)>,
    /// The latency of each delivery.
    deliveries: Histogram<u64>,
    pub(crate) window: Window,
}

impl Round {
    /// The median time for a change to reach all subscribers.
    pub(crate) fn p50_ms(&self) -> f64 {
        median(self.changes.iter().map(|(_, whole)| ms(*whole)))
    }

    /// A lower bound of the median, as if the server had never waited for its clients: it cannot be
    /// faster than its CPU time.
    fn least_ms(&self) -> f64 {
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

impl Stage {
    /// Connects the publisher and the subscribers.
    pub(crate) fn set_up(target: Target, subscribers: usize) -> io::Result<Self> {
        let mut stage = Self {
            clients: Clients::new()?,
            audience: Audience::new(target.kind, subscribers),
            target,
            changes: 0,
            pinged: Instant::now(),
            spent: Duration::ZERO,
            rounds: Vec::new(),
        };
        stage.clients.connect(stage.target.address, 1)?;
        let mut greeting = Vec::new();
        stage.audience.dialect.greet(&mut greeting);
        stage.clients.send(PUBLISHER, &greeting)?;
        stage.settle()?;
        let deadline = Instant::now() + SET_UP_MAX;
        for first in (0..subscribers).step_by(SET_UP_BATCH) {
            let batch = SET_UP_BATCH.min(subscribers - first);
            stage.audience.missing = batch;
            for connection in stage.clients.connect(stage.target.address, batch)? {
                let mut words = Vec::new();
                stage.audience.dialect.subscribe(connection, &mut words);
                stage.clients.send(connection, &words)?;
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if !stage.poll_until(left, |audience| audience.missing == 0)? {
                let missing = stage.audience.missing;
                return Err(stage.fault(&format!(
                    "{missing} of {batch} subscriptions behind {first} others were not answered within {SET_UP_MAX:?} of the first"
                )));
            }
        }
        stage.settle()?;
        Ok(stage)
    }

    /// Silences the publisher without closing its connection, and waits until subscribers receive a
    /// list without its value. Returns false on timeout.
    pub(crate) fn freeze_publisher(&mut self, within: Duration) -> io::Result<bool> {
        self.change(1)?;
        self.clients.read(PUBLISHER, false)?;
        let deadline = Instant::now() + within;
        while self.audience.wrong == 0 {
            if Instant::now() > deadline {
                return Ok(false);
            }
            self.poll_until(PING_EVERY, |audience| audience.wrong > 0)?;
            let mut ping = Vec::new();
            self.audience.dialect.ping(&mut ping);
            for subscriber in 1..=self.audience.versions.len() {
                self.clients.send(subscriber, &ping)?;
            }
        }
        Ok(true)
    }

    /// Clears the measurements for the next load.
    fn begin_again(&mut self) {
        self.spent = Duration::ZERO;
        self.rounds.clear();
        self.audience.forgive();
    }

    /// Measures one round. Idle servers are pinged between changes, outside the measured time.
    fn round(&mut self, load: Load, others: &mut Others<'_>) -> io::Result<()> {
        let Load {
            length, payload, ..
        } = load;
        // Warm up the caches and wake the CPU.
        self.change(payload)?;
        self.audience.deliveries = times();
        let mut pieces = Vec::new();
        let mut meter = Meter::start(&self.target);
        let start = Instant::now();
        let mut changes = Vec::with_capacity(length.changes);
        while changes.len() < length.changes
            && (changes.len() < CHANGES_MIN || start.elapsed() < length.at_most)
        {
            changes.push(self.change(payload)?);
            if others.are_silent() {
                pieces.push(meter.stop());
                others.ping();
                meter = Meter::start(&self.target);
            }
        }
        pieces.push(meter.stop());
        self.rounds.push(Round {
            window: Window::whole(&pieces),
            changes,
            deliveries: std::mem::replace(&mut self.audience.deliveries, times()),
        });
        Ok(())
    }

    /// Publishes a change and waits until all subscribers have it and the server is idle.
    fn change(&mut self, payload: usize) -> io::Result<(Instant, Duration)> {
        let whole = self.deliver(payload)?;
        self.settle()?;
        Ok((self.audience.published_at, whole))
    }

    /// Publishes a change and waits until all subscribers have it.
    pub(crate) fn deliver(&mut self, payload: usize) -> io::Result<Duration> {
        self.changes += 1;
        let text = wire::text(self.changes, payload);
        let mut words = Vec::new();
        self.audience
            .dialect
            .publish(self.changes, &text, &mut words);
        self.audience.expect();
        self.clients.send(PUBLISHER, &words)?;
        if !self.poll_until(DELIVERY_MAX, |audience| audience.missing == 0)? {
            let missing = self.audience.missing;
            return Err(self.fault(&format!(
                "{missing} subscribers never got change {}",
                self.changes
            )));
        }
        Ok(self.audience.published_at.elapsed())
    }

    /// Makes `count` subscribers stop reading. Only the others are measured.
    pub(crate) fn deafen(&mut self, count: usize) -> io::Result<()> {
        let subscribers = self.audience.versions.len();
        for number in 0..count.min(subscribers) {
            // Spread them evenly over the server's subscriber list.
            let subscriber = number * subscribers / count;
            self.audience.is_deaf[subscriber] = true;
            self.clients.read(subscriber + 1, false)?;
        }
        Ok(())
    }

    /// Deliveries since the server started, including the warm-up.
    pub(crate) fn all_deliveries(&self) -> usize {
        usize::try_from(self.changes).expect("a run ends") * self.audience.versions.len()
    }

    /// Describes the server's misbehavior, if any.
    pub(crate) fn problem(&self) -> Option<String> {
        let Audience {
            wrong,
            stale,
            closed,
            ..
        } = self.audience;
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
        if self.poll_until(PATIENCE, |audience| audience.pings == 0)? {
            Ok(())
        } else {
            Err(self.fault("a ping was not answered"))
        }
    }

    fn ping(&mut self) -> io::Result<()> {
        let mut ping = Vec::new();
        self.audience.dialect.ping(&mut ping);
        self.audience.pings += 1;
        self.clients.send(PUBLISHER, &ping)
    }

    /// Whether the clients are due for a keepalive ping.
    fn is_silent(&self) -> bool {
        self.pinged.elapsed() >= PING_EVERY
    }

    /// Keeps all connections alive while other servers are measured, and handles requests from the
    /// server.
    fn ping_all(&mut self) -> io::Result<()> {
        self.pinged = Instant::now();
        if self.audience.dialect.must_ping() {
            let mut ping = Vec::new();
            self.audience.dialect.ping(&mut ping);
            for subscriber in 1..=self.audience.versions.len() {
                self.clients.send(subscriber, &ping)?;
            }
        }
        self.ping()?;
        // Wait until the pings are processed, or they would compete with the next server's
        // measurement.
        self.poll_until(PING_MAX, |audience| audience.pings == 0)?;
        Ok(())
    }

    /// Builds an error that includes the fault counters.
    fn fault(&self, what: &str) -> io::Error {
        let Audience { wrong, closed, .. } = self.audience;
        io::Error::other(format!(
            "{}: {what}; {wrong} wrong answers, {closed} connections ended",
            self.target.name
        ))
    }

    fn poll_until(
        &mut self,
        within: Duration,
        done: impl Fn(&Audience) -> bool,
    ) -> io::Result<bool> {
        let name = &self.target.name;
        self.clients
            .poll_until(within, &mut self.audience, done)
            .map_err(|error| io::Error::new(error.kind(), format!("{name}: {error}")))
    }
}

/// All subscribers and what they have received.
struct Audience {
    dialect: Box<dyn Dialect>,
    published_at: Instant,
    /// The last version received by each subscriber, indexed by connection minus 1.
    versions: Vec<i64>,
    /// Whether each subscriber has stopped reading. No deliveries are expected for those.
    is_deaf: Vec<bool>,
    missing: usize,
    /// The publisher's unanswered pings.
    pings: usize,
    wrong: u64,
    stale: u64,
    closed: u64,
    deliveries: Histogram<u64>,
}

impl Audience {
    fn new(kind: Kind, subscribers: usize) -> Self {
        Self {
            dialect: peers::dialect(kind, subscribers),
            published_at: Instant::now(),
            versions: vec![0; subscribers],
            is_deaf: vec![false; subscribers],
            missing: 0,
            pings: 0,
            wrong: 0,
            stale: 0,
            closed: 0,
            deliveries: times(),
        }
    }

    /// Resets the fault counters.
    fn forgive(&mut self) {
        (self.wrong, self.stale, self.closed) = (0, 0, 0);
    }

    fn is_deaf(&self, connection: usize) -> bool {
        connection != PUBLISHER && self.is_deaf[connection - 1]
    }

    fn expect(&mut self) {
        self.missing = self.is_deaf.iter().filter(|is_deaf| !**is_deaf).count();
        self.published_at = Instant::now();
    }

    fn on_heard(&mut self, connection: usize, heard: Heard) {
        match heard {
            Heard::Pong if connection == PUBLISHER => self.pings = self.pings.saturating_sub(1),
            Heard::Nothing | Heard::Pong => {}
            Heard::Ready(version) => {
                self.versions[connection - 1] = version;
                self.missing = self.missing.saturating_sub(1);
            }
            Heard::Value(version) if version > self.versions[connection - 1] => {
                self.versions[connection - 1] = version;
                self.missing = self.missing.saturating_sub(1);
                self.deliveries
                    .saturating_record(nanos(self.published_at.elapsed()));
            }
            Heard::Value(_) => self.stale += 1,
            Heard::Wrong => self.wrong += 1,
        }
    }
}

impl Receives for Audience {
    fn receive(&mut self, connection: usize, bytes: &[u8], out: &mut Vec<u8>) -> io::Result<usize> {
        if self.is_deaf(connection) {
            return Ok(bytes.len());
        }
        let mut taken = 0;
        while let Some((heard, len)) = self.dialect.next(connection, &bytes[taken..], out)? {
            self.on_heard(connection, heard);
            taken += len;
        }
        Ok(taken)
    }

    fn closed(&mut self, connection: usize) {
        // A server may close a connection that is never read.
        self.closed += u64::from(!self.is_deaf(connection));
    }
}
