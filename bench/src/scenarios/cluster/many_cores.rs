//! Nodes with many cores: the handshakes of a join, and the share of the CPU time that more cores
//! cannot spread.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;

use super::load;
use super::nodes::{ALL_ROLES, NodeSpec, Nodes};
use super::sizes::StepContext;
use super::traffic::await_calm;
use crate::args::Publish;
use crate::harness::interrupt;
use crate::harness::process::{self, Thread};
use crate::harness::request_load::{RequestBench, RequestProtocol};
use crate::harness::target::Target;
use crate::peers::nacos::{Heartbeats, Registrations};
use crate::report::{Report, ms, rounded};
use crate::scenarios::publish::Generator;

/// The table titles.
pub(super) const JOIN_TITLE: &str = "cluster: join of a node with many cores";
pub(super) const SERIAL_TITLE: &str = "cluster: serial share of a loaded node's CPU time";
const JOIN_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Bolt registrations in flight per connection.
const OUTSTANDING: usize = 4;

/// Adds a session node to a node with as many cores. Each core of both dials the other node.
pub(super) fn join(context: &StepContext<'_>, report: &mut Report) -> io::Result<()> {
    let cores = context.sizes.joining_cores;
    let first = NodeSpec::steady(ALL_ROLES).cores(cores);
    let mut nodes = Nodes::start_with(&[first], context.layout)?;
    let started = Instant::now();
    nodes.add(NodeSpec::steady("session").cores(cores))?;
    let links = |nodes: &Nodes| nodes.sum("rollcall_links", &[r#"direction="out""#]);
    while links(&nodes)? < Some(2.0 * cores as f64) {
        interrupt::check()?;
        if started.elapsed() > JOIN_TIMEOUT {
            return Err(io::Error::other(format!("links are missing after {JOIN_TIMEOUT:?}")));
        }
        thread::sleep(POLL_INTERVAL);
    }
    let linked = started.elapsed();
    let dropped = nodes.sum("rollcall_link_refusals_total", &[r#"by="us""#, r#"reason="full""#])?;
    report.row(
        JOIN_TITLE,
        json!({
            "cores": cores,
            "links": links(&nodes)?,
            "dropped_handshakes": dropped.unwrap_or(0.0),
            "link_bytes": nodes.sum("rollcall_link_sent_bytes_total", &[])?,
            "linked_ms": ms(linked),
        }),
    );
    Ok(())
}

/// Loads the first of three nodes, which is the only meta node, with each kind of client in turn.
pub(super) fn serial_share(context: &StepContext<'_>, report: &mut Report) -> io::Result<()> {
    let sizes = context.sizes;
    let spec = |roles| NodeSpec::steady(roles).cores(sizes.loaded_cores);
    let specs = [spec(ALL_ROLES).with_all_ports(), spec(sizes.peer_roles), spec(sizes.peer_roles)];
    let nodes = context.start_stable(&specs)?;
    await_calm(&nodes, sizes.calm, sizes.observe_for)?;
    let node = nodes.up(0).expect("it was just started");
    let (connections, length) = (sizes.loading_connections, sizes.rest / 2);
    let mut measure = |load: &str, run: &mut dyn FnMut() -> io::Result<f64>| {
        let before = threads(node);
        let per_second = run()?;
        let shares = CpuShares::of(&before, &threads(node));
        report.row(
            SERIAL_TITLE,
            json!({
                "load": load,
                "cores": sizes.loaded_cores,
                "per_second": per_second.round(),
                "control_percent": rounded(shares.control * 100.0),
                "core_0_excess_percent": rounded(shares.first_core_excess * 100.0),
                "serial_percent": rounded((shares.control + shares.first_core_excess) * 100.0),
            }),
        );
        io::Result::Ok(())
    };
    let options = Publish { spread: true, ..load::options(connections, 0) };
    let mut bolt = Generator::connect(node, &options, OUTSTANDING, 0)?;
    measure("Bolt registrations", &mut || Ok(bolt.round(&[node], length)?.per_second()))?;
    let mut grpc =
        RequestBench::set_up(Registrations::new(connections), nodes.nacos(0), connections)?;
    measure("gRPC registrations", &mut || rate(&mut grpc, length))?;
    let beats = Heartbeats::new(connections, connections);
    let mut http = RequestBench::set_up(beats, nodes.nacos(0), connections)?;
    measure("HTTP heartbeats", &mut || rate(&mut http, length))?;
    bolt.problem(node).map_or(Ok(()), |problem| Err(io::Error::other(problem)))
}

fn rate(bench: &mut RequestBench<impl RequestProtocol>, length: Duration) -> io::Result<f64> {
    bench.round(length)?;
    Ok(bench.rounds[0].per_second())
}

fn threads(node: &Target) -> Vec<Thread> {
    node.pid().map(process::threads).unwrap_or_default()
}

/// The serial parts of a node's CPU time, as shares of all of it.
#[derive(Debug, PartialEq)]
struct CpuShares {
    /// The threads that belong to no core: the control executor, Raft and the log.
    control: f64,
    /// What core 0 has used beyond the average of the other cores.
    first_core_excess: f64,
}

impl CpuShares {
    fn of(before: &[Thread], after: &[Thread]) -> Self {
        let (mut total, mut control, mut cores) = (0.0, 0.0, Vec::<f64>::new());
        for thread in after {
            let earlier = before.iter().find(|it| it.id == thread.id);
            let used = thread.ran.saturating_sub(earlier.map_or(Duration::ZERO, |it| it.ran));
            total += used.as_secs_f64();
            if let Some(core) = core_of(&thread.name) {
                cores.resize(cores.len().max(core + 1), 0.0);
                cores[core] += used.as_secs_f64();
            // Each ring has kernel workers of its own.
            } else if !thread.name.starts_with("iou-") {
                control += used.as_secs_f64();
            }
        }
        let excess = match &cores[..] {
            [] | [_] => 0.0,
            [first, others @ ..] => first - others.iter().sum::<f64>() / others.len() as f64,
        };
        let total = total.max(f64::MIN_POSITIVE);
        Self { control: control / total, first_core_excess: excess.max(0.0) / total }
    }
}

/// The core of a thread with a name such as `core-3` or `core-3-1`.
fn core_of(thread: &str) -> Option<usize> {
    thread.strip_prefix("core-")?.split('-').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_control_threads_and_the_excess_of_core_0_are_serial() {
        let threads = |seconds: [u64; 6]| -> Vec<_> {
            let names = ["rollcall", "core-0", "core-0-2", "core-1", "core-2", "iou-wrk-7"];
            let thread = |(id, (name, seconds)): (u32, (&str, u64))| Thread {
                id,
                name: name.to_owned(),
                ran: Duration::from_secs(seconds),
                waited: Duration::ZERO,
            };
            (0..).zip(names.into_iter().zip(seconds)).map(thread).collect()
        };

        let shares = CpuShares::of(&threads([9, 0, 0, 0, 0, 0]), &threads([11, 30, 8, 20, 36, 4]));

        let expected = CpuShares { control: 0.02, first_core_excess: 0.1 };
        assert_eq!(shares, expected);
    }
}
