//! The `mixed` scenario: many mostly idle clients, a rolling deployment, heartbeats, and a few
//! clients that never read.
//!
//! Servers run one after another, not in alternating rounds. Setting up SOFARegistry takes a
//! minute, in which another server would drop its thousands of silent clients, and keeping them
//! alive would load the shared CPU.
//!
//! Three latencies are measured: registration, heartbeat, and the push of a change to a few probe
//! subscribers.

use std::io;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use rollcall_core::protocol::bolt::{Frame, Kind as FrameKind};
use rollcall_core::protocol::sofa::{Boxes, ReceivedData, received_data};
use serde_json::json;

use crate::args::Mixed;
use crate::harness::clients::{Clients, FrameHandler};
use crate::harness::host::CpuLayout;
use crate::harness::kind::Kind;
use crate::harness::meter::{self, Meter, Window};
use crate::harness::options::CommonOptions;
use crate::harness::passive_clients::{PassiveClients, is_accepted};
use crate::harness::progress::Progress;
use crate::harness::retries::Retries;
use crate::harness::target::Target;
use crate::harness::timeline::{Timeline, latency_histogram, nanos};
use crate::harness::wire::{self, Registration};
use crate::report::{Plot, Report, quantile_ms, rounded};

/// The time after which missing responses count as lost.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The silence after which a server is assumed to be done. SOFARegistry batches changes for about a
/// second.
const QUIET: Duration = Duration::from_secs(1);
/// Clients that share a service.
const CLIENTS_PER_SERVICE: usize = 50;
/// Subscribers of the service whose push latency is measured.
const PROBES: usize = 20;
const PROBE_DATA_ID: &str = "com.example.Probe:1.0@DEFAULT";
/// The intervals of probe changes and heartbeats. The deployment rate is an option.
const PROBE_INTERVAL: Duration = Duration::from_millis(50);
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(5);

const TITLE: &str = "mixed: a deployment rolls through many clients";

/// Runs the workload against each server.
pub(crate) fn run(
    common: &CommonOptions,
    options: &Mixed,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    for target in Target::all(common, layout)? {
        let progress = Progress::new(format!("mixed, {}", target.name), 2);
        progress.begin(format_args!("{} clients come", options.clients));
        let mut bench = MixedBench::set_up(target, options)?;
        progress.step();
        progress.begin("the day");
        let window = bench.run(options)?;
        drop(progress);
        write_rows(&bench, options, &window, report);
        draw(&bench, report);
    }
    Ok(())
}

/// One server with its clients.
struct MixedBench {
    target: Target,
    clients: Clients,
    state: ClientState,
    /// The current connection of each client. A redeployed client gets a new one.
    connections: Vec<usize>,
    probe_publisher: usize,
}

impl MixedBench {
    fn set_up(target: Target, options: &Mixed) -> io::Result<Self> {
        let mut clients = Clients::new()?;
        let mut passive = PassiveClients::default();
        let connections = clients.connect(target.address, options.clients)?;
        passive.register(&mut clients, connections.clone(), 1, |client, out| {
            write(client, 1, out);
            2
        })?;
        // The non-reading clients have their initial lists and stop reading here.
        for client in (0..options.clients).filter(|client| never_reads(*client, options)) {
            clients.set_reading(client, false)?;
        }
        let probes = clients.connect(target.address, PROBES)?;
        passive.register(&mut clients, probes.clone(), 1, |probe, out| {
            registration(PROBE_DATA_ID.to_owned(), 3, probe, 1).subscribe(1, out);
            1
        })?;
        let probe_publisher = clients.connect(target.address, 1)?.start;
        // Drain the pushes caused by setup, so that they are not measured.
        clients.drain(QUIET, TIMEOUT, &mut passive)?;
        let mut state = ClientState::new(probes.start, target.kind, options);
        state.refused += passive.refused;
        state.closed += passive.closed;
        Ok(Self {
            target,
            clients,
            state,
            connections: connections.collect(),
            probe_publisher,
        })
    }

