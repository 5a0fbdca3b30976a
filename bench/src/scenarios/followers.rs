//! The `followers` scenario: HTTP watchers and `rollcall-client` subscribers. It compares their
//! fan-out latency with raw Bolt clients and measures the memory of an idle watcher.

mod rust_clients;

use std::io;

use crate::args::{Fanout, Followers};
use crate::harness::host::CpuLayout;
use crate::harness::kind::Kind;
use crate::harness::options::CommonOptions;
use crate::harness::target::Target;
use crate::report::goal::at_most;
use crate::report::{Report, rounded};
use crate::scenarios::fanout::{self, FanoutLoad, RoundLength};
use crate::scenarios::idle;

use rust_clients::RustClients;

/// The table titles.
const RUST_CLIENTS: &str = "followers: a change for programs with the Rust client";
const MEMORY: &str = "followers: what a watcher costs that does nothing";

/// Measures, then evaluates the goals.
pub(crate) fn run(
    common: &CommonOptions,
    options: &Followers,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let measured = measure(common, options, layout, report);
    evaluate_goals(options, report);
    measured
}

fn measure(
    common: &CommonOptions,
    options: &Followers,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let compared = CommonOptions { vs: vec![Kind::ForWatchers], ..common.clone() };
    let load = Fanout {
        subscribers: vec![options.subscribers],
        payload: vec![options.payload],
        changes: None,
    };
    fanout::run(&compared, &load, layout, report)?;
    measure_rust_clients(common, options, layout, report)?;
    idle::measure_subscribers(
        Target::start(Kind::ForWatchers, layout, common.cores)?,
        options.idle,
        options.rest_ms,
        MEMORY,
        report,
    )
}

/// Compares `rollcall-client` subscribers with the load generator's minimal clients in alternating
/// rounds.
fn measure_rust_clients(
    common: &CommonOptions,
    options: &Followers,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let load = FanoutLoad {
        subscribers: options.subscribers,
        payload: options.payload,
        length: RoundLength::default_for(options.subscribers),
    };
    let start = || Target::start(Kind::Rollcall, layout, common.cores);
    let mut raw = fanout::run_servers(vec![start()?], load, 0)?;
    let mut clients = RustClients::connect(start()?, options.subscribers)?;
    for _ in 0..common.rounds {
        fanout::alternate(&mut raw, load, 1)?;
        clients.round(&load)?;
    }
    let rounds = raw.iter().flat_map(|bench| &bench.rounds);
    clients.write_row(&rounds.collect::<Vec<_>>(), RUST_CLIENTS, report);
    Ok(())
}

fn evaluate_goals(options: &Followers, report: &mut Report) {
    let subscribers = ("subscribers", options.subscribers.into());
    let p50 = |report: &Report, kind: Kind| {
        let row = [subscribers.clone(), ("server", kind.name().into())];
        report.figure(fanout::TITLE, &row, "p50_ms")
    };
    let watchers = p50(report, Kind::ForWatchers).zip(p50(report, Kind::Rollcall));
    let ratio = watchers.map(|(watchers, bolt)| rounded(watchers / bolt));
    let measure = "change until 1,000 watchers over plain HTTP have it, p50 against Bolt";
    at_most(report, measure, "x", ratio, 2.0, 1.3);
    let ratio = report.figure(RUST_CLIENTS, &[], "by_raw");
    let measure = "change until 1,000 Rust clients have it, p50 against raw ones";
    at_most(report, measure, "x", ratio, 1.1, 1.0);
    let memory = report.figure(MEMORY, &[], "bytes_each");
    let measure = "user memory per idle watcher";
    at_most(report, measure, " B", memory, 12_288.0, 6_144.0);
}
