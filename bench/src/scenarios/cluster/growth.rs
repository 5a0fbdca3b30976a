//! Adds a data node to three loaded nodes, and measures the rebalancing time and its effect on
//! clients.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;

use super::latency::LatencyProbe;
use super::nodes::{ALL_ROLES, NodeSpec, Nodes};
use super::sizes::{Sizes, StepContext};
use super::workloads::{applications, draw_lists, with_faults};
use crate::load::fleet::Fleet;
use crate::load::plan::FleetSpec;
use crate::load::tally::Timing;
use crate::report::{Report, quantile_ms, rounded};

/// The title of this step's table.
pub(super) const TITLE: &str = "cluster: a fourth node joins under load";
/// Publishers per service.
const PUBLISHERS: usize = 100;
/// Background changes per second, in addition to the timed ones.
const RATE: f64 = 2_000.0;
/// Clients that check that no list shrinks.
const WATCHERS: usize = 300;
/// The interval between checks whether rebalancing is done.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time limit for rebalancing.
const JOIN_TIMEOUT: Duration = Duration::from_secs(300);

/// Starts three nodes with many publishers, measures a baseline, then adds a fourth node.
pub(super) fn run(context: &StepContext<'_>, report: &mut Report) -> io::Result<()> {
    let Sizes { joined_publishers: publishers, quiet, .. } = *context.sizes;
    let mut nodes = context.start_stable(&vec![NodeSpec::new(ALL_ROLES).with_all_ports(); 3])?;
    let mut spec = FleetSpec::bulk(publishers, publishers.div_ceil(PUBLISHERS));
    spec.workload.change_rate = RATE;
    spec.workload.duration = f64::INFINITY;
    let background = Fleet::start(spec, nodes.cluster())?;
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let load = scope.spawn(|| background.apply_load(|| is_over.load(Ordering::Relaxed)));
        let measured = measure_join(&mut nodes, &background, publishers, quiet, report);
        is_over.store(true, Ordering::Relaxed);
        measured.and(load.join().expect("it does not panic"))
    })?;
    background.check()
}

fn measure_join(
    nodes: &mut Nodes,
    background: &Fleet,
    publishers: usize,
    quiet: Duration,
    report: &mut Report,
) -> io::Result<()> {
    let fleet = applications(nodes.cluster(), &[0, 1, 2], WATCHERS.min(publishers), 0)?;
    let mut probe = LatencyProbe::open(nodes, &[0, 1, 2])?;
    probe.run_until(|_, elapsed| Ok(elapsed >= quiet))?;
    let before = probe.take_push_latencies();

    let started = Instant::now();
    let changes_before = background.times(Timing::Register).len();
    let mut events = vec![(started, "a fourth node starts".to_owned())];
    let joined = nodes.add(NodeSpec::new("data").with_all_ports())?;
    events.push((Instant::now(), "it serves".to_owned()));
    let mut polled_at = started;
    probe.run_until(|_, elapsed| {
        if elapsed > JOIN_TIMEOUT {
            return Err(io::Error::other(format!(
                "the fourth node has not its share after {JOIN_TIMEOUT:?}"
            )));
        }
        if polled_at.elapsed() < POLL_INTERVAL {
            return Ok(false);
        }
        polled_at = Instant::now();
        Ok(nodes.owns_slots(joined)? && nodes.is_settled()?)
    })?;
    let took = started.elapsed().as_secs_f64();
    let changes = background.times(Timing::Register).len() - changes_before;
    events.push((Instant::now(), "it has its share".to_owned()));
    probe.draw_over_time(TITLE, &events, report);
    draw_lists(&fleet, TITLE, &events, report);
    let during = probe.take_push_latencies();

    let [p99_before, p99] = [&before, &during].map(|times| quantile_ms(times, 0.99));
    let row = json!({
        "publishers": publishers,
        "seconds": rounded(took),
        "changes_per_second": (changes as f64 / took).round(),
        "p50_before_ms": quantile_ms(&before, 0.5),
        "p50_ms": quantile_ms(&during, 0.5),
        "p99_before_ms": p99_before,
        "p99_ms": p99,
        "max_ms": quantile_ms(&during, 1.0),
        "p99_by_before": rounded(p99 / p99_before),
    });
    report.row(TITLE, with_faults(row, &fleet));
    Ok(())
}
