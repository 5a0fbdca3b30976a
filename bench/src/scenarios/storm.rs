//! The `storm` scenario: all clients of a deployment connect at once, and each publishes once and
//! subscribes twice. It measures the time until every client has complete lists.

use std::io;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use serde_json::json;

use crate::args::Storm;
use crate::harness::host::CpuLayout;
use crate::harness::meter::{self, Meter, Window};
use crate::harness::options::CommonOptions;
use crate::harness::progress::Progress;
use crate::harness::target::Target;
use crate::harness::timeline::{latency_histogram, nanos};
use crate::load::cluster::Cluster;
use crate::load::fleet::Fleet;
use crate::load::plan::FleetSpec;
use crate::load::tally::Counter;
use crate::load::workload::Protocol;
use crate::report::{Plot, Report, TimeSeries, format_number, median, ms, rounded};

/// The time after which the storm counts as failed.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Clients that connect at a time. Without a limit, their thread would open all connections before
/// it sends the first request.
const CONNECTS_MAX: usize = 50;

/// The title of this scenario's table.
pub(crate) const TITLE: &str = "storm: everyone comes at once";

/// Runs one storm per round, each against a fresh server.
pub(crate) fn run(
    common: &CommonOptions,
    options: &Storm,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let progress = Progress::new("storm", common.rounds);
    let mut servers: Vec<ServerResults> = Vec::new();
    for round in 0..common.rounds {
        progress.begin(format_args!("round {}", round + 1));
        for (index, target) in Target::all(common, layout)?.into_iter().enumerate() {
            let storm = measure(&target, options, report)?;
            if round == 0 {
                servers.push(ServerResults::new(&target.name));
            }
            servers[index].storms.push(storm);
            write_rows(&servers[0], &servers[index], options, report);
        }
        progress.step();
    }
    drop(progress);
    for server in &servers {
        let windows: Vec<_> = server.storms.iter().map(|storm| storm.window).collect();
        meter::check_bottleneck("storm", &server.name, &windows, report);
    }
    draw(options, &servers, report);
    Ok(())
}

/// The results of one server.
struct ServerResults {
    name: String,
    storms: Vec<StormRound>,
}

impl ServerResults {
    fn new(name: &str) -> Self {
        Self { name: name.to_owned(), storms: Vec::new() }
    }

    /// The median time until all clients were served, in milliseconds.
    fn total_ms(&self) -> f64 {
        median(self.storms.iter().map(|storm| ms(storm.total)))
    }

    fn waits(&self) -> Histogram<u64> {
        let mut waits = latency_histogram();
        for &wait in self.storms.iter().flat_map(|storm| &storm.waits) {
            waits.saturating_record(nanos(wait));
        }
        waits
    }

    fn arrivals(&self) -> TimeSeries {
        let lines = self.storms.iter().map(|storm| storm.arrivals());
        TimeSeries { name: self.name.clone(), lines: lines.collect() }
    }
}

fn services(options: &Storm) -> usize {
    (options.clients / options.publishers).max(1)
}

/// Each client provides one service, and consumes that one and the next.
fn workload(target: &Target, options: &Storm) -> FleetSpec {
    let services = services(options);
    let mut spec = FleetSpec::new(services, 0);
    spec.options.connects_max = Some(CONNECTS_MAX);
    spec.options.is_refusal_final = !target.kind.has_weaker_guarantees();
    for client in 0..options.clients {
        let own = client % services;
        spec.add_client(Protocol::Bolt, 0, [own], [own, (own + 1) % services]);
    }
    spec
}

/// Runs one storm, and reports the faults that its clients have seen.
fn measure(target: &Target, options: &Storm, report: &mut Report) -> io::Result<StormRound> {
    let mut fleet = Fleet::new(workload(target, options), Cluster::from(target))?;
    let meter = Meter::start(target);
    let start = Instant::now();
    fleet.storm(TIMEOUT)?;
    let storm = StormRound::new(&fleet, start, meter.stop());
    let unserved = options.clients - storm.served_at.len();
    if unserved > 0 {
        report.problem(format!("{}: {unserved} clients without complete lists", target.name));
    }
    fleet.end_setup();
    if let Err(error) = fleet.check_without_repeats() {
        report.problem(format!("{}: {error}", target.name));
    }
    Ok(storm)
}

