//! The `publish` scenario: registration throughput with a fixed number of requests in flight per
//! connection.
//!
//! Each connection republishes its own publishers with a new value each time, so every registration
//! is a real change.

use std::io;
use std::ops::Range;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use rollcall_protocol::bolt::{Frame, Kind as FrameKind};
use rollcall_protocol::sofa::Boxes;
use serde_json::json;

use crate::args::Publish;
use crate::harness::clients::{Clients, FrameHandler};
use crate::harness::host::CpuLayout;
use crate::harness::meter::{self, Meter, Window};
use crate::harness::options::CommonOptions;
use crate::harness::passive_clients::is_accepted;
use crate::harness::progress::Progress;
use crate::harness::retries::is_overloaded;
use crate::harness::target::Target;
use crate::harness::timeline::{Timeline, latency_histogram, nanos};
use crate::harness::wire::{self, Registration};
use crate::report::{Plot, Report, median, rounded};

/// The time limit for the remaining responses at the end of a round.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Publishers per connection, republished round-robin.
const PUBLISHERS: usize = 64;

/// The title of this scenario's table.
pub(crate) const TITLE: &str = "publish: registrations per second";

/// Measures every pipeline depth.
pub(crate) fn run(
    common: &CommonOptions,
    options: &Publish,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    for &outstanding in &options.outstanding {
        let targets = Target::all(common, layout)?;
        let benches = run_servers(targets, options, outstanding, common.rounds)?;
        write_rows(&benches, options, outstanding, report);
        draw(&benches, outstanding, report);
    }
    Ok(())
}

/// Measures the servers in alternating rounds at one pipeline depth.
pub(crate) fn run_servers(
    targets: Vec<Target>,
    options: &Publish,
    outstanding: usize,
    rounds: usize,
) -> io::Result<Vec<PublishBench>> {
    let progress =
        Progress::new(format!("publish, {outstanding} outstanding"), rounds * targets.len());
    let mut benches = Vec::new();
    for target in targets {
        benches.push(PublishBench::set_up(target, options, outstanding)?);
    }
    let length = Duration::from_millis(options.round_ms);
    for round in 0..rounds {
        for bench in &mut benches {
            progress.begin(format_args!("round {}, {}", round + 1, bench.target.name));
            bench.round(length)?;
            progress.step();
        }
    }
    Ok(benches)
}

/// One server with its clients.
pub(crate) struct PublishBench {
    pub(crate) target: Target,
    generator: Generator,
    pub(crate) rounds: Vec<PublishRound>,
}

/// Connections that register, all on one thread.
pub(crate) struct Generator {
    clients: Clients,
    load: PublishLoad,
}

/// The result of one round.
pub(crate) struct PublishRound {
    pub(crate) answered: usize,
    pub(crate) window: Window,
}

impl PublishRound {
    /// Registrations per second.
    pub(crate) fn per_second(&self) -> f64 {
        self.answered as f64 / self.window.wall.as_secs_f64()
    }

    /// CPU time of the server per registration.
    pub(crate) fn server_us(&self) -> Option<f64> {
        self.window.server_us_each(self.answered)
    }
}

impl PublishBench {
    fn set_up(target: Target, options: &Publish, outstanding: usize) -> io::Result<Self> {
        let mut generator = Generator::connect(&target, options, outstanding, 0)?;
        if options.subscriber {
            generator.subscribe_to_all(&target)?;
        }
        Ok(Self { target, generator, rounds: Vec::new() })
    }

    fn round(&mut self, length: Duration) -> io::Result<()> {
        self.rounds.push(self.generator.round(&[&self.target], length)?);
        Ok(())
    }

    /// Responses received since the server started.
    pub(crate) fn answered(&self) -> usize {
        self.generator.answered()
    }

    /// The average minimum size of a registration's data, in bytes.
    pub(crate) fn data_bytes_each(&self) -> f64 {
        let senders = &self.generator.load.senders;
        let frames = || senders.iter().flat_map(|sender| &sender.frames);
        let all: usize = frames().map(|frame| frame.data_len).sum();
        all as f64 / frames().count() as f64
    }

    /// Describes the server's misbehavior, if any.
    pub(crate) fn problem(&self) -> Option<String> {
        self.generator.problem(&self.target)
    }
}

