//! The `scaling` scenario: registration throughput with two data cores and with one, each core on its
//! own CPU.
//!
//! Two threads on two more CPUs generate the load, so that they are not the bottleneck. The
//! scenario needs four CPUs.

use std::io;
use std::thread;
use std::time::Duration;

use serde_json::json;

use crate::args::{Publish, Scaling, TEXT_BYTES};
use crate::harness::host::{self, CpuLayout};
use crate::harness::meter::{self, Window};
use crate::harness::options::CommonOptions;
use crate::harness::progress::Progress;
use crate::harness::target::Target;
use crate::report::{Report, median, rounded};
use crate::scenarios::publish::{Generator, PublishRound};

/// The title of this scenario's table.
pub(crate) const TITLE: &str = "apart: two data cores beside one, each on a CPU of its own";
/// The name of the single-core server, which is the reference.
pub(crate) const ONE_CORE: &str = "1 core";

/// Measures both servers in alternating rounds.
pub(crate) fn run(
    common: &CommonOptions,
    options: &Scaling,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let dedicated = layout.dedicated.ok_or_else(|| {
        io::Error::other(format!("two cores on a CPU each need 4 CPUs, here are {}", layout.cpus))
    })?;
    let layout = layout.with_dedicated(dedicated);
    let mut servers = Vec::new();
    for (cores, name) in [(2, "2 cores"), (1, ONE_CORE)] {
        let mut target = Target::start(common.spawn, layout, cores)?;
        name.clone_into(&mut target.name);
        servers.push(LoadedServer::set_up(target, cores, options)?);
    }
    let progress = Progress::new("scaling", common.rounds * servers.len());
    let length = Duration::from_millis(options.round_ms);
    for round in 0..common.rounds {
        for server in &mut servers {
            progress.begin(format_args!("round {}, {}", round + 1, server.target.name));
            server.round(dedicated.clients, length)?;
            progress.step();
        }
    }
    drop(progress);
    write_rows(&servers, report);
    Ok(())
}

/// One server with the threads that load it.
struct LoadedServer {
    target: Target,
    cores: usize,
    generators: Vec<Generator>,
    /// The result of each thread, per round.
    rounds: Vec<Vec<PublishRound>>,
}

impl LoadedServer {
    fn set_up(target: Target, cores: usize, options: &Scaling) -> io::Result<Self> {
        let connections = (options.connections / 2).max(1);
        let publish = Publish {
            connections,
            outstanding: vec![options.outstanding],
            payload: TEXT_BYTES,
            round_ms: options.round_ms,
            subscriber: false,
            spread: true,
            random: false,
        };
        let connect =
            |first| Generator::connect(&target, &publish, options.outstanding, first * connections);
        Ok(Self {
            generators: (0..2).map(connect).collect::<io::Result<_>>()?,
            target,
            cores,
            rounds: Vec::new(),
        })
    }

    fn round(&mut self, cpus: [usize; 2], length: Duration) -> io::Result<()> {
        let target = &self.target;
        let rounds = thread::scope(|scope| {
            let generators = self.generators.iter_mut().zip(cpus);
            let threads = generators.map(|(generator, cpu)| {
                scope.spawn(move || {
                    host::pin(cpu)?;
                    generator.round(&[target], length)
                })
            });
            // Start all threads before joining any.
            let threads: Vec<_> = threads.collect();
            let rounds = threads.into_iter().map(|thread| {
                let panicked = |_| Err(io::Error::other("a thread of the load generator panicked"));
                thread.join().unwrap_or_else(panicked)
            });
            rounds.collect::<io::Result<Vec<_>>>()
        })?;
        self.rounds.push(rounds);
        Ok(())
    }

    /// Registrations per second of all threads, per round.
    fn rates(&self) -> impl Iterator<Item = f64> {
        let rounds = self.rounds.iter();
        rounds.map(|threads| threads.iter().map(PublishRound::per_second).sum())
    }

    /// The CPU usage measured by each thread in each round.
    fn windows(&self) -> Vec<Window> {
        let cores = u32::try_from(self.cores).expect("one or two");
        let rounds = self.rounds.iter().flatten();
        rounds.map(|round| round.window.per_cpu(cores)).collect()
    }
}

fn write_rows(servers: &[LoadedServer], report: &mut Report) {
    for (index, server) in servers.iter().enumerate() {
        let pairs = servers[0].rates().zip(server.rates());
        let ratios: Vec<_> = pairs.map(|(two, one)| rounded(two / one)).collect();
        let ratios = (index > 0).then_some(ratios);
        let windows = server.windows();
        let busy: Option<Vec<_>> = windows.iter().map(Window::server_busy).collect();
        report.row(
            TITLE,
            json!({
                "server": server.target.name,
                "per_second": median(server.rates()).round(),
                "best": server.rates().map(f64::round).max_by(f64::total_cmp),
                "server_busy": busy.map(|busy| rounded(median(busy))),
                "client_busy": rounded(median(windows.iter().map(Window::client_busy))),
                "rate_ratio": ratios.clone().map(|all| rounded(median(all))),
                "rate_ratio_rounds": ratios,
            }),
        );
        let problems = server.generators.iter();
        problems
            .filter_map(|generator| generator.problem(&server.target))
            .for_each(|problem| report.problem(problem));
        meter::check_bottleneck("apart", &server.target.name, &windows, report);
    }
    let faster = servers[0].rates().zip(servers[1].rates());
    report.headline(
        format!("{:.2}x", median(faster.map(|(two, one)| two / one))),
        "registrations per second with a second core on a CPU of its own".to_owned(),
        ONE_CORE.to_owned(),
    );
}
