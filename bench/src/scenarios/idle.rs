//! The `idle` scenario: server and kernel memory per idle connection, subscription and publisher,
//! and what remains after the clients disconnect.

use std::time::{Duration, Instant};
use std::{io, thread};

use rollcall_protocol::sofa::Boxes;
use serde_json::json;

use crate::args::Idle;
use crate::harness::clients::Clients;
use crate::harness::host::CpuLayout;
use crate::harness::options::CommonOptions;
use crate::harness::passive_clients::PassiveClients;
use crate::harness::process;
use crate::harness::progress::Progress;
use crate::harness::target::Target;
use crate::harness::wire::{self, Registration};
use crate::report::{Plot, Report, Series, TimeSeries, format_number, rounded};
use crate::scenarios::fanout;

/// Row labels.
pub(crate) const CONNECTION: &str = "connection + subscription";
pub(crate) const PUBLISHER: &str = "publisher";
/// Services that the subscriptions are spread over.
const SERVICES: usize = 100;
const PUBLISHERS_PER_CONNECTION: usize = 1_000;
/// The published value.
const TEXT: &str = "10.0.0.1:12200";
/// Connections added between two memory samples.
const CONNECTIONS_PER_SAMPLE: usize = 500;
/// The interval between memory samples after the clients disconnect.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Progress steps other than the connection counts: start, publishers and end.
const OTHER_STEPS: usize = 3;
/// The title of this scenario's table.
pub(crate) const TITLE: &str = "idle: what clients cost that do nothing";

/// Adds clients in steps and reads the server's memory after each step and after all disconnect.
pub(crate) fn run(
    common: &CommonOptions,
    options: &Idle,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let progress = Progress::new("idle", options.connections.len() + OTHER_STEPS);
    let mut bench = IdleBench {
        target: Target::start(common.spawn, layout, common.cores)?,
        clients: Clients::new()?,
        passive: PassiveClients::default(),
        start: Memory::default(),
        idle: Duration::from_millis(options.rest_ms),
        samples: Vec::new(),
    };
    progress.begin("nobody is there");
    bench.idle()?;
    bench.start = bench.memory();
    bench.write_row("start", 0, 0, report)?;
    progress.step();
    for &count in &options.connections {
        progress.begin(format_args!("{count} connections"));
        bench.subscribe(count)?;
        let each = bench.write_row(CONNECTION, count, 0, report)?;
        let is_last = Some(&count) == options.connections.last();
        if is_last && options.publishers == 0 {
            let what = "of the server per idle connection with a subscription";
            headline(each, what, count, report);
        }
        progress.step();
    }
    if options.publishers > 0 {
        progress.begin(format_args!("{} publishers", options.publishers));
        bench.start = bench.memory();
        bench.publish(options.publishers)?;
        let each = bench.write_row(PUBLISHER, options.publishers, TEXT.len(), report)?;
        let what = "of the server per publisher record, its text included";
        headline(each, what, options.publishers, report);
    }
    progress.step();
    progress.begin("all leave");
    bench.clients = Clients::new()?;
    let left = bench.sample_after_disconnect(Duration::from_secs(options.after_s), report)?;
    drop(progress);
    draw(&bench, left, report);
    bench.passive.problem().into_iter().for_each(|problem| report.problem(problem));
    Ok(())
}

/// Connects `count` idle subscribers of any protocol and reports the server's memory per
/// subscriber.
pub(crate) fn measure_subscribers(
    target: Target,
    count: usize,
    rest_ms: u64,
    title: &str,
    report: &mut Report,
) -> io::Result<()> {
    let rest = || thread::sleep(Duration::from_millis(rest_ms));
    rest();
    let before = target.resident_kib();
    let bench = fanout::FanoutBench::set_up(target, count)?;
    rest();
    let after = bench.target.resident_kib();
    let more = after.zip(before).map(|(after, before)| after.saturating_sub(before));
    let each = more.map(|kib| (kib << 10) as f64 / count as f64);
    report.row(
        title,
        json!({
            "connections": count,
            "server": bench.target.name,
            "bytes_each": each.map(f64::round),
        }),
    );
    Ok(())
}

fn headline(each: Option<u64>, what: &str, count: usize, report: &mut Report) {
    let figure =
        each.map_or_else(|| "–".to_owned(), |each| format!("{} B", format_number(each as f64)));
    let what = format!("{what}, of {}", format_number(count as f64));
    report.headline(figure, what, String::new());
}

struct IdleBench {
    target: Target,
    clients: Clients,
    passive: PassiveClients,
    /// The baseline before the counted items were added.
    start: Memory,
    /// The idle time before the server's memory or CPU time is read.
    idle: Duration,
    /// Memory samples by connection count.
    samples: Vec<(usize, Memory)>,
}

/// Memory in KiB.
#[derive(Clone, Copy, Debug, Default)]
struct Memory {
    /// The server's resident memory.
    server: u64,
    /// The host's kernel slab memory.
    slab: u64,
}

