//! The `run` and `compare` commands: they find or start the cluster, and save and print results.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::cluster::failover;
use super::cluster::nodes::{DISCOVERY_PORT, Nodes};
use crate::args::run::{Access, Compare, Run};
use crate::harness::endpoint::{BOLT_PORT, Endpoint, GRPC_PORT, NACOS_HTTP_PORT};
use crate::harness::host::{self, CpuLayout};
use crate::harness::kind::Kind;
use crate::harness::options::CommonOptions;
use crate::harness::target::Target;
use crate::harness::{interrupt, tls};
use crate::load::cluster::{Cluster, DEFAULT_PORTS, Key, Node};
use crate::load::phases::Disruption;
use crate::load::result::RunResult;
use crate::load::workload::{ProtocolMix, Workload};
use crate::load::{output, phases};

/// Combines the preset, the file and the flags. Refuses the flags that would have no effect.
pub(crate) fn workload(
    common: &CommonOptions,
    options: &Run,
    is_flag: impl Fn(&str) -> bool,
) -> Result<Workload, String> {
    let needs_target = ["key", "tls_ca", "bolt_port", "grpc_port", "metrics_port", "pids"]
        .into_iter()
        .any(&is_flag);
    let is_rollcall = matches!(common.spawn, Kind::Rollcall | Kind::Other);
    let conflicts = [
        (
            is_flag("vs") || is_flag("rounds"),
            "run takes no --vs or --rounds; save each run with --json, and use compare",
        ),
        (
            needs_target && common.target.is_empty(),
            "keys, TLS files, ports and process ids need --target",
        ),
        (
            !is_rollcall && !matches!(common.spawn, Kind::Rnacos | Kind::Sofaregistry),
            "run can spawn rollcall, other, rnacos or sofaregistry",
        ),
        (
            (!is_rollcall || !common.target.is_empty())
                && (is_flag("cores") || options.nodes > Some(1)),
            "--nodes and --cores apply only to local Rollcall nodes",
        ),
        (
            options.failover
                && (!is_rollcall
                    || !common.target.is_empty()
                    || options.nodes.is_some_and(|it| it < 3)),
            "--failover needs at least three local Rollcall nodes",
        ),
        (
            options.access.key.as_ref().is_some_and(|it| !it.contains(':')),
            "the key must have the form NAME:SECRET",
        ),
    ];
    if let Some((_, conflict)) = conflicts.into_iter().find(|it| it.0) {
        return Err(conflict.to_owned());
    }
    let mut flags = options.workload.clone();
    if !is_flag("protocols")
        && (common.spawn == Kind::Sofaregistry
            || common.target.iter().any(|it| it.port == Some(BOLT_PORT)))
    {
        flags.protocols = ProtocolMix::BOLT;
    }
    let workload = flags.layered(options.preset, options.file.as_deref(), is_flag)?;
    if options.svg.is_some() && !workload.ramp {
        return Err("--svg needs --ramp".to_owned());
    }
    if options.failover && workload.ramp {
        return Err("--failover cannot be combined with --ramp".to_owned());
    }
    phases::check(&workload).map(|()| workload)
}

/// Returns whether the run has passed.
pub(crate) fn run(common: &CommonOptions, options: &Run, workload: Workload) -> io::Result<bool> {
    for path in [&common.json, &common.html, &options.svg].into_iter().flatten() {
        check_writable(path).map_err(about(path))?;
    }
    interrupt::listen()?;
    let layout = CpuLayout::of_this_host()?.spread(if common.spawn.is_peer() {
        usize::MAX
    } else {
        common.cores
    });
    let environment = host::environment(layout, "unchanged", host::raise_descriptors());
    // The servers run until these are dropped.
    let peer;
    let mut nodes = None;
    let mut cluster = if !common.target.is_empty() {
        remote_cluster(&common.target, &options.access, workload.protocols)?
    } else if common.spawn.is_peer() {
        peer = Target::start(common.spawn, layout, 1)?;
        Cluster::from(&peer)
    } else {
        local_cluster(nodes.insert(Nodes::start_default(
            common.spawn,
            options.nodes.unwrap_or(3).into(),
            common.cores,
            layout,
        )?))
    };
    cluster.namespace.clone_from(&options.access.namespace);
    let threads =
        options.threads.map_or_else(std::thread::available_parallelism, |it| Ok(it.into()))?;
    if options.failover {
        // The restarted node has another process id.
        (cluster.pids, cluster.metrics_port) = (Vec::new(), Some(DISCOVERY_PORT));
    }
    let duration = Duration::from_secs_f64(workload.duration);
    let mut restart =
        || nodes.iter_mut().try_for_each(|it| failover::kill_and_restart(it, duration));
    let disruption = options.failover.then_some::<Disruption<'_>>(&mut restart);
    let outcome = phases::execute(workload, &cluster, threads.get(), disruption)?;
    let result = RunResult::new(&outcome, &environment);
    let printed = output::print(&result);
    if let Some(path) = &common.json {
        fs::write(path, serde_json::to_string_pretty(&result)? + "\n").map_err(about(path))?;
    }
    if let Some(path) = &common.html {
        output::write_html(&result, path).map_err(about(path))?;
    }
    if let Some(path) = &options.svg {
        output::write_svg(&[("", &result)], path).map_err(about(path))?;
    }
    printed.map(|()| result.valid)
}

