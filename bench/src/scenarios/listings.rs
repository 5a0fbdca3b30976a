//! The `listings` scenario: push latency while HTTP clients list everything in a loop, as anyone
//! with access to the read API can.
//!
//! Changes are published at fixed times by a real-time thread, because it shares its CPU with the
//! querying threads. Latency counts from the due time of the change.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use rollcall_core::protocol::bolt::{Frame, Kind};
use rollcall_core::protocol::sofa::{Boxes, ReceivedData};
use serde_json::{Value as Json, json};

use crate::args::Listings;
use crate::harness::clients::{Clients, FrameHandler};
use crate::harness::host::{self, CpuLayout};
use crate::harness::meter::{Meter, Window};
use crate::harness::options::CommonOptions;
use crate::harness::passive_clients::{PassiveClients, is_accepted};
use crate::harness::progress::Progress;
use crate::harness::target::Target;
use crate::harness::timeline::{Timeline, latency_histogram, nanos};
use crate::harness::wire::{self, Registration};
use crate::report::{Plot, Report, format_number, median, ms, quantile_ms, rounded};

/// The number of changing services, each with its publisher and subscriber on one connection. There
/// are enough that a change is pushed before the service's next one.
const CHANGING: usize = 100;
/// Listed publishers per connection.
const PUBLISHERS_EACH: usize = 1_000;
/// The maximum number of addresses in one query.
const ADDRESSES_MAX: usize = 1_000;
/// The request for the console's front page, and its refresh interval.
const CONSOLE: &[u8] = b"GET /console HTTP/1.0\r\n\r\n";
const CONSOLE_INTERVAL: Duration = Duration::from_secs(1);
/// The time limit for the last pushes.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The interval between metrics scrapes, which take the same path as the watchdog's query.
const SCRAPE_INTERVAL: Duration = Duration::from_millis(200);
/// The baseline lasts the load duration divided by this.
const BASELINE_DIVISOR: u32 = 4;
/// The title of this scenario's table.
pub(crate) const TITLE: &str = "curious: pushes, while others list everything";

/// Measures push latency without queries, then with them.
pub(crate) fn run(
    common: &CommonOptions,
    options: &Listings,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let loaded = Duration::from_millis(options.load_ms);
    for target in Target::all(common, layout)? {
        let progress = Progress::new(format!("curious, {}", target.name), 3);
        progress.begin(format_args!("{} publishers come", options.publishers));
        let registered = Registered::set_up(&target, options)?;
        progress.step();
        progress.begin("nobody asks");
        let quiet = measure_phase(&target, &registered, options, loaded / BASELINE_DIVISOR, 0)?;
        progress.step();
        progress.begin(format_args!("{} list everything", options.readers));
        let busy = measure_phase(&target, &registered, options, loaded, options.readers)?;
        drop(progress);
        write_rows(&target, options, &quiet, report);
        write_rows(&target, options, &busy, report);
        draw(&target, options, &quiet.pushes, &busy.pushes, report);
        registered.passive.problem().into_iter().for_each(|problem| report.problem(problem));
    }
    Ok(())
}

/// The registrations that the queries list.
struct Registered {
    started_at: Instant,
    passive: PassiveClients,
    /// Keeps the connections open.
    _clients: Clients,
    /// The HTTP requests that each querying thread cycles through.
    queries: Vec<Vec<u8>>,
}