impl Generator {
    /// Opens the connections. Publisher numbering starts at connection index `first`.
    pub(crate) fn connect(
        target: &Target,
        options: &Publish,
        outstanding: usize,
        first: usize,
    ) -> io::Result<Self> {
        Self::with_load(target, PublishLoad::new(options, outstanding, first, 0))
    }

    /// Like [`Self::connect`], but the numbering of the services also starts at `first`.
    pub(crate) fn with_own_services(
        target: &Target,
        options: &Publish,
        outstanding: usize,
        first: usize,
    ) -> io::Result<Self> {
        Self::with_load(target, PublishLoad::new(options, outstanding, first, first))
    }

    fn with_load(target: &Target, load: PublishLoad) -> io::Result<Self> {
        let mut clients = Clients::new()?;
        clients.connect(target.address, load.senders.len())?;
        Ok(Self { clients, load })
    }

    /// Adds a connection that subscribes to every service.
    fn subscribe_to_all(&mut self, target: &Target) -> io::Result<()> {
        let listener = self.clients.connect(target.address, 1)?.start;
        let mut frame = Vec::new();
        for number in 0..self.load.senders.len() {
            let registration = Registration {
                data_id: service(number),
                register_id: wire::register_id(2, number),
                version: 1,
            };
            registration.subscribe(1, &mut frame);
        }
        self.clients.register(listener, &frame)?;
        self.load.subscriber = Some(listener);
        Ok(())
    }

    /// Registers for `length`, then waits for the remaining responses. The clients talk to the
    /// first of `targets`; CPU time is measured for all of them.
    pub(crate) fn round(
        &mut self,
        targets: &[&Target],
        length: Duration,
    ) -> io::Result<PublishRound> {
        let meter = Meter::of_all(targets.iter().copied());
        let answered = self.load.answered;
        let start = Instant::now();
        self.load.timeline.begin();
        self.load.is_stopping = false;
        for connection in 0..self.load.senders.len() {
            let mut out = Vec::new();
            for _ in 0..self.load.outstanding {
                self.load.append_next(connection, &mut out);
            }
            self.clients.send(connection, &out)?;
        }
        self.clients.poll_until(length, &mut self.load, |_| start.elapsed() >= length)?;
        let round = PublishRound { window: meter.stop(), answered: self.load.answered - answered };
        self.load.is_stopping = true;
        let done = self.clients.poll_until(TIMEOUT, &mut self.load, |load| load.in_flight == 0)?;
        if done {
            Ok(round)
        } else {
            Err(io::Error::other(format!(
                "{}: {} registrations were never answered",
                targets[0].name, self.load.in_flight
            )))
        }
    }

    /// Responses received so far.
    pub(crate) fn answered(&self) -> usize {
        self.load.answered
    }

    /// Describes the server's misbehavior, if any.
    pub(crate) fn problem(&self, target: &Target) -> Option<String> {
        let PublishLoad { refused, closed, .. } = self.load;
        (refused + closed > 0).then(|| {
            format!("{}: {refused} registrations refused, {closed} connections ended", target.name)
        })
    }
}

/// The state of all connections and their pending requests.
struct PublishLoad {
    outstanding: usize,
    senders: Vec<Sender>,
    subscriber: Option<usize>,
    acknowledgement: Vec<u8>,
    answered: usize,
    in_flight: usize,
    refused: u64,
    closed: u64,
    pushes: u64,
    is_stopping: bool,
    latency: Histogram<u64>,
    timeline: Timeline,
}

/// A connection that publishes.
struct Sender {
    /// One prepared frame per publisher, patched for each request.
    frames: Vec<PreparedFrame>,
    sent: u32,
    /// The send time of each request in flight, by request id modulo the pipeline depth.
    sent_at: Vec<Instant>,
}

struct PreparedFrame {
    bytes: Vec<u8>,
    version_at: usize,
    /// The bytes of the value that change.
    changing: Range<usize>,
    data_len: usize,
}

