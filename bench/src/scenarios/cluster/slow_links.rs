//! A session node behind a slow link: first with many lists to fetch, then with a service that
//! changes faster than the link can carry.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;

use super::nodes::{ALL_ROLES, NodeSpec, Nodes};
use super::sizes::StepContext;
use super::traffic::{TrafficMeter, require_calm};
use super::workloads::{Population, Probe};
use crate::harness::interrupt::sleep_until;
use crate::harness::target::Target;
use crate::load::fleet::Fleet;
use crate::load::observer::Receipt;
use crate::load::tally::{Counter, Timing};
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
const CHANGES_PER_SECOND: f64 = 50.0;
/// The interval between two readings of the owner's metrics.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);
/// How long the subscriber gets to catch up after the last change.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

fn start(context: &StepContext<'_>) -> io::Result<Nodes> {
    let owner = NodeSpec::steady(ALL_ROLES).variable("ROLLCALL__DATA__JOURNAL", "off");
    Nodes::start_with(&[owner, NodeSpec::steady("session").proxied()], context.layout)
}

/// Subscribes to lists that take seconds to cross the link, and then times one more change.
pub(super) fn lists(context: &StepContext<'_>, report: &mut Report) -> io::Result<()> {
    let (nodes, calm) = (start(context)?, context.sizes.calm);
    let spec = context.sizes.slow_lists.spec(&[OWNER], &[SLOW_NODE]);
    let mut population = Fleet::new(spec, nodes.cluster())?;
    population.set_up(1)?;
    let probe = Probe {
        services: 1,
        publisher: OWNER,
        nacos_subscribers: &[],
        bolt_subscribers: &[SLOW_NODE],
    }
    .start(nodes.cluster())?;
    require_calm(&nodes, calm)?;

    let (proxy, meter) = (nodes.proxy(SLOW_NODE), TrafficMeter::start(&nodes)?);
    proxy.throttle(Some(LISTS_BYTES_PER_SECOND));
    let subscribed = Instant::now();
    population.join(1);
    let listed = population.await_served()?;
    let list_bytes = population.count(Counter::BytesToReaders) as f64;
    let changed = Instant::now();
    probe.change(&[0], Receipt::Content)?;
    let next_change = changed.elapsed();
    proxy.throttle(None);
    require_calm(&nodes, calm)?;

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
    probe.check()?;
    population.check()
}

/// Changes one large value at a fixed rate, and watches the owner's queue and the subscriber's lag.
pub(super) fn peer(context: &StepContext<'_>, report: &mut Report) -> io::Result<()> {
    let nodes = start(context)?;
    let owner = nodes.up(OWNER).expect("it was just started");
    let changes = context.sizes.slow_changes as u64;
    let service = Population { services: 1, publishers_each: 1, value_bytes: CHANGE_BYTES };
    let mut spec = service.spec(&[OWNER], &[SLOW_NODE]);
    spec.workload.change_rate = CHANGES_PER_SECOND;
    spec.workload.duration = changes as f64 / CHANGES_PER_SECOND;
    let length = Duration::from_secs_f64(spec.workload.duration);
    let fleet = Fleet::start(spec, nodes.cluster())?;
    let meter = TrafficMeter::start(&nodes)?;
    let resident_kib = owner.resident_kib();

    nodes.proxy(SLOW_NODE).throttle(Some(PEER_BYTES_PER_SECOND));
    let [queue_bytes, queue_age_s] = thread::scope(|scope| {
        let peaks = scope.spawn(|| queue_peaks(owner, length));
        fleet.apply_load(|| false)?;
        peaks.join().expect("it does not panic")
    })?;
    let grown_kib =
        owner.resident_kib().zip(resident_kib).map(|(now, before)| now.saturating_sub(before));
    let ended = Instant::now();
    let undelivered = || changes - fleet.times(Timing::Pushed).len();
    let lag = Duration::from_secs_f64(undelivered() as f64 / CHANGES_PER_SECOND);
    while undelivered() > 0 && ended.elapsed() < CATCH_UP_TIMEOUT {
        sleep_until(Instant::now() + POLL_INTERVAL)?;
    }
    let caught_up = (undelivered() == 0).then(|| ended.elapsed());

    let traffic = meter.read(&nodes)?;
    report.row(
        PEER_TITLE,
        json!({
            "changes": changes,
            "pushes": fleet.count(Counter::Lists),
            "link_bytes": traffic.bytes,
            "link_messages": traffic.messages,
            "queue_bytes_max": queue_bytes,
            "queue_age_s_max": queue_age_s,
            "overloads": nodes.sum("rollcall_link_overloads_total", &[])?,
            "grown_mib": grown_kib.map(|kib| rounded(kib as f64 / 1024.0)),
            "lag_ms": ms(lag),
            "caught_up_ms": caught_up.map(ms),
        }),
    );
    fleet.check()
}

/// Samples a node's link queues for `length`. Returns their highest size in bytes and age in seconds.
fn queue_peaks(node: &Target, length: Duration) -> io::Result<[Option<f64>; 2]> {
    let gauges = ["rollcall_link_queue_bytes", "rollcall_link_queue_age_seconds"];
    let mut peaks = [None; 2];
    let end = Instant::now() + length;
    while Instant::now() < end {
        sleep_until(end.min(Instant::now() + SAMPLE_INTERVAL))?;
        let metrics = node.metrics()?;
        for (peak, gauge) in peaks.iter_mut().zip(gauges) {
            *peak = metrics.sum(gauge, &[]).into_iter().chain(*peak).reduce(f64::max);
        }
    }
    Ok(peaks)
}
