//! The `neighbours` scenario: registration and heartbeat latency on separate connections during a
//! continuous fan-out on the same core.
//!
//! Requests are sent at fixed times by a real-time thread, because it shares its CPU with the
//! thread that receives the pushes. This keeps the load generator's own delay out of the result.
//! Latency counts from the due time.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use rollcall_core::protocol::bolt::{Frame, Kind};
use rollcall_core::protocol::sofa::Boxes;
use serde_json::json;

use crate::args::Neighbours;
use crate::harness::clients::{Address, Clients, FrameHandler};
use crate::harness::host::{self, CpuLayout};
use crate::harness::meter::{Meter, Window};
use crate::harness::options::CommonOptions;
use crate::harness::passive_clients::{PassiveClients, is_accepted};
use crate::harness::progress::Progress;
use crate::harness::target::Target;
use crate::harness::timeline::{Timeline, latency_histogram, nanos};
use crate::harness::wire::{self, Registration};
use crate::report::{Plot, Report, bytes, format_number, quantile_ms, rounded};
use crate::scenarios::fanout::FanoutBench;

/// Connections that send the measured requests. There are enough that none has two in flight when
/// the server is slow.
const CONNECTIONS: usize = 100;
/// The time limit for the last responses.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The baseline lasts the load duration divided by this.
const BASELINE_DIVISOR: u32 = 4;
/// The registration id kind of each phase. Versions restart in each phase, so the ids must differ.
const QUIET: u16 = 4;
const BUSY: u16 = 5;
const LISTED: u16 = 6;
/// The value size of each publisher in the long list, and the number of its subscribers.
const LISTED_TEXT: usize = 1_700;
const LONG_LIST_SUBSCRIBERS: usize = 100;
/// Publishers per connection.
const PUBLISHERS_EACH: usize = 1_000;
/// The title of this scenario's table.
pub(crate) const TITLE: &str = "neighbours: others, while one core pushes to many back to back";
/// The row label of the fan-out phase.
pub(crate) const LOADED: &str = "back to back";
/// The row label of the long-list phase.
pub(crate) const LONG: &str = "a long list";

/// Measures latency without background load, then with it.
pub(crate) fn run(
    common: &CommonOptions,
    options: &Neighbours,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let loaded = Duration::from_millis(options.load_ms);
    for target in Target::all(common, layout)? {
        let progress = Progress::new(format!("neighbours, {}", target.name), 4);
        progress.begin(format_args!("{} subscribers come", options.subscribers));
        let mut bench = FanoutBench::set_up(target, options.subscribers)?;
        progress.step();
        progress.begin("others alone");
        let (address, rate) = (bench.target.address, options.rate);
        let meter = Meter::start(&bench.target);
        let quiet = measure_phase(meter, address, rate, loaded / BASELINE_DIVISOR, QUIET, None)?;
        progress.step();
        progress.begin("others while it pushes");
        let meter = Meter::start(&bench.target);
        let mut push = || bench.deliver(options.payload).map(|_| options.subscribers);
        let busy = measure_phase(meter, address, rate, loaded, BUSY, Some(&mut push))?;
        progress.step();
        let size = PushSize { subscribers: options.subscribers, bytes: options.payload };
        write_rows(&bench.target, size, "none", &quiet, report);
        write_rows(&bench.target, size, LOADED, &busy, report);
        if options.listed > 0 {
            progress.begin("others while it pushes a long list");
            let mut list = LongList::set_up(&bench.target, options.listed)?;
            let meter = Meter::start(&bench.target);
            let long_list =
                measure_phase(meter, address, rate, loaded, LISTED, Some(&mut || list.push()))?;
            let size = PushSize {
                subscribers: LONG_LIST_SUBSCRIBERS,
                bytes: options.listed * LISTED_TEXT,
            };
            write_rows(&bench.target, size, LONG, &long_list, report);
            list.passive.problem().into_iter().for_each(|it| report.problem(it));
        }
        drop(progress);
        draw(&bench, options, &quiet.latencies, &busy.latencies, report);
        bench.problem().into_iter().for_each(|problem| report.problem(problem));
    }
    Ok(())
}

/// The measurements of one phase.
struct LatencyPhase {
    latencies: RequestLatencies,
    pushes: usize,
    window: Window,
}

/// Publishes a change, waits until all subscribers have it, and returns the number of pushes.
type Push<'a> = &'a mut dyn FnMut() -> io::Result<usize>;

