//! Counts what nodes send to each other during a step. Counts do not depend on the load of the host.

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use super::nodes::Nodes;
use crate::harness::interrupt::sleep_until;

/// The traffic per node and second below which a cluster is at rest. It sends about 500 B.
const CALM_BYTES_PER_SECOND: f64 = 5_000.0;

/// The counters of the running nodes at one time, by process id.
pub(super) struct TrafficMeter(BTreeMap<Option<u32>, Counters>);

#[derive(Clone, Copy, Default)]
struct Counters {
    sent_bytes: f64,
    received_bytes: f64,
    messages: Option<f64>,
    cpu: Duration,
}

/// What the nodes have done since a [`TrafficMeter`] started.
#[derive(Clone, Copy, Debug)]
pub(super) struct Traffic {
    pub(super) bytes: f64,
    /// `None` for a release that does not count them.
    pub(super) messages: Option<f64>,
    pub(super) cpu: Duration,
}

impl Traffic {
    /// Whether this is what a cluster at rest sends in `time`.
    fn is_calm(self, nodes: &Nodes, time: Duration) -> bool {
        self.bytes < CALM_BYTES_PER_SECOND * nodes.count() as f64 * time.as_secs_f64()
    }
}

/// Waits until a cluster without clients has been at rest for `calm`, but no longer than `within`.
/// The owners of a new cluster still report on their slots after these are balanced.
pub(super) fn await_calm(nodes: &Nodes, calm: Duration, within: Duration) -> io::Result<()> {
    let start = Instant::now();
    while start.elapsed() < within {
        if stays_calm(nodes, calm)? {
            break;
        }
    }
    Ok(())
}

/// Waits until the nodes have been at rest for `calm`, and fails if they stay busy.
pub(super) fn require_calm(nodes: &Nodes, calm: Duration) -> io::Result<()> {
    nodes.wait_until("the nodes are at rest", |nodes| stays_calm(nodes, calm))
}

fn stays_calm(nodes: &Nodes, time: Duration) -> io::Result<bool> {
    let start = Instant::now();
    let meter = TrafficMeter::start(nodes)?;
    sleep_until(Instant::now() + time)?;
    Ok(meter.read(nodes)?.is_calm(nodes, start.elapsed()))
}

impl TrafficMeter {
    pub(super) fn start(nodes: &Nodes) -> io::Result<Self> {
        let mut all = BTreeMap::new();
        for (_, node) in nodes.running() {
            let metrics = node.metrics()?;
            let count = |name| metrics.sum(name, &[]);
            let no_links = || io::Error::other(format!("{} counts no link traffic", node.name));
            let counters = Counters {
                sent_bytes: count("rollcall_link_sent_bytes_total").ok_or_else(no_links)?,
                received_bytes: count("rollcall_link_received_bytes_total").ok_or_else(no_links)?,
                messages: count("rollcall_link_sent_messages_total"),
                cpu: node.cpu_time().unwrap_or_default(),
            };
            all.insert(node.pid(), counters);
        }
        Ok(Self(all))
    }

    /// Sums the nodes that run now. The counters of a node that has stopped are gone, so the bytes
    /// are those sent or those received, whichever is more.
    pub(super) fn read(&self, nodes: &Nodes) -> io::Result<Traffic> {
        let mut sum = Counters::default();
        for (pid, now) in Self::start(nodes)?.0 {
            let before = self.0.get(&pid).copied().unwrap_or_default();
            sum.sent_bytes += now.sent_bytes - before.sent_bytes;
            sum.received_bytes += now.received_bytes - before.received_bytes;
            sum.cpu += now.cpu.saturating_sub(before.cpu);
            if let Some(messages) = now.messages {
                *sum.messages.get_or_insert(0.0) += messages - before.messages.unwrap_or(0.0);
            }
        }
        Ok(Traffic {
            bytes: sum.sent_bytes.max(sum.received_bytes),
            messages: sum.messages,
            cpu: sum.cpu,
        })
    }
}
