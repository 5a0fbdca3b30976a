//! The `churn` scenario: delivery latency while a service's publishers change at a fixed rate.
//!
//! The load is open-loop. Changes are due at fixed times and latency counts from the due time, so a
//! stalled server cannot hide the delay. A push that merges several changes delivers all of them.

use std::io;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use rollcall_core::protocol::bolt::{Frame, Kind as FrameKind};
use rollcall_core::protocol::sofa::{Boxes, ReceivedData, received_data};
use serde_json::json;

use crate::args::Churn;
use crate::harness::clients::{Clients, FrameHandler};
use crate::harness::host::CpuLayout;
use crate::harness::kind::Kind;
use crate::harness::meter::{self, Meter, Window};
use crate::harness::options::CommonOptions;
use crate::harness::passive_clients::is_accepted;
use crate::harness::progress::Progress;
use crate::harness::retries::Retries;
use crate::harness::target::Target;
use crate::harness::timeline::{Timeline, latency_histogram, nanos};
use crate::harness::wire::{self, Registration};
use crate::report::{Plot, Report, format_number, median, quantile_ms, rounded};

/// The time limit for the last changes to arrive.
const TIMEOUT: Duration = Duration::from_secs(10);
const DATA_ID: &str = "com.example.Churn:1.0@DEFAULT";

const TITLE: &str = "churn: changes at a fixed rate, each counted from when it was due";

/// Measures every rate.
pub(crate) fn run(
    common: &CommonOptions,
    options: &Churn,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    for &rate in &options.rate {
        let targets = Target::all(common, layout)?;
        let progress = Progress::new(format!("churn at {rate}/s"), targets.len() * common.rounds);
        let mut benches = Vec::new();
        for target in targets {
            benches.push(ChurnBench::set_up(target, options)?);
        }
        let length = Duration::from_secs(options.seconds)
            / u32::try_from(common.rounds.max(1)).unwrap_or(u32::MAX);
        for round in 0..common.rounds {
            for bench in &mut benches {
                progress.begin(format_args!("round {}, {}", round + 1, bench.target.name));
                bench.round(rate, length)?;
                progress.step();
            }
        }
        drop(progress);
        write_rows(&benches, options, rate, report);
        draw(&benches, rate, report);
    }
    Ok(())
}

/// One server with its publishers and subscribers.
struct ChurnBench {
    target: Target,
    clients: Clients,
    service: Service,
    rounds: Vec<ChurnRound>,
}

/// The result of one round.
struct ChurnRound {
    changes: usize,
    pushes: usize,
    latency: Histogram<u64>,
    window: Window,
}

impl ChurnRound {
    fn p99_ms(&self) -> f64 {
        self.latency.value_at_quantile(0.99) as f64 / 1e6
    }

    fn server_us(&self) -> Option<f64> {
        self.window.server_us_each(self.changes.max(1))
    }
}

impl ChurnBench {
    fn set_up(target: Target, options: &Churn) -> io::Result<Self> {
        let mut clients = Clients::new()?;
        let mut service = Service::new(options, target.kind);
        clients.connect(target.address, options.publishers + options.subscribers)?;
        for publisher in 0..options.publishers {
            let frame = service.publication(publisher);
            clients.send(publisher, &frame)?;
        }
        let answered = clients.poll_until(TIMEOUT, &mut service, |service| {
            service.responses == options.publishers
        })?;
        for subscriber in 0..options.subscribers {
            let registration = Registration {
                data_id: DATA_ID.to_owned(),
                register_id: wire::register_id(2, subscriber),
                version: 1,
            };
            let mut frame = Vec::new();
            registration.subscribe(1, &mut frame);
            let connection = options.publishers + subscriber;
            service.retries.on_sent(connection, &frame);
            clients.send(connection, &frame)?;
        }
        let is_complete = clients.poll_until(TIMEOUT, &mut service, |service| {
            let mut subscribers = service.subscribers.iter();
            subscribers.all(|subscriber| subscriber.has_complete_list)
        })?;
        if answered && is_complete {
            Ok(Self {
                target,
                clients,
                service,
                rounds: Vec::new(),
            })
        } else {
            let what = if answered {
                "subscribers never got a complete list"
            } else {
                "publishers were not answered"
            };
            Err(io::Error::other(format!("{}: {what}", target.name)))
        }
    }

