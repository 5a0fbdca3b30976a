//! The `journal` scenario: compares Rollcall with and without its journal, then measures recovery
//! after a kill.
//!
//! The data directory is on the same file system as the executables. Every registration has a new
//! value, so each one is journaled. A registration's own data is its data id, group, zone,
//! application, 16-byte id, 6-byte client address and value. All other bytes written count as
//! overhead, including snapshots.

mod crash;

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::args::{Journal, Publish, TEXT_BYTES};
use crate::harness::host::{self, CpuLayout};
use crate::harness::interrupt;
use crate::harness::kind::Kind;
use crate::harness::meter;
use crate::harness::options::CommonOptions;
use crate::harness::target::Target;
use crate::report::goal::{at_most, measurement};
use crate::report::{Plot, Report, TimeSeries, median, rounded};
use crate::scenarios::fanout::{
    self, FanoutBench as Fanout, FanoutLoad, FanoutRound as Changes, RoundLength,
};
use crate::scenarios::publish::{self, PublishBench as Registering, PublishRound as Registrations};

/// Registrations in flight per connection.
const OUTSTANDING: [usize; 2] = [1, 32];
/// How many times registrations are measured with fresh processes. A process's memory placement
/// shifts its results by 2 % for its lifetime, and a few rounds cannot distinguish 0.93 from 0.91.
const PROCESS_RUNS: usize = 5;
/// Changes per round with many subscribers, and with one.
const CHANGES: [usize; 2] = [50, 500];
/// The time limit for the journal to write acknowledged registrations.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The interval between checks for pending writes.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Row labels for the requested number of subscribers and for a single one.
const TO_MANY: &str = "many";
const TO_ONE: &str = "one";

const REGISTRATIONS: &str = "journal: registrations per second with it and without";
const DELIVERIES: &str = "journal: one change until all have it, with it and without";

/// Measures, then evaluates the goals.
pub(crate) fn run(
    common: &CommonOptions,
    options: &Journal,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let measured = measure(common, options, layout, report);
    evaluate_goals(report);
    measured
}

/// Measures registrations, changes and crashes.
pub(crate) fn measure(
    common: &CommonOptions,
    options: &Journal,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    for outstanding in OUTSTANDING {
        registrations(common, options, outstanding, layout, report)?;
    }
    let [to_many, to_one] = CHANGES;
    for (subscribers, changes) in [(options.subscribers, to_many), (1, to_one)] {
        let load = FanoutLoad {
            subscribers,
            payload: options.payload,
            length: RoundLength::exactly(changes),
        };
        deliveries(common, load, layout, report)?;
    }
    crash::run(common, options, layout, report)
}

pub(crate) fn evaluate_goals(report: &mut Report) {
    let unjournaled = ("server", json!(Kind::Unjournaled.name()));
    let goals = [
        ("registrations/s, one at a time, with the journal against without", OUTSTANDING[0]),
        ("registrations/s, 32 outstanding, with the journal against without", OUTSTANDING[1]),
    ];
    for (measure, outstanding) in goals {
        let row = [("outstanding", json!(outstanding)), unjournaled.clone()];
        let ratio = report.figure(REGISTRATIONS, &row, "rate_ratio");
        measurement(report, measure, "x", ratio);
    }
    let of = |report: &Report, to: &str, name: &str| {
        let row = [("to", json!(to)), unjournaled.clone()];
        report.figure(DELIVERIES, &row, name)
    };
    let ratio = of(report, TO_MANY, "time_ratio");
    let measure = "change until 1,000 have it, p50, with the journal against without";
    at_most(report, measure, "x", ratio, 1.05, 1.02);
    let more = of(report, TO_ONE, "more_us");
    let measure = "change until 1 has it, p50, with the journal less without";
    at_most(report, measure, " us", more, 150.0, 60.0);
    // Use the worse of the two pipeline depths.
    let beyond = report.figures(REGISTRATIONS, &[], "beyond_own_bytes");
    let beyond = beyond.into_iter().max_by(f64::total_cmp);
    let measure = "bytes written per registration beyond its own data";
    at_most(report, measure, " B", beyond, 96.0, 64.0);
    crash::evaluate_goals(report);
}

