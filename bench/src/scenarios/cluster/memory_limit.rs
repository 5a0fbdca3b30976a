//! A data node and a session node with a small memory limit, while the clients of other nodes
//! register many times as much.

use std::io;

use serde_json::json;

use super::nodes::{NodeSpec, Nodes};
use super::sizes::StepContext;
use super::traffic::{TrafficMeter, require_calm};
use crate::load::fleet::Fleet;
use crate::load::tally::Counter;
use crate::report::{Report, rounded};

/// The title of this step's table.
pub(super) const TITLE: &str = "cluster: memory limit";
const DATA_NODE: usize = 1;
const SUBSCRIBING_NODE: usize = 2;
const PUBLISHING_NODES: [usize; 2] = [3, 4];
const MIB: f64 = (1 << 20) as f64;

/// Publishes at two unlimited session nodes, and subscribes to everything at the limited one.
pub(super) fn run(context: &StepContext<'_>, report: &mut Report) -> io::Result<()> {
    let sizes = context.sizes;
    let limited = |roles| {
        let spec = NodeSpec::steady(roles).variable("ROLLCALL__DATA__JOURNAL", "off");
        spec.variable("ROLLCALL__SESSION__PUBLISHED_BYTES_MAX", sizes.memory_limit_bytes)
    };
    let [meta, session] = ["meta", "session"].map(NodeSpec::steady);
    let specs = [meta, limited("data"), limited("session"), session.clone(), session];
    let nodes = Nodes::start_with(&specs, context.layout)?;
    let node = |number| nodes.up(number).expect("it was just started");
    let resident_kib = |number| node(number).resident_kib().unwrap_or(0);
    let before = [DATA_NODE, SUBSCRIBING_NODE].map(resident_kib);
    let meter = TrafficMeter::start(&nodes)?;

    let mut spec = sizes.oversized.spec(&PUBLISHING_NODES, &[SUBSCRIBING_NODE]);
    spec.options.is_refusal_final = true;
    let mut fleet = Fleet::new(spec, nodes.cluster())?;
    let refused_publishers = count_refusals(&mut fleet, PUBLISHING_NODES.len())?;
    let refused_subscribers = count_refusals(&mut fleet, 1)?;
    require_calm(&nodes, sizes.calm)?;

    let stored = node(DATA_NODE).metric("rollcall_stored_publishers")? as usize;
    let rows = [
        ("data", DATA_NODE, sizes.oversized.publishers(), refused_publishers),
        ("session", SUBSCRIBING_NODE, sizes.oversized.services, refused_subscribers),
    ];
    let link_bytes = meter.read(&nodes)?.bytes;
    for ((role, number, offered, refused), before) in rows.into_iter().zip(before) {
        let accepted = offered.saturating_sub(refused);
        let held = node(number).metrics()?.sum("rollcall_published_bytes", &[r#"of="held""#]);
        report.row(
            TITLE,
            json!({
                "node": role,
                "offered_mib": rounded(sizes.oversized.data_bytes() / MIB),
                "limit_mib": rounded(sizes.memory_limit_bytes as f64 / MIB),
                "gauge_mib": held.map(|bytes| rounded(bytes / MIB)),
                "grown_mib": rounded(resident_kib(number).saturating_sub(before) as f64 / 1024.0),
                "accepted": accepted,
                "refused": refused,
                "lost": (number == DATA_NODE).then_some(accepted.saturating_sub(stored)),
                "link_bytes": link_bytes,
            }),
        );
    }
    Ok(())
}

/// Joins the next clients, and returns how many of their requests are refused.
fn count_refusals(fleet: &mut Fleet, clients: usize) -> io::Result<usize> {
    let before = fleet.count(Counter::Refusals);
    fleet.join(clients);
    fleet.await_all("responses", |it| it.answered_at.is_some())?;
    Ok((fleet.count(Counter::Refusals) - before) as usize)
}
