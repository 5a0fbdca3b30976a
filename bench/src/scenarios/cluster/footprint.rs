//! Measures the CPU usage and the memory of idle nodes, and the memory of a replicated publisher.

use std::time::Duration;
use std::{io, thread};

use rollcall_protocol::sofa::Boxes;
use serde_json::json;

use super::latency::data_ids;
use super::nodes::{ALL_ROLES, NodeSpec, Nodes};
use super::sizes::StepContext;
use crate::harness::clients::Clients;
use crate::harness::passive_clients::PassiveClients;
use crate::harness::process;
use crate::harness::target::Target;
use crate::harness::wire::{self, Registration};
use crate::report::{Report, rounded};

/// The table title for idle nodes.
pub(super) const IDLE_TITLE: &str = "cluster: nodes that have nothing to do";
/// The table title for the memory of an empty node.
pub(super) const EMPTY_TITLE: &str = "cluster: resident memory of an idle node with two cores";
pub(super) const STANDALONE: &str = "standalone";
/// The table title for publisher memory.
pub(super) const MEMORY_TITLE: &str = "cluster: memory of publishers, all owned by one node";
/// The label of the node that has only replicas: no clients and no owned services.
pub(super) const REPLICA_ONLY: &str = "has copies only";
/// The number of services, of which one node owns a part.
const SERVICES: usize = 300;
/// The published value.
const TEXT: &str = "10.0.0.1:12200";
/// Registrations sent before the responses are awaited.
const BATCH: usize = 1_000;

/// Measures CPU usage while the nodes are idle for the given time.
pub(super) fn idle(nodes: &Nodes, idle_time: Duration, report: &mut Report) -> io::Result<()> {
    let leader = nodes.leader()?;
    let cpu_time = |nodes: &Nodes| -> Vec<_> {
        let times = nodes.running().map(|(_, node)| node.cpu_time());
        times.map(Option::unwrap_or_default).collect()
    };
    let before = cpu_time(nodes);
    thread::sleep(idle_time);
    let after = cpu_time(nodes);
    for ((number, node), (before, after)) in nodes.running().zip(before.iter().zip(after)) {
        let share = (after - *before).as_secs_f64() / idle_time.as_secs_f64();
        report.row(
            IDLE_TITLE,
            json!({
                "node": number + 1,
                "leads": number == leader,
                "cpu_percent": rounded(share * 100.0),
                "rss_mib": rounded(node.resident_kib().unwrap_or(0) as f64 / 1024.0),
            }),
        );
    }
    Ok(())
}

/// Measures the memory of an empty node with all its ports: standalone, and as a cluster's only member.
pub(super) fn empty(context: &StepContext<'_>, report: &mut Report) -> io::Result<()> {
    let spec = NodeSpec::new(ALL_ROLES).cores(2).with_all_ports();
    for mode in [STANDALONE, "cluster"] {
        let nodes = match mode {
            STANDALONE => Nodes::start_standalone(spec.clone(), context.layout)?,
            _ => Nodes::start_with(std::slice::from_ref(&spec), context.layout)?,
        };
        thread::sleep(context.sizes.rest);
        let pid = nodes.up(0).and_then(Target::pid).expect("it was just started");
        let megabytes = |kib: u64| rounded((kib << 10) as f64 / 1e6);
        report.row(
            EMPTY_TITLE,
            json!({
                "mode": mode,
                "resident_mb": megabytes(process::resident_kib(pid)),
                "anonymous_mb": megabytes(process::anonymous_kib(pid)),
                "threads": process::threads(pid).len(),
            }),
        );
    }
    Ok(())
}

/// Registers `publishers` at the first node, for services owned by the second, and measures each
/// node's memory.
pub(super) fn memory(
    nodes: &Nodes,
    publishers: usize,
    idle_time: Duration,
    report: &mut Report,
) -> io::Result<()> {
    let mut clients = Clients::new()?;
    let mut passive = PassiveClients::default();
    let at = clients.connect(nodes.address(0), 1)?.start;
    let data_ids = data_ids("Memory", SERVICES);
    let mut publish = |from: usize, to: usize, services: &[String]| {
        for first in (from..to).step_by(BATCH) {
            passive.register(&mut clients, at..at + 1, 0, |_, out| {
                let last = to.min(first + BATCH);
                (first..last).for_each(|number| publication(number, services, out));
                last - first
            })?;
        }
        io::Result::Ok(())
    };
    publish(0, SERVICES, &data_ids)?;
    let owners = nodes.owners(&data_ids)?;
    let is_owned = |data_id: &String| owners.get(data_id) == Some(&1);
    let owned: Vec<_> = data_ids.into_iter().filter(is_owned).collect();
    let memory = |nodes: &Nodes| -> Vec<_> {
        thread::sleep(idle_time);
        let nodes = nodes.running().map(|(_, node)| node.resident_kib());
        nodes.map(Option::unwrap_or_default).collect()
    };
    let before = memory(nodes);
    publish(SERVICES, publishers, &owned)?;
    let after = memory(nodes);
    let parts = ["has the clients and copies", "owns them", REPLICA_ONLY];
    for (part, (before, after)) in parts.iter().zip(before.iter().zip(after)) {
        let each = after.saturating_sub(*before) as f64 * 1024.0 / (publishers - SERVICES) as f64;
        report.row(
            MEMORY_TITLE,
            json!({
                "node": part,
                "publishers": publishers,
                "bytes_each": each.round(),
                "overhead_bytes_each": (each - TEXT.len() as f64).max(0.0).round(),
            }),
        );
    }
    passive.problem().into_iter().for_each(|problem| report.problem(problem));
    Ok(())
}

fn publication(number: usize, services: &[String], out: &mut Vec<u8>) {
    let registration = Registration {
        data_id: services[number % services.len()].clone(),
        register_id: wire::register_id(1, number),
        version: 1,
    };
    let boxes: Boxes = [TEXT].into_iter().collect();
    let request_id = u32::try_from(number).expect("fewer than request ids");
    registration.publish(request_id, &boxes, out);
}