/// Starts Rollcall with its journal, then without.
fn targets(
    common: &CommonOptions,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<Vec<Target>> {
    let start = |kind| Target::start(kind, layout, common.cores);
    let targets = vec![start(common.spawn)?, start(Kind::Unjournaled)?];
    if targets[0].data_dir().is_some_and(host::is_tmpfs) {
        report.doubt("the data directory is in memory: the journal has no disk".to_owned());
    }
    Ok(targets)
}

fn registrations(
    common: &CommonOptions,
    options: &Journal,
    outstanding: usize,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let publish = Publish {
        connections: options.connections,
        outstanding: vec![outstanding],
        payload: TEXT_BYTES,
        round_ms: options.round_ms,
        subscriber: false,
        spread: false,
        random: false,
    };
    let mut benches: Vec<Registering> = Vec::new();
    for _ in 0..PROCESS_RUNS {
        let targets = targets(common, layout, report)?;
        let mut next = publish::run_servers(targets, &publish, outstanding, common.rounds)?;
        for (bench, former) in next.iter_mut().zip(benches) {
            bench.rounds.splice(..0, former.rounds);
        }
        benches = next;
    }
    report_registrations(&benches, options.connections, outstanding, report)?;
    let pairs = benches[0].rounds.iter().zip(&benches[1].rounds);
    let ratio = median(pairs.map(|(with, without)| with.per_second() / without.per_second()));
    report.headline(
        format!("{ratio:.2}x"),
        format!("registrations per second with the journal, {outstanding} outstanding"),
        "without it".to_owned(),
    );
    Ok(())
}

fn report_registrations(
    benches: &[Registering],
    connections: usize,
    outstanding: usize,
    report: &mut Report,
) -> io::Result<()> {
    for bench in benches {
        let is_first = std::ptr::eq(bench, &benches[0]);
        let pairs = || benches[0].rounds.iter().zip(&bench.rounds);
        let rates =
            pairs().map(|(with, without)| rounded(with.per_second() / without.per_second()));
        let rates: Option<Vec<_>> = (!is_first).then(|| rates.collect());
        let each = |round: &Registrations| round.server_us().unwrap_or(f64::NAN);
        let cpu = pairs().map(|(with, without)| each(with) / each(without));
        let rounds = &bench.rounds;
        let written = written(bench, is_first)?;
        let beyond = written.map(|written| written - bench.data_bytes_each());
        if is_first && bench.target.metric("rollcall_journal_degraded")? > 0 {
            report.doubt(format!(
                "{outstanding} outstanding: the disk did not keep up, and the journal went on without some of the changes"
            ));
        }
        report.row(
            REGISTRATIONS,
            json!({
                "connections": connections,
                "outstanding": outstanding,
                "server": bench.target.name,
                "per_second": median(rounds.iter().map(Registrations::per_second)).round(),
                "server_us": rounded(median(rounds.iter().map(each))),
                "client_busy": rounded(median(rounds.iter().map(|round| round.window.client_busy()))),
                "written_bytes_each": written.map(rounded),
                "beyond_own_bytes": beyond.map(rounded),
                "rate_ratio": rates.clone().map(|all| rounded(median(all))),
                "cpu_ratio": (!is_first).then(|| rounded(median(cpu))),
                "rate_ratio_rounds": rates,
            }),
        );
        bench.problem().into_iter().for_each(|problem| report.problem(problem));
        let windows: Vec<_> = rounds.iter().map(|round| round.window).collect();
        let load = format!("journal, {outstanding} outstanding");
        meter::check_bottleneck(&load, &bench.target.name, &windows, report);
    }
    Ok(())
}

/// Waits for pending writes and returns the bytes written per registration.
fn written(bench: &Registering, is_journaled: bool) -> io::Result<Option<f64>> {
    if !is_journaled {
        return Ok(None);
    }
    wait_for_writes(&bench.target)?;
    let bytes = bench.target.metric("rollcall_journal_written_bytes_total")?;
    Ok(Some(bytes as f64 / bench.answered().max(1) as f64))
}

/// Waits until the journal has no pending writes. Responses do not wait for the journal.
fn wait_for_writes(target: &Target) -> io::Result<()> {
    let start = Instant::now();
    while target.metric("rollcall_journal_bytes{of=\"pending\"}")? > 0 {
        interrupt::check()?;
        if start.elapsed() > TIMEOUT {
            return Err(io::Error::other(format!(
                "{}: the journal was not written within {TIMEOUT:?}",
                target.name
            )));
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

fn deliveries(
    common: &CommonOptions,
    load: FanoutLoad,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let benches = fanout::run_servers(targets(common, layout, report)?, load, common.rounds)?;
    for bench in &benches {
        let is_first = std::ptr::eq(bench, &benches[0]);
        let pairs = || benches[0].rounds.iter().zip(&bench.rounds);
        let times = pairs().map(|(with, without)| rounded(with.p50_ms() / without.p50_ms()));
        let times: Option<Vec<_>> = (!is_first).then(|| times.collect());
        let more = pairs().map(|(with, without)| rounded((with.p50_ms() - without.p50_ms()) * 1e3));
        let more: Option<Vec<_>> = (!is_first).then(|| more.collect());
        let rounds = &bench.rounds;
        report.row(
            DELIVERIES,
            json!({
                "to": if load.subscribers == 1 { TO_ONE } else { TO_MANY },
                "subscribers": load.subscribers,
                "bytes": load.payload,
                "server": bench.target.name,
                "p50_ms": rounded(median(rounds.iter().map(Changes::p50_ms))),
                "delivery_p99_ms": rounded(median(rounds.iter().map(Changes::p99_ms))),
                "server_us": bench.server_us().map(rounded),
                "server_busy": bench.server_busy().map(rounded),
                "client_busy": rounded(median(rounds.iter().map(|round| round.window.client_busy()))),
                "time_ratio": times.clone().map(|all| rounded(median(all))),
                "more_us": more.clone().map(|all| rounded(median(all))),
                "time_ratio_rounds": times,
                "more_us_rounds": more,
            }),
        );
        bench.problem().into_iter().for_each(|problem| report.problem(problem));
        let windows: Vec<_> = rounds.iter().map(|round| round.window).collect();
        let name = format!("journal, {load}");
        meter::check_bottleneck(&name, &bench.target.name, &windows, report);
    }
    draw(&benches, load, report);
    Ok(())
}

fn draw(benches: &[Fanout], load: FanoutLoad, report: &mut Report) {
    let deliveries: Vec<_> = benches.iter().map(Fanout::deliveries).collect();
    let names = benches.iter().map(|bench| bench.target.name.as_str());
    report.plot(
        DELIVERIES,
        Plot::distribution(
            format!("From a change to each delivery: {load}"),
            "ms",
            names.zip(&deliveries),
        ),
    );
    let time_series: Vec<TimeSeries> = benches.iter().map(Fanout::time_series).collect();
    report.plot(
        DELIVERIES,
        Plot::over_time(format!("Each change, servers in turns: {load}"), "ms", time_series),
    );
}
