//! Runs the cluster at full load: the cost per registration compared with a standalone node, and
//! the number of Raft elections.

use std::io;
use std::time::{Duration, Instant};

use serde_json::json;

use super::nodes::Nodes;
use crate::args::Publish;
use crate::harness::host::Seats;
use crate::harness::meter::{self, Window};
use crate::harness::options::Common;
use crate::harness::target::Target;
use crate::report::{Report, median, rounded};
use crate::scenarios::publish::{Generator, Round};

/// The table title for the cost of registrations.
pub(super) const TITLE: &str = "cluster: registrations, 32 outstanding";
pub(super) const TOGETHER: &str = "three nodes";
const ALONE: &str = "a node without --meta";
/// The table title for the sustained load.
pub(super) const LONG_TITLE: &str = "cluster: full load";
const OUTSTANDING: usize = 32;
/// The size of each published value.
const TEXT_BYTES: usize = 200;
/// How long one node receives the load before it moves to the next.
const TURN: Duration = Duration::from_secs(5);

/// Measures the cluster and a standalone node in alternating rounds.
pub(super) fn registrations(
    nodes: &Nodes,
    common: &Common,
    options: &Publish,
    seats: Seats,
    report: &mut Report,
) -> io::Result<()> {
    let alone = Target::start(common.spawn, seats, 1)?;
    let mut at_alone = Generator::connect(&alone, options, OUTSTANDING, 0)?;
    let mut at_nodes = generators(nodes, options, 0)?;
    let length = Duration::from_millis(options.round_ms);
    let (mut together, mut beside) = (Vec::new(), Vec::new());
    let sent = sent_bytes(nodes)?;
    for round in 0..common.rounds {
        let place = round % at_nodes.len();
        together.push(turn(nodes, &mut at_nodes, place, length)?);
        beside.push(at_alone.round(&[&alone], length)?);
    }
    let answered: usize = at_nodes.iter().map(Generator::answered).sum();
    let bytes_each = (sent_bytes(nodes)? - sent) as f64 / answered as f64;
    let us = |round: &Round| round.server_us().unwrap_or(f64::NAN);
    let ratios = together
        .iter()
        .zip(&beside)
        .map(|(ours, one)| us(ours) / us(one));
    let ratio = rounded(median(ratios));
    for (server, rounds) in [(TOGETHER, &together), (ALONE, &beside)] {
        let is_cluster = server == TOGETHER;
        report.row(
            TITLE,
            json!({
                "server": server,
                "per_second": median(rounds.iter().map(Round::per_second)).round(),
                "server_us": rounded(median(rounds.iter().map(us))),
                "client_busy": rounded(median(rounds.iter().map(|round| round.window.client_busy()))),
                "cpu_by_alone": is_cluster.then_some(ratio),
                "link_bytes_each": is_cluster.then(|| rounded(bytes_each)),
            }),
        );
        let windows: Vec<_> = rounds.iter().map(|round| round.window).collect();
        meter::judge("registrations", server, &windows, report);
    }
    tell_problems(nodes, &at_nodes, report);
    let problem = at_alone.problem(&alone);
    problem
        .into_iter()
        .for_each(|problem| report.problem(problem));
    Ok(())
}

/// Keeps the nodes at full load for `length` and counts elections.
pub(super) fn long(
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
        let place = rounds.len() % generators.len();
        rounds.push(turn(nodes, &mut generators, place, left.min(TURN))?);
    }
    let windows: Vec<_> = rounds.iter().map(|round| round.window).collect();
    report.row(
        LONG_TITLE,
        json!({
            "seconds": rounded(start.elapsed().as_secs_f64()),
            "per_second": median(rounds.iter().map(Round::per_second)).round(),
            "server_busy": Window::whole(&windows).server_busy().map(rounded),
            "elections": nodes.term()? - term,
        }),
    );
    tell_problems(nodes, &generators, report);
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
fn turn(
    nodes: &Nodes,
    generators: &mut [Generator],
    place: usize,
    length: Duration,
) -> io::Result<Round> {
    let mut targets: Vec<_> = nodes.running().map(|(_, node)| node).collect();
    targets.rotate_left(place);
    generators[place].round(&targets, length)
}

/// Returns the total bytes sent on peer links.
pub(super) fn sent_bytes(nodes: &Nodes) -> io::Result<u64> {
    let name = "rollcall_link_sent_bytes_total";
    nodes.running().map(|(_, node)| node.metric(name)).sum()
}

fn tell_problems(nodes: &Nodes, generators: &[Generator], report: &mut Report) {
    let at = nodes.running().zip(generators);
    let problems = at.filter_map(|((_, node), generator)| generator.problem(node));
    problems.for_each(|problem| report.problem(problem));
}
