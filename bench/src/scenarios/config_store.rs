//! The `config` scenario: the time until a change of a config entry has reached its listeners,
//! beside a naming push to the same clients and a commit, on one node and on three.

use std::io;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use serde_json::json;

use crate::args::ConfigStoreArgs;
use crate::harness::host::CpuLayout;
use crate::harness::interrupt::sleep_until;
use crate::harness::kind::Kind;
use crate::harness::options::CommonOptions;
use crate::harness::progress::Progress;
use crate::harness::target::Target;
use crate::harness::timeline::{latency_histogram, nanos};
use crate::load::cluster::Cluster;
use crate::load::fleet::Fleet;
use crate::load::observer::Receipt;
use crate::load::plan::FleetSpec;
use crate::load::workload::Protocol;
use crate::report::goal::at_most;
use crate::report::{Plot, Report, quantile_ms, rounded};
use crate::scenarios::cluster::nodes::{ALL_ROLES, Nodes};

const TITLE: &str = "config: a change until all listeners have it";
/// The names of the timed changes, which take turns.
const STEPS: [&str; 4] = ["naming push", "commit", "notified", "fetched"];
/// The goals, by the number of nodes and the column.
const GOALS: [(usize, &str, &str); 4] = [
    (1, "notified_ratio", "config change notified, against a naming push plus a commit, 1 node"),
    (1, "fetched_ratio", "config change fetched, against a naming push plus a commit, 1 node"),
    (3, "notified_ratio", "config change notified, against a naming push plus a commit, 3 nodes"),
    (3, "fetched_ratio", "config change fetched, against a naming push plus a commit, 3 nodes"),
];
/// The pause between changes, in which the servers handle the acknowledgements.
const QUIET: Duration = Duration::from_millis(30);
/// The topic of the only service. Two config entries for each node follow it.
const SERVICE: usize = 0;

pub(crate) fn run(
    common: &CommonOptions,
    options: &ConfigStoreArgs,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let single = Target::start(Kind::ForNacos, layout, common.cores)?;
    measure(Cluster::from(&single), options, report)?;
    drop(single);
    let nodes = Nodes::start_as(Kind::ForNacos, &[ALL_ROLES; 3], layout)?;
    measure(nodes.cluster(), options, report)?;
    for (nodes, column, goal) in GOALS {
        let ratio = report.figure(TITLE, &[("nodes", json!(nodes))], column);
        at_most(report, goal, "x", ratio, 2.0, 1.0);
    }
    Ok(())
}

fn measure(cluster: Cluster, options: &ConfigStoreArgs, report: &mut Report) -> io::Result<()> {
    let nodes = cluster.nodes.len();
    let progress = Progress::new(format!("config changes, nodes: {nodes}"), options.changes + 1);
    let mut fleet = Fleet::new(workload(nodes, options), cluster)?;
    fleet.join(nodes);
    fleet.await_served()?;
    fleet.set_up(options.listeners)?;
    let mut times: [Histogram<u64>; 4] = STEPS.map(|_| latency_histogram());
    // The first round warms up.
    for round in 0..=options.changes {
        let writer = round % nodes;
        let steps = [
            (SERVICE, Receipt::Content),
            (unlistened_entry(writer), Receipt::Content),
            (listened_entry(writer), Receipt::Notification),
            (listened_entry(writer), Receipt::Content),
        ];
        for ((topic, receipt), times) in steps.into_iter().zip(&mut times) {
            sleep_until(Instant::now() + QUIET)?;
            let delivery = fleet.change(&[topic], receipt)?.remove(0);
            let time = delivery.received.into_values().max().unwrap_or(delivery.acknowledged);
            if round > 0 {
                times.saturating_record(nanos(time));
            }
        }
        progress.step();
    }
    fleet.check()?;
    let [push, commit, notified, fetched] = times.each_ref().map(|it| quantile_ms(it, 0.5));
    report.row(
        TITLE,
        json!({
            "nodes": nodes,
            "listeners": options.listeners,
            "bytes": options.payload,
            "naming_push_ms": push,
            "commit_ms": commit,
            "notified_ms": notified,
            "fetched_ms": fetched,
            "notified_ratio": rounded(notified / (push + commit)),
            "fetched_ratio": rounded(fetched / (push + commit)),
        }),
    );
    let series = STEPS.into_iter().zip(&times);
    let plot = Plot::distribution(format!("Nodes: {nodes}"), "ms", series);
    report.plot(TITLE, plot);
    Ok(())
}

/// One writer on each node, and then the listeners, spread over the nodes. The listeners also subscribe
/// to the service, so that both kinds of push are measured on the same connections.
fn workload(nodes: usize, options: &ConfigStoreArgs) -> FleetSpec {
    let mut spec = FleetSpec::new(1, 2 * nodes);
    spec.workload.metadata_bytes = options.payload;
    spec.workload.config_bytes = options.payload;
    for node in 0..nodes {
        let service = (node == 0).then_some(SERVICE);
        let topics = service.into_iter().chain([listened_entry(node), unlistened_entry(node)]);
        spec.add_client(Protocol::Grpc, node, topics, []);
    }
    for listener in 0..options.listeners {
        spec.add_client(
            Protocol::Grpc,
            listener % nodes,
            [],
            (0..nodes).map(listened_entry).chain([SERVICE]),
        );
    }
    spec
}

fn listened_entry(writer: usize) -> usize {
    1 + 2 * writer
}

/// A change of this entry ends with its commit, because it has no listeners.
fn unlistened_entry(writer: usize) -> usize {
    2 + 2 * writer
}