    fn round(&mut self, rate: u64, length: Duration) -> io::Result<()> {
        let meter = Meter::start(&self.target);
        let changes = self.change(rate, length)?;
        let service = &mut self.service;
        self.rounds.push(ChurnRound {
            changes,
            pushes: service.pushes,
            latency: std::mem::replace(&mut service.latency, latency_histogram()),
            window: meter.stop(),
        });
        Ok(())
    }

    /// Publishes changes for `length` and waits until all are delivered. Returns their number.
    fn change(&mut self, rate: u64, length: Duration) -> io::Result<usize> {
        self.service.begin();
        let period = Duration::from_secs(1) / u32::try_from(rate.max(1)).unwrap_or(u32::MAX);
        let start = self.service.start;
        let changes =
            u32::try_from(length.as_nanos() / period.as_nanos().max(1)).unwrap_or(u32::MAX);
        for change in 0..changes {
            let due = start + period * change;
            while Instant::now() < due {
                self.clients.poll(
                    due.saturating_duration_since(Instant::now()),
                    &mut self.service,
                )?;
            }
            let publisher = self.service.changes % self.service.publishers.len();
            self.service.changes += 1;
            self.service.publishers[publisher].due.push(due);
            let frame = self.service.publication(publisher);
            self.clients.send(publisher, &frame)?;
        }
        self.clients
            .poll_until(TIMEOUT, &mut self.service, Service::is_up_to_date)?;
        Ok(changes as usize)
    }
}

/// The service's publishers and subscribers, and what the subscribers have received.
struct Service {
    start: Instant,
    acknowledgement: Vec<u8>,
    publishers: Vec<Publisher>,
    subscribers: Vec<Subscriber>,
    /// The number of changes since setup.
    changes: usize,
    responses: usize,
    pushes: usize,
    refused: usize,
    wrong: usize,
    /// Lists received before the first complete one that lacked already acknowledged publishers.
    early: usize,
    closed: usize,
    retries: Retries,
    latency: Histogram<u64>,
    timeline: Timeline,
}

/// A publisher, and when each of its changes was due.
#[derive(Clone, Debug, Default)]
struct Publisher {
    published: usize,
    due: Vec<Instant>,
}

#[derive(Clone, Debug)]
struct Subscriber {
    version: i64,
    /// Whether it has received a complete list.
    has_complete_list: bool,
    /// The latest change received from each publisher.
    seen: Vec<usize>,
}

impl Service {
    fn new(options: &Churn, kind: Kind) -> Self {
        Self {
            start: Instant::now(),
            acknowledgement: wire::acknowledgement(),
            publishers: vec![Publisher::default(); options.publishers],
            subscribers: vec![
                Subscriber {
                    version: 0,
                    has_complete_list: false,
                    seen: vec![0; options.publishers],
                };
                options.subscribers
            ],
            changes: 0,
            responses: 0,
            pushes: 0,
            refused: 0,
            wrong: 0,
            early: 0,
            closed: 0,
            retries: Retries::new(kind),
            latency: latency_histogram(),
            timeline: Timeline::default(),
        }
    }

    fn begin(&mut self) {
        self.start = Instant::now();
        self.timeline.begin();
        self.pushes = 0;
    }

