//! The `nacos` scenario: Rollcall's Nacos clients compared with its Bolt clients, and with r-nacos.
//! With `--target`, the same clients load any running Nacos server.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use serde_json::json;

use crate::args::{Fanout, Nacos};
use crate::harness::endpoint::NACOS_HTTP_PORT;
use crate::harness::host::CpuLayout;
use crate::harness::kind::Kind;
use crate::harness::options::CommonOptions;
use crate::harness::options::peer_result;
use crate::harness::progress::Progress;
use crate::harness::request_load::{RequestBench, RequestProtocol, RequestRound};
use crate::harness::target::Target;
use crate::peers::nacos::{Heartbeats, Registrations};
use crate::report::goal::at_most;
use crate::report::{Bound, Goal, Report, median, rounded};
use crate::scenarios::fanout::{self, FanoutBench};
use crate::scenarios::idle;

/// The table titles.
const RATES: &str = "nacos: answers per second";
const MEMORY: &str = "nacos: what a client costs that follows a service and does nothing";
const FROZEN: &str = "nacos: how soon a client is gone that says nothing";
/// Row labels for the kinds of request.
const REGISTRATIONS: &str = "registrations by gRPC";
const HEARTBEATS: &str = "beats by HTTP";
/// How long to wait for a frozen client to be removed.
const FROZEN_TIMEOUT: Duration = Duration::from_secs(60);
/// The distance from the HTTP port to the gRPC port, which the SDKs assume.
const GRPC_PORT_OFFSET: u16 = 1_000;
/// The time limit for finding out which port `--target` names.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Measures, then evaluates the goals.
pub(crate) fn run(
    common: &CommonOptions,
    options: &Nacos,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    if let Some(address) = common.target.first().map(|it| it.socket(NACOS_HTTP_PORT)) {
        return measure_running(address, common, options, layout, report);
    }
    let measured = measure(common, options, layout, report);
    evaluate_goals(common, options, report);
    measured
}

/// Measures changes, registrations, heartbeats and idle clients.
pub(crate) fn measure(
    common: &CommonOptions,
    options: &Nacos,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let peer = common.vs.contains(&Kind::Rnacos).then_some(Kind::Rnacos);
    let compared_with = |vs: Vec<Kind>| CommonOptions { vs, ..common.clone() };
    let with_peer = [Some(Kind::ForNacos), peer].into_iter().flatten();
    for (subscribers, vs) in
        [(1, with_peer.clone().collect()), (options.subscribers, vec![Kind::ForNacos])]
    {
        measure_fanout(&compared_with(vs), subscribers, options, layout, report)?;
    }
    let start = |kind| Target::start(kind, layout, common.cores);
    let targets = || with_peer.clone().map(start).collect::<io::Result<Vec<_>>>();
    measure_rates(common, targets, options, report)?;
    idle::measure_subscribers(
        Target::start(Kind::ForNacos, layout, common.cores)?,
        options.idle,
        options.rest_ms,
        MEMORY,
        report,
    )?;
    frozen(common, options, layout, report)
}

/// Measures changes, registrations and heartbeats of a running server, beside the servers of `--vs`.
fn measure_running(
    address: SocketAddr,
    common: &CommonOptions,
    options: &Nacos,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let (grpc_port, http_port) = match options.http_port {
        Some(http_port) => (address.port(), http_port),
        None => find_ports(address)?,
    };
    let grpc = SocketAddr::new(address.ip(), grpc_port);
    let common =
        &CommonOptions { target: vec![grpc.into()], spawn: Kind::RunningNacos, ..common.clone() };
    for subscribers in [1, options.subscribers] {
        measure_fanout(common, subscribers, options, layout, report)?;
    }
    let targets = || {
        let others = common.vs.iter().copied();
        let others = others.filter(|kind| matches!(kind, Kind::ForNacos | Kind::Rnacos));
        let others = others.map(|kind| Target::start(kind, layout, common.cores));
        let first = std::iter::once(Ok(Target::running_nacos(grpc, http_port)));
        first.chain(others).collect::<io::Result<Vec<_>>>()
    };
    measure_rates(common, targets, options, report)
}

/// Returns the gRPC port and the HTTP port of a server, given the address of either.
fn find_ports(address: SocketAddr) -> io::Result<(u16, u16)> {
    let unreachable =
        |error: io::Error| io::Error::new(error.kind(), format!("{address}: {error}"));
    let mut stream = TcpStream::connect_timeout(&address, PROBE_TIMEOUT).map_err(unreachable)?;
    stream.set_read_timeout(Some(PROBE_TIMEOUT))?;
    let request = format!("GET /nacos/v1/ns/operator/metrics HTTP/1.1\r\nHost: {address}\r\n\r\n");
    let mut start = [0; 5];
    let probed = stream.write_all(request.as_bytes());
    let is_http = probed.and_then(|()| stream.read_exact(&mut start)).is_ok() && &start == b"HTTP/";
    let port = address.port();
    let ports = match is_http {
        true => port.checked_add(GRPC_PORT_OFFSET).zip(Some(port)),
        false => Some(port).zip(port.checked_sub(GRPC_PORT_OFFSET)),
    };
    ports.ok_or_else(|| io::Error::other("give the gRPC address as --target, and --http-port"))
}

fn measure_fanout(
    common: &CommonOptions,
    subscribers: usize,
    options: &Nacos,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let load =
        Fanout { subscribers: vec![subscribers], payload: vec![options.payload], changes: None };
    fanout::run(common, &load, layout, report)
}

