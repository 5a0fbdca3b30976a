//! Runs the cluster at full load: the cost per registration compared with a standalone node, and
//! the number of Raft elections.

use std::io;
use std::time::{Duration, Instant};

use serde_json::json;

use super::nodes::Nodes;
use super::traffic::TrafficMeter;
use crate::args::Publish;
use crate::harness::host::CpuLayout;
use crate::harness::instructions::InstructionCounter;
use crate::harness::meter::{self, Window};
use crate::harness::options::CommonOptions;
use crate::harness::target::Target;
use crate::report::{Report, median, rounded};
use crate::scenarios::publish::{Generator, PublishRound};

/// The table title for the cost of registrations.
pub(super) const TITLE: &str = "cluster: registrations, 32 outstanding";
pub(super) const CLUSTER: &str = "three nodes";
const STANDALONE: &str = "a node without --meta";
/// The table title for the sustained load.
pub(super) const LONG_TITLE: &str = "cluster: full load";
const OUTSTANDING: usize = 32;
/// The size of each published value.
const TEXT_BYTES: usize = 200;
/// How long one node receives the load before it moves to the next.
const ROUND_LENGTH: Duration = Duration::from_secs(5);

/// Measures the cluster and a standalone node in alternating rounds.
pub(super) fn registrations(
    nodes: &Nodes,
    common: &CommonOptions,
    options: &Publish,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let alone = Target::start(common.spawn, layout, 1)?;
    let mut at_alone = Generator::connect(&alone, options, OUTSTANDING, 0)?;
    let mut at_nodes = generators(nodes, options, 0)?;
    let length = Duration::from_millis(options.round_ms);
    let (mut cluster, mut standalone) = (Vec::new(), Vec::new());
    let meter = TrafficMeter::start(nodes)?;
    for round in 0..common.rounds {
        let index = round % at_nodes.len();
        cluster.push(run_round(nodes, &mut at_nodes, index, length)?);
        standalone.push(at_alone.round(&[&alone], length)?);
    }
    let answered: usize = at_nodes.iter().map(Generator::answered).sum();
    let traffic = meter.read(nodes)?;
    let each = |all: f64| rounded(all / answered as f64);
    let all: Vec<_> = nodes.running().map(|(_, node)| node).collect();
    let in_cluster = instructions_each(&mut at_nodes[0], &all, length)?;
    let in_one = instructions_each(&mut at_alone, &[&alone], length)?;
    if in_one.is_none() {
        report.note("this host cannot count instructions: see bench/instructions".to_owned());
    }
    let us = |round: &PublishRound| round.server_us().unwrap_or(f64::NAN);
    let ratios = cluster.iter().zip(&standalone).map(|(ours, one)| us(ours) / us(one));
    let ratio = rounded(median(ratios));
    let unbatched = unbatched_bytes_each(nodes, options, length, report)?;
    for (server, rounds, instructions) in
        [(CLUSTER, &cluster, in_cluster), (STANDALONE, &standalone, in_one)]
    {
        let is_cluster = server == CLUSTER;
        report.row(
            TITLE,
            json!({
                "server": server,
                "per_second": median(rounds.iter().map(PublishRound::per_second)).round(),
                "server_us": rounded(median(rounds.iter().map(us))),
                "client_busy": rounded(median(rounds.iter().map(|round| round.window.client_busy()))),
                "cpu_by_alone": is_cluster.then_some(ratio),
                "instructions_each": instructions,
                "link_bytes_each": is_cluster.then(|| each(traffic.bytes)),
                "link_bytes_each_unbatched": is_cluster.then_some(unbatched),
                "link_messages_each": traffic.messages.filter(|_| is_cluster).map(each),
            }),
        );
        let windows: Vec<_> = rounds.iter().map(|round| round.window).collect();
        meter::check_bottleneck("registrations", server, &windows, report);
    }
    report_problems(nodes, &at_nodes, report);
    let problem = at_alone.problem(&alone);
    problem.into_iter().for_each(|problem| report.problem(problem));
    Ok(())
}

