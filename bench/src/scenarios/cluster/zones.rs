//! Nodes in several zones: where the replicas are, and what clients see when a zone is lost.

use std::io;

use serde_json::json;

use super::fleet::Fleet;
use super::latency::data_ids;
use super::nodes::{ALL_ROLES, NodeSpec, Nodes};
use super::rolling::{keep_running, keep_running_until};
use super::sizes::StepContext;
use super::traffic::TrafficMeter;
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
        NodeSpec::steady(roles).variable("ROLLCALL__NODE__ZONE", format!("zone{}", zone_of(number)))
    };
    let specs: Vec<_> = (0..sizes.zones * sizes.nodes_per_zone).map(spec).collect();
    let mut nodes = Nodes::start_with(&specs, context.layout)?;
    let (mut first_together, mut all_together) = (0, 0);
    for data_id in data_ids("Zone", SERVICES) {
        let zones: Vec<_> = nodes.holders(&data_id)?.into_iter().map(zone_of).collect();
        first_together += usize::from(zones.get(1) == zones.first());
        all_together += usize::from(zones.iter().all(|zone| *zone == zones[0]));
    }

    let in_zone = |zone| (0..specs.len()).filter(move |&number| zone_of(number) == zone);
    let first_zone: Vec<_> = in_zone(0).map(|number| nodes.address(number)).collect();
    let mut fleet = Fleet::connect(sizes.restarted_clients, &first_zone)?;
    let meter = TrafficMeter::start(&nodes)?;
    nodes.kill(&in_zone(sizes.zones - 1).collect::<Vec<_>>());
    keep_running_until(&nodes, &mut fleet, Nodes::has_recovered)?;
    keep_running(&nodes, &mut fleet, sizes.rest / 2)?;

    let (faults, traffic) = (fleet.take_faults(), meter.read(&nodes)?);
    report.row(
        TITLE,
        json!({
            "nodes": nodes.count(),
            "zones": sizes.zones,
            "services": SERVICES,
            "first_replica_with_owner": first_together,
            "all_in_one_zone": all_together,
            "link_bytes": traffic.bytes,
            "link_messages": traffic.messages,
            "shorter": faults.shorter,
            "versions_back": faults.version_regressions,
            "wrong": faults.wrong,
        }),
    );
    Ok(())
}