impl PublishLoad {
    fn new(options: &Publish, outstanding: usize, first: usize, first_service: usize) -> Self {
        let connections = options.connections;
        let service = |connection: usize, number: usize| {
            let shift = if options.spread { number } else { 0 };
            service(first_service + (connection + shift) % connections)
        };
        let ready = |connection, number| {
            let publisher = (first + connection) * PUBLISHERS + number;
            let mut text = match options.random {
                true => wire::random_text(publisher as u64, options.payload),
                false => wire::text(0, options.payload),
            };
            text.truncate(options.payload);
            let register_id = wire::register_id(1, publisher);
            PreparedFrame::new(service(connection, number), register_id, &text)
        };
        let sender = |connection| Sender {
            frames: (0..PUBLISHERS).map(|number| ready(connection, number)).collect(),
            sent: 0,
            sent_at: vec![Instant::now(); outstanding],
        };
        Self {
            outstanding,
            senders: (0..connections).map(sender).collect(),
            subscriber: None,
            acknowledgement: wire::acknowledgement(),
            answered: 0,
            in_flight: 0,
            refused: 0,
            closed: 0,
            pushes: 0,
            is_stopping: false,
            latency: latency_histogram(),
            timeline: Timeline::default(),
        }
    }

    fn append_next(&mut self, connection: usize, out: &mut Vec<u8>) {
        let sender = &mut self.senders[connection];
        let number = sender.sent as usize;
        sender.frames[number % PUBLISHERS].append(sender.sent, out);
        sender.sent_at[number % self.outstanding] = Instant::now();
        sender.sent += 1;
        self.in_flight += 1;
    }

    fn on_response(&mut self, connection: usize, frame: &Frame<'_>, out: &mut Vec<u8>) {
        if is_overloaded(frame) {
            let frames = &mut self.senders[connection].frames;
            return frames[frame.request_id as usize % PUBLISHERS].append(frame.request_id, out);
        }
        self.answered += 1;
        self.in_flight -= 1;
        // Decoding only one response in 100 keeps the load generator faster than the server.
        if self.answered.is_multiple_of(100) && !is_accepted(frame) {
            self.refused += 1;
        }
        let sent_at =
            self.senders[connection].sent_at[frame.request_id as usize % self.outstanding];
        let now = Instant::now();
        let nanos = nanos(now - sent_at);
        self.latency.saturating_record(nanos);
        self.timeline.record(now, nanos);
        if !self.is_stopping {
            self.append_next(connection, out);
        }
    }
}

impl FrameHandler for PublishLoad {
    fn on_frame(&mut self, connection: usize, frame: &Frame<'_>, out: &mut Vec<u8>) {
        match frame.kind {
            FrameKind::Response { .. } if Some(connection) != self.subscriber => {
                self.on_response(connection, frame, out)
            }
            FrameKind::Request { .. } => {
                self.pushes += 1;
                wire::append_as(out, &self.acknowledgement, frame.request_id);
            }
            _ => {}
        }
    }

    fn on_close(&mut self, _: usize) {
        self.closed += 1;
    }
}

impl PreparedFrame {
    fn new(data_id: String, register_id: String, text: &str) -> Self {
        let registration = Registration {
            data_id,
            register_id,
            // Large enough that every version has the same encoded length.
            version: 1 << 40,
        };
        let encode = |text: &str| {
            let (boxes, mut bytes): (Boxes, _) = ([text].into_iter().collect(), Vec::new());
            registration.publish(0, &boxes, &mut bytes);
            bytes
        };
        // A search could find a short value in another field.
        let (bytes, other) = (encode(text), encode(&"-".repeat(text.len())));
        let text_at = bytes.iter().zip(&other).position(|(ours, other)| ours != other);
        let version_at = memchr::memmem::find(&bytes, &registration.version.to_be_bytes());
        Self {
            version_at: version_at.expect("it was just written"),
            changing: text_at.map_or(0..0, |at| at..at + text.len().min(8)),
            data_len: registration.data_len(text),
            bytes,
        }
    }

    fn append(&mut self, request_id: u32, out: &mut Vec<u8>) {
        let version = (1_i64 << 40) + i64::from(request_id);
        self.bytes[self.version_at..][..8].copy_from_slice(&version.to_be_bytes());
        // The lowest digit must change too: it is all of a value of one byte.
        let number = request_id.wrapping_add(request_id / PUBLISHERS as u32);
        // ASCII letters keep the value's length the same in every encoding.
        for (digit, byte) in self.bytes[self.changing.clone()].iter_mut().enumerate() {
            *byte = b'a' + (number >> (4 * digit) & 15) as u8;
        }
        wire::append_as(out, &self.bytes, request_id);
    }
}

fn service(connection: usize) -> String {
    format!("com.example.Publish{connection}:1.0@DEFAULT")
}

