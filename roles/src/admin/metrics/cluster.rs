//! The cluster, slot and Raft metrics of a cluster member.

use rollcall_core::model::names::NodeId;

use super::{Exposition, seconds};
use crate::admin::{ClusterFacts, SlotFacts};
use crate::meta::raft::{Health, Times};

/// Appends the cluster metrics.
pub(super) fn tell(text: &mut Exposition, cluster: &ClusterFacts) {
    if let Some(slots) = &cluster.slots {
        tell_slots(text, slots, cluster.node);
    }
    let leads = cluster.leader == Some(cluster.node);
    let mut gauge = |name, help, value: u64| {
        text.family(name, help, "gauge");
        text.sample(name, "", value);
    };
    gauge(
        "cluster_epoch",
        "Cluster epoch. Increases when the membership or the slot table changes.",
        cluster.epoch,
    );
    gauge(
        "cluster_nodes",
        "Number of nodes in the cluster.",
        cluster.nodes.len() as u64,
    );
    gauge(
        "cluster_place",
        "Index of the last committed Raft log entry that this node has received.",
        cluster.place,
    );
    gauge(
        "cluster_in_step",
        "1 if this node is a cluster member and has the current admin settings.",
        cluster.is_in_step.into(),
    );
    gauge(
        "raft_has_leader",
        "1 if this node knows a Raft leader.",
        cluster.leader.is_some().into(),
    );
    gauge(
        "raft_leads",
        "1 if this node is the Raft leader.",
        leads.into(),
    );
    tell_times(
        text,
        "cluster_commit_seconds",
        "Time from proposing a Raft command on this node until it is committed and applied here.",
        cluster.commits,
    );
    if let Some(health) = &cluster.health {
        tell_raft(text, health);
    }
}

fn tell_raft(text: &mut Exposition, health: &Health) {
    let is_broken = health.trouble.is_some();
    let gauges = [
        (
            "raft_term",
            "Current Raft term. Meta nodes only.",
            health.term,
        ),
        (
            "raft_written",
            "Index of the last Raft log entry. Meta nodes only.",
            health.written,
        ),
        (
            "raft_applied",
            "Index of the last applied Raft log entry. Meta nodes only.",
            health.applied,
        ),
        (
            "raft_broken",
            "1 if Raft has failed on this node, which then needs a restart. Meta nodes only.",
            is_broken.into(),
        ),
    ];
    for (name, help, value) in gauges {
        text.family(name, help, "gauge");
        text.sample(name, "", value);
    }
    tell_times(
        text,
        "raft_disk_seconds",
        "Raft log write and sync latency. Meta nodes only.",
        health.disk,
    );
}

fn tell_times(text: &mut Exposition, name: &str, help: &str, times: Times) {
    text.family(name, help, "summary");
    let nanos = u64::try_from(times.total.as_nanos()).unwrap_or(u64::MAX);
    text.sample(&format!("{name}_sum"), "", seconds(nanos));
    text.sample(&format!("{name}_count"), "", times.count);
}

fn tell_slots(text: &mut Exposition, slots: &SlotFacts, here: NodeId) {
    let (owned, copied) = slots.held.get(&here).copied().unwrap_or_default();
    let of_node = [("owned", owned), ("copied", copied)];
    let unsettled = [
        ("moving", slots.moving),
        ("incomplete", slots.incomplete),
        ("not_level", slots.not_level),
        ("short_of_copies", slots.short),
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