/// Measures request latency for the given time while calling `push`, if any, in a loop.
fn measure_phase(
    meter: Meter,
    address: Address,
    rate: u32,
    duration: Duration,
    kind: u16,
    mut push: Option<Push<'_>>,
) -> io::Result<LatencyPhase> {
    let mut pushes = 0;
    let latencies = thread::scope(|scope| {
        let others = scope.spawn(move || RequestLatencies::measure(address, rate, duration, kind));
        while let Some(push) = push.as_mut().filter(|_| !others.is_finished()) {
            pushes += push()?;
        }
        others.join().unwrap_or_else(|_| Err(io::Error::other("the thread of the others panicked")))
    })?;
    Ok(LatencyPhase { latencies, pushes, window: meter.stop() })
}

/// A service with a long list, which every push carries in full.
struct LongList {
    clients: Clients,
    passive: PassiveClients,
    changes: usize,
}

impl LongList {
    fn set_up(target: &Target, publishers: usize) -> io::Result<Self> {
        let (mut clients, mut passive) = (Clients::new()?, PassiveClients::default());
        let connections = clients.connect(target.address, publishers.div_ceil(PUBLISHERS_EACH))?;
        passive.register(&mut clients, connections, 0, |connection, frames| {
            let first = connection * PUBLISHERS_EACH;
            let last = publishers.min(first + PUBLISHERS_EACH);
            (first..last).for_each(|number| publish(number, number, 1, frames));
            last - first
        })?;
        let listeners = clients.connect(target.address, LONG_LIST_SUBSCRIBERS)?;
        passive.register(&mut clients, listeners, 1, |connection, frames| {
            listed(8, connection, 1).subscribe(0, frames);
            1
        })?;
        Ok(Self { clients, passive, changes: 0 })
    }

    fn push(&mut self) -> io::Result<usize> {
        self.changes += 1;
        let mut frame = Vec::new();
        publish(0, self.changes, 1 + self.changes, &mut frame);
        self.clients.register(0, &frame)?;
        let pushes = self.passive.pushes + LONG_LIST_SUBSCRIBERS;
        let all_have_it = |passive: &PassiveClients| passive.pushes >= pushes;
        if self.clients.poll_until(TIMEOUT, &mut self.passive, all_have_it)? {
            Ok(LONG_LIST_SUBSCRIBERS)
        } else {
            Err(io::Error::other("a long list did not reach everybody"))
        }
    }
}

/// Builds a registration for the long list.
fn listed(kind: u16, number: usize, version: usize) -> Registration {
    Registration {
        data_id: "com.example.Long:1.0@DEFAULT".to_owned(),
        register_id: wire::register_id(kind, number),
        version: version as i64,
    }
}

/// Appends a registration that publishes value number `text` to the long list.
fn publish(publisher: usize, text: usize, version: usize, frames: &mut Vec<u8>) {
    let text = wire::text(text as u64, LISTED_TEXT);
    let boxes = [text.as_str()].into_iter().collect();
    listed(7, publisher, version).publish(0, &boxes, frames);
}

/// The measured requests and their latencies.
struct RequestLatencies {
    due: Vec<Instant>,
    registration: Histogram<u64>,
    heartbeat: Histogram<u64>,
    timeline: Timeline,
    unanswered: usize,
    wrong: usize,
    is_realtime: bool,
}

impl RequestLatencies {
    /// Sends registrations and heartbeats alternately, each at `rate` per second.
    fn measure(address: Address, rate: u32, duration: Duration, kind: u16) -> io::Result<Self> {
        let mut latencies = Self {
            due: Vec::new(),
            registration: latency_histogram(),
            heartbeat: latency_histogram(),
            timeline: Timeline::default(),
            unanswered: 0,
            wrong: 0,
            is_realtime: host::set_realtime_priority(),
        };
        let mut clients = Clients::new()?;
        clients.connect(address, CONNECTIONS)?;
        let period = Duration::from_secs(1) / (2 * rate.max(1));
        let start = Instant::now();
        latencies.timeline.begin();
        for number in 0.. {
            let due = start + period * number;
            if due > start + duration {
                break;
            }
            while Instant::now() < due {
                clients.poll(due.saturating_duration_since(Instant::now()), &mut latencies)?;
            }
            latencies.due.push(due);
            latencies.unanswered += 1;
            clients.register(number as usize % CONNECTIONS, &encode_request(number, kind))?;
        }
        clients.poll_until(TIMEOUT, &mut latencies, |latencies| latencies.unanswered == 0)?;
        Ok(latencies)
    }
}

