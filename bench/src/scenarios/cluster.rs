//! The `cluster` scenario: measures all cluster goals on nodes that it starts, loads and kills.
//!
//! The nodes share both CPUs, as in a trial cluster on one machine, and the load generator keeps
//! its usual CPU. Each step reuses the balanced cluster of the previous step. After a failed step,
//! the next one starts new nodes.

mod centers;
mod change_probe;
mod fleet;
mod footprint;
mod growth;
mod latency;
mod leaderless;
mod list_length;
mod load;
mod node_kills;
pub(super) mod nodes;
mod rolling;
mod takeover;

use std::io;
use std::time::Duration;

use serde_json::json;

use crate::args::Cluster;
use crate::harness::host::CpuLayout;
use crate::harness::interrupt;
use crate::harness::options::CommonOptions;
use crate::report::goal::{at_most, figure};
use crate::report::{Bound, Goal, Report, median};
use nodes::{ALL_ROLES, Nodes};

/// The sizes and durations of all steps.
struct Sizes {
    rest: Duration,
    publishers: usize,
    changes: usize,
    connections: usize,
    round_ms: u64,
    load: Duration,
    kills: usize,
    clients: usize,
    /// The number of clients that lose their node at once in the stress variant.
    storm: usize,
    restarted_clients: usize,
    restarts: usize,
    roaming_clients: usize,
    /// The time limit for clients to rebalance evenly.
    even_within: Duration,
    /// The observation time after a failure, longer than any grace period.
    observe_for: Duration,
    /// The list lengths for the single-change step, in ascending order.
    lengths: [usize; 3],
    leaderless: Duration,
    /// The number of publishers when a node joins. `quiet` is the baseline period before the join.
    joined_publishers: usize,
    quiet: Duration,
}

/// The inputs of a step.
struct StepContext<'a> {
    common: &'a CommonOptions,
    sizes: &'a Sizes,
    layout: CpuLayout,
}

