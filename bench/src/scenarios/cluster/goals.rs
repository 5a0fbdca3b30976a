//! Evaluates the goals of a cluster from the tables of its steps.

use serde_json::json;

use super::{
    centers, footprint, growth, latency, leaderless, list_length, load, many_cores, memory_limit,
    node_kills, resends, rolling, slow_links, takeover, zones,
};
use crate::report::goal::{at_most, figure};
use crate::report::{Bound, Goal, Report, median};

/// Adds every goal to the report. Those whose step did not run are missing.
pub(super) fn evaluate(report: &mut Report) {
    evaluate_latency(report);
    evaluate_load(report);
    evaluate_growth(report);
    evaluate_failures(report);
    evaluate_footprint(report);
    evaluate_resends(report);
    evaluate_limits(report);
    evaluate_cores_and_zones(report);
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
    let by_floor = report.figure(latency::FLOOR_TITLE, &[], "by_floor");
    let measure =
        "publish until a subscriber at a third node has it, against the same hops alone, p50";
    target(report, measure, "x", by_floor, 1.5);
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
    required(report, measure, " B", bytes, 700.0);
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
    let (bytes, cpu) = (longest(report, "bytes_by_shortest"), longest(report, "cpu_by_shortest"));
    let measure = "one change in a list of 10,000 against one of 10: bytes between nodes";
    at_most(report, measure, "x", bytes, 1.2, 1.05);
    let measure = "the same: CPU of nodes without its subscribers";
    at_most(report, measure, "x", cpu, 1.2, 1.05);
}

/// Sums all client-visible faults in a table, or returns `None` if the step did not run.
fn fault_count(report: &Report, title: &str) -> Option<f64> {
    let names = ["shorter", "versions_back", "wrong"];
    let all = names.iter().flat_map(|name| report.figures(title, &[], name));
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
    required(
        report,
        "node with 3,000 clients killed: all have their lists after the last reconnect",
        " s",
        back.map(|ms| ms / 1e3),
        3.0,
    );
    let (one, all) =
        (fault_count(report, node_kills::ONE_TITLE), fault_count(report, node_kills::ALL_TITLE));
    must_be_zero(report, "the same: lists shorter, versions back", one);
    must_be_zero(report, "all nodes killed at once: lists shorter, versions back", all);
    evaluate_restarts(report, fault_count(report, rolling::TITLE));
    if let Some(wrong) = fault_count(report, rolling::UPGRADE_TITLE) {
        let measure = "each replaced by another build, and back: lists shorter, versions back";
        must_be_zero(report, measure, Some(wrong));
    }
    let row = [("alive", json!(leaderless::WITHOUT))];
    let slower = report.figure(leaderless::TITLE, &row, "p50_by_before");
    required(
        report,
        "no meta node lives: a change until all have it, against before, p50",
        "x",
        slower,
        1.2,
    );
}

fn evaluate_restarts(report: &mut Report, wrong: Option<f64>) {
    let of = |report: &Report, name: &str| report.figure(rolling::TITLE, &[], name);
    let (even, moves) = (of(report, "even_after_ms"), of(report, "most_reconnects_of_a_client"));
    let measure = "each restarted in order, 6,000 clients: even within 10 % after the last";
    required(report, measure, " s", even.map(|ms| ms / 1e3), 60.0);
    required(report, "the same: reconnects of a client at most", "", moves, 3.0);
    must_be_zero(report, "the same: lists shorter, versions back", wrong);
}

fn evaluate_footprint(report: &mut Report) {
    let busiest = report.figures(footprint::IDLE_TITLE, &[], "cpu_percent");
    let busiest = highest(busiest);
    at_most(report, "idle: CPU of the busiest node", " %", busiest, 0.5, 0.2);
    let row = [("mode", json!(footprint::STANDALONE))];
    let resident = report.figure(footprint::EMPTY_TITLE, &row, "resident_mb");
    target(report, "idle: resident memory of a node with two cores", " MB", resident, 15.0);
    let row = [("node", json!(footprint::REPLICA_ONLY))];
    let replica = report.figure(footprint::MEMORY_TITLE, &row, "overhead_bytes_each");
    let measure = "memory of a copied publisher, all but its own text";
    at_most(report, measure, " B", replica, 350.0, 200.0);
}

