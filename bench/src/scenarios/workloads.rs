//! The `churn` and `mixed` scenarios: Bolt workloads of the engine, on one thread, with servers that take turns.

use std::io;

use serde_json::json;

use crate::args::{Churn, Mixed};
use crate::harness::endpoint::BOLT_PORT;
use crate::harness::host::CpuLayout;
use crate::harness::meter;
use crate::harness::options::CommonOptions;
use crate::harness::target::Target;
use crate::load::cluster::{Cluster, Node};
use crate::load::phases::{self, Outcome};
use crate::load::tally::{Counter, Tally, Timing};
use crate::load::workload::{ChangeKind, ProtocolMix, Workload};
use crate::report::{Plot, Report, TimeSeries, format_number, median, quantile_ms, rounded};

const CHURN: &str = "churn: changes at a fixed rate, each counted from when it was due";
const MIXED: &str = "mixed: a deployment rolls through many clients";
const CLIENTS_PER_SERVICE: usize = 50;

/// One server and its rounds.
struct Measurement {
    target: Target,
    rounds: Vec<Outcome>,
    total: Tally,
}

/// The publishers of one service change at fixed rates.
pub(crate) fn churn(
    common: &CommonOptions,
    options: &Churn,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    for &rate in &options.rate {
        let rounds = common.rounds.max(1);
        let workload = Workload {
            clients: options.publishers + options.subscribers,
            services: 1,
            providers: options.publishers,
            consumers: options.subscribers,
            change: ChangeKind::Update,
            change_rate: rate.max(1) as f64,
            duration: (options.seconds as f64 / rounds as f64).max(0.001),
            ..bolt_workload()
        };
        let all = measure(common, &workload, rounds, layout, report)?;
        for it in &all {
            write_churn_row(&all[0], it, options, rate, report);
        }
        draw(CHURN, &format!("{rate} changes/s"), &all, report);
    }
    Ok(())
}

fn write_churn_row(
    first: &Measurement,
    it: &Measurement,
    options: &Churn,
    rate: u64,
    report: &mut Report,
) {
    let server_us = |round: &Outcome| {
        round.window.server_us_each(round.samples.total.times(Timing::Register).len() as usize)
    };
    let ratios = |of: fn(&Outcome) -> Option<f64>| {
        let ratios = first
            .rounds
            .iter()
            .zip(&it.rounds)
            .map(|(ours, theirs)| Some(rounded(of(ours)? / of(theirs)?)));
        ratios.collect::<Option<Vec<_>>>().filter(|_| !std::ptr::eq(first, it))
    };
    let p99_ratios =
        ratios(|round| Some(quantile_ms(&round.samples.total.times(Timing::Pushed), 0.99)));
    let early: u64 = it.rounds.iter().map(|round| round.setup.count(Counter::LaggingLists)).sum();
    report.row(
        CHURN,
        json!({
            "publishers": options.publishers,
            "subscribers": options.subscribers,
            "changes_per_second": rate,
            "server": it.target.name,
            "changes": it.total.times(Timing::Register).len(),
            "pushes": it.total.count(Counter::Lists),
            "early_lists": early,
            "sent_again": it.errors(),
            "p50_ms": it.quantile_ms(Timing::Pushed, 0.5),
            "p99_ms": it.quantile_ms(Timing::Pushed, 0.99),
            "max_ms": it.quantile_ms(Timing::Pushed, 1.0),
            "server_us_per_change": it.median(server_us),
            "server_busy": it.median(|round| round.window.server_busy()),
            "client_busy": it.median(|round| Some(round.window.client_busy())),
            "p99_ratio": p99_ratios.clone().map(median),
            "cpu_ratio": ratios(server_us).map(median),
            "p99_ratio_rounds": p99_ratios,
        }),
    );
    if early > 0 && it.is_strict() {
        report.problem(format!(
            "{}: {early} first lists lacked acknowledged publishers",
            it.target.name
        ));
    }
}

/// Many clients restart one after another, beside a few that never read.
pub(crate) fn mixed(
    common: &CommonOptions,
    options: &Mixed,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let stalled_clients = (options.clients * options.stalled_percent.min(100)).div_ceil(100);
    let clients = (options.clients - stalled_clients).max(1);
    let services = clients.div_ceil(CLIENTS_PER_SERVICE);
    let workload = Workload {
        clients,
        stalled_clients,
        services,
        providers: clients.div_ceil(services),
        consumers: clients.div_ceil(services),
        reconnect_rate: options.deploys.max(1) as f64,
        duration: (options.seconds as f64).max(0.001),
        ..bolt_workload()
    };
    let all = measure(common, &workload, 1, layout, report)?;
    for it in &all {
        report.row(
            MIXED,
            json!({
                "clients": options.clients,
                "deploys_per_second": options.deploys,
                "deaf_percent": options.stalled_percent,
                "server": it.target.name,
                "pushes": it.total.count(Counter::Lists),
                "repeats": it.total.count(Counter::RepeatedLists),
                "sent_again": it.errors(),
                "push_p50_ms": it.quantile_ms(Timing::Pushed, 0.5),
                "push_p99_ms": it.quantile_ms(Timing::Pushed, 0.99),
                "registration_p50_ms": it.quantile_ms(Timing::Register, 0.5),
                "registration_p99_ms": it.quantile_ms(Timing::Register, 0.99),
                "heartbeat_p50_ms": it.quantile_ms(Timing::Heartbeat, 0.5),
                "heartbeat_p99_ms": it.quantile_ms(Timing::Heartbeat, 0.99),
                "rss_mib": it.median(|round| round.samples.last_memory_mib()),
                "server_busy": it.median(|round| round.window.server_busy()),
                "client_busy": it.median(|round| Some(round.window.client_busy())),
            }),
        );
    }
    draw(MIXED, &format!("{} restarts/s", options.deploys), &all, report);
    Ok(())
}

