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
use crate::harness::host::Seats;
use crate::harness::meter::{self, Window};
use crate::harness::options::Common;
use crate::harness::target::Target;
use crate::report::{Moments, Plot, Report, median, rounded};
use crate::scenarios::fanout::{self, Length, Load, Stage as Fanout};
use crate::scenarios::publish::{self, Stage as Registering};

/// The title of this scenario's table.
pub(crate) const TITLE: &str = "cores: two data cores beside one, all on one CPU";
/// The label of the fan-out load.
pub(crate) const DELIVERIES: &str = "deliveries";
/// The name of the single-core server, which is the reference.
pub(crate) const ONE: &str = "1 core";
/// Short registration rounds per requested round. The ratio varies by 10 % between rounds, and the
/// median of a few ranges from 1.1x to 1.3x.
pub(crate) const ROUNDS: usize = 5;
/// The server's counter of messages between cores.
const CROSSINGS: &str = "rollcall_mesh_messages_total";

/// Measures registrations, then deliveries.
pub(crate) fn run(
    common: &Common,
    options: &Cores,
    seats: Seats,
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
        };
        let stages = publish::turns(
            targets(common, seats)?,
            &publish,
            outstanding,
            ROUNDS * common.rounds,
        )?;
        let counted = stages
            .iter()
            .map(Counted::registrations)
            .collect::<io::Result<Vec<_>>>()?;
        tell(&registrations(outstanding), &counted, report);
    }
    let load = Load {
        subscribers: options.subscribers,
        payload: options.payload,
        length: Length::usual(options.subscribers),
    };
    let stages = fanout::turns(targets(common, seats)?, load, common.rounds)?;
    let counted = stages
        .iter()
        .map(Counted::deliveries)
        .collect::<io::Result<Vec<_>>>()?;
    tell(DELIVERIES, &counted, report);
    draw(&stages, report);
    Ok(())
}

/// Returns the label of a registration load.
pub(crate) fn registrations(outstanding: usize) -> String {
    format!("registrations, {outstanding} outstanding")
}

fn targets(common: &Common, seats: Seats) -> io::Result<Vec<Target>> {
    let start = |(cores, name): (usize, &str)| {
        let mut target = Target::start(common.spawn, seats, cores)?;
        name.clone_into(&mut target.name);
        Ok(target)
    };
    [(2, "2 cores"), (1, ONE)].into_iter().map(start).collect()
}

/// The measurements of one server.
struct Counted {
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

impl Counted {
    fn registrations(stage: &Registering) -> io::Result<Self> {
        let rounds = stage.rounds.iter();
        Ok(Self {
            name: stage.target.name.clone(),
            rounds: rounds.map(|round| (round.answered, round.window)).collect(),
            crossings: stage.target.metric(CROSSINGS)?,
            connections: connections(&stage.target)?,
            all: stage.answered(),
            problem: stage.problem(),
        })
    }

    fn deliveries(stage: &Fanout) -> io::Result<Self> {
        let rounds = stage.rounds.iter();
        Ok(Self {
            name: stage.target.name.clone(),
            rounds: rounds.map(|round| (round.count(), round.window)).collect(),
            crossings: stage.target.metric(CROSSINGS)?,
            connections: connections(&stage.target)?,
            all: stage.all_deliveries(),
            problem: stage.problem(),
        })
    }

    /// Server CPU time per operation in microseconds, for each round.
    fn each(&self) -> impl Iterator<Item = f64> {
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

fn tell(load: &str, counted: &[Counted], report: &mut Report) {
    for (place, server) in counted.iter().enumerate() {
        let ratios = counted[0].each().zip(server.each());
        let ratios = ratios.map(|(two, one)| rounded(two / one));
        let ratios: Option<Vec<_>> = (place > 0).then(|| ratios.collect());
        let windows: Vec<_> = server.rounds.iter().map(|(_, window)| *window).collect();
        report.row(
            TITLE,
            json!({
                "load": load,
                "server": server.name,
                "server_us": rounded(median(server.each())),
                "server_us_best": server.each().min_by(f64::total_cmp).map(rounded),
                "connections_by_core": server.connections,
                "crossings": server.crossings,
                "crossings_each": rounded(server.crossings as f64 / server.all.max(1) as f64),
                "client_busy": rounded(median(windows.iter().map(Window::client_busy))),
                "cpu_ratio": ratios.clone().map(|all| rounded(median(all))),
                "cpu_ratio_rounds": ratios,
            }),
        );
        server
            .problem
            .iter()
            .for_each(|problem| report.problem(problem.clone()));
        meter::judge(load, &server.name, &windows, report);
    }
    let ratios = counted[0].each().zip(counted[1].each());
    report.headline(
        format!("{:.2}x", median(ratios.map(|(two, one)| two / one))),
        format!("server CPU with two cores on one CPU: {load}"),
        "one core".to_owned(),
    );
}

fn draw(stages: &[Fanout], report: &mut Report) {
    let moments: Vec<Moments> = stages.iter().map(Fanout::moments).collect();
    report.plot(
        TITLE,
        Plot::over_time("Each change until all have it".to_owned(), "ms", moments),
    );
    let deliveries: Vec<_> = stages.iter().map(Fanout::deliveries).collect();
    let names = stages.iter().map(|stage| stage.target.name.as_str());
    report.plot(
        TITLE,
        Plot::distribution(
            "From a change to each delivery".to_owned(),
            "ms",
            names.zip(&deliveries),
        ),
    );
}