type Step = fn(&StepContext<'_>, &mut Nodes, &mut Report) -> io::Result<()>;

/// The names of the last steps, which start their own nodes.
const LEADERLESS: &str = "no meta node lives";
const GROWTH: &str = "a fourth node joins";
const CENTERS: &str = "another data center";
/// Runs only if `ROLLCALL_OTHER` names another build.
const UPGRADE: &str = "nodes are upgraded";

/// The steps that run on three nodes with all roles, in order.
const STEPS: [(&str, Step); 10] = [
    ("idle nodes", |context, nodes, report| {
        footprint::idle(nodes, context.sizes.rest, report)
    }),
    ("memory of copies", |context, nodes, report| {
        footprint::memory(
            nodes,
            context.sizes.publishers,
            context.sizes.rest / 5,
            report,
        )
    }),
    ("one change at a time", |context, nodes, report| {
        latency::run(nodes, context.sizes.changes, report)
    }),
    ("one change in a long list", |context, nodes, report| {
        list_length::run(nodes, &context.sizes.lengths, context.sizes.changes, report)
    }),
    ("registrations", |context, nodes, report| {
        let options = load::options(context.sizes.connections, context.sizes.round_ms);
        load::registrations(nodes, context.common, &options, context.layout, report)
    }),
    ("full load", |context, nodes, report| {
        let options = load::options(context.sizes.connections, context.sizes.round_ms);
        load::sustained(nodes, &options, context.sizes.load, report)
    }),
    ("an owner is killed", |context, nodes, report| {
        for round in 0..context.sizes.kills {
            takeover::run(nodes, round, false, report)?;
            takeover::run(nodes, round, true, report)?;
        }
        Ok(())
    }),
    (
        "a node is killed with its clients",
        |context, nodes, report| {
            let Sizes {
                storm,
                clients,
                observe_for,
                ..
            } = *context.sizes;
            node_kills::kill_one(nodes, storm, observe_for, report)?;
            nodes.wait_until_empty()?;
            node_kills::kill_one(nodes, clients, observe_for, report)
        },
    ),
    (
        "nodes are restarted one after the other",
        |context, nodes, report| {
            let Sizes {
                roaming_clients,
                even_within,
                ..
            } = *context.sizes;
            rolling::run(nodes, roaming_clients, even_within, report)
        },
    ),
    ("all nodes are killed", |context, nodes, report| {
        let Sizes {
            restarted_clients,
            restarts,
            observe_for,
            ..
        } = *context.sizes;
        node_kills::kill_all(nodes, restarted_clients, restarts, observe_for, report)
    }),
];

/// Runs every step, then evaluates the goals. A failed step invalidates the result but does not
/// stop the other steps.
pub(crate) fn run(
    common: &CommonOptions,
    options: &Cluster,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let sizes = &Sizes::of(common, options, report);
    let context = StepContext {
        common,
        sizes,
        layout,
    };
    let mut left = None;
    let only = &options.only;
    let is_selected = |what: &str| only.is_empty() || only.iter().any(|it| what.contains(&**it));
    for (what, step) in STEPS.into_iter().filter(|(what, _)| is_selected(what)) {
        interrupt::check()?;
        eprintln!("== {what}");
        let nodes = left
            .take()
            .map_or_else(|| Nodes::start(&[ALL_ROLES; 3], layout), Ok);
        let result = nodes.and_then(|mut nodes| {
            step(&context, &mut nodes, report)?;
            nodes.wait_until_empty()?;
            Ok(nodes)
        });
        match result {
            Ok(nodes) => left = Some(nodes),
            Err(error) => report.problem(format!("{what}: {error}")),
        }
    }
    drop(left);
    if is_selected(GROWTH) {
        eprintln!("== {GROWTH}");
        let result = growth::run(layout, sizes.joined_publishers, sizes.quiet, report);
        result.unwrap_or_else(|error| report.problem(format!("{GROWTH}: {error}")));
    }
    if is_selected(LEADERLESS) {
        eprintln!("== {LEADERLESS}");
        let result = leaderless::run(layout, sizes.leaderless, report);
        result.unwrap_or_else(|error| report.problem(format!("{LEADERLESS}: {error}")));
    }
    if is_selected(CENTERS) {
        eprintln!("== {CENTERS}");
        let result = centers::run(layout, sizes.changes, report);
        result.unwrap_or_else(|error| report.problem(format!("{CENTERS}: {error}")));
    }
    if is_selected(UPGRADE) && std::env::var_os("ROLLCALL_OTHER").is_some() {
        eprintln!("== {UPGRADE}");
        let result = rolling::upgrade(layout, sizes.clients, report);
        result.unwrap_or_else(|error| report.problem(format!("{UPGRADE}: {error}")));
    }
    evaluate_latency(report);
    evaluate_load(report);
    evaluate_growth(report);
    evaluate_failures(report);
    evaluate_footprint(report);
    Ok(())
}

impl Sizes {
    fn of(common: &CommonOptions, options: &Cluster, report: &mut Report) -> Self {
        let seconds = Duration::from_secs;
        let full = Self {
            rest: seconds(10),
            publishers: 100_000,
            changes: 2_000,
            connections: 64,
            round_ms: 1_000,
            load: seconds(options.load_s),
            kills: common.rounds.min(3),
            clients: 3_000,
            storm: 10_000,
            restarted_clients: 300,
            restarts: options.restarts,
            roaming_clients: 6_000,
            even_within: seconds(120),
            observe_for: seconds(45),
            lengths: [10, 1_000, 10_000],
            leaderless: seconds(options.leaderless_s),
            joined_publishers: 300_000,
            quiet: seconds(10),
        };
        if !options.short {
            return full;
        }
        report.doubt(
            "a short run: everything is far smaller than the numbers to reach say".to_owned(),
        );
        Self {
            rest: seconds(1),
            publishers: 2_000,
            changes: 100,
            connections: 8,
            round_ms: 200,
            load: seconds(1),
            kills: 1,
            clients: 200,
            storm: 300,
            restarted_clients: 60,
            restarts: 1,
            roaming_clients: 200,
            even_within: seconds(1),
            observe_for: seconds(1),
            lengths: [10, 50, 200],
            leaderless: seconds(1),
            joined_publishers: 2_000,
            quiet: seconds(1),
        }
    }
}

fn evaluate_latency(report: &mut Report) {
    let p50 = |report: &Report, owner: &str, event: &str| {
        let row = [("owned_by", json!(owner)), ("event", json!(event))];
        report.figure(latency::TITLE, &row, "p50_ms")
    };
    // Use the slower case, to avoid cherry-picking.
    let later = |one: Option<f64>, other: Option<f64>| Some(one?.max(other?));
    let delivered = later(
        p50(report, latency::REMOTE_OWNER, latency::PUSHED_LOCALLY),
        p50(report, latency::REMOTE_OWNER, latency::PUSHED_AT_THIRD_NODE),
    );
    let answered = later(
        p50(report, latency::LOCAL_OWNER, latency::ANSWERED),
        p50(report, latency::REMOTE_OWNER, latency::ANSWERED),
    );
    let measure = "publish at one node, owned by another, until a subscriber elsewhere has it, p50";
    at_most(report, measure, " ms", delivered, 2.0, 0.8);
    let measure = "registration answered, one at a time, p50";
    at_most(report, measure, " ms", answered, 2.0, 0.6);
    let row = [("shown_in", json!(centers::OTHER))];
    let later = report.figure(centers::TITLE, &row, "later_ms");
    let measure = "a change in one data center: how much later it is shown in another, p50";
    at_most(report, measure, " ms", later, 3.0, 1.0);
}

fn evaluate_load(report: &mut Report) {
    let of = |report: &Report, name: &str| {
        report.figure(load::TITLE, &[("server", json!(load::CLUSTER))], name)
    };
    let (cpu, bytes) = (of(report, "cpu_by_alone"), of(report, "link_bytes_each"));
    let measure = "CPU per registration of all nodes, 32 outstanding, against a node alone";
    at_most(report, measure, "x", cpu, 5.0, 3.0);
    let measure = "bytes between nodes per registration of 200 B";
    at_most(report, measure, " B", bytes, 1_000.0, 700.0);
    let elections = report.figure(load::LONG_TITLE, &[], "elections");
    must_be_zero(report, "elections under full load", elections);
}

fn evaluate_growth(report: &mut Report) {
    let of = |report: &Report, name: &str| report.figure(growth::TITLE, &[], name);
    let (took, p99) = (of(report, "seconds"), of(report, "p99_by_before"));
    let measure = "a fourth node joins 300,000 publishers, 2,000 changes/s: has its share after";
    at_most(report, measure, " s", took, 60.0, 20.0);
    let measure = "the same: a change until all have it, against before, p99";
    at_most(report, measure, "x", p99, 3.0, 1.5);
    let wrong = fault_count(report, growth::TITLE);
    must_be_zero(report, "the same: lists shorter, versions back", wrong);
    let longest = |report: &Report, name: &str| {
        let all = report.figures(list_length::TITLE, &[], name);
        all.last().copied()
    };
    let (bytes, cpu) = (
        longest(report, "bytes_by_shortest"),
        longest(report, "cpu_by_shortest"),
    );
    let measure = "one change in a list of 10,000 against one of 10: bytes between nodes";
    at_most(report, measure, "x", bytes, 1.2, 1.05);
    let measure = "the same: CPU of nodes without its subscribers";
    at_most(report, measure, "x", cpu, 1.2, 1.05);
}

/// Sums all client-visible faults in a table, or returns `None` if the step did not run.
fn fault_count(report: &Report, title: &str) -> Option<f64> {
    let names = ["shorter", "versions_back", "wrong"];
    let all = names
        .iter()
        .flat_map(|name| report.figures(title, &[], name));
    all.reduce(|sum, more| sum + more)
}

fn evaluate_failures(report: &mut Report) {
    let of = |report: &Report, leads: bool, name: &str| {
        let all = report.figures(takeover::TITLE, &[("led", json!(leads))], name);
        (!all.is_empty()).then(|| median(all) / 1e3)
    };
    let (follower, leader) = (of(report, false, "p50_ms"), of(report, true, "p50_ms"));
    let elected = of(report, true, "new_leader_ms");
    let measure = "owner of a third killed: first push of a change by the next";
    at_most(report, measure, " s", follower, 1.0, 0.3);
    let measure = "the same where it led Raft";
    at_most(report, measure, " s", leader, 2.0, 1.2);
    let measure = "leader of Raft killed: a new one";
    at_most(report, measure, " s", elected, 1.2, 0.8);
    let name = "all_served_after_last_reconnect_ms";
    let back = report.figure(node_kills::ONE_TITLE, &[], name);
    report.goal(Goal {
        measure: "node with 3,000 clients killed: all have their lists after the last reconnect",
        measured: figure(back.map(|ms| ms / 1e3)),
        unit: " s",
        must: Some(Bound::AtMost(3.0)),
        stretch: None,
    });
    let (one, all) = (
        fault_count(report, node_kills::ONE_TITLE),
        fault_count(report, node_kills::ALL_TITLE),
    );
    must_be_zero(report, "the same: lists shorter, versions back", one);
    must_be_zero(
        report,
        "all nodes killed at once: lists shorter, versions back",
        all,
    );
    evaluate_restarts(report, fault_count(report, rolling::TITLE));
    if let Some(wrong) = fault_count(report, rolling::UPGRADE_TITLE) {
        let measure = "each replaced by another build, and back: lists shorter, versions back";
        must_be_zero(report, measure, Some(wrong));
    }
    let row = [("alive", json!(leaderless::WITHOUT))];
    let slower = report.figure(leaderless::TITLE, &row, "p50_by_before");
    report.goal(Goal {
        measure: "no meta node lives: a change until all have it, against before, p50",
        measured: figure(slower),
        unit: "x",
        must: Some(Bound::AtMost(1.2)),
        stretch: None,
    });
}

fn evaluate_restarts(report: &mut Report, wrong: Option<f64>) {
    let of = |report: &Report, name: &str| report.figure(rolling::TITLE, &[], name);
    let (even, moves) = (
        of(report, "even_after_ms"),
        of(report, "most_reconnects_of_a_client"),
    );
    let measure = "each restarted in order, 6,000 clients: even within 10 % after the last";
    report.goal(Goal {
        measure,
        measured: figure(even.map(|ms| ms / 1e3)),
        unit: " s",
        must: Some(Bound::AtMost(60.0)),
        stretch: None,
    });
    report.goal(Goal {
        measure: "the same: reconnects of a client at most",
        measured: figure(moves),
        unit: "",
        must: Some(Bound::AtMost(3.0)),
        stretch: None,
    });
    must_be_zero(report, "the same: lists shorter, versions back", wrong);
}

fn evaluate_footprint(report: &mut Report) {
    let busiest = report.figures(footprint::IDLE_TITLE, &[], "cpu_percent");
    let busiest = busiest.into_iter().max_by(f64::total_cmp);
    at_most(
        report,
        "idle: CPU of the busiest node",
        " %",
        busiest,
        0.5,
        0.2,
    );
    let row = [("node", json!(footprint::REPLICA_ONLY))];
    let replica = report.figure(footprint::MEMORY_TITLE, &row, "overhead_bytes_each");
    let measure = "memory of a copied publisher, all but its own text";
    at_most(report, measure, " B", replica, 350.0, 200.0);
}

/// Adds a goal whose value must be zero.
fn must_be_zero(report: &mut Report, measure: &'static str, measured: Option<f64>) {
    report.goal(Goal {
        measure,
        measured: figure(measured),
        unit: "",
        must: Some(Bound::AtMost(0.0)),
        stretch: None,
    });
}