impl Registered {
    fn set_up(target: &Target, options: &Listings) -> io::Result<Self> {
        let (mut clients, mut passive) = (Clients::new()?, PassiveClients::default());
        let connections = options.publishers.div_ceil(PUBLISHERS_EACH);
        let connections = clients.connect(target.address, connections)?;
        let boxes: Boxes = [wire::text(0, 64).as_str()].into_iter().collect();
        passive.register(&mut clients, connections, 0, |connection, frames| {
            let first = connection * PUBLISHERS_EACH;
            let last = options.publishers.min(first + PUBLISHERS_EACH);
            for number in first..last {
                let registration = Registration {
                    data_id: format!(
                        "com.example.Listings{}:1.0@DEFAULT",
                        number % options.services
                    ),
                    register_id: wire::register_id(1, number),
                    version: 1,
                };
                registration.publish(number as u32, &boxes, frames);
            }
            last - first
        })?;
        let addresses = clients.addresses().take(ADDRESSES_MAX);
        let pairs = addresses.map(|address| (address.to_string(), json!("127.0.0.1:9600")));
        let addresses = Json::Object(pairs.collect()).to_string();
        if options.console {
            return Ok(Self {
                started_at: Instant::now(),
                passive,
                _clients: clients,
                queries: vec![CONSOLE.to_vec()],
            });
        }
        let post = format!(
            "POST /digest/connect/query HTTP/1.0\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n{addresses}",
            addresses.len()
        );
        let get = "GET /digest/datum/getDataInfoIdList HTTP/1.0\r\n\r\n".to_owned();
        Ok(Self {
            started_at: Instant::now(),
            passive,
            _clients: clients,
            queries: [post, get].map(String::into_bytes).into(),
        })
    }
}

/// The measurements of one phase.
struct QueryPhase {
    query_clients: usize,
    pushes: Pushes,
    queries: QueryResults,
    scrapes: Histogram<u64>,
    resident_kib: u64,
    window: Window,
}

/// The results of the querying threads.
#[derive(Default)]
struct QueryResults {
    responses: usize,
    bytes: usize,
    failed: usize,
    /// The first error.
    first_error: Option<String>,
    /// The time to the first byte of each response.
    first_byte: Vec<Duration>,
}

fn measure_phase(
    target: &Target,
    registered: &Registered,
    options: &Listings,
    duration: Duration,
    query_clients: usize,
) -> io::Result<QueryPhase> {
    let pause = if options.console { CONSOLE_INTERVAL } else { Duration::ZERO };
    let meter = Meter::start(target);
    let is_over = AtomicBool::new(false);
    let (pushes, results, (scrapes, resident_kib)) = thread::scope(|scope| {
        let is_over = &is_over;
        let pushes = scope.spawn(move || {
            let pushes = Pushes::measure(target, options.rate, registered.started_at, duration);
            is_over.store(true, Ordering::Relaxed);
            pushes
        });
        let query_clients: Vec<_> = (0..query_clients)
            .map(|_| scope.spawn(|| query_in_loop(target, &registered.queries, pause, is_over)))
            .collect();
        let scrapes = scope.spawn(|| scrape(target, is_over));
        let panicked = || io::Error::other("a thread of the load generator panicked");
        let mut results = QueryResults::default();
        for asker in query_clients {
            let one = asker.join().map_err(|_| panicked())?;
            results.responses += one.responses;
            results.bytes += one.bytes;
            results.failed += one.failed;
            results.first_error = results.first_error.or(one.first_error);
            results.first_byte.extend(one.first_byte);
        }
        let pushes = pushes.join().map_err(|_| panicked())??;
        let scrapes = scrapes.join().map_err(|_| panicked())??;
        Ok::<_, io::Error>((pushes, results, scrapes))
    })?;
    Ok(QueryPhase {
        query_clients,
        pushes,
        queries: results,
        scrapes,
        resident_kib,
        window: meter.stop(),
    })
}

/// Sends the queries in a loop until `is_over` is set.
fn query_in_loop(
    target: &Target,
    queries: &[Vec<u8>],
    pause: Duration,
    is_over: &AtomicBool,
) -> QueryResults {
    let mut results = QueryResults::default();
    for query in queries.iter().cycle() {
        if is_over.load(Ordering::Relaxed) {
            break;
        }
        let next = Instant::now() + pause;
        match target.query(query, is_over) {
            Ok((bytes, first_byte)) => {
                results.responses += 1;
                results.bytes += bytes;
                results.first_byte.push(first_byte);
            }
            // The phase ended during the query.
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => {
                results.failed += 1;
                results.first_error.get_or_insert(error.to_string());
            }
        }
        thread::sleep(next.saturating_duration_since(Instant::now()));
    }
    results
}

