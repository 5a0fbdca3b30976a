//! The `stalled` scenario: how subscribers that never read affect the others. It compares two
//! identical servers, one with such subscribers and one without.

use std::io;

use serde_json::json;

use crate::args::Stalled;
use crate::harness::host::CpuLayout;
use crate::harness::meter;
use crate::harness::options::CommonOptions;
use crate::harness::target::Target;
use crate::report::{Plot, Report, format_number, median, rounded};
use crate::scenarios::fanout::{self, FanoutBench, FanoutLoad, FanoutRound, RoundLength};

/// The title of this scenario's table.
pub(crate) const TITLE: &str = "deaf: subscribers beside some that never read";
/// The name of the server whose subscribers all read.
pub(crate) const ALL_READ: &str = "all read";

/// Measures both servers in alternating rounds.
pub(crate) fn run(
    common: &CommonOptions,
    options: &Stalled,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let load = FanoutLoad {
        subscribers: options.subscribers,
        payload: options.payload,
        length: RoundLength::exactly(options.changes),
    };
    let stalled = (options.subscribers * options.stalled_percent).div_ceil(100);
    let mut benches = Vec::new();
    for (name, stalled) in [(format!("{stalled} never read"), stalled), (ALL_READ.to_owned(), 0)] {
        let mut target = Target::start(common.spawn, layout, common.cores)?;
        target.name = name;
        let mut bench = FanoutBench::set_up(target, options.subscribers)?;
        bench.stop_reading(stalled)?;
        benches.push(bench);
    }
    fanout::alternate(&mut benches, load, common.rounds)?;
    write_rows(&benches, options, report);
    Ok(())
}

fn write_rows(benches: &[FanoutBench], options: &Stalled, report: &mut Report) {
    let first = &benches[0];
    for bench in benches {
        let rounds = &bench.rounds;
        let pairs = first.rounds.iter().zip(rounds);
        let ratios = pairs.map(|(ours, theirs)| rounded(ours.p99_ms() / theirs.p99_ms()));
        let ratios: Option<Vec<_>> = (!std::ptr::eq(bench, first)).then(|| ratios.collect());
        report.row(
            TITLE,
            json!({
                "subscribers": options.subscribers,
                "bytes": options.payload,
                "server": bench.target.name,
                "p50_ms": rounded(median(rounds.iter().map(FanoutRound::p50_ms))),
                "delivery_p99_ms": rounded(median(rounds.iter().map(FanoutRound::p99_ms))),
                "server_us": bench.server_us().map(rounded),
                "server_busy": bench.server_busy().map(rounded),
                "client_busy": rounded(median(rounds.iter().map(|round| round.window.client_busy()))),
                "p99_ratio": ratios.clone().map(|all| rounded(median(all))),
                "p99_ratio_rounds": ratios,
            }),
        );
        bench.problem().into_iter().for_each(|problem| report.problem(problem));
        let windows: Vec<_> = rounds.iter().map(|round| round.window).collect();
        meter::check_bottleneck("deaf", &bench.target.name, &windows, report);
    }
    let p99 = |bench: &FanoutBench| {
        format!("{:.1} ms", median(bench.rounds.iter().map(FanoutRound::p99_ms)))
    };
    report.headline(
        p99(first),
        format!(
            "p99 of a delivery to {} subscribers of which {}",
            format_number(options.subscribers as f64),
            first.target.name
        ),
        benches.get(1).map_or_else(String::new, |all| format!("{ALL_READ}: {}", p99(all))),
    );
    let deliveries: Vec<_> = benches.iter().map(FanoutBench::deliveries).collect();
    let names = benches.iter().map(|bench| bench.target.name.as_str());
    report.plot(
        TITLE,
        Plot::distribution(
            "From a change to each delivery".to_owned(),
            "ms",
            names.zip(&deliveries),
        ),
    );
    report.plot(
        TITLE,
        Plot::over_time(
            "Each change until all that read have it".to_owned(),
            "ms",
            benches.iter().map(FanoutBench::time_series).collect(),
        ),
    );
}
