//! The `followers` scenario: HTTP watchers and `rollcall-client` subscribers. It compares their
//! fan-out latency with raw Bolt clients and measures the memory of an idle watcher.

mod programs;

use std::io;

use crate::args::{Fanout, Followers};
use crate::harness::host::Seats;
use crate::harness::kind::Kind;
use crate::harness::options::Common;
use crate::harness::target::Target;
use crate::report::goal::at_most;
use crate::report::{Report, rounded};
use crate::scenarios::fanout::{self, Length, Load};
use crate::scenarios::idle;

use programs::Programs;

/// The table titles.
const PROGRAMS: &str = "followers: a change for programs with the Rust client";
const MEMORY: &str = "followers: what a watcher costs that does nothing";

/// Measures, then evaluates the goals.
pub(crate) fn run(
    common: &Common,
    options: &Followers,
    seats: Seats,
    report: &mut Report,
) -> io::Result<()> {
    let measured = measure(common, options, seats, report);
    judge(options, report);
    measured
}

fn measure(
    common: &Common,
    options: &Followers,
    seats: Seats,
    report: &mut Report,
) -> io::Result<()> {
    let beside = Common {
        vs: vec![Kind::ForWatchers],
        ..common.clone()
    };
    let load = Fanout {
        subscribers: vec![options.subscribers],
        payload: vec![options.payload],
        changes: None,
    };
    fanout::run(&beside, &load, seats, report)?;
    programs(common, options, seats, report)?;
    idle::of_subscribers(
        Target::start(Kind::ForWatchers, seats, common.cores)?,
        options.idle,
        options.rest_ms,
        MEMORY,
        report,
    )
}

/// Compares `rollcall-client` subscribers with the load generator's minimal clients in alternating
/// rounds.
fn programs(
    common: &Common,
    options: &Followers,
    seats: Seats,
    report: &mut Report,
) -> io::Result<()> {
    let load = Load {
        subscribers: options.subscribers,
        payload: options.payload,
        length: Length::usual(options.subscribers),
    };
    let start = || Target::start(Kind::Rollcall, seats, common.cores);
    let mut raw = fanout::turns(vec![start()?], load, 0)?;
    let mut programs = Programs::come(start()?, options.subscribers)?;
    for _ in 0..common.rounds {
        fanout::alternate(&mut raw, load, 1)?;
        programs.round(&load)?;
    }
    let rounds = raw.iter().flat_map(|stage| &stage.rounds);
    programs.tell(&rounds.collect::<Vec<_>>(), PROGRAMS, report);
    Ok(())
}

/// Evaluates the goals.
fn judge(options: &Followers, report: &mut Report) {
    let subscribers = ("subscribers", options.subscribers.into());
    let p50 = |report: &Report, kind: Kind| {
        let row = [subscribers.clone(), ("server", kind.name().into())];
        report.figure(fanout::TITLE, &row, "p50_ms")
    };
    let watchers = p50(report, Kind::ForWatchers).zip(p50(report, Kind::Rollcall));
    let ratio = watchers.map(|(watchers, bolt)| rounded(watchers / bolt));
    let measure = "change until 1,000 watchers over plain HTTP have it, p50 against Bolt";
    at_most(report, measure, "x", ratio, 2.0, 1.3);
    let ratio = report.figure(PROGRAMS, &[], "by_raw");
    let measure = "change until 1,000 Rust clients have it, p50 against raw ones";
    at_most(report, measure, "x", ratio, 1.1, 1.0);
    let memory = report.figure(MEMORY, &[], "bytes_each");
    let measure = "user memory per idle watcher";
    at_most(report, measure, " B", memory, 12_288.0, 6_144.0);
}