fn write_rows(
    benches: &[PublishBench],
    options: &Publish,
    outstanding: usize,
    report: &mut Report,
) {
    let first = &benches[0];
    for bench in benches {
        let rounds = &bench.rounds;
        let ratios = |of: fn(&PublishRound) -> f64| -> Option<Vec<f64>> {
            let pairs = first.rounds.iter().zip(rounds);
            let ratios = pairs.map(|(ours, theirs)| rounded(of(ours) / of(theirs)));
            (!std::ptr::eq(bench, first)).then(|| ratios.collect())
        };
        let rates = ratios(PublishRound::per_second);
        let cpu = ratios(|round| round.server_us().unwrap_or(f64::NAN));
        let latency = |quantile| {
            rounded(bench.generator.load.latency.value_at_quantile(quantile) as f64 / 1e3)
        };
        let server_us: Option<Vec<_>> = rounds.iter().map(PublishRound::server_us).collect();
        let server_busy: Option<Vec<_>> =
            rounds.iter().map(|round| round.window.server_busy()).collect();
        report.row(
            TITLE,
            json!({
                "connections": options.connections,
                "outstanding": outstanding,
                "server": bench.target.name,
                "per_second": median(rounds.iter().map(PublishRound::per_second)).round(),
                "best": rounds.iter().map(|round| round.per_second().round()).max_by(f64::total_cmp),
                "p50_us": latency(0.5),
                "p99_us": latency(0.99),
                "pushes": bench.generator.load.pushes,
                "server_us": server_us.map(|all| rounded(median(all))),
                "server_busy": server_busy.map(|all| rounded(median(all))),
                "client_busy": rounded(median(rounds.iter().map(|round| round.window.client_busy()))),
                "rate_ratio": rates.clone().map(|all| rounded(median(all))),
                "cpu_ratio": cpu.map(|all| rounded(median(all))),
                "rate_ratio_rounds": rates,
            }),
        );
        bench.problem().into_iter().for_each(|problem| report.problem(problem));
        let windows: Vec<_> = rounds.iter().map(|round| round.window).collect();
        let load = format!("publish, {outstanding} outstanding");
        meter::check_bottleneck(&load, &bench.target.name, &windows, report);
    }
}

fn draw(benches: &[PublishBench], outstanding: usize, report: &mut Report) {
    let per_second = median(benches[0].rounds.iter().map(PublishRound::per_second));
    let comparison = benches.get(1).map_or_else(String::new, |other| {
        let theirs = median(other.rounds.iter().map(PublishRound::per_second));
        format!("{} {:.0} k", other.target.name, theirs / 1e3)
    });
    report.headline(
        format!("{:.0} k/s", per_second / 1e3),
        format!("registrations, {outstanding} outstanding per connection"),
        comparison,
    );
    let latencies =
        benches.iter().map(|bench| (bench.target.name.as_str(), &bench.generator.load.latency));
    report.plot(
        TITLE,
        Plot::distribution(
            format!("Time to the answer, {outstanding} outstanding"),
            "ms",
            latencies,
        ),
    );
    let rates = benches.iter().map(|bench| bench.generator.load.timeline.rates(&bench.target.name));
    report.plot(
        TITLE,
        Plot::over_time(
            format!("Registrations per second, {outstanding} outstanding, servers in turns"),
            "per second",
            rates.collect(),
        ),
    );
}

#[cfg(test)]
mod tests {
    use rollcall_protocol::sofa::PublisherRegister;

    use super::*;
    use crate::harness::clients::first_frame;

    #[test]
    fn a_value_of_any_length_changes_with_each_registration() {
        for payload in [0, 1, 7, 8, 15, 16, 17, 200, 70_000] {
            let text = "0".repeat(payload);
            let mut prepared = PreparedFrame::new(service(0), wire::register_id(1, 0), &text);

            let values = [0, PUBLISHERS as u32].map(|request_id| {
                let mut bytes = Vec::new();
                prepared.append(request_id, &mut bytes);
                let (frame, _) = first_frame(&bytes).expect("valid").expect("complete");
                let request = PublisherRegister::decode(frame.content).expect("a registration");
                let text = request.boxes.texts().flatten().next().expect("a value");
                text.to_string_lossy().into_owned()
            });

            assert_eq!(values.each_ref().map(String::len), [payload; 2]);
            assert_eq!(values[0] == values[1], payload == 0);
        }
    }
}
