//! The metrics of what limits a node. They are present even while a core is too busy to report its own.

use rollcall_cluster::pressure::NodePressure;

use super::Exposition;

pub(super) fn write(text: &mut Exposition, pressure: NodePressure) {
    for (name, help, is_set) in [
        (
            "shedding",
            "1 while the node is overloaded, and refuses requests or cannot read them in time.",
            pressure.is_shedding,
        ),
        (
            "connection_limit_reached",
            "1 while the node is at its limit of client connections.",
            pressure.reached_connection_limit.is_some(),
        ),
        (
            "cpu_throttled",
            "1 while a CPU quota throttles the node.",
            pressure.throttling_cpu_quota.is_some(),
        ),
    ] {
        text.family(name, help, "gauge");
        text.sample(name, "", u8::from(is_set));
    }
    let help = "The lowest CPU quota of the node's cgroup and its parents, or 0 if there is none.";
    text.family("cpu_quota_cpus", help, "gauge");
    text.sample("cpu_quota_cpus", "", pressure.cpu_quota.unwrap_or_default());
    let help = "Scheduling periods in which a CPU quota of the node ran out.";
    text.family("cpu_throttled_periods_total", help, "counter");
    text.sample("cpu_throttled_periods_total", "", pressure.throttled_periods);
}
