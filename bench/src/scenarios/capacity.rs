//! The `capacity` scenario: one server holds the registrations of the largest SOFARegistry deployment,
//! or a fraction of them. It measures memory per item, performance under that load, and restart
//! time after a kill.
//!
//! That deployment has ten million publishers and forty million subscriptions on two million
//! connections. File descriptor limits force fewer sockets here, with more registrations each. The
//! memory of the missing connections is extrapolated, and both totals are reported.

mod population;

use std::io;
use std::time::{Duration, Instant};

use rollcall_cluster::stats::Stats;
use serde_json::json;

use crate::args::{Capacity, Publish, TEXT_BYTES};
use crate::harness::host::CpuLayout;
use crate::harness::options::CommonOptions;
use crate::harness::process;
use crate::harness::target::Target;
use crate::report::goal::{at_least, at_most};
use crate::report::{Plot, Report, TimeSeries, median, ms, rounded};
use crate::scenarios::fanout::{self, FanoutLoad, RoundLength};
use crate::scenarios::publish;
use population::{CONNECTIONS, Population, Step};

/// Subscribers in the fan-out on the loaded server.
const SUBSCRIBERS: usize = 1_000;
/// The host memory needed for the full size, including the kernel and the load generator.
const HOST_BYTES: u64 = 16 << 30;
/// The default divisor, if the host has enough memory.
const DEFAULT_PART: u64 = 8;
/// Short rounds per requested round, as in [`crate::scenarios::cores`].
const ROUNDS: usize = 3;
/// The table titles.
const EACH: &str = "box: what each takes";
const KINDS: &str = "box: memory by kind, as the server tells it";
const SERVING: &str = "box: serving meanwhile, beside an empty server";
const KILLED: &str = "box: killed, and started again";

/// Fills a server step by step, compares it with an empty one, and kills it.
pub(crate) fn run(
    common: &CommonOptions,
    options: &Capacity,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let fits = rollcall_io::host::memory_bytes().map_or(1, |has| HOST_BYTES.div_ceil(has));
    let part = options.part.map_or(fits.max(DEFAULT_PART) as usize, usize::from);
    let cores = layout.cpus.min(2);
    let layout = layout.dedicated.map_or(layout.shared(), |apart| layout.with_dedicated(apart));
    let target = Target::start(common.spawn, layout, cores)?;
    let mut population = Population::new(part)?;
    let usage = fill(&mut population, &target, Duration::from_millis(options.rest_ms), report)?;
    evaluate_memory(&population, &usage, report);
    report_memory_kinds(&target, report)?;
    let both = vec![target, Target::start(common.spawn, layout, cores)?];
    let mut target = compare_with_empty(both, &mut population, ROUNDS * common.rounds, report)?;
    population.problem().into_iter().for_each(|it| report.problem(it));
    // The connections are still open; otherwise the server would have removed the publishers.
    let start = target.crash(layout, cores)?;
    let replayed: u64 = start.replayed.iter().map(|core| core.publishers).sum();
    if replayed < population.publishers() as u64 {
        report.problem(format!(
            "{replayed} of {} publishers are there after a kill",
            population.publishers()
        ));
    }
    report.row(KILLED, json!({"cores": cores, "publishers": replayed, "ready_ms": ms(start.took)}));
    let whole = rounded(start.took.as_secs_f64() * (part * cores) as f64 / 2.0);
    at_most(
        report,
        "ready after a kill, for all publishers and two cores",
        " s",
        Some(whole),
        10.0,
        5.0,
    );
    Ok(())
}

/// A server's memory usage in bytes.
struct MemoryUsage {
    empty: f64,
    filled: f64,
    /// The bytes per item of each step, excluding the published value.
    each: [f64; Step::ALL.len()],
}

/// Registers the whole population and measures memory after each step.
fn fill(
    population: &mut Population,
    target: &Target,
    idle_time: Duration,
    report: &mut Report,
) -> io::Result<MemoryUsage> {
    let resident = || (target.resident_kib().unwrap_or_default() << 10) as f64;
    let empty = resident();
    let mut usage = MemoryUsage { empty, filled: empty, each: Default::default() };
    let mut line = Vec::new();
    for step in Step::ALL {
        let begin = Instant::now();
        let count =
            population.run_step(step, target, || line.push((Instant::now(), mib(resident()))))?;
        let took = begin.elapsed();
        population.idle(idle_time)?;
        let before = std::mem::replace(&mut usage.filled, resident());
        let each = ((usage.filled - before) / count as f64).round();
        usage.each[step as usize] = each - step.text_bytes() as f64;
        report.row(
            EACH,
            json!({
                "what": step.name(),
                "count": count,
                "seconds": rounded(took.as_secs_f64()),
                "resident_mib": mib(usage.filled),
                "bytes_each": each,
                "overhead_bytes_each": usage.each[step as usize],
            }),
        );
    }
    let time_series = TimeSeries { name: target.name.clone(), lines: vec![line] };
    report.plot(
        EACH,
        Plot::over_time("Resident memory while they come".to_owned(), "MiB", vec![time_series]),
    );
    Ok(usage)
}