    /// Encodes a publisher's next registration. Its value identifies the publisher and the change.
    fn publication(&mut self, publisher: usize) -> Vec<u8> {
        let at = &mut self.publishers[publisher];
        let text = format!(
            "10.0.0.1:12200?publisher={publisher:06}&change={:09}",
            at.published
        );
        at.published += 1;
        let registration = Registration {
            data_id: DATA_ID.to_owned(),
            register_id: wire::register_id(1, publisher),
            version: i64::try_from(at.published).expect("a run ends"),
        };
        let boxes: Boxes = [text.as_str()].into_iter().collect();
        let mut frame = Vec::new();
        registration.publish(
            u32::try_from(at.published).expect("a run ends"),
            &boxes,
            &mut frame,
        );
        self.retries.on_sent(publisher, &frame);
        frame
    }

    fn on_push(&mut self, subscriber: usize, frame: &Frame<'_>) {
        self.pushes += 1;
        let push = ReceivedData::decode(frame.content).ok();
        let Some(push) =
            push.filter(|push| push.version > Some(self.subscribers[subscriber].version))
        else {
            self.wrong += 1;
            return;
        };
        self.subscribers[subscriber].version = push.version.unwrap_or(0);
        let boxes = push.data.iter().flat_map(|(_, boxes)| boxes.texts());
        let mut listed = 0;
        for text in boxes.flatten() {
            listed += 1;
            match parsed(&text.to_string_lossy()) {
                Some((publisher, change)) if publisher < self.publishers.len() => {
                    self.on_seen(subscriber, publisher, change)
                }
                _ => self.wrong += 1,
            }
        }
        let has_all = &mut self.subscribers[subscriber].has_complete_list;
        if listed == self.publishers.len() {
            *has_all = true;
        } else if *has_all {
            self.wrong += 1;
        } else {
            self.early += 1;
        }
    }

    fn on_seen(&mut self, subscriber: usize, publisher: usize, change: usize) {
        let seen = &mut self.subscribers[subscriber].seen[publisher];
        if change < *seen {
            self.wrong += 1;
            return;
        }
        // Change 0 was published before the measurement.
        let now = Instant::now();
        for due in &self.publishers[publisher].due[*seen..change] {
            let nanos = nanos(now - *due);
            self.latency.saturating_record(nanos);
            self.timeline.record(now, nanos);
        }
        *seen = change;
    }

    fn is_up_to_date(&self) -> bool {
        let newest = || self.publishers.iter().map(|publisher| publisher.due.len());
        self.subscribers
            .iter()
            .all(|subscriber| subscriber.seen.iter().copied().eq(newest()))
    }
}

fn parsed(text: &str) -> Option<(usize, usize)> {
    let (publisher, change) = text.split_once("?publisher=")?.1.split_once("&change=")?;
    Some((publisher.parse().ok()?, change.parse().ok()?))
}

impl FrameHandler for Service {
    fn on_frame(&mut self, connection: usize, frame: &Frame<'_>, out: &mut Vec<u8>) {
        match frame.kind {
            FrameKind::Request { .. } if frame.class == received_data::CLASS.as_bytes() => {
                self.on_push(connection - self.publishers.len(), frame);
                wire::append_as(out, &self.acknowledgement, frame.request_id);
            }
            FrameKind::Response { .. } if is_accepted(frame) => {
                self.retries.on_accepted(connection, frame.request_id);
                self.responses += 1;
            }
            FrameKind::Response { .. } if self.retries.retry(connection, frame.request_id, out) => {
            }
            _ => self.refused += 1,
        }
    }

    fn on_close(&mut self, _: usize) {
        self.closed += 1;
    }
}