/// Scrapes metrics periodically. Returns the scrape latencies and the peak resident memory in KiB.
fn scrape(target: &Target, is_over: &AtomicBool) -> io::Result<(Histogram<u64>, u64)> {
    let (mut times, mut resident_kib) = (latency_histogram(), 0);
    while !is_over.load(Ordering::Relaxed) {
        let start = Instant::now();
        target.metric("rollcall_publishers")?;
        times.saturating_record(nanos(start.elapsed()));
        resident_kib = resident_kib.max(target.resident_kib().unwrap_or(0));
        thread::sleep(SCRAPE_INTERVAL);
    }
    Ok((times, resident_kib))
}

/// Changes published at fixed times, and their delivery latencies.
struct Pushes {
    /// When each change was due.
    due: Vec<Instant>,
    /// The undelivered changes of each service.
    unseen: Vec<Vec<usize>>,
    acknowledgement: Vec<u8>,
    times: Histogram<u64>,
    timeline: Timeline,
    wrong: usize,
    is_realtime: bool,
}

impl Pushes {
    fn measure(
        target: &Target,
        rate: u32,
        started_at: Instant,
        duration: Duration,
    ) -> io::Result<Self> {
        let mut pushes = Self {
            due: Vec::new(),
            unseen: vec![Vec::new(); CHANGING],
            acknowledgement: wire::acknowledgement(),
            times: latency_histogram(),
            timeline: Timeline::default(),
            wrong: 0,
            is_realtime: host::set_realtime_priority(),
        };
        let mut clients = Clients::new()?;
        for connection in clients.connect(target.address, CHANGING)? {
            let mut frame = Vec::new();
            changing(2, connection, 1).subscribe(u32::MAX, &mut frame);
            clients.register(connection, &frame)?;
        }
        let period = Duration::from_secs(1) / rate.max(1);
        let start = Instant::now();
        pushes.timeline.begin();
        for number in 0.. {
            let due = start + period * number;
            if due > start + duration {
                break;
            }
            while Instant::now() < due {
                clients.poll(due.saturating_duration_since(Instant::now()), &mut pushes)?;
            }
            let number = number as usize;
            let connection = number % CHANGING;
            pushes.due.push(due);
            pushes.unseen[connection].push(number);
            let text = wire::text(number as u64, 64);
            let mut frame = Vec::new();
            // All phases share one clock, so a later phase has higher versions.
            let version = due.duration_since(started_at).as_micros() as i64 + 1;
            let change = changing(3, connection, version);
            // Include the version, or a value from an earlier phase could repeat and cause no push.
            let texts = [text.as_str(), &version.to_string()];
            change.publish(0, &texts.into_iter().collect(), &mut frame);
            clients.register(connection, &frame)?;
        }
        clients.poll_until(TIMEOUT, &mut pushes, |pushes| pushes.missing() == 0)?;
        Ok(pushes)
    }

    fn missing(&self) -> usize {
        self.unseen.iter().map(Vec::len).sum()
    }

    /// Records the delivery of a change and of all earlier changes of the service.
    fn on_delivery(&mut self, connection: usize, change: usize) {
        let now = Instant::now();
        let unseen = std::mem::take(&mut self.unseen[connection]);
        let (seen, unseen) = unseen.into_iter().partition(|&number| number <= change);
        self.unseen[connection] = unseen;
        let seen: Vec<usize> = seen;
        for number in seen {
            let nanos = nanos(now - self.due[number]);
            self.times.saturating_record(nanos);
            self.timeline.record(now, nanos);
        }
    }
}

