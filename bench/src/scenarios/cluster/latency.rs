//! Publishes one change at a time at one node, and measures the latency of the response and of the
//! push on each node.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use serde_json::json;

use super::change_probe::ChangeProbe;
use super::floor::{Floor, HOPS};
use super::nodes::Nodes;
use super::traffic::TrafficMeter;
use crate::harness::host::CpuLayout;
use crate::harness::timeline::{Timeline, latency_histogram, nanos};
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
    let mut probe = LatencyProbe::open(nodes, &[0, 1, 2], "Path")?;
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
    probe: ChangeProbe,
    /// Each service with the index of its owner among those nodes.
    services: Vec<(String, usize)>,
    times: Vec<EventLatencies>,
    /// When each change reached all subscribers, and its latency.
    timeline: Timeline,
}

struct EventLatencies {
    owner: &'static str,
    event: &'static str,
    times: Histogram<u64>,
}

impl LatencyProbe {
    /// Sets up a subscriber at each of the given nodes.
    pub(super) fn open(nodes: &Nodes, at: &[usize], name: &str) -> io::Result<Self> {
        let data_ids = data_ids(name, SERVICES);
        let addresses: Vec<_> = at.iter().map(|&number| nodes.address(number)).collect();
        let probe = ChangeProbe::open(data_ids.clone(), addresses[0], &addresses)?;
        let owners = nodes.owners(&data_ids)?;
        let index = |data_id: &String| at.iter().position(|at| owners.get(data_id) == Some(at));
        let services = data_ids.into_iter().map(|data_id| {
            let unowned = || io::Error::other(format!("no node says that it owns {data_id}"));
            let index = index(&data_id).ok_or_else(unowned)?;
            Ok((data_id, index))
        });
        let mut timeline = Timeline::default();
        timeline.begin();
        Ok(Self {
            services: services.collect::<io::Result<_>>()?,
            probe,
            times: Vec::new(),
            timeline,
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
            let (data_id, owner) = self.services[done % self.services.len()].clone();
            let from = Instant::now();
            self.probe.change(|changed| changed == data_id)?;
            self.probe.await_delivery()?;
            self.timeline.record(Instant::now(), nanos(from.elapsed()));
            let owner_label = if owner == 0 { LOCAL_OWNER } else { REMOTE_OWNER };
            self.record(owner_label, ANSWERED, from, self.probe.acknowledged_at(&data_id));
            for (index, delivered_at) in self.probe.delivered_at(&data_id).into_iter().enumerate() {
                let event = match index {
                    0 => PUSHED_LOCALLY,
                    _ if index == owner => PUSHED_AT_OWNER,
                    _ => PUSHED_AT_THIRD_NODE,
                };
                self.record(owner_label, event, from, delivered_at);
            }
        }
        Ok(())
    }

    fn record(
        &mut self,
        owner: &'static str,
        event: &'static str,
        from: Instant,
        to: Option<Instant>,
    ) {
        let is_it = |times: &EventLatencies| (times.owner, times.event) == (owner, event);
        let index = self.times.iter().position(is_it).unwrap_or_else(|| {
            self.times.push(EventLatencies { owner, event, times: latency_histogram() });
            self.times.len() - 1
        });
        let took = to.expect("it was waited for") - from;
        self.times[index].times.saturating_record(nanos(took));
    }

    /// Plots latency over time, with `events` as markers.
    pub(super) fn draw_over_time(
        &self,
        title: &str,
        events: &[(Instant, String)],
        report: &mut Report,
    ) {
        let slowest = self.timeline.slowest_ms("slowest of every 50 ms");
        let plot = Plot::over_time("A change until all have it".to_owned(), "ms", vec![slowest]);
        report.plot(title, plot.with_events(events));
    }

    /// Returns the latencies of all pushes and clears the recorded latencies.
    pub(super) fn take_push_latencies(&mut self) -> Histogram<u64> {
        let mut all = latency_histogram();
        for taken in self.times.drain(..).filter(|it| it.event != ANSWERED) {
            all.add(taken.times).expect("of the same range");
        }
        all
    }

    fn write_rows(&mut self, report: &mut Report) {
        self.times.sort_by_key(|it| (it.owner, it.event));
        for it in &self.times {
            report.row(
                TITLE,
                json!({
                    "owned_by": it.owner,
                    "event": it.event,
                    "p50_ms": quantile_ms(&it.times, 0.5),
                    "p99_ms": quantile_ms(&it.times, 0.99),
                    "best_ms": quantile_ms(&it.times, 0.0),
                    "changes": it.times.len(),
                }),
            );
        }
    }

    fn draw(&self, report: &mut Report) {
        let elsewhere = self.times.iter().filter(|it| it.owner == REMOTE_OWNER);
        let title = format!("From the publish, services owned by {REMOTE_OWNER}");
        let series = elsewhere.map(|it| (it.event, &it.times));
        report.plot(TITLE, Plot::distribution(title, "ms", series));
    }
}

/// Generates `count` service names.
pub(super) fn data_ids(name: &str, count: usize) -> Vec<String> {
    let data_id = |number| format!("com.example.{name}{number}:1.0@DEFAULT");
    (0..count).map(data_id).collect()
}
