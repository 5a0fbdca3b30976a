//! The `neighbours` scenario: registration and heartbeat latency on separate connections during a
//! continuous fan-out on the same core.

use std::io;
use std::time::Duration;

use serde_json::json;

use super::bystanders::{Bystanders, Latencies, Timed};
use crate::args::Neighbours;
use crate::harness::clients::Clients;
use crate::harness::host::CpuLayout;
use crate::harness::options::CommonOptions;
use crate::harness::passive_clients::PassiveClients;
use crate::harness::progress::Progress;
use crate::harness::target::Target;
use crate::harness::wire::{self, Registration};
use crate::load::cluster::Cluster;
use crate::report::{Plot, Report, bytes, format_number, quantile_ms, rounded};
use crate::scenarios::fanout::FanoutBench;

/// The time limit for one push of the long list to all its subscribers.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The baseline lasts the load duration divided by this.
const BASELINE_DIVISOR: u32 = 4;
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
        let cluster = Cluster::from(&bench.target);
        let quiet = measure_phase(&cluster, options.rate, loaded / BASELINE_DIVISOR, None)?;
        progress.step();
        progress.begin("others while it pushes");
        let mut push = || bench.deliver(options.payload).map(|_| options.subscribers);
        let busy = measure_phase(&cluster, options.rate, loaded, Some(&mut push))?;
        progress.step();
        let size = PushSize { subscribers: options.subscribers, bytes: options.payload };
        write_rows(&bench.target, size, "none", &quiet, report);
        write_rows(&bench.target, size, LOADED, &busy, report);
        if options.listed > 0 {
            progress.begin("others while it pushes a long list");
            let mut list = LongList::set_up(&bench.target, options.listed)?;
            let long_list =
                measure_phase(&cluster, options.rate, loaded, Some(&mut || list.push()))?;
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
    latencies: Latencies,
    pushes: usize,
}

/// Publishes a change, waits until all subscribers have it, and returns the number of pushes.
type Push<'a> = &'a mut dyn FnMut() -> io::Result<usize>;

/// Measures request latency for the given time while calling `push`, if any, in a loop.
fn measure_phase(
    cluster: &Cluster,
    rate: u32,
    duration: Duration,
    mut push: Option<Push<'_>>,
) -> io::Result<LatencyPhase> {
    let bystanders = Bystanders { timed: Timed::Heartbeats, rate, duration };
    let (latencies, pushes) = bystanders.measure(cluster.clone(), |is_over| {
        let mut pushes = 0;
        while let Some(push) = push.as_mut().filter(|_| !is_over()) {
            pushes += push()?;
        }
        Ok(pushes)
    })?;
    Ok(LatencyPhase { latencies, pushes })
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
    let LatencyPhase { latencies, pushes } = seen;
    let window = latencies.window;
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
    latencies.report_problems(target, report);
}

fn draw(
    bench: &FanoutBench,
    options: &Neighbours,
    quiet: &Latencies,
    busy: &Latencies,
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
