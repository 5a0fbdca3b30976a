//! Adds a data node to three loaded nodes, and measures the rebalancing time and its effect on
//! clients.

use std::io;
use std::time::{Duration, Instant};

use rollcall_core::protocol::sofa::Boxes;
use serde_json::json;

use super::fleet::Fleet;
use super::nodes::{ALL_ROLES, Nodes};
use super::paths::{Path, data_ids};
use crate::harness::clients::{Address, Clients};
use crate::harness::crowd::Crowd;
use crate::harness::host::Seats;
use crate::harness::wire::{self, Registration};
use crate::report::{Report, quantile_ms, rounded};

/// The title of this step's table.
pub(super) const TITLE: &str = "cluster: a fourth node joins under load";
/// Publishers per service.
const PUBLISHERS: usize = 100;
/// Publishers per connection.
const EACH: usize = 1_000;
/// Background changes per second, in addition to the timed ones.
const RATE: f64 = 2_000.0;
/// Clients that check that no list shrinks.
const WATCHERS: usize = 300;
/// The interval between checks whether rebalancing is done.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The time limit for rebalancing.
const JOINED_MAX: Duration = Duration::from_secs(300);

/// Starts three nodes with `publishers`, measures a baseline for `quiet`, then adds a fourth node.
pub(super) fn run(
    seats: Seats,
    publishers: usize,
    quiet: Duration,
    report: &mut Report,
) -> io::Result<()> {
    let mut nodes = Nodes::start(&[ALL_ROLES; 3], seats)?;
    let all = [0, 1, 2].map(|number| nodes.address(number));
    let mut mass = Mass::publish(&all, publishers)?;
    let mut fleet = Fleet::gather(WATCHERS.min(publishers), &all)?;
    let mut path = Path::open(&nodes, &[0, 1, 2], "Growth")?;
    mass.begin();
    path.follow(|_, elapsed| {
        mass.go_on()?;
        fleet.live(Duration::ZERO)?;
        Ok(elapsed >= quiet)
    })?;
    let before = path.take_shown();

    let (started, changed) = (Instant::now(), mass.changed);
    let mut events = vec![(started, "a fourth node starts".to_owned())];
    let joined = nodes.add("data")?;
    events.push((Instant::now(), "it serves".to_owned()));
    let mut looked_at = started;
    path.follow(|_, elapsed| {
        mass.go_on()?;
        fleet.live(Duration::ZERO)?;
        if elapsed > JOINED_MAX {
            return Err(io::Error::other(format!(
                "the fourth node has not its share after {JOINED_MAX:?}"
            )));
        }
        if looked_at.elapsed() < LOOK_EVERY {
            return Ok(false);
        }
        looked_at = Instant::now();
        Ok(nodes.owns_some(joined)? && nodes.is_settled()?)
    })?;
    let took = started.elapsed().as_secs_f64();
    events.push((Instant::now(), "it has its share".to_owned()));
    path.draw_over_time(TITLE, &events, report);
    fleet.draw(TITLE, &events, report);
    let during = path.take_shown();

    let faults = fleet.take_faults();
    let [p99_before, p99] = [&before, &during].map(|times| quantile_ms(times, 0.99));
    report.row(
        TITLE,
        json!({
            "publishers": publishers,
            "seconds": rounded(took),
            "changes_per_second": ((mass.changed - changed) as f64 / took).round(),
            "p50_before_ms": quantile_ms(&before, 0.5),
            "p50_ms": quantile_ms(&during, 0.5),
            "p99_before_ms": p99_before,
            "p99_ms": p99,
            "max_ms": quantile_ms(&during, 1.0),
            "p99_by_before": rounded(p99 / p99_before),
            "shorter": faults.shorter,
            "versions_back": faults.back,
            "wrong": faults.wrong,
        }),
    );
    let problem = mass.crowd.problem();
    problem
        .into_iter()
        .for_each(|problem| report.problem(problem));
    Ok(())
}

/// Background load: publishers of many services that change one after another.
struct Mass {
    clients: Clients,
    crowd: Crowd,
    services: Vec<String>,
    /// The total number of publishers, assigned to connections in consecutive blocks.
    publishers: usize,
    begun: Instant,
    /// The number of changes sent so far.
    changed: usize,
}

impl Mass {
    fn publish(at: &[Address], publishers: usize) -> io::Result<Self> {
        let mut clients = Clients::new()?;
        let connections = 0..publishers.div_ceil(EACH);
        for connection in connections.clone() {
            clients.connect(at[connection % at.len()], 1)?;
        }
        let mut mass = Self {
            clients,
            crowd: Crowd::default(),
            services: data_ids("Mass", publishers.div_ceil(PUBLISHERS)),
            publishers,
            begun: Instant::now(),
            changed: 0,
        };
        for connection in connections {
            let first = connection * EACH;
            let last = publishers.min(first + EACH);
            let mut frames = Vec::new();
            (first..last).for_each(|number| mass.say(number, 1, &mut frames));
            let at = connection..connection + 1;
            mass.crowd.register(&mut mass.clients, at, 0, |_, out| {
                out.append(&mut frames);
                last - first
            })?;
        }
        Ok(mass)
    }

    /// Starts the change schedule.
    fn begin(&mut self) {
        self.begun = Instant::now();
    }

    /// Sends the changes that are due and handles responses.
    fn go_on(&mut self) -> io::Result<()> {
        let due = (self.begun.elapsed().as_secs_f64() * RATE) as usize;
        let mut frames = Vec::new();
        for change in self.changed..due {
            let version = 2 + i64::try_from(change / self.publishers).expect("few rounds");
            let number = change % self.publishers;
            frames.clear();
            self.say(number, version, &mut frames);
            self.clients.send(number / EACH, &frames)?;
        }
        self.changed = due;
        self.clients.poll(Duration::ZERO, &mut self.crowd)?;
        Ok(())
    }

    fn say(&self, number: usize, version: i64, out: &mut Vec<u8>) {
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
