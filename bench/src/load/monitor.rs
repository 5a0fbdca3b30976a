//! Samples the measurement about once a second, or once per round of a closed loop: the clients' tallies, and the servers' CPU time and memory. It also
//! renews the access token.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use tokio::sync::oneshot;
use tokio::task::spawn_local;

use super::context::Run;
use super::link::http::HttpLink;
use super::link::{Dialer, within};
use super::tally::{Counter, Counts, Tally, Timing};
use crate::harness::process;
use crate::harness::progress::StatusLine;
use crate::harness::target::Metrics;
use crate::report::{format_number, quantile_ms};

/// A longer run has longer intervals.
const SAMPLES_MAX: f64 = 3_600.0;
const SCRAPE_TIMEOUT: Duration = Duration::from_millis(800);

#[derive(Clone, Copy, Debug)]
pub(super) struct Usage {
    pub(super) cpu_seconds: f64,
    /// The part of that time in which a Java server has compiled its code.
    pub(super) compiler_seconds: f64,
    pub(super) memory_mib: f64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct TimingSample {
    pub(super) count: u64,
    pub(super) p50_ms: f64,
    pub(super) p99_ms: f64,
    pub(crate) max_ms: f64,
}

#[derive(Debug)]
pub(crate) struct Sample {
    pub(crate) ended_at: Instant,
    pub(super) seconds: f64,
    pub(crate) timings: BTreeMap<Timing, TimingSample>,
    pub(super) counts: Counts,
    /// The servers that could be read, with their CPU time since the last reading.
    pub(super) servers: BTreeMap<String, Usage>,
}

#[derive(Debug, Default)]
pub(crate) struct Samples {
    pub(crate) all: Vec<Sample>,
    pub(crate) total: Tally,
}

/// Reports on `ready` that it has its first reading, and runs until `stop` is dropped.
pub(super) async fn watch(
    run: &Arc<Run>,
    status: &StatusLine,
    ready: oneshot::Sender<()>,
    mut stop: oneshot::Receiver<()>,
) -> Samples {
    let (link, duration) =
        (Rc::new(HttpLink::new(Dialer::new(run, None), 0)), run.plan.workload.duration);
    let mut readings = read_servers(run, &link).await;
    let (started_at, mut samples) = (Instant::now(), Samples::default());
    let _ = ready.send(());
    let interval =
        Duration::from_secs_f64((duration / SAMPLES_MAX).max(1.0).min(duration / 4.0).max(0.05));
    let interval = run.plan.workload.closed_loop.map_or(interval, |it| it.round);
    loop {
        let previous_at = samples.all.last().map_or(started_at, |it| it.ended_at);
        let is_last =
            tokio::time::timeout_at((previous_at + interval).into(), &mut stop).await.is_ok();
        let (ended_at, tally) = (Instant::now(), run.take_tally());
        // A cluster without metrics is asked only once.
        let mut servers =
            if readings.is_empty() { BTreeMap::new() } else { read_servers(run, &link).await };
        subtract_previous(&mut servers, &mut readings);
        let timings = tally.times.iter().map(|(&timing, it)| (timing, TimingSample::of(it)));
        let sample = Sample {
            ended_at,
            seconds: (ended_at - previous_at).as_secs_f64(),
            timings: timings.collect(),
            counts: tally.counts,
            servers,
        };
        samples.total.merge(&tally);
        let elapsed = (ended_at - started_at).as_secs_f64();
        // A ramp shows its steps instead.
        if elapsed < duration && !run.plan.workload.ramp {
            status.show(format!(
                "{elapsed:.0} of {duration} s: {}",
                sample.describe(run, &samples.total)
            ));
        }
        samples.all.push(sample);
        if is_last {
            return samples;
        }
        // After a failure, the next round asks the next node.
        let _ = link.log_in(samples.all.len() % run.cluster.nodes.len()).await;
    }
}

impl TimingSample {
    fn of(times: &Histogram<u64>) -> Self {
        Self {
            count: times.len(),
            p50_ms: quantile_ms(times, 0.5),
            p99_ms: quantile_ms(times, 0.99),
            max_ms: quantile_ms(times, 1.0),
        }
    }
}

impl Samples {
    /// The memory of all servers before the clients left.
    pub(crate) fn last_memory_mib(&self) -> Option<f64> {
        self.all.last()?.servers.values().map(|it| it.memory_mib).reduce(|a, b| a + b)
    }
}

impl Sample {
    fn describe(&self, run: &Run, total: &Tally) -> String {
        let responses: u64 = self.timings.range(..Timing::Pushed).map(|(_, it)| it.count).sum();
        let pushed = self
            .timings
            .get(&Timing::Pushed)
            .map(|it| format!("change to consumer p99 {} ms, ", format_number(it.p99_ms)));
        let verdict =
            if !run.has_faults.load(Ordering::Relaxed) { "lists right" } else { "WRONG LISTS" };
        format!(
            "{:.0} responses/s, {}{} errors, {verdict}",
            responses as f64 / self.seconds,
            pushed.unwrap_or_default(),
            total.count(Counter::Errors)
        )
    }
}

/// Turns CPU counters into the time since their last reading.
fn subtract_previous(
    servers: &mut BTreeMap<String, Usage>,
    readings: &mut BTreeMap<String, Usage>,
) {
    for (name, usage) in servers {
        let before = readings.insert(name.clone(), *usage).unwrap_or(*usage);
        // A restart resets the counter.
        if before.cpu_seconds <= usage.cpu_seconds {
            usage.cpu_seconds -= before.cpu_seconds;
        }
        // A compiler thread may exit.
        usage.compiler_seconds = (usage.compiler_seconds - before.compiler_seconds).max(0.0);
    }
}

async fn read_servers(run: &Run, link: &Rc<HttpLink>) -> BTreeMap<String, Usage> {
    let (cluster, mut usages) = (&run.cluster, BTreeMap::new());
    for &pid in &cluster.pids {
        let usage = Usage {
            cpu_seconds: process::cpu_time(pid).as_secs_f64(),
            compiler_seconds: process::compiler_time(pid).as_secs_f64(),
            memory_mib: process::resident_kib(pid) as f64 / 1024.0,
        };
        usages.extend((usage.memory_mib > 0.0).then(|| (format!("pid {pid}"), usage)));
    }
    if let Some(port) = cluster.metrics_port.filter(|_| cluster.pids.is_empty()) {
        let scrapes = Vec::from_iter(
            (0..cluster.nodes.len()).map(|node| spawn_local(scrape(Rc::clone(link), node, port))),
        );
        for (node, scrape) in cluster.nodes.iter().zip(scrapes) {
            usages.extend(
                scrape.await.ok().flatten().map(|it| (node.addresses[0].ip().to_string(), it)),
            );
        }
    }
    usages
}

async fn scrape(link: Rc<HttpLink>, node: usize, port: u16) -> Option<Usage> {
    let metrics = Metrics::new(within(SCRAPE_TIMEOUT, link.metrics(node, port)).await.ok()?);
    Some(Usage {
        cpu_seconds: metrics.sum("rollcall_cpu_milliseconds_total", &[])? / 1e3,
        compiler_seconds: 0.0,
        memory_mib: metrics.sum("rollcall_resident_bytes", &[])? / f64::from(1 << 20),
    })
}