fn bolt_workload() -> Workload {
    Workload {
        protocols: ProtocolMix::BOLT,
        metadata_bytes: 0,
        change_rate: 0.0,
        ..Workload::default()
    }
}

fn measure(
    common: &CommonOptions,
    workload: &Workload,
    rounds: usize,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<Vec<Measurement>> {
    let targets = Target::all(common, layout)?.into_iter();
    let mut all = Vec::from_iter(targets.map(|target| Measurement {
        target,
        rounds: Vec::new(),
        total: Tally::default(),
    }));
    for _ in 0..rounds {
        for it in &mut all {
            let mut cluster = Cluster::from(&it.target);
            if it.target.pid().is_none() {
                cluster.nodes = common
                    .target
                    .iter()
                    .flat_map(|it| Node::all_of(it, [it.port.unwrap_or(BOLT_PORT); 3]))
                    .collect();
            }
            let outcome = phases::execute(workload.clone(), &cluster, 1, None)?;
            it.total.merge(&outcome.samples.total);
            it.rounds.push(outcome);
        }
    }
    all.iter().for_each(|it| it.report_problems(report));
    Ok(all)
}

impl Measurement {
    /// A running cluster may move its clients, and its nodes may lag behind each other.
    fn is_strict(&self) -> bool {
        self.target.pid().is_some() && !self.target.kind.has_weaker_guarantees()
    }

    fn errors(&self) -> u64 {
        self.total.count(Counter::Errors)
            + self.rounds.iter().map(|it| it.setup.count(Counter::Errors)).sum::<u64>()
    }

    fn quantile_ms(&self, timing: Timing, quantile: f64) -> f64 {
        quantile_ms(&self.total.times(timing), quantile)
    }

    fn median(&self, of: fn(&Outcome) -> Option<f64>) -> Option<f64> {
        self.rounds.iter().map(of).collect::<Option<Vec<_>>>().map(|it| rounded(median(it)))
    }

    fn report_problems(&self, report: &mut Report) {
        let name = &self.target.name;
        for round in &self.rounds {
            round.problems.iter().for_each(|it| report.problem(format!("{name}: {it}")));
            round.warnings.iter().for_each(|it| report.note(format!("{name}: {it}")));
            let is_expected =
                self.target.kind.has_weaker_guarantees() && !round.findings.has_uncorrected();
            let add = if is_expected { Report::note } else { Report::problem };
            round.findings.summary().for_each(|it| add(report, format!("{name}: {it}")));
            if round.skipped > 0 {
                report.doubt(format!(
                    "{name}: {} operations were skipped, because too many were in progress",
                    round.skipped
                ));
            }
        }
        if let Some(error) = self.total.most_frequent_error().filter(|_| self.is_strict()) {
            report.problem(format!("{name}: {} attempts failed: {error}", self.errors()));
        }
        meter::check_bottleneck(
            "workload",
            name,
            &Vec::from_iter(self.rounds.iter().map(|it| it.window)),
            report,
        );
    }

    fn slowest_pushes(&self) -> TimeSeries {
        let line = |round: &Outcome| {
            round
                .samples
                .all
                .iter()
                .filter_map(|it| Some((it.ended_at, it.timings.get(&Timing::Pushed)?.max_ms)))
                .collect()
        };
        TimeSeries { name: self.target.name.clone(), lines: self.rounds.iter().map(line).collect() }
    }
}

fn draw(title: &str, load: &str, all: &[Measurement], report: &mut Report) {
    for it in all {
        let p99 = format!("{} ms", format_number(it.quantile_ms(Timing::Pushed, 0.99)));
        report.headline(
            p99,
            format!("p99 from a change to its subscribers, {load}"),
            it.target.name.clone(),
        );
    }
    let times = Vec::from_iter(all.iter().map(|it| it.total.times(Timing::Pushed)));
    let named = all.iter().map(|it| it.target.name.as_str()).zip(&times);
    report.plot(
        title,
        Plot::distribution(format!("Time from a change to its subscribers, {load}"), "ms", named),
    );
    report.plot(
        title,
        Plot::over_time(
            format!("Slowest delivery over time, {load}"),
            "ms",
            all.iter().map(Measurement::slowest_pushes).collect(),
        ),
    );
}
