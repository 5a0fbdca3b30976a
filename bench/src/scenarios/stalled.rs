//! The `stalled` scenario: how subscribers that never read affect the others. It compares two
//! identical servers, one with such subscribers and one without.

use std::io;

use hdrhistogram::Histogram;
use serde_json::json;

use crate::args::Stalled;
use crate::harness::host::CpuLayout;
use crate::harness::meter::{self, Meter};
use crate::harness::options::CommonOptions;
use crate::harness::progress::Progress;
use crate::harness::target::Target;
use crate::harness::timeline::{latency_histogram, nanos};
use crate::load::cluster::Cluster;
use crate::load::fleet::Fleet;
use crate::load::observer::{Delivery, Receipt};
use crate::load::plan::FleetSpec;
use crate::load::workload::Protocol;
use crate::report::{Plot, Report, TimeSeries, format_number, median, rounded};
use crate::scenarios::fanout::FanoutRound;

/// The title of this scenario's table.
pub(crate) const TITLE: &str = "deaf: subscribers beside some that never read";
/// The name of the server whose subscribers all read.
pub(crate) const ALL_READ: &str = "all read";
/// The topic of the only service.
const SERVICE: usize = 0;
/// The client that provides it. The subscribers follow.
const PUBLISHER: usize = 0;

/// Measures both servers in alternating rounds.
pub(crate) fn run(
    common: &CommonOptions,
    options: &Stalled,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    if !common.spawn.names_subscribers() {
        let name = common.spawn.name();
        return Err(io::Error::other(format!(
            "stalled needs a Bolt registry, and {name} is not one"
        )));
    }
    let stalled = (options.subscribers * options.stalled_percent).div_ceil(100);
    let mut benches = Vec::new();
    for (name, stalled) in [(format!("{stalled} never read"), stalled), (ALL_READ.to_owned(), 0)] {
        let mut target = Target::start(common.spawn, layout, common.cores)?;
        target.name = name;
        benches.push(StalledBench::set_up(target, options, stalled)?);
    }
    let progress = Progress::new("stalled", common.rounds * benches.len());
    for round in 1..=common.rounds {
        for bench in &mut benches {
            progress.begin(format_args!("round {round}, {}", bench.target.name));
            bench.measure_round(options.changes)?;
            progress.step();
        }
    }
    drop(progress);
    write_rows(&benches, options, report);
    draw(&benches, options, report);
    Ok(())
}

fn workload(options: &Stalled) -> FleetSpec {
    let mut spec = FleetSpec::new(1, 0);
    spec.options.value_bytes = options.payload;
    spec.add_client(Protocol::Bolt, 0, [SERVICE], []);
    for _ in 0..options.subscribers {
        spec.add_client(Protocol::Bolt, 0, [], [SERVICE]);
    }
    spec
}

/// One server with its clients.
struct StalledBench {
    /// Dropped before the server, so that its clients do not try to reconnect.
    fleet: Fleet,
    target: Target,
    rounds: Vec<FanoutRound>,
}

impl StalledBench {
    /// Starts the clients, and makes `stalled` subscribers stop reading.
    fn set_up(target: Target, options: &Stalled, stalled: usize) -> io::Result<Self> {
        let mut fleet = Fleet::new(workload(options), Cluster::from(&target))?;
        fleet.join(1);
        fleet.await_served()?;
        fleet.set_up(options.subscribers)?;
        for number in 0..stalled {
            // Spread them evenly over the server's subscriber list.
            fleet.stall(PUBLISHER + 1 + number * options.subscribers / stalled);
        }
        Ok(Self { fleet, target, rounds: Vec::new() })
    }

    fn measure_round(&mut self, count: usize) -> io::Result<()> {
        // Warm up the caches and wake the CPU.
        self.change()?;
        let mut changes = Vec::new();
        let mut deliveries = latency_histogram();
        let meter = Meter::start(&self.target);
        for _ in 0..count {
            let Delivery { sent_at, received, .. } = self.change()?;
            received.values().for_each(|&it| deliveries.saturating_record(nanos(it)));
            changes.push((sent_at, received.into_values().max().unwrap_or_default()));
        }
        self.rounds.push(FanoutRound { changes, deliveries, window: meter.stop() });
        Ok(())
    }

    /// Makes a change, and waits until the server has processed the acknowledgements of its pushes.
    fn change(&self) -> io::Result<Delivery> {
        let delivery = self.fleet.change(&[SERVICE], Receipt::Content)?.remove(0);
        self.fleet.ping(PUBLISHER)?;
        Ok(delivery)
    }

    /// The median of a figure, if every round has it.
    fn median_of(&self, figure: fn(&FanoutRound) -> Option<f64>) -> Option<f64> {
        self.rounds.iter().map(figure).collect::<Option<Vec<_>>>().map(median)
    }

    /// The latency of every delivery in all rounds.
    fn deliveries(&self) -> Histogram<u64> {
        self.rounds.iter().fold(latency_histogram(), |all, round| all + &round.deliveries)
    }

    fn time_series(&self) -> TimeSeries {
        let lines = self.rounds.iter().map(FanoutRound::latencies_ms).collect();
        TimeSeries { name: self.target.name.clone(), lines }
    }
}

fn write_rows(benches: &[StalledBench], options: &Stalled, report: &mut Report) {
    let first = &benches[0];
    for bench in benches {
        let rounds = &bench.rounds;
        let ratios: Option<Vec<_>> = (!std::ptr::eq(bench, first)).then(|| {
            let pairs = first.rounds.iter().zip(rounds);
            pairs.map(|(ours, theirs)| rounded(ours.p99_ms() / theirs.p99_ms())).collect()
        });
        report.row(
            TITLE,
            json!({
                "subscribers": options.subscribers,
                "bytes": options.payload,
                "server": bench.target.name,
                "p50_ms": rounded(median(rounds.iter().map(FanoutRound::p50_ms))),
                "delivery_p99_ms": rounded(median(rounds.iter().map(FanoutRound::p99_ms))),
                "server_us": bench.median_of(FanoutRound::server_us).map(rounded),
                "server_busy": bench.median_of(|round| round.window.server_busy()).map(rounded),
                "client_busy": rounded(median(rounds.iter().map(|round| round.window.client_busy()))),
                "p99_ratio": ratios.clone().map(|all| rounded(median(all))),
                "p99_ratio_rounds": ratios,
            }),
        );
        if let Err(error) = bench.fleet.check_without_repeats() {
            report.problem(format!("{}: {error}", bench.target.name));
        }
        let windows: Vec<_> = rounds.iter().map(|round| round.window).collect();
        meter::check_bottleneck("deaf", &bench.target.name, &windows, report);
    }
}

fn draw(benches: &[StalledBench], options: &Stalled, report: &mut Report) {
    let first = &benches[0];
    let p99 = |bench: &StalledBench| {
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
    let deliveries: Vec<_> = benches.iter().map(StalledBench::deliveries).collect();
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
            benches.iter().map(StalledBench::time_series).collect(),
        ),
    );
}
