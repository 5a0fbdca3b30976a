//! The `scaling` scenario: the peak throughput of one node by the number of its data cores.
//!
//! Each core and each thread of the load generator has a CPU of its own, as far as the host has
//! them. Every load and core count gets a fresh server, and only one server runs at a time.

mod loaded_server;
mod placement;

use std::fs;
use std::io;
use std::time::Duration;

use serde_json::json;

use crate::args::{Scaling, ScalingLoad};
use crate::harness::host::CpuLayout;
use crate::harness::kind::Kind;
use crate::harness::meter::{self, Window};
use crate::harness::options::CommonOptions;
use crate::harness::progress::Progress;
use crate::harness::target::Target;
use crate::report::{Plot, Report, Series, median, rounded};
use loaded_server::{LoadedServer, Round};
use placement::Placement;

/// The title of the table that compares the Bolt registrations of two cores and of one.
pub(crate) const TITLE: &str = "apart: two data cores beside one, each on a CPU of its own";
/// The name of the single-core server, which is the reference.
pub(crate) const ONE_CORE: &str = "1 core";
/// The title of the table with all loads and core counts.
const PEAKS: &str = "scaling: peak throughput by data cores";

/// Measures each load with each core count.
pub(crate) fn run(
    common: &CommonOptions,
    options: &Scaling,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let cpus = layout.usable;
    let counts = placement::core_counts(&options.core_counts, cpus.len());
    let placements = Vec::from_iter(counts.iter().map(|&cores| Placement::new(cores, cpus)));
    report_sharing(&placements, report);
    let mut series = Vec::new();
    for &load in &options.loads {
        if load != ScalingLoad::Bolt && common.spawn != Kind::Rollcall {
            report.note(format!("{} gets only the Bolt load", common.spawn.name()));
            continue;
        }
        let measure = |placement| Peak::measure(common, options, layout, load, placement);
        let peaks = placements.iter().map(measure).collect::<io::Result<Vec<_>>>()?;
        write_rows(load, &peaks, report);
        if let (ScalingLoad::Bolt, [1, 2, ..]) = (load, &counts[..]) {
            compare_two_cores(&peaks[0], &peaks[1], report);
        }
        let line = peaks.iter().map(|it| (it.placement.cores as f64, it.speedup(&peaks[0])));
        series.push(Series { name: load.name().to_owned(), lines: vec![line.collect()] });
    }
    let plot = draw(&placements, series);
    let image = plot.to_svg();
    report.plot(PEAKS, plot);
    options.svg.iter().try_for_each(|path| {
        fs::write(path, &image)
            .map_err(|why| io::Error::other(format!("{}: {why}", path.display())))
    })
}

/// The rounds of one load on one server.
struct Peak<'a> {
    placement: &'a Placement,
    rounds: Vec<Round>,
}

impl<'a> Peak<'a> {
    fn measure(
        common: &CommonOptions,
        options: &Scaling,
        layout: CpuLayout,
        load: ScalingLoad,
        placement: &'a Placement,
    ) -> io::Result<Self> {
        let kind = if load == ScalingLoad::Bolt { common.spawn } else { Kind::ForNacos };
        let target =
            Target::start(kind, layout.with_server_cpus(&placement.server), placement.cores)?;
        let mut server = LoadedServer::connect(target, load, placement, options)?;
        let label = format!("{}, {}", load.name(), server_name(placement));
        let progress = Progress::new(label, common.rounds);
        let length = Duration::from_millis(options.round_ms);
        // This warm-up fills the caches.
        server.round(length / 2)?;
        let mut rounds = Vec::new();
        for round in 1..=common.rounds {
            progress.begin(format_args!("round {round}"));
            rounds.push(server.round(length)?);
            progress.step();
        }
        Ok(Self { placement, rounds })
    }

    fn median(&self, figure: impl Fn(&Round) -> f64) -> f64 {
        rounded(median(self.rounds.iter().map(figure)))
    }

    fn speedup(&self, one_core: &Self) -> f64 {
        self.median(Round::per_second) / one_core.median(Round::per_second).max(1.0)
    }

