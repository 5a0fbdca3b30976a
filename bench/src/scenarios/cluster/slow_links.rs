//! A session node behind a slow link: first with many lists to fetch, then with a service that
//! changes faster than the link can carry.

use std::io;
use std::time::{Duration, Instant};

use rollcall_core::protocol::bolt::{Frame, Kind as FrameKind};
use rollcall_core::protocol::sofa::{Boxes, ReceivedData};
use serde_json::json;

use super::change_probe::ChangeProbe;
use super::latency::data_ids;
use super::nodes::{ALL_ROLES, NodeSpec, Nodes};
use super::population::Population;
use super::sizes::StepContext;
use super::traffic::TrafficMeter;
use crate::harness::clients::{Clients, FrameHandler};
use crate::harness::passive_clients::PassiveClients;
use crate::harness::wire::{self, Registration};
use crate::report::{Report, ms, rounded};

/// The table titles.
pub(super) const LISTS_TITLE: &str = "cluster: lists over a slow link";
pub(super) const PEER_TITLE: &str = "cluster: a slow peer";
const OWNER: usize = 0;
const SLOW_NODE: usize = 1;
const LISTS_BYTES_PER_SECOND: f64 = 2e6;
const PEER_BYTES_PER_SECOND: f64 = 5e5;
/// Together these are five times what the link to the slow peer carries.
const CHANGE_BYTES: usize = 50_000;
const CHANGE_INTERVAL: Duration = Duration::from_millis(20);
/// The number of changes between two readings of the owner's metrics.
const CHANGES_PER_SAMPLE: usize = 10;
/// How long the subscriber gets to catch up after the last change.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

fn start(context: &StepContext<'_>) -> io::Result<Nodes> {
    let owner = NodeSpec::steady(ALL_ROLES).variable("ROLLCALL__DATA__JOURNAL", "off");
    Nodes::start_with(&[owner, NodeSpec::steady("session").proxied()], context.layout)
}

/// Subscribes to lists that take seconds to cross the link, and then times one more change.
pub(super) fn lists(context: &StepContext<'_>, report: &mut Report) -> io::Result<()> {
    let (nodes, calm) = (start(context)?, context.sizes.calm);
    let (owner, slow_node) = (nodes.address(OWNER), nodes.address(SLOW_NODE));
    let mut population = Population::publish(context.sizes.slow_lists, &[owner])?;
    let mut probe = ChangeProbe::open(data_ids("Behind", 1), owner, &[slow_node])?;
    population.run_until_calm(&nodes, calm)?;

    let (proxy, meter) = (nodes.proxy(SLOW_NODE), TrafficMeter::start(&nodes)?);
    proxy.throttle(Some(LISTS_BYTES_PER_SECOND));
    let subscribed = Instant::now();
    population.subscribe(&[slow_node])?;
    population.await_lists()?;
    let (listed, list_bytes) = (Instant::now(), population.passive.pushed_bytes as f64);
    probe.change(|_| true)?;
    probe.await_delivery()?;
    let next_change = listed.elapsed();
    proxy.throttle(None);
    population.run_until_calm(&nodes, calm)?;

    let traffic = meter.read(&nodes)?;
    report.row(
        LISTS_TITLE,
        json!({
            "bytes_per_second": LISTS_BYTES_PER_SECOND,
            "needed_bytes": list_bytes,
            "link_bytes": traffic.bytes,
            "link_messages": traffic.messages,
            "by_needed": rounded(traffic.bytes / list_bytes),
            "all_lists_ms": ms(listed - subscribed),
            "next_change_ms": ms(next_change),
        }),
    );
    population.check()
}