/// Keeps the nodes at full load for `length` and counts elections.
pub(super) fn sustained(
    nodes: &Nodes,
    options: &Publish,
    length: Duration,
    report: &mut Report,
) -> io::Result<()> {
    // Use new publishers, because those of the previous step have higher versions.
    let mut generators = generators(nodes, options, nodes.count())?;
    let (start, term) = (Instant::now(), nodes.term()?);
    let mut rounds = Vec::new();
    while let Some(left) = length.checked_sub(start.elapsed()) {
        let index = rounds.len() % generators.len();
        rounds.push(run_round(nodes, &mut generators, index, left.min(ROUND_LENGTH))?);
    }
    let windows: Vec<_> = rounds.iter().map(|round| round.window).collect();
    report.row(
        LONG_TITLE,
        json!({
            "seconds": rounded(start.elapsed().as_secs_f64()),
            "per_second": median(rounds.iter().map(PublishRound::per_second)).round(),
            "server_busy": Window::sum(&windows).server_busy().map(rounded),
            "elections": nodes.term()? - term,
        }),
    );
    report_problems(nodes, &generators, report);
    Ok(())
}

/// Returns the options for pipelined registrations.
pub(super) fn options(connections: usize, round_ms: u64) -> Publish {
    Publish {
        connections,
        outstanding: vec![OUTSTANDING],
        payload: TEXT_BYTES,
        round_ms,
        subscriber: false,
        spread: false,
        random: true,
    }
}

/// Creates one generator per node, each with its own publishers. Skips the publishers of the first
/// `behind` generators.
fn generators(nodes: &Nodes, options: &Publish, behind: usize) -> io::Result<Vec<Generator>> {
    let connect = |(number, node)| {
        let first = (behind + number) * options.connections;
        Generator::connect(node, options, OUTSTANDING, first)
    };
    nodes.running().map(connect).collect()
}

/// Sends the load to one node and measures the CPU time of all nodes.
fn run_round(
    nodes: &Nodes,
    generators: &mut [Generator],
    index: usize,
    length: Duration,
) -> io::Result<PublishRound> {
    let mut targets: Vec<_> = nodes.running().map(|(_, node)| node).collect();
    targets.rotate_left(index);
    generators[index].round(&targets, length)
}

/// Returns the bytes between nodes per registration if a single client sends one at a time, so that
/// no two share a batch.
fn unbatched_bytes_each(
    nodes: &Nodes,
    options: &Publish,
    length: Duration,
    report: &mut Report,
) -> io::Result<f64> {
    // Publishers that no other generator has.
    let first = 2 * nodes.count() * options.connections;
    let mut bytes = 0.0;
    let single = self::options(1, options.round_ms);
    // The service is the same each time, so one of the nodes is its owner.
    for (number, node) in nodes.running() {
        let mut generator = Generator::connect(node, &single, 1, first + number)?;
        let meter = TrafficMeter::start(nodes)?;
        generator.round(&[node], length / 2)?;
        bytes += meter.read(nodes)?.bytes / generator.answered() as f64;
        generator.problem(node).into_iter().for_each(|problem| report.problem(problem));
    }
    Ok(rounded(bytes / nodes.count() as f64))
}

/// Runs one more round, and returns the instructions of `targets` per registration, if this host can
/// count them. The clients talk to the first.
fn instructions_each(
    generator: &mut Generator,
    targets: &[&Target],
    length: Duration,
) -> io::Result<Option<f64>> {
    let Some(counter) = InstructionCounter::start(targets.iter().filter_map(|it| it.pid())) else {
        return Ok(None);
    };
    let before = generator.answered();
    generator.round(targets, length)?;
    let answered = (generator.answered() - before).max(1);
    Ok(counter.stop().map(|all| (all as f64 / answered as f64).round()))
}

fn report_problems(nodes: &Nodes, generators: &[Generator], report: &mut Report) {
    let at = nodes.running().zip(generators);
    let problems = at.filter_map(|((_, node), generator)| generator.problem(node));
    problems.for_each(|problem| report.problem(problem));
}
