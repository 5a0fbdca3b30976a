//! Publishes one change at a time at one node, and measures the latency of the response and of the
//! push on each node.

use std::collections::BTreeMap;
use std::io;
use std::thread;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use serde_json::json;

use super::floor::{Floor, HOPS};
use super::nodes::Nodes;
use super::traffic::TrafficMeter;
use super::workloads::Probe;
use crate::harness::host::CpuLayout;
use crate::harness::timeline::{latency_histogram, nanos};
use crate::load::fleet::Fleet;
use crate::load::observer::Receipt;
use crate::report::{Plot, Report, quantile_ms, rounded};

/// The table titles.
pub(super) const FLOOR_TITLE: &str = "cluster: one change against the same network hops alone";
pub(super) const TITLE: &str = "cluster: one change at a time, published at one node";
/// Labels for the node that owns the changed service.
pub(super) const LOCAL_OWNER: &str = "the publisher's node";
pub(super) const REMOTE_OWNER: &str = "another node";
/// Labels for the timed events.
pub(super) const ANSWERED: &str = "answered";
pub(super) const PUSHED_LOCALLY: &str = "shown at the publisher's node";
pub(super) const PUSHED_AT_OWNER: &str = "shown at the owner";
pub(super) const PUSHED_AT_THIRD_NODE: &str = "shown at a third node";
/// Enough services that every node owns some.
const SERVICES: usize = 48;
/// The pause before a change and before a message of the floor, so that both find the CPUs idle.
const PAUSE: Duration = Duration::from_millis(1);

/// Measures the given number of changes, spread over services of all nodes. The floor takes its turn
/// before each change.
pub(super) fn run(
    nodes: &Nodes,
    changes: usize,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let (mut floor, mut floor_times) = (Floor::start(layout)?, latency_histogram());
    let mut probe = LatencyProbe::open(nodes, &[0, 1, 2])?;
    let meter = TrafficMeter::start(nodes)?;
    probe.run_until(|done, _| {
        // The nodes are still handling the acknowledgements of the last pushes.
        thread::sleep(PAUSE);
        floor_times.saturating_record(nanos(floor.send()?));
        thread::sleep(PAUSE);
        Ok(done == changes)
    })?;
    let traffic = meter.read(nodes)?;
    probe.write_rows(report);
    probe.draw(report);
    let row = [("owned_by", json!(REMOTE_OWNER)), ("event", json!(PUSHED_AT_THIRD_NODE))];
    let (p50, floor_p50) = (report.figure(TITLE, &row, "p50_ms"), quantile_ms(&floor_times, 0.5));
    report.row(
        FLOOR_TITLE,
        json!({
            "hops": HOPS,
            "p50_ms": p50,
            "floor_p50_ms": floor_p50,
            "by_floor": p50.map(|p50| rounded(p50 / floor_p50)),
            "link_bytes_each": (traffic.bytes / changes as f64).round(),
            "link_messages_each": traffic.messages.map(|all| rounded(all / changes as f64)),
        }),
    );
    Ok(())
}

/// Publishes changes at the first of several nodes and records their latencies.
pub(super) struct LatencyProbe {
    fleet: Fleet,
    /// The nodes of the subscribers.
    at: Vec<usize>,
    /// The node that owns each service.
    owners: Vec<usize>,
    /// The latencies, by the labels of the owner and of the event.
    times: BTreeMap<(&'static str, &'static str), Histogram<u64>>,
}

impl LatencyProbe {
    /// Sets up a subscriber at each of the given nodes.
    pub(super) fn open(nodes: &Nodes, at: &[usize]) -> io::Result<Self> {
        let probe = Probe {
            services: SERVICES,
            publisher: at[0],
            nacos_subscribers: &[],
            bolt_subscribers: at,
        };
        let fleet = probe.start(nodes.cluster())?;
        Ok(Self {
            owners: nodes.owners_of(&fleet)?,
            fleet,
            at: at.to_vec(),
            times: BTreeMap::new(),
        })
    }

    /// Changes one service after another until `is_over` returns true for the number of changes and
    /// the elapsed time.
    pub(super) fn run_until(
        &mut self,
        mut is_over: impl FnMut(usize, Duration) -> io::Result<bool>,
    ) -> io::Result<()> {
        let start = Instant::now();
        for done in 0.. {
            if is_over(done, start.elapsed())? {
                break;
            }
            self.time_change(done % SERVICES)?;
        }
        self.fleet.check()
    }

    fn time_change(&mut self, service: usize) -> io::Result<()> {
        let delivery = self.fleet.change(&[service], Receipt::Content)?.remove(0);
        let owner = self.owners[service];
        let owned_by = if owner == self.at[0] { LOCAL_OWNER } else { REMOTE_OWNER };
        let mut record = |event, time| {
            let times = self.times.entry((owned_by, event)).or_insert_with(latency_histogram);
            times.saturating_record(nanos(time));
        };
        record(ANSWERED, delivery.acknowledged);
        for (&node, time) in self.at.iter().zip(delivery.received.into_values()) {
            let event = match node {
                _ if node == self.at[0] => PUSHED_LOCALLY,
                _ if node == owner => PUSHED_AT_OWNER,
                _ => PUSHED_AT_THIRD_NODE,
            };
            record(event, time);
        }
        Ok(())
    }

    /// Plots latency over time, with `events` as markers.
    pub(super) fn draw_over_time(
        &self,
        title: &str,
        events: &[(Instant, String)],
        report: &mut Report,
    ) {
        let slowest = self.fleet.take_timelines().latencies.slowest_ms("slowest of every 50 ms");
        let plot = Plot::over_time("A change until all have it".to_owned(), "ms", vec![slowest]);
        report.plot(title, plot.with_events(events));
    }

    /// Returns the latencies of all pushes and clears the recorded latencies.
    pub(super) fn take_push_latencies(&mut self) -> Histogram<u64> {
        let mut all = latency_histogram();
        for ((_, event), times) in std::mem::take(&mut self.times) {
            if event != ANSWERED {
                all += times;
            }
        }
        all
    }

    fn write_rows(&self, report: &mut Report) {
        for ((owned_by, event), times) in &self.times {
            report.row(
                TITLE,
                json!({
                    "owned_by": owned_by,
                    "event": event,
                    "p50_ms": quantile_ms(times, 0.5),
                    "p99_ms": quantile_ms(times, 0.99),
                    "best_ms": quantile_ms(times, 0.0),
                    "changes": times.len(),
                }),
            );
        }
    }

    fn draw(&self, report: &mut Report) {
        let elsewhere = self.times.iter().filter(|((owned_by, _), _)| *owned_by == REMOTE_OWNER);
        let title = format!("From the publish, services owned by {REMOTE_OWNER}");
        let series = elsewhere.map(|((_, event), times)| (*event, times));
        report.plot(TITLE, Plot::distribution(title, "ms", series));
    }
}

/// Generates `count` service names.
pub(super) fn data_ids(name: &str, count: usize) -> Vec<String> {
    let data_id = |number| format!("com.example.{name}{number}:1.0@DEFAULT");
    (0..count).map(data_id).collect()
}
