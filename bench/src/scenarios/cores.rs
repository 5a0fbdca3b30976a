//! The `cores` scenario: the cost of cross-core messages. It compares two data cores with one, all
//! on a single CPU.
//!
//! The kernel spreads connections over the cores, services are spread by hash, and every connection
//! publishes to every service. With two cores, half of the requests therefore belong to the other
//! core. The server's metrics give the connections per core and the number of cross-core messages:
//! two per crossing registration, and one per change with subscribers on the other core.

use std::io;

use serde_json::json;

use crate::args::{Cores, Publish, TEXT_BYTES};
use crate::harness::host::CpuLayout;
use crate::harness::meter::{self, Window};
use crate::harness::options::CommonOptions;
use crate::harness::target::Target;
use crate::report::{Plot, Report, TimeSeries, median, rounded};
use crate::scenarios::fanout::{self, FanoutBench as Fanout, FanoutLoad, RoundLength};
use crate::scenarios::publish::{self, PublishBench as Registering};

/// The title of this scenario's table.
pub(crate) const TITLE: &str = "cores: two data cores beside one, all on one CPU";
/// The label of the fan-out load.
pub(crate) const DELIVERIES: &str = "deliveries";
/// The name of the single-core server, which is the reference.
pub(crate) const ONE_CORE: &str = "1 core";
/// Short registration rounds per requested round. The ratio varies by 10 % between rounds, and the
/// median of a few ranges from 1.1x to 1.3x.
pub(crate) const ROUNDS: usize = 5;
/// The server's counter of messages between cores.
const CROSSINGS: &str = "rollcall_mesh_messages_total";

/// Measures registrations, then deliveries.
pub(crate) fn run(
    common: &CommonOptions,
    options: &Cores,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    for &outstanding in &options.outstanding {
        let publish = Publish {
            connections: options.connections,
            outstanding: vec![outstanding],
            payload: TEXT_BYTES,
            round_ms: options.round_ms,
            subscriber: false,
            spread: true,
            random: false,
        };
        let benches = publish::run_servers(
            targets(common, layout)?,
            &publish,
            outstanding,
            ROUNDS * common.rounds,
        )?;
        let measurements =
            benches.iter().map(CoreMeasurements::registrations).collect::<io::Result<Vec<_>>>()?;
        write_rows(&registrations(outstanding), &measurements, report);
    }
    let load = FanoutLoad {
        subscribers: options.subscribers,
        payload: options.payload,
        length: RoundLength::default_for(options.subscribers),
    };
    let benches = fanout::run_servers(targets(common, layout)?, load, common.rounds)?;
    let measurements =
        benches.iter().map(CoreMeasurements::deliveries).collect::<io::Result<Vec<_>>>()?;
    write_rows(DELIVERIES, &measurements, report);
    draw(&benches, report);
    Ok(())
}

/// Returns the label of a registration load.
pub(crate) fn registrations(outstanding: usize) -> String {
    format!("registrations, {outstanding} outstanding")
}

fn targets(common: &CommonOptions, layout: CpuLayout) -> io::Result<Vec<Target>> {
    let start = |(cores, name): (usize, &str)| {
        let mut target = Target::start(common.spawn, layout, cores)?;
        name.clone_into(&mut target.name);
        Ok(target)
    };
    [(2, "2 cores"), (1, ONE_CORE)].into_iter().map(start).collect()
}

/// The measurements of one server.
struct CoreMeasurements {
    name: String,
    /// The operation count and CPU usage of each round.
    rounds: Vec<(usize, Window)>,
    /// Cross-core messages since the server started.
    crossings: u64,
    /// The connection count of each core, formatted for the table.
    connections: String,
    /// Operations since the server started, including the warm-up.
    all: usize,
    problem: Option<String>,
}

impl CoreMeasurements {
    fn registrations(bench: &Registering) -> io::Result<Self> {
        let rounds = bench.rounds.iter();
        Ok(Self {
            name: bench.target.name.clone(),
            rounds: rounds.map(|round| (round.answered, round.window)).collect(),
            crossings: bench.target.metric(CROSSINGS)?,
            connections: connections(&bench.target)?,
            all: bench.answered(),
            problem: bench.problem(),
        })
    }

    fn deliveries(bench: &Fanout) -> io::Result<Self> {
        let rounds = bench.rounds.iter();
        Ok(Self {
            name: bench.target.name.clone(),
            rounds: rounds.map(|round| (round.count(), round.window)).collect(),
            crossings: bench.target.metric(CROSSINGS)?,
            connections: connections(&bench.target)?,
            all: bench.all_deliveries(),
            problem: bench.problem(),
        })
    }

    /// Server CPU time per operation in microseconds, for each round.
    fn cpu_us_each(&self) -> impl Iterator<Item = f64> {
        let rounds = self.rounds.iter();
        rounds.map(|(count, window)| window.server_us_each(*count).unwrap_or(f64::NAN))
    }
}

fn connections(target: &Target) -> io::Result<String> {
    let of = |core| target.metric(&format!("rollcall_core_connections{{core=\"{core}\"}}"));
    let cores = 0..target.metric("rollcall_cores")?;
    let each = cores.map(of).collect::<io::Result<Vec<_>>>()?;
    let each: Vec<_> = each.iter().map(u64::to_string).collect();
    Ok(each.join(" + "))
}

fn write_rows(load: &str, measurements: &[CoreMeasurements], report: &mut Report) {
    for (index, server) in measurements.iter().enumerate() {
        let ratios = measurements[0].cpu_us_each().zip(server.cpu_us_each());
        let ratios = ratios.map(|(two, one)| rounded(two / one));
        let ratios: Option<Vec<_>> = (index > 0).then(|| ratios.collect());
        let windows: Vec<_> = server.rounds.iter().map(|(_, window)| *window).collect();
        report.row(
            TITLE,
            json!({
                "load": load,
                "server": server.name,
                "server_us": rounded(median(server.cpu_us_each())),
                "server_us_best": server.cpu_us_each().min_by(f64::total_cmp).map(rounded),
                "connections_by_core": server.connections,
                "crossings": server.crossings,
                "crossings_each": rounded(server.crossings as f64 / server.all.max(1) as f64),
                "client_busy": rounded(median(windows.iter().map(Window::client_busy))),
                "cpu_ratio": ratios.clone().map(|all| rounded(median(all))),
                "cpu_ratio_rounds": ratios,
            }),
        );
        server.problem.iter().for_each(|problem| report.problem(problem.clone()));
        meter::check_bottleneck(load, &server.name, &windows, report);
    }
    let ratios = measurements[0].cpu_us_each().zip(measurements[1].cpu_us_each());
    report.headline(
        format!("{:.2}x", median(ratios.map(|(two, one)| two / one))),
        format!("server CPU with two cores on one CPU: {load}"),
        "one core".to_owned(),
    );
}

fn draw(benches: &[Fanout], report: &mut Report) {
    let time_series: Vec<TimeSeries> = benches.iter().map(Fanout::time_series).collect();
    report.plot(
        TITLE,
        Plot::over_time("Each change until all have it".to_owned(), "ms", time_series),
    );
    let deliveries: Vec<_> = benches.iter().map(Fanout::deliveries).collect();
    let names = benches.iter().map(|bench| bench.target.name.as_str());
    report.plot(
        TITLE,
        Plot::distribution(
            "From a change to each delivery".to_owned(),
            "ms",
            names.zip(&deliveries),
        ),
    );
}
