//! The `nacos` scenario: Rollcall's Nacos clients compared with its Bolt clients, and with r-nacos.

use std::io;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::args::{Fanout, Nacos};
use crate::harness::host::Seats;
use crate::harness::kind::Kind;
use crate::harness::options::Common;
use crate::harness::options::of_peer;
use crate::harness::progress::Progress;
use crate::harness::request_load::{self, Round, Speaks};
use crate::harness::target::Target;
use crate::peers::nacos::{Beats, Registrations};
use crate::report::goal::at_most;
use crate::report::{Bound, Goal, Report, median, rounded};
use crate::scenarios::fanout::{self, Stage};
use crate::scenarios::idle;

/// The table titles.
const RATES: &str = "nacos: answers per second";
const MEMORY: &str = "nacos: what a client costs that follows a service and does nothing";
const FROZEN: &str = "nacos: how soon a client is gone that says nothing";
/// Row labels for the kinds of request.
const REGISTRATIONS: &str = "registrations by gRPC";
const BEATS: &str = "beats by HTTP";
/// How long to wait for a frozen client to be removed.
const FROZEN_MAX: Duration = Duration::from_secs(60);

/// Measures, then evaluates the goals.
pub(crate) fn run(
    common: &Common,
    options: &Nacos,
    seats: Seats,
    report: &mut Report,
) -> io::Result<()> {
    let measured = measure(common, options, seats, report);
    judge(common, options, report);
    measured
}

/// Measures changes, registrations, heartbeats and idle clients.
pub(crate) fn measure(
    common: &Common,
    options: &Nacos,
    seats: Seats,
    report: &mut Report,
) -> io::Result<()> {
    let peer = common.vs.contains(&Kind::Rnacos).then_some(Kind::Rnacos);
    let beside = |vs: Vec<Kind>| Common {
        vs,
        ..common.clone()
    };
    let with_peer = [Some(Kind::ForNacos), peer].into_iter().flatten();
    for (subscribers, vs) in [
        (1, with_peer.clone().collect()),
        (options.subscribers, vec![Kind::ForNacos]),
    ] {
        let load = Fanout {
            subscribers: vec![subscribers],
            payload: vec![options.payload],
            changes: None,
        };
        fanout::run(&beside(vs), &load, seats, report)?;
    }
    let kinds: Vec<_> = with_peer.collect();
    let registrations = |_: &Target| Registrations::new(options.connections);
    rates(
        common,
        &kinds,
        REGISTRATIONS,
        registrations,
        options,
        seats,
        report,
    )?;
    let beats = |_: &Target| Beats::new(options.connections);
    rates(common, &kinds, BEATS, beats, options, seats, report)?;
    idle::of_subscribers(
        Target::start(Kind::ForNacos, seats, common.cores)?,
        options.idle,
        options.rest_ms,
        MEMORY,
        report,
    )?;
    frozen(common, options, seats, report)
}

/// Measures the maximum request rate of each server in alternating rounds.
fn rates<S: Speaks>(
    common: &Common,
    kinds: &[Kind],
    what: &str,
    speaks: impl Fn(&Target) -> S,
    options: &Nacos,
    seats: Seats,
    report: &mut Report,
) -> io::Result<()> {
    let mut stages = Vec::new();
    for &kind in kinds {
        let target = Target::start(kind, seats, common.cores)?;
        stages.push(request_load::Stage::set_up(
            speaks(&target),
            target,
            options.connections,
        )?);
    }
    let progress = Progress::new(what, common.rounds * stages.len());
    for round in 0..common.rounds {
        for stage in &mut stages {
            progress.begin(format_args!("round {}, {}", round + 1, stage.target.name));
            stage.round(Duration::from_millis(options.round_ms))?;
            progress.step();
        }
    }
    for stage in &stages {
        let rounds = || stages[0].rounds.iter().zip(&stage.rounds);
        let ratios = rounds().map(|(ours, theirs)| ours.per_second() / theirs.per_second());
        let is_first = std::ptr::eq(stage, &stages[0]);
        let each = |round: &Round| round.server_us().unwrap_or(f64::NAN);
        report.row(
            RATES,
            json!({
                "what": what,
                "connections": options.connections,
                "server": stage.target.name,
                "per_second": median(stage.rounds.iter().map(Round::per_second)).round(),
                "server_us": rounded(median(stage.rounds.iter().map(each))),
                "client_busy": rounded(median(stage.rounds.iter().map(Round::client_busy))),
                "rate_ratio": (!is_first).then(|| rounded(median(ratios))),
            }),
        );
        stage.judge(what, report);
    }
    Ok(())
}