fn evaluate_memory(population: &Population, usage: &MemoryUsage, report: &mut Report) {
    let each = |step: Step| usage.each[step as usize];
    let on_sockets = usage.empty + (usage.filled - usage.empty) * population.part as f64;
    let missing = CONNECTIONS.saturating_sub(population.sockets * population.part);
    let whole = on_sockets + missing as f64 * each(Step::Connection);
    let [on_sockets, whole] = [on_sockets, whole].map(|bytes| rounded(mib(bytes) / 1024.0));
    report.headline(
        format!("{whole} GiB"),
        "for ten million publishers and forty million subscriptions on two million connections"
            .to_owned(),
        format!("by 1/{} of them on {} sockets", population.part, population.sockets),
    );
    let service = each(Step::Service) - each(Step::Publisher);
    for (measure, unit, measured, must, stretch) in [
        ("memory for all of it, on fewer sockets", " GiB", on_sockets, 16.0, 12.0),
        ("the same with two million connections", " GiB", whole, 16.0, 12.0),
        ("of a subscription", " B", each(Step::Subscription), 280.0, 200.0),
        ("of a publisher beyond its text", " B", each(Step::Publisher), 280.0, 200.0),
        ("of a service", " B", service, 600.0, 400.0),
        ("of an idle connection", " B", each(Step::Connection), 540.0, 400.0),
    ] {
        at_most(report, measure, unit, Some(measured), must, stretch);
    }
}

/// Compares the server's own memory accounting and its peak memory with its resident memory.
fn report_memory_kinds(target: &Target, report: &mut Report) -> io::Result<()> {
    let resident = (target.resident_kib().unwrap_or_default() << 10) as f64;
    let mut accounted = 0.0;
    for (kind, _) in Stats::default().memory() {
        let bytes = target.metric(&format!("rollcall_memory_bytes{{kind=\"{kind}\"}}"))? as f64;
        report.row(KINDS, json!({"kind": kind, "mib": mib(bytes)}));
        accounted += bytes;
    }
    let deviation = rounded((accounted / resident - 1.0).abs() * 100.0);
    at_most(
        report,
        "all kinds together, apart from resident memory by",
        " %",
        Some(deviation),
        10.0,
        5.0,
    );
    let peak = target.pid().map(|id| rounded((process::peak_kib(id) << 10) as f64 / resident));
    at_most(report, "the most memory while it grew, against that at rest", "x", peak, 1.25, 1.1);
    Ok(())
}

/// Compares fan-out and registrations on the loaded and the empty server. Returns the loaded
/// server.
fn compare_with_empty(
    both: Vec<Target>,
    population: &mut Population,
    rounds: usize,
    report: &mut Report,
) -> io::Result<Target> {
    population.ping()?;
    let load = FanoutLoad {
        subscribers: SUBSCRIBERS,
        payload: 1 << 10,
        length: RoundLength::default_for(SUBSCRIBERS),
    };
    let benches = fanout::run_servers(both, load, rounds)?;
    benches.iter().filter_map(fanout::FanoutBench::problem).for_each(|it| report.problem(it));
    let times =
        [0, 1].map(|bench| benches[bench].rounds.iter().map(fanout::FanoutRound::p50_ms).collect());
    let time = write_row("change until 1,000 have it, ms", times, report);
    at_most(
        report,
        "change until 1,000 have it, against an empty server",
        "x",
        Some(time),
        1.2,
        1.05,
    );

    population.ping()?;
    let both = benches.into_iter().map(|bench| bench.target).collect();
    let options = Publish {
        connections: 64,
        outstanding: Vec::new(),
        payload: TEXT_BYTES,
        round_ms: 200,
        subscriber: false,
        spread: false,
        random: false,
    };
    let mut benches = publish::run_servers(both, &options, 32, rounds)?;
    benches.iter().filter_map(publish::PublishBench::problem).for_each(|it| report.problem(it));
    let rates = [0, 1]
        .map(|bench| benches[bench].rounds.iter().map(publish::PublishRound::per_second).collect());
    let rate = write_row("registrations/s", rates, report);
    at_least(report, "registrations/s, against an empty server", "x", Some(rate), 0.8, 0.95);
    Ok(benches.swap_remove(0).target)
}

/// Adds a row for the rounds of the loaded and the empty server, and returns the median of their
/// ratios.
fn write_row(what: &str, rounds: [Vec<f64>; 2], report: &mut Report) -> f64 {
    let [loaded, empty] = rounds;
    let ratios = loaded.iter().zip(&empty).map(|(one, other)| one / other);
    let by_empty = rounded(median(ratios));
    let [loaded, empty] = [loaded, empty].map(|rounds| rounded(median(rounds)));
    report.row(
        SERVING,
        json!({"what": what, "loaded": loaded, "empty": empty, "by_empty": by_empty}),
    );
    by_empty
}

fn mib(bytes: f64) -> f64 {
    rounded(bytes / f64::from(1 << 20))
}
