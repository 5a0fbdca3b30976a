//! Publishes one change at a time at one node, and measures the latency of the response and of the
//! push on each node.

use std::io;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use serde_json::json;

use super::nodes::Nodes;
use super::scene::Scene;
use crate::harness::timeline::{Timeline, nanos, times};
use crate::report::{Plot, Report, quantile_ms};

/// The title of this step's table.
pub(super) const TITLE: &str = "cluster: one change at a time, published at one node";
/// Labels for the node that owns the changed service.
pub(super) const HERE: &str = "the publisher's node";
pub(super) const ELSEWHERE: &str = "another node";
/// Labels for the timed events.
pub(super) const ANSWERED: &str = "answered";
pub(super) const SHOWN_HERE: &str = "shown at the publisher's node";
pub(super) const SHOWN_BY_OWNER: &str = "shown at the owner";
pub(super) const SHOWN_ELSEWHERE: &str = "shown at a third node";
/// Enough services that every node owns some.
const SERVICES: usize = 48;

/// Measures the given number of changes, spread over services of all nodes.
pub(super) fn run(nodes: &Nodes, changes: usize, report: &mut Report) -> io::Result<()> {
    let mut path = Path::open(nodes, &[0, 1, 2], "Path")?;
    path.follow(|done, _| Ok(done == changes))?;
    path.tell(report);
    path.draw(report);
    Ok(())
}

/// Publishes changes at the first of several nodes and records their latencies.
pub(super) struct Path {
    scene: Scene,
    /// Each service with the index of its owner among those nodes.
    services: Vec<(String, usize)>,
    times: Vec<Times>,
    /// When each change reached all subscribers, and its latency.
    timeline: Timeline,
}

struct Times {
    owner: &'static str,
    event: &'static str,
    times: Histogram<u64>,
}

impl Path {
    /// Sets up a subscriber at each of the given nodes.
    pub(super) fn open(nodes: &Nodes, at: &[usize], name: &str) -> io::Result<Self> {
        let data_ids = data_ids(name, SERVICES);
        let addresses: Vec<_> = at.iter().map(|&number| nodes.address(number)).collect();
        let scene = Scene::open(data_ids.clone(), addresses[0], &addresses)?;
        let owners = nodes.owners(&data_ids)?;
        let place = |data_id: &String| at.iter().position(|at| owners.get(data_id) == Some(at));
        let services = data_ids.into_iter().map(|data_id| {
            let unowned = || io::Error::other(format!("no node says that it owns {data_id}"));
            let place = place(&data_id).ok_or_else(unowned)?;
            Ok((data_id, place))
        });
        let mut timeline = Timeline::default();
        timeline.begin();
        Ok(Self {
            services: services.collect::<io::Result<_>>()?,
            scene,
            times: Vec::new(),
            timeline,
        })
    }

    /// Changes one service after another until `is_over` returns true for the number of changes and
    /// the elapsed time.
    pub(super) fn follow(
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
            self.scene.change(|changed| changed == data_id)?;
            self.scene.await_delivery()?;
            self.timeline.record(Instant::now(), nanos(from.elapsed()));
            let whose = if owner == 0 { HERE } else { ELSEWHERE };
            self.take(whose, ANSWERED, from, self.scene.answered(&data_id));
            for (place, shown) in self.scene.shown(&data_id).into_iter().enumerate() {
                let event = match place {
                    0 => SHOWN_HERE,
                    _ if place == owner => SHOWN_BY_OWNER,
                    _ => SHOWN_ELSEWHERE,
                };
                self.take(whose, event, from, shown);
            }
        }
        Ok(())
    }

    fn take(
        &mut self,
        owner: &'static str,
        event: &'static str,
        from: Instant,
        to: Option<Instant>,
    ) {
        let is_it = |times: &Times| (times.owner, times.event) == (owner, event);
        let place = self.times.iter().position(is_it).unwrap_or_else(|| {
            self.times.push(Times {
                owner,
                event,
                times: times(),
            });
            self.times.len() - 1
        });
        let took = to.expect("it was waited for") - from;
        self.times[place].times.saturating_record(nanos(took));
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
    pub(super) fn take_shown(&mut self) -> Histogram<u64> {
        let mut all = times();
        for taken in self.times.drain(..).filter(|it| it.event != ANSWERED) {
            all.add(taken.times).expect("of the same range");
        }
        all
    }

    fn tell(&mut self, report: &mut Report) {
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
        let elsewhere = self.times.iter().filter(|it| it.owner == ELSEWHERE);
        let title = format!("From the publish, services owned by {ELSEWHERE}");
        let series = elsewhere.map(|it| (it.event, &it.times));
        report.plot(TITLE, Plot::distribution(title, "ms", series));
    }
}

/// Generates `count` service names.
pub(super) fn data_ids(name: &str, count: usize) -> Vec<String> {
    let data_id = |number| format!("com.example.{name}{number}:1.0@DEFAULT");
    (0..count).map(data_id).collect()
}