    fn run(&mut self, options: &Mixed) -> io::Result<Window> {
        let meter = Meter::start(&self.target);
        let end = Instant::now() + Duration::from_secs(options.seconds);
        for latency in self.state.latencies() {
            latency.timeline.begin();
        }
        let deploy_every =
            Duration::from_secs(1) / u32::try_from(options.deploys.max(1)).unwrap_or(u32::MAX);
        let mut due = [Instant::now(); 3];
        let mut counts = [0_usize; 3];
        while Instant::now() < end {
            let periods = [deploy_every, HEARTBEAT_INTERVAL, PROBE_INTERVAL];
            for event in 0..due.len() {
                if Instant::now() >= due[event] {
                    due[event] += periods[event];
                    counts[event] += 1;
                    self.trigger(event, counts[event], options)?;
                }
            }
            let next = due.iter().min().copied().unwrap_or(end);
            self.clients.poll(
                next.saturating_duration_since(Instant::now()),
                &mut self.state,
            )?;
        }
        let done = |state: &ClientState| state.in_flight() == 0;
        self.clients.poll_until(TIMEOUT, &mut self.state, done)?;
        self.state.lost = self.state.in_flight();
        Ok(meter.stop())
    }

    fn trigger(&mut self, event: usize, count: usize, options: &Mixed) -> io::Result<()> {
        match event {
            0 => self.redeploy(count, options),
            1 => self.send_heartbeat(count, options),
            _ => self.probe(count),
        }
    }

    /// Restarts a client: a new connection sends the same registrations with the next version.
    fn redeploy(&mut self, count: usize, options: &Mixed) -> io::Result<()> {
        let client = count % options.clients;
        if never_reads(client, options) {
            return Ok(());
        }
        let former = std::mem::replace(&mut self.connections[client], 0);
        self.clients.close(former);
        let connection = self.clients.connect(self.target.address, 1)?.start;
        self.connections[client] = connection;
        let mut frames = Vec::new();
        write(
            client,
            2 + i64::try_from(count / options.clients).expect("a run ends"),
            &mut frames,
        );
        self.state.registered.push((connection, Instant::now(), 2));
        self.state.retries.on_sent(connection, &frames);
        self.clients.send(connection, &frames)
    }

    fn send_heartbeat(&mut self, count: usize, options: &Mixed) -> io::Result<()> {
        // Use a different stride than the deployment, so that the two hit different clients.
        let client = count * 7 % options.clients;
        if never_reads(client, options) {
            return Ok(());
        }
        let connection = self.connections[client];
        let mut frame = Vec::new();
        wire::heartbeat(1, &mut frame);
        self.state.heartbeats.push((connection, Instant::now(), 1));
        self.clients.send(connection, &frame)
    }

    fn probe(&mut self, count: usize) -> io::Result<()> {
        let boxes: Boxes = [wire::text(count as u64, 64).as_str()]
            .into_iter()
            .collect();
        let version = i64::try_from(count).expect("a run ends");
        let mut frame = Vec::new();
        registration(PROBE_DATA_ID.to_owned(), 1, usize::MAX >> 24, version)
            .publish(1, &boxes, &mut frame);
        self.state.changes.push(Instant::now());
        self.clients.send(self.probe_publisher, &frame)
    }
}

/// Whether a client is one of those that stop reading.
fn never_reads(client: usize, options: &Mixed) -> bool {
    options.deaf_percent > 0 && client % 100 < options.deaf_percent
}

fn registration(data_id: String, kind: u16, number: usize, version: i64) -> Registration {
    Registration {
        data_id,
        register_id: wire::register_id(kind, number),
        version,
    }
}

fn write(client: usize, version: i64, out: &mut Vec<u8>) {
    let service = || {
        format!(
            "com.example.Mixed{}:1.0@DEFAULT",
            client / CLIENTS_PER_SERVICE
        )
    };
    let boxes: Boxes = [format!("10.0.0.1:12200?client={client}&version={version}").as_str()]
        .into_iter()
        .collect();
    registration(service(), 1, client, version).publish(1, &boxes, out);
    registration(service(), 2, client, version).subscribe(2, out);
}