/// The result of one storm.
struct StormRound {
    start: Instant,
    /// The time until the last client was served, or until the timeout.
    total: Duration,
    /// When each client had its responses and complete lists, in ascending order.
    served_at: Vec<Instant>,
    /// How long each had been connected by then, in ascending order.
    waits: Vec<Duration>,
    pushes: u64,
    retries: u64,
    window: Window,
}

impl StormRound {
    fn new(fleet: &Fleet, start: Instant, window: Window) -> Self {
        let clients = fleet.clients();
        let mut served_at: Vec<_> = clients.iter().filter_map(|it| it.served_at).collect();
        served_at.sort_unstable();
        let mut waits: Vec<_> =
            clients.iter().filter_map(|it| Some(it.served_at? - it.connected_at?)).collect();
        waits.sort_unstable();
        let total = match served_at.last() {
            Some(&last) if served_at.len() == clients.len() => last - start,
            _ => window.wall,
        };
        Self {
            start,
            total,
            served_at,
            waits,
            pushes: fleet.count(Counter::Lists),
            retries: fleet.count(Counter::Errors),
            window,
        }
    }

    /// Returns the cumulative number of served clients over time.
    fn arrivals(&self) -> Vec<(Instant, f64)> {
        std::iter::once(self.start)
            .chain(self.served_at.iter().copied())
            .zip((0..).map(f64::from))
            .collect()
    }
}

/// Reports a server's latest storm, compared with that of the first server.
fn write_rows(first: &ServerResults, server: &ServerResults, options: &Storm, report: &mut Report) {
    let name = &server.name;
    let storm = server.storms.last().expect("the server has had a storm");
    let first_storm = first.storms.last().expect("the first server is measured first");
    let StormRound { waits, window, .. } = storm;
    let median = waits.get(waits.len() / 2).copied().unwrap_or_default();
    let last = waits.last().copied().unwrap_or_default();
    let each = |window: &Window| window.server_us_each(options.clients);
    let is_other = !std::ptr::eq(first, server);
    let time_ratio = ms(first_storm.total) / ms(storm.total);
    let cpu_ratio = each(&first_storm.window).zip(each(window)).map(|(ours, theirs)| ours / theirs);
    report.row(
        TITLE,
        json!({
            "clients": options.clients,
            "services": services(options),
            "round": server.storms.len(),
            "server": name,
            "all_served_ms": ms(storm.total),
            "served_median_ms": ms(median),
            "served_max_ms": ms(last),
            "max_over_median": rounded(last.as_secs_f64() / median.as_secs_f64().max(1e-9)),
            "pushes": storm.pushes,
            "sent_again": storm.retries,
            "server_us_per_client": each(window).map(rounded),
            "server_busy": window.server_busy().map(rounded),
            "client_busy": rounded(window.client_busy()),
            "time_ratio": is_other.then(|| rounded(time_ratio)),
            "cpu_ratio": cpu_ratio.filter(|_| is_other).map(rounded),
        }),
    );
}

fn draw(options: &Storm, servers: &[ServerResults], report: &mut Report) {
    let seconds = |server: &ServerResults| format!("{:.2} s", server.total_ms() / 1e3);
    let comparison = servers.get(1);
    report.headline(
        servers.first().map(seconds).unwrap_or_default(),
        format!(
            "until {} clients that come at once have every list",
            format_number(options.clients as f64)
        ),
        comparison
            .map_or_else(String::new, |server| format!("{} {}", server.name, seconds(server))),
    );
    let waits: Vec<_> = servers.iter().map(ServerResults::waits).collect();
    let names = servers.iter().map(|server| server.name.as_str());
    report.plot(
        TITLE,
        Plot::distribution(
            "From its connect until a client has its lists".to_owned(),
            "ms",
            names.zip(&waits),
        ),
    );
    let arrivals = servers.iter().map(ServerResults::arrivals).collect();
    report.plot(TITLE, Plot::over_time("Clients served".to_owned(), "clients", arrivals));
}
