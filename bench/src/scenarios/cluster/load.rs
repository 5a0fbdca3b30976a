//! Runs the cluster at full load: the cost per registration compared with a standalone node, and
//! the number of Raft elections.

use std::io;
use std::time::{Duration, Instant};

use serde_json::json;

use super::nodes::Nodes;
use crate::args::Publish;
use crate::harness::host::CpuLayout;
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
    let sent = sent_bytes(nodes)?;
    for round in 0..common.rounds {
        let index = round % at_nodes.len();
        cluster.push(run_round(nodes, &mut at_nodes, index, length)?);
        standalone.push(at_alone.round(&[&alone], length)?);
    }
    let answered: usize = at_nodes.iter().map(Generator::answered).sum();
    let bytes_each = (sent_bytes(nodes)? - sent) as f64 / answered as f64;
    let us = |round: &PublishRound| round.server_us().unwrap_or(f64::NAN);
    let ratios = cluster
        .iter()
        .zip(&standalone)
        .map(|(ours, one)| us(ours) / us(one));
    let ratio = rounded(median(ratios));
    for (server, rounds) in [(CLUSTER, &cluster), (STANDALONE, &standalone)] {
        let is_cluster = server == CLUSTER;
        report.row(
            TITLE,
            json!({
                "server": server,
                "per_second": median(rounds.iter().map(PublishRound::per_second)).round(),
                "server_us": rounded(median(rounds.iter().map(us))),
                "client_busy": rounded(median(rounds.iter().map(|round| round.window.client_busy()))),
                "cpu_by_alone": is_cluster.then_some(ratio),
                "link_bytes_each": is_cluster.then(|| rounded(bytes_each)),
            }),
        );
        let windows: Vec<_> = rounds.iter().map(|round| round.window).collect();
        meter::check_bottleneck("registrations", server, &windows, report);
    }
    report_problems(nodes, &at_nodes, report);
    let problem = at_alone.problem(&alone);
    problem
        .into_iter()
        .for_each(|problem| report.problem(problem));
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
        rounds.push(run_round(
            nodes,
            &mut generators,
            index,
            left.min(ROUND_LENGTH),
        )?);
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

/// Returns the total bytes sent on peer links.
pub(super) fn sent_bytes(nodes: &Nodes) -> io::Result<u64> {
    let name = "rollcall_link_sent_bytes_total";
    nodes.running().map(|(_, node)| node.metric(name)).sum()
}

fn report_problems(nodes: &Nodes, generators: &[Generator], report: &mut Report) {
    let at = nodes.running().zip(generators);
    let problems = at.filter_map(|((_, node), generator)| generator.problem(node));
    problems.for_each(|problem| report.problem(problem));
}