/// The state of all clients and their pending requests.
struct ClientState {
    acknowledgement: Vec<u8>,
    /// Whether each of the initial connections never reads.
    is_not_reading: Vec<bool>,
    first_probe: usize,
    /// The latest change and version received by each probe.
    seen: Vec<(usize, i64)>,
    changes: Vec<Instant>,
    registered: Vec<(usize, Instant, usize)>,
    heartbeats: Vec<(usize, Instant, usize)>,
    pushes: usize,
    /// Pushes without a new change.
    repeats: usize,
    refused: usize,
    wrong: usize,
    /// Responses and changes that never arrived.
    lost: usize,
    closed: usize,
    retries: Retries,
    registration: Latency,
    heartbeat: Latency,
    push: Latency,
}

/// The latencies of one kind of event.
struct Latency {
    times: Histogram<u64>,
    timeline: Timeline,
}

impl Latency {
    fn new() -> Self {
        Self {
            times: latency_histogram(),
            timeline: Timeline::default(),
        }
    }

    fn record(&mut self, since: Instant) {
        let now = Instant::now();
        let nanos = nanos(now - since);
        self.times.saturating_record(nanos);
        self.timeline.record(now, nanos);
    }
}

impl ClientState {
    fn new(first_probe: usize, kind: Kind, options: &Mixed) -> Self {
        Self {
            acknowledgement: wire::acknowledgement(),
            is_not_reading: (0..options.clients)
                .map(|client| never_reads(client, options))
                .collect(),
            first_probe,
            seen: vec![(0, 0); PROBES],
            changes: Vec::new(),
            registered: Vec::new(),
            heartbeats: Vec::new(),
            pushes: 0,
            repeats: 0,
            refused: 0,
            wrong: 0,
            lost: 0,
            closed: 0,
            retries: Retries::new(kind),
            registration: Latency::new(),
            heartbeat: Latency::new(),
            push: Latency::new(),
        }
    }

    fn latencies(&mut self) -> [&mut Latency; 3] {
        [&mut self.registration, &mut self.heartbeat, &mut self.push]
    }

    fn in_flight(&self) -> usize {
        let unseen = self
            .seen
            .iter()
            .filter(|(seen, _)| *seen < self.changes.len())
            .count();
        // Heartbeats are not counted, because a client may close its connection before the response
        // arrives.
        self.registered.len() + unseen
    }

    fn on_push(&mut self, connection: usize, frame: &Frame<'_>) {
        self.pushes += 1;
        let Some((seen, version)) = connection
            .checked_sub(self.first_probe)
            .and_then(|probe| self.seen.get_mut(probe))
        else {
            return;
        };
        let push = ReceivedData::decode(frame.content).unwrap_or_default();
        let text = push
            .data
            .first()
            .and_then(|(_, boxes)| boxes.texts().flatten().next());
        let change =
            text.and_then(|text| usize::from_str_radix(text.to_string_lossy().get(..16)?, 16).ok());
        let valid_change = change.filter(|change| {
            (*seen..=self.changes.len()).contains(change) && push.version > Some(*version)
        });
        let Some(change) = valid_change else {
            self.wrong += 1;
            return;
        };
        self.repeats += usize::from(change == *seen);
        for at in &self.changes[*seen..change] {
            self.push.record(*at);
        }
        (*seen, *version) = (change, push.version.unwrap_or_default());
    }
}

/// Counts a response, and records the latency when it is the last one expected.
fn on_response(
    waiting: &mut Vec<(usize, Instant, usize)>,
    connection: usize,
    latency: &mut Latency,
) {
    let Some(index) = waiting.iter().position(|(other, ..)| *other == connection) else {
        return;
    };
    waiting[index].2 -= 1;
    if waiting[index].2 == 0 {
        let (_, at, _) = waiting.remove(index);
        latency.record(at);
    }
}