fn evaluate_resends(report: &mut Report) {
    let pushes = report.figure(resends::RESTART_TITLE, &[], "pushes");
    must_be_zero(report, "restart of a node without clients: pushes", pushes);
    let bytes = report.figure(resends::RESTART_TITLE, &[], "by_data");
    required(report, "the same: bytes between nodes, against its data", "x", bytes, 2.0);
    for (links, measure) in [
        (
            resends::ONE_LINK,
            "one link is reset: bytes against those of its slots, worst core count",
        ),
        (resends::ALL_LINKS, "all links of two nodes are reset: the same"),
    ] {
        let all = report.figures(resends::RESET_TITLE, &[("reset", json!(links))], "by_needed");
        required(report, measure, "x", highest(all), 2.0);
    }
    let bytes = report.figure(resends::KILL_TITLE, &[], "by_needed");
    let measure = "kill of a data node among 20 nodes: bytes against those needed";
    required(report, measure, "x", bytes, 2.0);
}

fn evaluate_limits(report: &mut Report) {
    let bytes = report.figure(slow_links::LISTS_TITLE, &[], "by_needed");
    let measure = "10 MB of lists over a slow link: bytes against those of the lists";
    required(report, measure, "x", bytes, 1.2);
    let grown = report.figure(slow_links::PEER_TITLE, &[], "grown_mib");
    required(report, "a slow peer: growth of the owner", " MiB", grown, 20.0);
    let lag = report.figure(slow_links::PEER_TITLE, &[], "lag_ms").map(|ms| ms / 1e3);
    required(report, "the same: lag of its subscriber", " s", lag, 5.0);
    let grown = highest(report.figures(memory_limit::TITLE, &[], "grown_mib"));
    let measure = "60 MB offered to nodes with a limit of 4 MiB: growth of a node";
    required(report, measure, " MiB", grown, 20.0);
    let lost = report.figure(memory_limit::TITLE, &[], "lost");
    must_be_zero(report, "the same: acknowledged registrations lost", lost);
}

fn evaluate_cores_and_zones(report: &mut Report) {
    let dropped = report.figure(many_cores::JOIN_TITLE, &[], "dropped_handshakes");
    must_be_zero(report, "a node with 96 cores joins: handshakes dropped", dropped);
    let serial = highest(report.figures(many_cores::SERIAL_TITLE, &[], "serial_percent"));
    let measure = "serial share of a loaded 8-core node's CPU time, worst load";
    target(report, measure, " %", serial, 3.0);
    let together = report.figure(zones::TITLE, &[], "first_replica_with_owner");
    must_be_zero(report, "services with owner and first replica in one zone", together);
    let wrong = fault_count(report, zones::TITLE);
    must_be_zero(report, "a zone is lost: lists shorter, versions back", wrong);
}

fn highest(figures: Vec<f64>) -> Option<f64> {
    figures.into_iter().max_by(f64::total_cmp)
}

/// Adds a goal with an upper bound that must hold.
fn required(
    report: &mut Report,
    measure: &'static str,
    unit: &'static str,
    measured: Option<f64>,
    bound: f64,
) {
    report.goal(Goal {
        measure,
        measured: figure(measured),
        unit,
        must: Some(Bound::AtMost(bound)),
        stretch: None,
    });
}

/// Adds a goal with an upper bound that is only aimed at.
fn target(
    report: &mut Report,
    measure: &'static str,
    unit: &'static str,
    measured: Option<f64>,
    bound: f64,
) {
    report.goal(Goal {
        measure,
        measured: figure(measured),
        unit,
        must: None,
        stretch: Some(Bound::AtMost(bound)),
    });
}

/// Adds a goal whose value must be zero.
fn must_be_zero(report: &mut Report, measure: &'static str, measured: Option<f64>) {
    required(report, measure, "", measured, 0.0);
}