pub(crate) fn compare(common: &CommonOptions, options: &Compare) -> io::Result<()> {
    let read = |path: &Path| {
        let text = fs::read_to_string(path).map_err(about(path))?;
        let result = serde_json::from_str::<RunResult>(text.trim_start_matches('\u{feff}'))
            .map_err(|error| format!("not a result of `run --json`: {error}"));
        result.map(|it| (path.display().to_string(), it)).map_err(about(path))
    };
    let (a, b) = (read(&options.a)?, read(&options.b)?);
    if let Some(path) = &options.svg {
        let label = |file: &Path| format!("{}: ", file.file_stem().unwrap_or_default().display());
        output::write_svg(&[(&label(&options.a), &a.1), (&label(&options.b), &b.1)], path)
            .map_err(about(path))?;
    }
    let page = output::compare([a, b])?;
    common.json.iter().try_for_each(|it| page.write_json(it).map_err(about(it)))?;
    common.html.iter().try_for_each(|it| page.write_html(it).map_err(about(it)))
}

fn local_cluster(nodes: &Nodes) -> Cluster {
    let mut cluster = nodes.cluster();
    for (_, node) in nodes.running() {
        eprintln!(
            "started {} at {} with pid {}",
            node.name,
            node.address.socket.ip(),
            node.pid().unwrap_or_default()
        );
        cluster.pids.extend(node.pid());
    }
    cluster
}

pub(super) fn remote_cluster(
    targets: &[Endpoint],
    access: &Access,
    protocols: ProtocolMix,
) -> io::Result<Cluster> {
    let nodes = targets.iter().flat_map(|target| {
        let [bolt, grpc, http] = match target.port.filter(|it| !DEFAULT_PORTS.contains(it)) {
            None => DEFAULT_PORTS,
            Some(port) if !protocols.has_nacos() => [port; 3],
            Some(port) => [BOLT_PORT, port.saturating_add(GRPC_PORT - NACOS_HTTP_PORT), port],
        };
        Node::all_of(
            target,
            [access.bolt_port.unwrap_or(bolt), access.grpc_port.unwrap_or(grpc), http],
        )
    });
    let identity = access.tls_cert.as_deref().zip(access.tls_key.as_deref());
    let key = access.key.as_ref().and_then(|it| it.split_once(':'));
    Ok(Cluster {
        nodes: nodes.collect(),
        tls: access
            .tls_ca
            .as_ref()
            .map(|it| tls::verified_config(it, identity).map(Arc::new))
            .transpose()?,
        key: key.map(|(name, secret)| Key { name: name.to_owned(), secret: secret.to_owned() }),
        pids: access.pids.clone(),
        metrics_port: Some(access.metrics_port).filter(|&it| it != 0),
        ..Cluster::default()
    })
}

/// Leaves an earlier result as it is.
pub(super) fn check_writable(path: &Path) -> io::Result<()> {
    match File::create_new(path) {
        Ok(_) => fs::remove_file(path),
        Err(_) => File::options().append(true).create(true).open(path).map(drop),
    }
}

pub(super) fn about<E: std::fmt::Display>(path: &Path) -> impl Fn(E) -> io::Error {
    move |why| io::Error::other(format!("{}: {why}", path.display()))
}