/// Silences a provider without closing its connection, and measures the time until its subscriber
/// is notified.
fn frozen(common: &Common, options: &Nacos, seats: Seats, report: &mut Report) -> io::Result<()> {
    if !options.frozen {
        return Ok(());
    }
    let target = Target::start(Kind::ForNacos, seats, common.cores)?;
    let progress = Progress::new("a provider is frozen", 1);
    progress.begin("its subscriber is to be told");
    let mut stage = Stage::set_up(target, 1)?;
    let begin = Instant::now();
    let told = stage.freeze_publisher(FROZEN_MAX)?;
    progress.step();
    report.row(
        FROZEN,
        json!({
            "server": stage.target.name,
            "seconds": told.then(|| rounded(begin.elapsed().as_secs_f64())),
        }),
    );
    Ok(())
}

/// Evaluates the goals.
pub(crate) fn judge(common: &Common, options: &Nacos, report: &mut Report) {
    let change = |report: &Report, subscribers: usize, kind: Kind, name: &str| {
        let row = [
            ("subscribers", json!(subscribers)),
            ("bytes", json!(options.payload)),
            ("server", json!(kind.name())),
        ];
        report.figure(fanout::TITLE, &row, name)
    };
    let one = change(report, 1, Kind::ForNacos, "p50_ms");
    at_most(
        report,
        "change until 1 Nacos client has it, p50",
        " ms",
        one,
        2.0,
        0.5,
    );
    let against_bolt = |report: &Report, name: &str| {
        let of = |kind| change(report, options.subscribers, kind, name);
        let ratio = of(Kind::ForNacos).zip(of(Kind::Rollcall));
        ratio.map(|(nacos, bolt)| rounded(nacos / bolt))
    };
    let time = against_bolt(report, "p50_ms");
    let measure = "change until 1,000 Nacos clients have it, p50 against Bolt";
    at_most(report, measure, "x", time, 2.0, 1.3);
    let cpu = against_bolt(report, "server_us");
    let measure = "server CPU per delivery to a Nacos client, against Bolt";
    at_most(report, measure, "x", cpu, 2.5, 1.5);
    let peers = [
        (
            "registrations/s by gRPC, 64 connections, times those of r-nacos",
            REGISTRATIONS,
            4.0,
            10.0,
        ),
        ("beats/s by HTTP, times those of r-nacos", BEATS, 3.0, 6.0),
    ];
    for (measure, what, must, stretch) in peers {
        let row = [
            ("what", json!(what)),
            ("server", json!(Kind::Rnacos.name())),
        ];
        let faster = report.figure(RATES, &row, "rate_ratio");
        report.goal(Goal {
            measure,
            measured: of_peer(common, Kind::Rnacos, faster),
            unit: "x",
            must: Some(Bound::AtLeast(must)),
            stretch: Some(Bound::AtLeast(stretch)),
        });
    }
    let memory = report.figure(MEMORY, &[], "bytes_each");
    let measure = "user memory per idle Nacos client with a subscription";
    at_most(report, measure, " B", memory, 16_384.0, 6_144.0);
    if options.frozen {
        let seconds = report.figure(FROZEN, &[], "seconds");
        let measure = "a frozen Nacos client is gone";
        at_most(report, measure, " s", seconds, 25.0, 25.0);
    }
}