fn write_rows(benches: &[ChurnBench], options: &Churn, rate: u64, report: &mut Report) {
    let first = &benches[0];
    for bench in benches {
        let (name, rounds) = (bench.target.name.as_str(), &bench.rounds);
        let windows: Vec<_> = rounds.iter().map(|round| round.window).collect();
        let ratios = |of: fn(&ChurnRound) -> f64| -> Option<Vec<f64>> {
            let pairs = first.rounds.iter().zip(rounds);
            let ratios = pairs.map(|(ours, theirs)| rounded(of(ours) / of(theirs)));
            (!std::ptr::eq(bench, first)).then(|| ratios.collect())
        };
        let p99 = ratios(ChurnRound::p99_ms);
        let cpu = ratios(|round| round.server_us().unwrap_or(f64::NAN));
        let middle = |values: Vec<f64>| rounded(median(values));
        let each: Option<Vec<_>> = rounds.iter().map(ChurnRound::server_us).collect();
        let busy: Option<Vec<_>> = windows.iter().map(Window::server_busy).collect();
        let latency = bench.latency();
        report.row(
            TITLE,
            json!({
                "publishers": options.publishers,
                "subscribers": options.subscribers,
                "changes_per_second": rate,
                "server": name,
                "changes": bench.service.changes,
                "pushes": rounds.iter().map(|round| round.pushes).sum::<usize>(),
                "early_lists": bench.service.early,
                "sent_again": bench.service.retries.count,
                "p50_ms": quantile_ms(&latency, 0.5),
                "p99_ms": quantile_ms(&latency, 0.99),
                "max_ms": rounded(latency.max() as f64 / 1e6),
                "server_us_per_change": each.map(middle),
                "server_busy": busy.map(middle),
                "client_busy": middle(windows.iter().map(Window::client_busy).collect()),
                "p99_ratio": p99.clone().map(middle),
                "cpu_ratio": cpu.map(middle),
                "p99_ratio_rounds": p99,
            }),
        );
        bench
            .problem(rate)
            .into_iter()
            .for_each(|problem| report.problem(problem));
        meter::check_bottleneck(&format!("churn at {rate}/s"), name, &windows, report);
    }
}

impl ChurnBench {
    /// The latency from each change's due time to its delivery, over all rounds.
    fn latency(&self) -> Histogram<u64> {
        let mut all = latency_histogram();
        for round in &self.rounds {
            all.add(&round.latency).expect("of the same range");
        }
        all
    }

    /// Describes the server's misbehavior, if any.
    fn problem(&self, rate: u64) -> Option<String> {
        let service = &self.service;
        let early = if self.target.kind.has_weaker_guarantees() {
            0
        } else {
            service.early
        };
        let wrong = service.wrong + early;
        let lost = if service.is_up_to_date() {
            ""
        } else {
            "changes lost, "
        };
        (!lost.is_empty() || service.refused + wrong + service.closed > 0).then(|| {
            format!(
                "{} at {rate}/s: {lost}{} refused, {wrong} wrong pushes, {} connections ended",
                self.target.name, service.refused, service.closed
            )
        })
    }
}

fn draw(benches: &[ChurnBench], rate: u64, report: &mut Report) {
    let latencies: Vec<_> = benches.iter().map(ChurnBench::latency).collect();
    let p99 = |index: usize| {
        let latency = latencies.get(index)?;
        Some(format!("{} ms", format_number(quantile_ms(latency, 0.99))))
    };
    let beside = p99(1).map(|p99| format!("{} {p99}", benches[1].target.name));
    report.headline(
        p99(0).unwrap_or_default(),
        format!("p99 from a change to its subscribers, {rate} changes/s"),
        beside.unwrap_or_default(),
    );
    let names = benches.iter().map(|bench| bench.target.name.as_str());
    report.plot(
        TITLE,
        Plot::distribution(
            format!("From when a change was due until it is there, {rate}/s"),
            "ms",
            names.zip(&latencies),
        ),
    );
    let slowest = benches
        .iter()
        .map(|bench| bench.service.timeline.slowest_ms(&bench.target.name));
    report.plot(
        TITLE,
        Plot::over_time(
            format!("Slowest of every 50 ms, {rate}/s, servers in turns"),
            "ms",
            slowest.collect(),
        ),
    );
}