/// Measures registrations and then heartbeats, each on the servers that `targets` returns.
fn measure_rates(
    common: &CommonOptions,
    targets: impl Fn() -> io::Result<Vec<Target>>,
    options: &Nacos,
    report: &mut Report,
) -> io::Result<()> {
    let registrations = || Registrations::new(options.connections);
    rates(common, targets()?, REGISTRATIONS, registrations, options, report)?;
    let beats = || Heartbeats::new(options.connections, 1);
    rates(common, targets()?, HEARTBEATS, beats, options, report)
}

/// Measures the maximum request rate of each server in alternating rounds.
fn rates<S: RequestProtocol>(
    common: &CommonOptions,
    targets: Vec<Target>,
    what: &str,
    protocol: impl Fn() -> S,
    options: &Nacos,
    report: &mut Report,
) -> io::Result<()> {
    let set_up = |target| RequestBench::set_up(protocol(), target, options.connections);
    let mut benches = targets.into_iter().map(set_up).collect::<io::Result<Vec<_>>>()?;
    let progress = Progress::new(what, common.rounds * benches.len());
    for round in 0..common.rounds {
        for bench in &mut benches {
            progress.begin(format_args!("round {}, {}", round + 1, bench.target.name));
            bench.round(Duration::from_millis(options.round_ms))?;
            progress.step();
        }
    }
    for bench in &benches {
        let rounds = || benches[0].rounds.iter().zip(&bench.rounds);
        let ratios = rounds().map(|(ours, theirs)| ours.per_second() / theirs.per_second());
        let is_first = std::ptr::eq(bench, &benches[0]);
        let each = |round: &RequestRound| round.server_us().unwrap_or(f64::NAN);
        report.row(
            RATES,
            json!({
                "what": what,
                "connections": options.connections,
                "server": bench.target.name,
                "per_second": median(bench.rounds.iter().map(RequestRound::per_second)).round(),
                "server_us": rounded(median(bench.rounds.iter().map(each))),
                "client_busy": rounded(median(bench.rounds.iter().map(RequestRound::client_busy))),
                "rate_ratio": (!is_first).then(|| rounded(median(ratios))),
            }),
        );
        bench.check_bottleneck(what, report);
    }
    Ok(())
}

/// Silences a provider without closing its connection, and measures the time until its subscriber
/// is notified.
fn frozen(
    common: &CommonOptions,
    options: &Nacos,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    if !options.frozen {
        return Ok(());
    }
    let target = Target::start(Kind::ForNacos, layout, common.cores)?;
    let progress = Progress::new("a provider is frozen", 1);
    progress.begin("its subscriber is to be told");
    let mut bench = FanoutBench::set_up(target, 1)?;
    let begin = Instant::now();
    let is_notified = bench.freeze_publisher(FROZEN_TIMEOUT)?;
    progress.step();
    report.row(
        FROZEN,
        json!({
            "server": bench.target.name,
            "seconds": is_notified.then(|| rounded(begin.elapsed().as_secs_f64())),
        }),
    );
    Ok(())
}

pub(crate) fn evaluate_goals(common: &CommonOptions, options: &Nacos, report: &mut Report) {
    let change = |report: &Report, subscribers: usize, kind: Kind, name: &str| {
        let row = [
            ("subscribers", json!(subscribers)),
            ("bytes", json!(options.payload)),
            ("server", json!(kind.name())),
        ];
        report.figure(fanout::TITLE, &row, name)
    };
    let one = change(report, 1, Kind::ForNacos, "p50_ms");
    at_most(report, "change until 1 Nacos client has it, p50", " ms", one, 2.0, 0.5);
    let against_bolt = |report: &Report, name: &str| {
        let of = |kind| change(report, options.subscribers, kind, name);
        let ratio = of(Kind::ForNacos).zip(of(Kind::Rollcall));
        ratio.map(|(nacos, bolt)| rounded(nacos / bolt))
    };
    let time = against_bolt(report, "p50_ms");
    let measure = "change until 1,000 Nacos clients have it, p50 against Bolt";
    at_most(report, measure, "x", time, 2.0, 1.2);
    let cpu = against_bolt(report, "server_us");
    let measure = "server CPU per delivery to a Nacos client, against Bolt";
    at_most(report, measure, "x", cpu, 2.5, 1.5);
    let peers = [
        (
            "registrations/s by gRPC, 64 connections, times those of r-nacos",
            REGISTRATIONS,
            4.0,
            8.0,
        ),
        ("beats/s by HTTP, times those of r-nacos", HEARTBEATS, 3.0, 6.0),
    ];
    for (measure, what, must, stretch) in peers {
        let row = [("what", json!(what)), ("server", json!(Kind::Rnacos.name()))];
        let faster = report.figure(RATES, &row, "rate_ratio");
        report.goal(Goal {
            measure,
            measured: peer_result(common, Kind::Rnacos, faster),
            unit: "x",
            must: Some(Bound::AtLeast(must)),
            stretch: Some(Bound::AtLeast(stretch)),
        });
    }
    let memory = report.figure(MEMORY, &[], "bytes_each");
    let measure = "user memory per idle Nacos client with a subscription";
    at_most(report, measure, " B", memory, 16_384.0, 6_144.0);
    if options.frozen {
        let seconds = report.figure(FROZEN, &[], "seconds");
        let measure = "a frozen Nacos client is gone";
        at_most(report, measure, " s", seconds, 25.0, 25.0);
    }
}
