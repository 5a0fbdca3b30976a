//! Tables and plots of the fan-out results.

use std::time::Instant;

use hdrhistogram::Histogram;
use serde_json::json;

use super::{FanoutBench, FanoutLoad, FanoutRound, TITLE};
use crate::harness::meter;
use crate::harness::timeline::latency_histogram;
use crate::report::{Plot, Report, TimeSeries, format_number, median, ms, rounded};

/// Adds one table row per server.
pub(super) fn write_rows(benches: &[FanoutBench], load: FanoutLoad, report: &mut Report) {
    let first = &benches[0];
    for bench in benches {
        let rounds = &bench.rounds;
        let is_first = std::ptr::eq(bench, first);
        let windows: Vec<_> = rounds.iter().map(|round| round.window).collect();
        let bottleneck = meter::confirmed_client_bottleneck(&windows).filter(|_| !is_first);
        let ratios =
            |of: fn(&FanoutRound) -> f64, theirs: fn(&FanoutRound) -> f64| -> Option<Vec<f64>> {
                let pairs = first.rounds.iter().zip(rounds);
                let ratios = pairs.map(|(our, their)| rounded(of(our) / theirs(their)));
                (!is_first).then(|| ratios.collect())
            };
        let least: fn(&FanoutRound) -> f64 = match bottleneck {
            Some(_) => FanoutRound::lower_bound_ms,
            None => FanoutRound::p50_ms,
        };
        let time = ratios(FanoutRound::p50_ms, least);
        let us = |round: &FanoutRound| round.server_us().unwrap_or(f64::NAN);
        let cpu = ratios(us, us);
        let middle = |values: Vec<f64>| rounded(median(values));
        let each: Option<Vec<_>> = rounds.iter().map(FanoutRound::server_us).collect();
        let client_us = rounds.iter().map(|round| round.window.client_us_each(round.count()));
        let kind = bench.target.kind;
        report.row(
            TITLE,
            json!({
                "subscribers": load.subscribers,
                "bytes": load.payload,
                "server": bench.target.name,
                "semantics": format!("{}, {}", kind.delivery(), kind.durability()),
                "p50_ms": middle(rounds.iter().map(FanoutRound::p50_ms).collect()),
                "best_ms": bench.best_ms(),
                "delivery_p99_ms": middle(rounds.iter().map(FanoutRound::p99_ms).collect()),
                "server_us": each.clone().map(middle),
                "server_us_best": each.and_then(|each| each.into_iter().min_by(f64::total_cmp)).map(rounded),
                "client_us": middle(client_us.collect()),
                "server_busy": bench.server_busy().map(rounded),
                "client_busy": middle(rounds.iter().map(|round| round.window.client_busy()).collect()),
                "time_ratio": time.clone().map(middle),
                "cpu_ratio": cpu.clone().map(middle),
                "time_ratio_rounds": time,
                "cpu_ratio_rounds": cpu,
            }),
        );
        bench.problem().into_iter().for_each(|problem| report.problem(problem));
        let name = &bench.target.name;
        match bottleneck {
            Some(limit) => report.note(format!(
                "{load}, {name}: {limit}; its time_ratio counts it as fast as if nobody had ever kept it waiting"
            )),
            None => meter::check_bottleneck(&load.to_string(), name, &windows, report),
        }
    }
}

/// Adds the headline and the plots.
pub(super) fn draw(benches: &[FanoutBench], load: FanoutLoad, report: &mut Report) {
    let figure = |bench: &FanoutBench| format!("{} ms", format_number(bench.p50_ms()));
    let others = benches.iter().skip(1);
    let beside = others.map(|bench| format!("{} {}", bench.target.name, figure(bench)));
    report.headline(
        figure(&benches[0]),
        format!("one change until all have it: {load}"),
        beside.collect::<Vec<_>>().join(", "),
    );
    let deliveries: Vec<_> = benches.iter().map(FanoutBench::deliveries).collect();
    let names = benches.iter().map(|bench| bench.target.name.as_str());
    report.plot(
        TITLE,
        Plot::distribution(
            format!("From a change to each delivery: {load}"),
            "ms",
            names.zip(&deliveries),
        ),
    );
    report.plot(
        TITLE,
        Plot::over_time(
            format!("Each change, servers in turns: {load}"),
            "ms",
            benches.iter().map(FanoutBench::time_series).collect(),
        ),
    );
}

impl FanoutBench {
    fn p50_ms(&self) -> f64 {
        median(self.rounds.iter().map(FanoutRound::p50_ms))
    }

    fn best_ms(&self) -> Option<f64> {
        let all = self.rounds.iter().flat_map(|round| &round.changes);
        all.map(|(_, latency)| ms(*latency)).min_by(f64::total_cmp)
    }

    /// CPU time of the server per delivery.
    pub(crate) fn server_us(&self) -> Option<f64> {
        let each: Option<Vec<_>> = self.rounds.iter().map(FanoutRound::server_us).collect();
        each.map(median)
    }

    /// Share of the time in which the server ran.
    pub(crate) fn server_busy(&self) -> Option<f64> {
        let rounds = self.rounds.iter();
        let each: Option<Vec<_>> = rounds.map(|round| round.window.server_busy()).collect();
        each.map(median)
    }

    /// The latency of every delivery in all rounds.
    pub(crate) fn deliveries(&self) -> Histogram<u64> {
        let mut all = latency_histogram();
        for round in &self.rounds {
            all.add(&round.deliveries).expect("of the same range");
        }
        all
    }

    /// The latency of each change over time.
    pub(crate) fn time_series(&self) -> TimeSeries {
        let line = |round: &FanoutRound| -> Vec<(Instant, f64)> {
            let changes = round.changes.iter();
            changes.map(|(at, latency)| (*at, ms(*latency))).collect()
        };
        TimeSeries { name: self.target.name.clone(), lines: self.rounds.iter().map(line).collect() }
    }
}
