//! The `peak` command: runs a closed loop for each operation, with data that it loads and removes again.

use std::fs;
use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use clap::ValueEnum;

use super::run::{about, check_writable, remote_cluster};
use crate::args::peak::{IGNORED, Peak, PeakSizes};
use crate::args::run::Compare;
use crate::harness::host::{self, CpuLayout};
use crate::harness::interrupt;
use crate::harness::options::CommonOptions;
use crate::load::peak::display;
use crate::load::peak::summary::PeakResult;
use crate::load::phases;
use crate::load::workload::{ChangeKind, ClosedLoop, PeakOperation, ProtocolMix, Workload};

/// Few enough that a slow cluster can renew them all before they expire.
const HEARTBEAT_INSTANCES_PER_CLIENT: usize = 10;
const ROUND_SECONDS_MIN: f64 = 0.1;
/// The checker remembers every change.
const SECONDS_MAX: f64 = 1_800.0;

/// Returns the workload of each selected operation. Warns of the flags that have no effect.
pub(crate) fn workloads(
    common: &CommonOptions,
    options: &Peak,
    is_flag: impl Fn(&str) -> bool,
) -> Result<Vec<Workload>, String> {
    let round_seconds = options.duration / common.rounds as f64;
    let times = [options.duration, options.warm_up];
    let conflicts = [
        (common.target.is_empty(), "peak needs --target with the nodes of a running cluster"),
        (
            !times.iter().all(|it| (0.0..=SECONDS_MAX).contains(it)),
            "--duration and --warm-up must be 0 to 30 minutes",
        ),
        (
            common.rounds == 0 || round_seconds < ROUND_SECONDS_MIN,
            "peak needs at least one round, and 100 ms of --duration for each",
        ),
        (
            options.access.key.as_ref().is_some_and(|it| !it.contains(':')),
            "the key must have the form NAME:SECRET",
        ),
    ];
    if let Some((_, conflict)) = conflicts.into_iter().find(|it| it.0) {
        return Err(conflict.to_owned());
    }
    for id in IGNORED.into_iter().filter(|it| is_flag(it)) {
        eprintln!("warning: peak ignores --{}", id.replace('_', "-"));
    }
    let mut operations = PeakOperation::value_variants().to_vec();
    operations.retain(|it| options.operations.is_empty() || options.operations.contains(it));
    let workloads = operations.into_iter().map(|operation| {
        let workload = Workload {
            duration: options.duration,
            tolerance: options.tolerance,
            closed_loop: Some(ClosedLoop {
                operation,
                calls: options.sizes.calls,
                warm_up: Duration::from_secs_f64(options.warm_up),
                round: Duration::from_secs_f64(round_seconds),
            }),
            ..data_of(operation, &options.sizes)
        };
        phases::check(&workload).map(|()| workload)
    });
    workloads.collect()
}

fn data_of(operation: PeakOperation, sizes: &PeakSizes) -> Workload {
    let (clients, providers) = (sizes.clients.get(), sizes.providers.get());
    let base = Workload {
        clients,
        services: 0,
        providers: 1,
        consumers: 0,
        config_bytes: 0,
        change: ChangeKind::Update,
        change_rate: 0.0,
        ..Workload::default()
    };
    match operation {
        PeakOperation::ConfigRead | PeakOperation::ConfigWrite => {
            Workload { configs: sizes.configs.get(), config_bytes: sizes.config_bytes, ..base }
        }
        PeakOperation::Heartbeat => {
            let services = clients.saturating_mul(HEARTBEAT_INSTANCES_PER_CLIENT);
            Workload { protocols: ProtocolMix::HTTP, services, ..base }
        }
        PeakOperation::Push => {
            let (services, consumers) = (sizes.push_services.get(), sizes.consumers.get());
            Workload { services, providers, consumers, ..base }
        }
        PeakOperation::Register => {
            let instances = sizes.services.saturating_mul(sizes.providers);
            let services = sizes.register_services.unwrap_or(instances).get();
            let protocols = if sizes.register_http { ProtocolMix::HTTP } else { base.protocols };
            Workload { protocols, services, ..base }
        }
        PeakOperation::Query => Workload { services: sizes.services.get(), providers, ..base },
    }
}

/// Returns whether the run has passed. If an operation cannot be set up, the finished ones are still reported.
pub(crate) fn run(
    common: &CommonOptions,
    options: &Peak,
    workloads: Vec<Workload>,
) -> io::Result<bool> {
    for path in [&common.json, &common.html, &options.svg].into_iter().flatten() {
        check_writable(path).map_err(about(path))?;
    }
    let earlier = options.beside.as_deref().map(read).transpose()?;
    interrupt::listen()?;
    let layout = CpuLayout::of_this_host()?.spread(1);
    let environment = host::environment(layout, "unchanged", host::raise_descriptors());
    let mut cluster = remote_cluster(&common.target, &options.access, ProtocolMix::HTTP)?;
    cluster.namespace.clone_from(&options.access.namespace);
    let threads =
        options.threads.map_or_else(std::thread::available_parallelism, |it| Ok(it.into()))?;
    let name = options.name.as_ref().unwrap_or(&common.target[0].host);
    let mut result = PeakResult::new(name.clone(), environment);
    for (number, workload) in workloads.into_iter().enumerate() {
        let settings = workload.closed_loop.expect("each workload of this command has one");
        let outcome = interrupt::check().and_then(|()| {
            let _ = writeln!(io::stderr(), "{}", settings.operation.title());
            phases::execute(workload, &cluster, threads.get(), None)
        });
        match outcome {
            Ok(outcome) => result.add(settings, &outcome),
            Err(error) if number == 0 => return Err(error),
            Err(error) => {
                result.add_problem(settings.operation, &error.to_string());
                break;
            }
        }
    }
    let (is_valid, json) = (result.valid, serde_json::to_string_pretty(&result)? + "\n");
    let results = Vec::from_iter(std::iter::once(result).chain(earlier));
    let presented = present(&results, common, options.svg.as_deref());
    if let Some(path) = &common.json {
        fs::write(path, json).map_err(about(path))?;
    }
    presented.map(|()| is_valid)
}

/// Whether `peak --json` has written this file.
pub(crate) fn is_result(path: &Path) -> bool {
    read(path).is_ok()
}

pub(crate) fn compare(common: &CommonOptions, options: &Compare) -> io::Result<()> {
    let results = [read(&options.a)?, read(&options.b)?];
    if let Some(path) = &common.json {
        display::page(&results).write_json(path).map_err(about(path))?;
    }
    present(&results, common, options.svg.as_deref())
}

fn read(path: &Path) -> io::Result<PeakResult> {
    let text = fs::read_to_string(path).map_err(about(path))?;
    serde_json::from_str::<PeakResult>(text.trim_start_matches('\u{feff}'))
        .map_err(|error| format!("not a result of `peak --json`: {error}"))
        .map_err(about(path))
}

fn present(results: &[PeakResult], common: &CommonOptions, svg: Option<&Path>) -> io::Result<()> {
    let printed = display::print(results);
    if let Some(path) = &common.html {
        display::page(results).write_html(path).map_err(about(path))?;
    }
    if let Some(path) = svg {
        fs::write(path, display::chart(results).to_svg()).map_err(about(path))?;
    }
    printed
}