    /// The usage in each round, with that of the server divided by its CPUs.
    fn windows(&self) -> Vec<Window> {
        let cpus = self.placement.server.len() as u32;
        self.rounds.iter().map(|round| round.window.per_cpu(cpus)).collect()
    }

    fn server_busy(&self) -> f64 {
        rounded(median(self.windows().iter().filter_map(Window::server_busy)))
    }
}

fn server_name(placement: &Placement) -> String {
    match placement.cores {
        1 => ONE_CORE.to_owned(),
        cores => format!("{cores} cores"),
    }
}

fn report_sharing(placements: &[Placement], report: &mut Report) {
    if let Some(first) = placements.iter().find(|it| it.has_shared_cpus()) {
        report.doubt(format!(
            "with {} or more, the cores share CPUs on this host: those rows show the cost of more cores, not their speedup",
            server_name(first)
        ));
    }
    if let Some(first) = placements.iter().find(|it| it.has_shared_physical_cores()) {
        report.note(format!(
            "with {} or more, some CPUs are hardware threads of one physical core, which lowers the rates",
            server_name(first)
        ));
    }
}

/// The first of `peaks` is that of one core.
fn write_rows(load: ScalingLoad, peaks: &[Peak<'_>], report: &mut Report) {
    for peak in peaks {
        let generator_cpus = peak.placement.generator.len();
        report.row(
            PEAKS,
            json!({
                "load": load.name(),
                "cores": peak.placement.cores,
                "server_cpus": peak.placement.server.len(),
                "client_cpus": generator_cpus,
                "shared_cpus": peak.placement.has_shared_cpus(),
                "per_second": peak.median(Round::per_second).round(),
                "speedup": rounded(peak.speedup(&peaks[0])),
                "server_us": peak.median(|it| it.window.server_us_each(it.completed).unwrap_or(f64::NAN)),
                "wakeups_each": peak.median(|it| it.wakeups as f64 / it.completed as f64),
                "server_busy": peak.server_busy(),
                "client_busy": peak.median(|it| it.window.client_busy() / generator_cpus as f64),
            }),
        );
        meter::check_bottleneck(load.name(), &server_name(peak.placement), &peak.windows(), report);
    }
    if let Some(most) = peaks[1..].iter().rfind(|it| !it.placement.has_shared_cpus()) {
        report.headline(
            format!("{:.2}x", most.speedup(&peaks[0])),
            format!("{}: the peak with {}", load.name(), server_name(most.placement)),
            ONE_CORE.to_owned(),
        );
    }
}

fn compare_two_cores(one: &Peak<'_>, two: &Peak<'_>, report: &mut Report) {
    if two.placement.has_shared_cpus() {
        return;
    }
    let pairs = two.rounds.iter().zip(&one.rounds);
    let ratios =
        Vec::from_iter(pairs.map(|(two, one)| rounded(two.per_second() / one.per_second())));
    for (peak, ratios) in [(two, None), (one, Some(ratios))] {
        report.row(
            TITLE,
            json!({
                "server": server_name(peak.placement),
                "per_second": peak.median(Round::per_second).round(),
                "best": peak.rounds.iter().map(|it| it.per_second().round()).max_by(f64::total_cmp),
                "server_busy": peak.server_busy(),
                "client_busy": peak.median(|it| it.window.client_busy()),
                "rate_ratio": ratios.clone().map(median),
                "rate_ratio_rounds": ratios,
            }),
        );
    }
}

fn draw(placements: &[Placement], mut series: Vec<Series>) -> Plot {
    let most = placements.last().map_or(1.0, |it| it.cores as f64);
    series.insert(
        0,
        Series { name: "linear".to_owned(), lines: vec![vec![(0.0, 0.0), (most, most)]] },
    );
    let shared = placements.iter().find(|it| it.has_shared_cpus());
    let caveat = shared.map(|it| format!(" (CPUs are shared with {} or more)", server_name(it)));
    let title = format!("Peak throughput{}", caveat.unwrap_or_default());
    Plot::over("data cores", title, "times the peak of one core", series)
}
