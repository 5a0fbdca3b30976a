//! Nodes in several zones: where the replicas are, and what clients see when a zone is lost.

use std::io;

use serde_json::json;

use super::discovery::Discovery;
use super::latency::data_ids;
use super::nodes::{ALL_ROLES, NodeSpec, Nodes};
use super::sizes::StepContext;
use super::traffic::TrafficMeter;
use super::workloads::{applications, with_faults};
use crate::report::Report;

/// The title of this step's table.
pub(super) const TITLE: &str = "cluster: replicas in zones";
const SERVICES: usize = 400;

/// Counts the services whose replicas share a zone, and then kills the nodes of the last zone. The
/// only meta node and the clients are in the first.
pub(super) fn run(context: &StepContext<'_>, report: &mut Report) -> io::Result<()> {
    let sizes = context.sizes;
    let zone_of = |number: usize| number % sizes.zones;
    let spec = |number| {
        let roles = if number == 0 { ALL_ROLES } else { "session,data" };
        NodeSpec::steady(roles)
            .with_all_ports()
            .variable("ROLLCALL__NODE__ZONE", format!("zone{}", zone_of(number)))
    };
    let specs: Vec<_> = (0..sizes.zones * sizes.nodes_per_zone).map(spec).collect();
    let mut nodes = context.start_stable(&specs)?;
    let (mut first_together, mut all_together) = (0, 0);
    for data_id in data_ids("Zone", SERVICES) {
        let zones: Vec<_> = nodes.holders(&data_id)?.into_iter().map(zone_of).collect();
        first_together += usize::from(zones.get(1) == zones.first());
        all_together += usize::from(zones.iter().all(|zone| *zone == zones[0]));
    }

    let in_zone = |zone| (0..specs.len()).filter(move |&number| zone_of(number) == zone);
    let first_zone = Vec::from_iter(in_zone(0));
    let fleet = applications(nodes.cluster(), &first_zone, sizes.restarted_clients, 0)?;
    let mut discovery = Discovery::start(&nodes, &fleet);
    let meter = TrafficMeter::start(&nodes)?;
    nodes.kill(&in_zone(sizes.zones - 1).collect::<Vec<_>>());
    discovery.wait_until(&nodes, "every slot has an owner", Nodes::has_recovered)?;
    discovery.wait_for(&nodes, sizes.rest / 2)?;

    let traffic = meter.read(&nodes)?;
    let row = json!({
        "nodes": nodes.count(),
        "zones": sizes.zones,
        "services": SERVICES,
        "first_replica_with_owner": first_together,
        "all_in_one_zone": all_together,
        "link_bytes": traffic.bytes,
        "link_messages": traffic.messages,
    });
    report.row(TITLE, with_faults(row, &fleet));
    Ok(())
}