impl FrameHandler for ClientState {
    fn on_frame(&mut self, connection: usize, frame: &Frame<'_>, out: &mut Vec<u8>) {
        match frame.kind {
            FrameKind::Request { .. } if frame.class == received_data::CLASS.as_bytes() => {
                self.on_push(connection, frame);
                wire::append_as(out, &self.acknowledgement, frame.request_id);
            }
            FrameKind::Response { .. } if is_accepted(frame) => {
                self.retries.on_accepted(connection, frame.request_id);
                on_response(&mut self.registered, connection, &mut self.registration);
            }
            FrameKind::Response { .. } if self.retries.retry(connection, frame.request_id, out) => {
            }
            FrameKind::HeartbeatAck { .. } => {
                on_response(&mut self.heartbeats, connection, &mut self.heartbeat)
            }
            _ => self.refused += 1,
        }
    }

    fn on_close(&mut self, connection: usize) {
        // A server may close a connection that is never read. Redeployed clients have higher
        // connection indexes.
        let is_not_reading = self
            .is_not_reading
            .get(connection)
            .copied()
            .unwrap_or(false);
        self.closed += usize::from(!is_not_reading);
    }
}

fn write_rows(bench: &MixedBench, options: &Mixed, window: &Window, report: &mut Report) {
    let (name, state) = (bench.target.name.as_str(), &bench.state);
    report.row(
        TITLE,
        json!({
            "clients": options.clients,
            "deploys_per_second": options.deploys,
            "deaf_percent": options.deaf_percent,
            "server": name,
            "pushes": state.pushes,
            "repeats": state.repeats,
            "sent_again": state.retries.count,
            "push_p50_ms": quantile_ms(&state.push.times, 0.5),
            "push_p99_ms": quantile_ms(&state.push.times, 0.99),
            "registration_p50_ms": quantile_ms(&state.registration.times, 0.5),
            "registration_p99_ms": quantile_ms(&state.registration.times, 0.99),
            "heartbeat_p50_ms": quantile_ms(&state.heartbeat.times, 0.5),
            "heartbeat_p99_ms": quantile_ms(&state.heartbeat.times, 0.99),
            "rss_mib": bench.target.resident_kib().map(|kib| rounded(kib as f64 / 1024.0)),
            "server_busy": window.server_busy().map(rounded),
            "client_busy": rounded(window.client_busy()),
        }),
    );
    let repeats = if bench.target.kind.has_weaker_guarantees() {
        0
    } else {
        state.repeats
    };
    let wrong = state.wrong + repeats;
    if state.refused + wrong + state.lost + state.closed > 0 {
        report.problem(format!(
            "{name}: {} refused, {wrong} wrong pushes, {} answers never came, {} connections ended",
            state.refused, state.lost, state.closed
        ));
    }
    meter::check_bottleneck("mixed", name, &[*window], report);
}

fn draw(bench: &MixedBench, report: &mut Report) {
    let (name, state) = (&bench.target.name, &bench.state);
    let latencies = [
        ("push", &state.push),
        ("registration", &state.registration),
        ("heartbeat", &state.heartbeat),
    ];
    for (what, latency) in latencies {
        report.headline(
            format!("{:.1} ms", quantile_ms(&latency.times, 0.99)),
            format!("p99 of a {what} while a deployment rolls through"),
            name.clone(),
        );
    }
    let times = latencies.map(|(what, latency)| (what, &latency.times));
    report.plot(
        TITLE,
        Plot::distribution(format!("Latencies of {name}"), "ms", times),
    );
    let slowest = latencies.map(|(what, latency)| latency.timeline.slowest_ms(what));
    report.plot(
        TITLE,
        Plot::over_time(
            format!("Slowest of every 50 ms, {name}"),
            "ms",
            slowest.into(),
        ),
    );
}