/// Encodes a registration for even numbers and a heartbeat for odd ones. The number is the request
/// id.
fn encode_request(number: u32, kind: u16) -> Vec<u8> {
    let mut frame = Vec::new();
    if number % 2 == 1 {
        wire::heartbeat(number, &mut frame);
        return frame;
    }
    let boxes: Boxes = [wire::text(u64::from(number), 64).as_str()].into_iter().collect();
    let client = number as usize % CONNECTIONS;
    let registration = Registration {
        data_id: format!("com.example.Neighbour{client}:1.0@DEFAULT"),
        register_id: wire::register_id(kind, client),
        version: i64::from(number) + 1,
    };
    registration.publish(number, &boxes, &mut frame);
    frame
}

impl FrameHandler for RequestLatencies {
    fn on_frame(&mut self, _: usize, frame: &Frame<'_>, _: &mut Vec<u8>) {
        let times = match frame.kind {
            Kind::Response { .. } if is_accepted(frame) => &mut self.registration,
            Kind::HeartbeatAck { .. } => &mut self.heartbeat,
            _ => {
                self.wrong += 1;
                return;
            }
        };
        let Some(due) = self.due.get(frame.request_id as usize) else {
            self.wrong += 1;
            return;
        };
        let now = Instant::now();
        let nanos = nanos(now - *due);
        times.saturating_record(nanos);
        self.timeline.record(now, nanos);
        self.unanswered -= 1;
    }

    fn on_close(&mut self, _: usize) {
        self.wrong += 1;
    }
}

/// The size of the fan-out that runs in the background.
#[derive(Clone, Copy)]
struct PushSize {
    subscribers: usize,
    bytes: usize,
}

fn write_rows(
    target: &Target,
    size: PushSize,
    load: &str,
    seen: &LatencyPhase,
    report: &mut Report,
) {
    let name = target.name.as_str();
    let PushSize { subscribers, bytes } = size;
    let LatencyPhase { latencies, pushes, window } = seen;
    report.row(
        TITLE,
        json!({
            "subscribers": subscribers,
            "bytes": bytes,
            "server": name,
            "pushes_to_many": load,
            "pushes": pushes,
            "registration_p50_ms": quantile_ms(&latencies.registration, 0.5),
            "registration_p99_ms": quantile_ms(&latencies.registration, 0.99),
            "heartbeat_p50_ms": quantile_ms(&latencies.heartbeat, 0.5),
            "heartbeat_p99_ms": quantile_ms(&latencies.heartbeat, 0.99),
            "max_ms": rounded(latencies.registration.max().max(latencies.heartbeat.max()) as f64 / 1e6),
            "server_busy": window.server_busy().map(rounded),
            "client_busy": rounded(window.client_busy()),
        }),
    );
    if latencies.wrong + latencies.unanswered > 0 {
        report.problem(format!(
            "{name}: {} of the others were refused or cut, {} never answered",
            latencies.wrong, latencies.unanswered
        ));
    }
    if !latencies.is_realtime {
        report.doubt(format!(
            "{name}: no real-time priority for the others' thread: its latencies include the time in which the client receives pushes"
        ));
    }
}

fn draw(
    bench: &FanoutBench,
    options: &Neighbours,
    quiet: &RequestLatencies,
    busy: &RequestLatencies,
    report: &mut Report,
) {
    let many = format!(
        "while {} x {} go out back to back",
        format_number(options.subscribers as f64),
        bytes(options.payload)
    );
    for (what, times, alone) in [
        ("registration", &busy.registration, &quiet.registration),
        ("heartbeat", &busy.heartbeat, &quiet.heartbeat),
    ] {
        report.headline(
            format!("{} ms", format_number(quantile_ms(times, 0.99))),
            format!("p99 of a {what} {many}"),
            format!("alone {} ms", format_number(quantile_ms(alone, 0.99))),
        );
    }
    report.plot(
        TITLE,
        Plot::distribution(
            format!("Time to the answer, {}", bench.target.name),
            "ms",
            [
                ("registration", &busy.registration),
                ("heartbeat", &busy.heartbeat),
                ("registration, no pushes", &quiet.registration),
                ("heartbeat, no pushes", &quiet.heartbeat),
            ],
        ),
    );
    report.plot(
        TITLE,
        Plot::over_time(
            format!("Slowest of every 50 ms, {}", bench.target.name),
            "ms",
            vec![quiet.timeline.slowest_ms("no pushes"), busy.timeline.slowest_ms(LOADED)],
        ),
    );
}