/// Changes one large value at a fixed rate, and watches the owner's queue and the subscriber's lag.
pub(super) fn peer(context: &StepContext<'_>, report: &mut Report) -> io::Result<()> {
    let nodes = start(context)?;
    let owner = nodes.up(OWNER).expect("it was just started");
    let mut service = BusyService::open(&nodes)?;
    let (meter, resident_kib) = (TrafficMeter::start(&nodes)?, owner.resident_kib());
    nodes.proxy(SLOW_NODE).throttle(Some(PEER_BYTES_PER_SECOND));
    let (mut queue_bytes, mut queue_age_s) = (None, None);
    let higher = |peak: Option<f64>, now: Option<f64>| peak.into_iter().chain(now).reduce(f64::max);
    let start = Instant::now();
    for change in 1..=context.sizes.slow_changes {
        service.change()?;
        if change.is_multiple_of(CHANGES_PER_SAMPLE) {
            let metrics = owner.metrics()?;
            queue_bytes = higher(queue_bytes, metrics.sum("rollcall_link_queue_bytes", &[]));
            queue_age_s = higher(queue_age_s, metrics.sum("rollcall_link_queue_age_seconds", &[]));
        }
        let due = start + CHANGE_INTERVAL * change as u32;
        service.run_until(due.saturating_duration_since(Instant::now()), usize::MAX)?;
    }
    let grown_kib =
        owner.resident_kib().zip(resident_kib).map(|(now, before)| now.saturating_sub(before));
    let (last, ended) = (service.published_at.len() - 1, Instant::now());
    let lag = service.published_at[last] - service.published_at[service.subscriber.newest];
    let has_caught_up = service.run_until(CATCH_UP_TIMEOUT, last)?;

    let traffic = meter.read(&nodes)?;
    report.row(
        PEER_TITLE,
        json!({
            "changes": last,
            "pushes": service.subscriber.passive.pushes - 1,
            "link_bytes": traffic.bytes,
            "link_messages": traffic.messages,
            "queue_bytes_max": queue_bytes,
            "queue_age_s_max": queue_age_s,
            "overloads": nodes.sum("rollcall_link_overloads_total", &[])?,
            "grown_mib": grown_kib.map(|kib| rounded(kib as f64 / 1024.0)),
            "lag_ms": ms(lag),
            "caught_up_ms": has_caught_up.then(|| ms(ended.elapsed())),
        }),
    );
    let problem = service.subscriber.passive.problem();
    problem.map_or(Ok(()), |problem| Err(io::Error::other(problem)))
}

/// One publisher at the owner, and one subscriber at the slow node.
struct BusyService {
    clients: Clients,
    subscriber: Subscriber,
    /// When each change was sent.
    published_at: Vec<Instant>,
}

#[derive(Default)]
struct Subscriber {
    passive: PassiveClients,
    /// The number of the last change that it has received.
    newest: usize,
}

impl BusyService {
    /// Publishes change 0 and subscribes.
    fn open(nodes: &Nodes) -> io::Result<Self> {
        let mut service = Self {
            clients: Clients::new()?,
            subscriber: Subscriber::default(),
            published_at: Vec::new(),
        };
        service.clients.connect(nodes.address(OWNER), 1)?;
        service.change()?;
        let connection = service.clients.connect(nodes.address(SLOW_NODE), 1)?;
        let passive = &mut service.subscriber.passive;
        passive.register(&mut service.clients, connection, 1, |_, out| {
            registration(2, 1).subscribe(1, out);
            1
        })?;
        Ok(service)
    }

    fn change(&mut self) -> io::Result<()> {
        let (change, mut frame) = (self.published_at.len(), Vec::new());
        let text = wire::random_text(change as u64, CHANGE_BYTES);
        let boxes: Boxes = [text.as_str()].into_iter().collect();
        registration(1, change as i64 + 1).publish(change as u32, &boxes, &mut frame);
        self.published_at.push(Instant::now());
        self.clients.register(0, &frame)
    }

    /// Handles input for at most `within`. Returns whether the subscriber has this change.
    fn run_until(&mut self, within: Duration, change: usize) -> io::Result<bool> {
        self.clients.poll(Duration::ZERO, &mut self.subscriber)?;
        let has_it = |subscriber: &Subscriber| subscriber.newest >= change;
        self.clients.poll_until(within, &mut self.subscriber, has_it)
    }
}

fn registration(kind: u16, version: i64) -> Registration {
    Registration {
        data_id: "com.example.Busy:1.0@DEFAULT".to_owned(),
        register_id: wire::register_id(kind, 0),
        version,
    }
}

impl FrameHandler for Subscriber {
    fn on_frame(&mut self, connection: usize, frame: &Frame<'_>, out: &mut Vec<u8>) {
        self.passive.on_frame(connection, frame, out);
        if matches!(frame.kind, FrameKind::Request { .. }) {
            self.newest = change_in(frame).unwrap_or(self.newest);
        }
    }

    fn on_close(&mut self, connection: usize) {
        self.passive.on_close(connection);
    }
}

/// The number of the change that a push carries.
fn change_in(push: &Frame<'_>) -> Option<usize> {
    let push = ReceivedData::decode(push.content).ok()?;
    let text = push.data.first()?.1.texts().flatten().next()?;
    usize::from_str_radix(text.to_string_lossy().get(..16)?, 16).ok()
}