impl IdleBench {
    /// Adds connections until there are `count`.
    fn subscribe(&mut self, count: usize) -> io::Result<()> {
        let first = self.samples.last().map_or(0, |(connections, _)| *connections);
        if first == 0 {
            self.samples.push((0, self.memory()));
        }
        for from in (first..count).step_by(CONNECTIONS_PER_SAMPLE) {
            let added = self
                .clients
                .connect(self.target.address, CONNECTIONS_PER_SAMPLE.min(count - from))?;
            let connections = added.end;
            self.passive.register(&mut self.clients, added, 1, |connection, out| {
                subscription(connection).subscribe(1, out);
                1
            })?;
            self.samples.push((connections, self.memory()));
        }
        Ok(())
    }

    fn publish(&mut self, publishers: usize) -> io::Result<()> {
        let boxes: Boxes = [TEXT].into_iter().collect();
        let count = publishers.div_ceil(PUBLISHERS_PER_CONNECTION);
        let connections = self.clients.connect(self.target.address, count)?;
        let first = connections.start;
        for connection in connections {
            // One connection at a time, to measure the records and not the buffers of a burst.
            self.passive.register(
                &mut self.clients,
                connection..connection + 1,
                0,
                |connection, out| {
                    let from = (connection - first) * PUBLISHERS_PER_CONNECTION;
                    let to = publishers.min(from + PUBLISHERS_PER_CONNECTION);
                    for number in from..to {
                        let request_id = u32::try_from(number).expect("fewer than request ids");
                        publication(number).publish(request_id, &boxes, out);
                    }
                    to - from
                },
            )?;
        }
        Ok(())
    }

    fn memory(&self) -> Memory {
        Memory { server: self.target.resident_kib().unwrap_or(0), slab: process::kernel_slab_kib() }
    }

    /// Reports the memory used by `count` items and returns the server's bytes per item.
    fn write_row(
        &mut self,
        what: &str,
        count: usize,
        text_bytes: usize,
        report: &mut Report,
    ) -> io::Result<Option<u64>> {
        self.idle()?;
        let before = self.target.cpu_time();
        self.idle()?;
        let cpu = self.target.cpu_time().zip(before).map(|(after, before)| after - before);
        let memory = self.memory();
        let each = |kib: u64, start: u64| {
            (count > 0).then(|| (kib.saturating_sub(start) * 1024) / count as u64)
        };
        let server = each(memory.server, self.start.server);
        report.row(
            TITLE,
            json!({
                "what": what,
                "count": count,
                "rss_mib": mib(memory.server),
                "bytes_each": server,
                "overhead_bytes_each": server.map(|bytes| bytes.saturating_sub(text_bytes as u64)),
                "kernel_slab_bytes_each": each(memory.slab, self.start.slab),
                "cpu_percent": cpu.map(|cpu| rounded(cpu.as_secs_f64() / self.idle.as_secs_f64() * 100.0)),
            }),
        );
        Ok(server)
    }

    /// Samples memory for the given time after all clients have disconnected.
    fn sample_after_disconnect(
        &mut self,
        duration: Duration,
        report: &mut Report,
    ) -> io::Result<TimeSeries> {
        let end = Instant::now() + duration;
        let mut line = vec![(Instant::now(), mib(self.memory().server))];
        while Instant::now() < end {
            self.pause(SAMPLE_INTERVAL.min(end - Instant::now()))?;
            line.push((Instant::now(), mib(self.memory().server)));
        }
        let what = format!("{} s after all left", duration.as_secs());
        let left = mib(self.memory().server);
        report.row(TITLE, json!({"what": what, "count": 0, "rss_mib": left}));
        Ok(TimeSeries { name: self.target.name.clone(), lines: vec![line] })
    }

    fn idle(&mut self) -> io::Result<()> {
        self.pause(self.idle)
    }

    /// Waits while still acknowledging pushes.
    fn pause(&mut self, time: Duration) -> io::Result<()> {
        let until = Instant::now() + time;
        self.clients.poll_until(time, &mut self.passive, |_| Instant::now() >= until)?;
        Ok(())
    }
}

fn subscription(connection: usize) -> Registration {
    Registration {
        data_id: format!("com.example.Idle{}:1.0@DEFAULT", connection % SERVICES),
        register_id: wire::register_id(2, connection),
        version: 1,
    }
}

fn publication(number: usize) -> Registration {
    Registration {
        data_id: format!("com.example.Published{}:1.0@DEFAULT", number % SERVICES),
        register_id: wire::register_id(1, number),
        version: 1,
    }
}

fn draw(bench: &IdleBench, left: TimeSeries, report: &mut Report) {
    let curve = |of: fn(&Memory) -> u64| {
        let start = bench.samples.first().map_or(0, |(_, memory)| of(memory));
        let points = bench.samples.iter().map(|(connections, memory)| {
            (*connections as f64, mib(of(memory).saturating_sub(start)))
        });
        vec![points.collect()]
    };
    let series = vec![
        Series { name: bench.target.name.clone(), lines: curve(|memory| memory.server) },
        Series { name: "kernel, both ends".to_owned(), lines: curve(|memory| memory.slab) },
    ];
    report.plot(
        TITLE,
        Plot::over(
            "connections with a subscription",
            "Memory above that of the start".to_owned(),
            "MiB",
            series,
        ),
    );
    report.plot(
        TITLE,
        Plot::over_time("Resident memory after all left".to_owned(), "MiB", vec![left]),
    );
}

fn mib(kib: u64) -> f64 {
    rounded(kib as f64 / 1024.0)
}
