//! Adds a data node to three loaded nodes, and measures the rebalancing time and its effect on
//! clients.

use std::io;
use std::time::{Duration, Instant};

use rollcall_core::protocol::sofa::Boxes;
use serde_json::json;

use super::fleet::Fleet;
use super::latency::{LatencyProbe, data_ids};
use super::nodes::{ALL_ROLES, NodeSpec, Nodes};
use crate::harness::clients::{Address, Clients};
use crate::harness::host::CpuLayout;
use crate::harness::passive_clients::PassiveClients;
use crate::harness::wire::{self, Registration};
use crate::report::{Report, quantile_ms, rounded};

/// The title of this step's table.
pub(super) const TITLE: &str = "cluster: a fourth node joins under load";
/// Publishers per service.
const PUBLISHERS: usize = 100;
/// Publishers per connection.
const PUBLISHERS_PER_CONNECTION: usize = 1_000;
/// Background changes per second, in addition to the timed ones.
const RATE: f64 = 2_000.0;
/// Clients that check that no list shrinks.
const WATCHERS: usize = 300;
/// The interval between checks whether rebalancing is done.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time limit for rebalancing.
const JOIN_TIMEOUT: Duration = Duration::from_secs(300);

/// Starts three nodes with `publishers`, measures a baseline for `quiet`, then adds a fourth node.
pub(super) fn run(
    layout: CpuLayout,
    publishers: usize,
    quiet: Duration,
    report: &mut Report,
) -> io::Result<()> {
    let mut nodes = Nodes::start(&[ALL_ROLES; 3], layout)?;
    let all = [0, 1, 2].map(|number| nodes.address(number));
    let mut background = BackgroundLoad::publish(&all, publishers)?;
    let mut fleet = Fleet::connect(WATCHERS.min(publishers), &all)?;
    let mut probe = LatencyProbe::open(&nodes, &[0, 1, 2], "Growth")?;
    background.begin();
    probe.run_until(|_, elapsed| {
        background.poll()?;
        fleet.poll(Duration::ZERO)?;
        Ok(elapsed >= quiet)
    })?;
    let before = probe.take_push_latencies();

    let (started, changed) = (Instant::now(), background.changed);
    let mut events = vec![(started, "a fourth node starts".to_owned())];
    let joined = nodes.add(NodeSpec::new("data"))?;
    events.push((Instant::now(), "it serves".to_owned()));
    let mut polled_at = started;
    probe.run_until(|_, elapsed| {
        background.poll()?;
        fleet.poll(Duration::ZERO)?;
        if elapsed > JOIN_TIMEOUT {
            return Err(io::Error::other(format!(
                "the fourth node has not its share after {JOIN_TIMEOUT:?}"
            )));
        }
        if polled_at.elapsed() < POLL_INTERVAL {
            return Ok(false);
        }
        polled_at = Instant::now();
        Ok(nodes.owns_slots(joined)? && nodes.is_settled()?)
    })?;
    let took = started.elapsed().as_secs_f64();
    events.push((Instant::now(), "it has its share".to_owned()));
    probe.draw_over_time(TITLE, &events, report);
    fleet.draw(TITLE, &events, report);
    let during = probe.take_push_latencies();

    let faults = fleet.take_faults();
    let [p99_before, p99] = [&before, &during].map(|times| quantile_ms(times, 0.99));
    report.row(
        TITLE,
        json!({
            "publishers": publishers,
            "seconds": rounded(took),
            "changes_per_second": ((background.changed - changed) as f64 / took).round(),
            "p50_before_ms": quantile_ms(&before, 0.5),
            "p50_ms": quantile_ms(&during, 0.5),
            "p99_before_ms": p99_before,
            "p99_ms": p99,
            "max_ms": quantile_ms(&during, 1.0),
            "p99_by_before": rounded(p99 / p99_before),
            "shorter": faults.shorter,
            "versions_back": faults.version_regressions,
            "wrong": faults.wrong,
        }),
    );
    let problem = background.passive.problem();
    problem.into_iter().for_each(|problem| report.problem(problem));
    Ok(())
}

/// Background load: publishers of many services that change one after another.
struct BackgroundLoad {
    clients: Clients,
    passive: PassiveClients,
    services: Vec<String>,
    /// The total number of publishers, assigned to connections in consecutive blocks.
    publishers: usize,
    started_at: Instant,
    /// The number of changes sent so far.
    changed: usize,
}

impl BackgroundLoad {
    fn publish(at: &[Address], publishers: usize) -> io::Result<Self> {
        let mut clients = Clients::new()?;
        let connections = 0..publishers.div_ceil(PUBLISHERS_PER_CONNECTION);
        for connection in connections.clone() {
            clients.connect(at[connection % at.len()], 1)?;
        }
        let mut background = Self {
            clients,
            passive: PassiveClients::default(),
            services: data_ids("Mass", publishers.div_ceil(PUBLISHERS)),
            publishers,
            started_at: Instant::now(),
            changed: 0,
        };
        for connection in connections {
            let first = connection * PUBLISHERS_PER_CONNECTION;
            let last = publishers.min(first + PUBLISHERS_PER_CONNECTION);
            let mut frames = Vec::new();
            (first..last).for_each(|number| background.write_registration(number, 1, &mut frames));
            let at = connection..connection + 1;
            background.passive.register(&mut background.clients, at, 0, |_, out| {
                out.append(&mut frames);
                last - first
            })?;
        }
        Ok(background)
    }

    /// Starts the change schedule.
    fn begin(&mut self) {
        self.started_at = Instant::now();
    }

    /// Sends the changes that are due and handles responses.
    fn poll(&mut self) -> io::Result<()> {
        let due = (self.started_at.elapsed().as_secs_f64() * RATE) as usize;
        let mut frames = Vec::new();
        for change in self.changed..due {
            let version = 2 + i64::try_from(change / self.publishers).expect("few rounds");
            let number = change % self.publishers;
            frames.clear();
            self.write_registration(number, version, &mut frames);
            self.clients.register(number / PUBLISHERS_PER_CONNECTION, &frames)?;
        }
        self.changed = due;
        self.clients.poll(Duration::ZERO, &mut self.passive)?;
        Ok(())
    }

    fn write_registration(&self, number: usize, version: i64, out: &mut Vec<u8>) {
        let text = format!("10.0.0.1:12200?publisher={number:08}&version={version:08}");
        let boxes: Boxes = [text.as_str()].into_iter().collect();
        let registration = Registration {
            data_id: self.services[number % self.services.len()].clone(),
            register_id: wire::register_id(1, number),
            version,
        };
        let request_id = u32::try_from(number).expect("fewer than request ids");
        registration.publish(request_id, &boxes, out);
    }
}