/// Builds the registration of a changing service.
fn changing(kind: u16, number: usize, version: i64) -> Registration {
    Registration {
        data_id: format!("com.example.Changing{number}:1.0@DEFAULT"),
        register_id: wire::register_id(kind, number),
        version,
    }
}

/// Returns the change number in a push: `Some(None)` for an empty list, `None` for a malformed
/// push.
fn pushed_change(content: &[u8]) -> Option<Option<usize>> {
    let push = ReceivedData::decode(content).ok()?;
    let Some((_, boxes)) = push.data.first() else {
        return Some(None);
    };
    let text = boxes.texts().flatten().next()?;
    let text = text.to_string_lossy();
    usize::from_str_radix(text.get(..16)?, 16).ok().map(Some)
}

impl FrameHandler for Pushes {
    fn on_frame(&mut self, connection: usize, frame: &Frame<'_>, out: &mut Vec<u8>) {
        match frame.kind {
            Kind::Request { .. } => {
                wire::append_as(out, &self.acknowledgement, frame.request_id);
                match pushed_change(frame.content) {
                    Some(Some(change)) => self.on_delivery(connection, change),
                    Some(None) => {}
                    None => self.wrong += 1,
                }
            }
            Kind::Response { .. } if is_accepted(frame) => {}
            _ => self.wrong += 1,
        }
    }

    fn on_close(&mut self, _: usize) {
        self.wrong += 1;
    }
}

fn write_rows(target: &Target, options: &Listings, seen: &QueryPhase, report: &mut Report) {
    let QueryPhase { query_clients, pushes, queries: results, scrapes, resident_kib, window } =
        seen;
    report.row(
        TITLE,
        json!({
            "publishers": options.publishers,
            "services": options.services,
            "server": target.name,
            "askers": query_clients,
            "answers": results.responses,
            "answered_mib": results.bytes >> 20,
            "first_byte_ms": (!results.first_byte.is_empty()).then(|| rounded(median(results.first_byte.iter().map(|it| ms(*it))))),
            "pushes": pushes.times.len(),
            "push_p50_ms": quantile_ms(&pushes.times, 0.5),
            "push_p99_ms": quantile_ms(&pushes.times, 0.99),
            "push_max_ms": rounded(pushes.times.max() as f64 / 1e6),
            "scrape_max_ms": rounded(scrapes.max() as f64 / 1e6),
            "resident_mib": resident_kib >> 10,
            "server_busy": window.server_busy().map(rounded),
            "client_busy": rounded(window.client_busy()),
        }),
    );
    let (missing, wrong, failed) = (pushes.missing(), pushes.wrong, results.failed);
    if missing + wrong + failed > 0 {
        report.problem(format!(
            "{}: {missing} changes were never seen, {wrong} answers or pushes were wrong, {failed} questions were not answered{}",
            target.name,
            results.first_error.as_ref().map_or(String::new(), |refusal| format!(": {refusal}")),
        ));
    }
    if !pushes.is_realtime {
        report.doubt(format!(
            "{}: no real-time priority for the thread that publishes: its latencies include the time in which others read answers",
            target.name
        ));
    }
}

fn draw(target: &Target, options: &Listings, quiet: &Pushes, busy: &Pushes, report: &mut Report) {
    report.headline(
        format!("{} ms", format_number(quantile_ms(&busy.times, 0.99))),
        format!(
            "p99 of a push while {} list {} publishers",
            options.readers,
            format_number(options.publishers as f64)
        ),
        format!("alone {} ms", format_number(quantile_ms(&quiet.times, 0.99))),
    );
    report.plot(
        TITLE,
        Plot::distribution(
            format!("Time to the push, {}", target.name),
            "ms",
            [("asked", &busy.times), ("nobody asks", &quiet.times)],
        ),
    );
    report.plot(
        TITLE,
        Plot::over_time(
            format!("Slowest of every 50 ms, {}", target.name),
            "ms",
            vec![quiet.timeline.slowest_ms("nobody asks"), busy.timeline.slowest_ms("asked")],
        ),
    );
}
