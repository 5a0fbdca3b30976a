//! The cluster, slot and Raft metrics of a cluster member.

use rollcall_protocol::model::names::NodeId;
use rollcall_raft::raft::{LatencyTotals, RaftStatus};

use super::{Exposition, seconds};
use crate::{ClusterFacts, NodeFacts, SlotFacts, faults};

/// Appends the cluster metrics.
pub(super) fn write(text: &mut Exposition, facts: &NodeFacts, cluster: &ClusterFacts) {
    write_unhealthy(text, facts, cluster);
    if let Some(slots) = &cluster.slots {
        write_slots(text, slots, cluster.node);
    }
    let is_leader = cluster.leader == Some(cluster.node);
    let mut gauge = |name, help, value: u64| {
        text.family(name, help, "gauge");
        text.sample(name, "", value);
    };
    gauge(
        "cluster_epoch",
        "Cluster epoch. Increases when the membership or the slot table changes.",
        cluster.epoch,
    );
    gauge("cluster_nodes", "Number of nodes in the cluster.", cluster.nodes.len() as u64);
    gauge(
        "cluster_place",
        "Index of the last committed Raft log entry that this node has received.",
        cluster.log_index,
    );
    gauge(
        "cluster_in_step",
        "1 if this node is a cluster member and has the current operator settings.",
        cluster.is_up_to_date.into(),
    );
    gauge(
        "raft_has_leader",
        "1 if this node knows a Raft leader.",
        cluster.leader.is_some().into(),
    );
    gauge("raft_leads", "1 if this node is the Raft leader.", is_leader.into());
    write_times(
        text,
        "cluster_commit_seconds",
        "Time from proposing a Raft command on this node until it is committed and applied here.",
        cluster.commits,
    );
    let name = "cluster_clock_skew_seconds";
    let help = "How far this node's clock is ahead of or behind the other nodes' clocks, as measured by the Raft leader. 0 up to the tolerated 2 s.";
    text.family(name, help, "gauge");
    text.sample(name, "", seconds(cluster.clock_skew_ms.saturating_mul(1_000_000)));
    let name = "cluster_failover_missing_bytes";
    let help = "The memory that the other session nodes would lack for the clients of one that fails. 0 if the loss of any one fits.";
    text.family(name, help, "gauge");
    text.sample(name, "", cluster.failover_shortfall.map_or(0, |it| it.missing_bytes));
    if let Some(health) = &cluster.health {
        write_raft(text, health);
    }
}

fn write_unhealthy(text: &mut Exposition, facts: &NodeFacts, cluster: &ClusterFacts) {
    let name = "cluster_unhealthy_nodes";
    let help = "Nodes that were removed as dead (down), cannot serve (unready), or serve with a problem (degraded).";
    text.family(name, help, "gauge");
    let unhealthy = faults::unhealthy_nodes(facts, cluster);
    for state in ["down", "unready", "degraded"] {
        let nodes = unhealthy.iter().filter(|it| faults::state(it) == state);
        text.sample(name, &format!("state=\"{state}\""), nodes.count());
    }
}

fn write_raft(text: &mut Exposition, health: &RaftStatus) {
    let is_broken = health.fatal_error.is_some();
    let gauges = [
        ("raft_term", "Current Raft term. Meta nodes only.", health.term),
        ("raft_written", "Index of the last Raft log entry. Meta nodes only.", health.last_index),
        (
            "raft_applied",
            "Index of the last applied Raft log entry. Meta nodes only.",
            health.applied,
        ),
        (
            "raft_broken",
            "1 while Raft is stopped on this node because its disk is full, failing or frozen. Meta nodes only.",
            is_broken.into(),
        ),
    ];
    for (name, help, value) in gauges {
        text.family(name, help, "gauge");
        text.sample(name, "", value);
    }
    write_times(
        text,
        "raft_disk_seconds",
        "Raft log write and sync latency. Meta nodes only.",
        health.disk,
    );
}

fn write_times(text: &mut Exposition, name: &str, help: &str, times: LatencyTotals) {
    text.family(name, help, "summary");
    let nanos = u64::try_from(times.total.as_nanos()).unwrap_or(u64::MAX);
    text.sample(&format!("{name}_sum"), "", seconds(nanos));
    text.sample(&format!("{name}_count"), "", times.count);
}

fn write_slots(text: &mut Exposition, slots: &SlotFacts, node: NodeId) {
    let (owned, replicated) = slots.held.get(&node).copied().unwrap_or_default();
    let of_node = [("owned", owned), ("copied", replicated)];
    let unsettled = [
        ("moving", slots.moving),
        ("incomplete", slots.incomplete),
        ("not_level", slots.out_of_sync),
        ("short_of_copies", slots.under_replicated),
    ];
    let families = [
        (
            "cluster_slots",
            "Slots that this node owns (owned) or holds as a replica (copied).",
            &of_node[..],
        ),
        (
            "cluster_slots_unsettled",
            "Slots in the cluster that are changing owner (moving), loading on a new owner (incomplete), have a replica catching up (not_level), or are under-replicated (short_of_copies).",
            &unsettled[..],
        ),
    ];
    for (name, help, samples) in families {
        text.family(name, help, "gauge");
        for (state, count) in samples {
            text.sample(name, &format!("state=\"{state}\""), count);
        }
    }
}
