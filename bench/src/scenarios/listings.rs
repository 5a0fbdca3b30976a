//! The `listings` scenario: push latency while HTTP clients list everything in a loop, as anyone
//! with access to the read API can.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use serde_json::{Value as Json, json};

use super::bystanders::{Bystanders, Latencies, Timed};
use crate::args::{Listings, TEXT_BYTES};
use crate::harness::host::CpuLayout;
use crate::harness::options::CommonOptions;
use crate::harness::progress::Progress;
use crate::harness::target::Target;
use crate::harness::timeline::{latency_histogram, nanos};
use crate::load::cluster::Cluster;
use crate::load::fleet::Fleet;
use crate::load::plan::FleetSpec;
use crate::report::{Plot, Report, format_number, median, ms, quantile_ms, rounded};

/// The maximum number of addresses in one query.
const ADDRESSES_MAX: usize = 1_000;
/// The request for the console's front page, and its refresh interval.
const CONSOLE: &[u8] = b"GET /console HTTP/1.0\r\n\r\n";
const CONSOLE_INTERVAL: Duration = Duration::from_secs(1);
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
        let progress = Progress::new(format!("listings, {}", target.name), 3);
        progress.begin(format_args!("{} publishers come", options.publishers));
        let mut spec = FleetSpec::bulk(options.publishers, options.services);
        spec.options.value_bytes = TEXT_BYTES;
        let listed = Fleet::start(spec, Cluster::from(&target))?;
        let queries =
            if options.console { vec![CONSOLE.to_vec()] } else { listing_queries(&listed) };
        progress.step();
        progress.begin("nobody asks");
        let quiet = measure_phase(&target, &queries, options, loaded / BASELINE_DIVISOR, 0)?;
        progress.step();
        progress.begin(format_args!("{} list everything", options.readers));
        let busy = measure_phase(&target, &queries, options, loaded, options.readers)?;
        drop(progress);
        write_rows(&target, options, &quiet, report);
        write_rows(&target, options, &busy, report);
        draw(&target, options, &quiet.latencies, &busy.latencies, report);
        if let Err(error) = listed.check() {
            report.problem(format!("{}: {error}", target.name));
        }
    }
    Ok(())
}

/// The HTTP requests for the registrations of a fleet's connections, and for all services.
fn listing_queries(listed: &Fleet) -> Vec<Vec<u8>> {
    let connections = listed
        .clients()
        .into_iter()
        .filter_map(|client| Some((client.address?.to_string(), json!("127.0.0.1:9600"))))
        .take(ADDRESSES_MAX);
    let body = Json::Object(connections.collect()).to_string();
    let post = format!(
        "POST /digest/connect/query HTTP/1.0\r\ncontent-type: application/json\r\n\
         content-length: {}\r\n\r\n{body}",
        body.len()
    );
    vec![post.into_bytes(), b"GET /digest/datum/getDataInfoIdList HTTP/1.0\r\n\r\n".to_vec()]
}

/// The measurements of one phase.
struct QueryPhase {
    query_clients: usize,
    latencies: Latencies,
    queries: QueryResults,
    scrapes: Histogram<u64>,
    resident_kib: u64,
}

/// The results of the querying threads.
#[derive(Default)]
struct QueryResults {
    responses: usize,
    bytes: usize,
    failed: usize,
    first_error: Option<String>,
    /// The time to the first byte of each response.
    first_byte: Vec<Duration>,
}

fn measure_phase(
    target: &Target,
    queries: &[Vec<u8>],
    options: &Listings,
    duration: Duration,
    query_clients: usize,
) -> io::Result<QueryPhase> {
    let pause = if options.console { CONSOLE_INTERVAL } else { Duration::ZERO };
    let bystanders = Bystanders { timed: Timed::Pushes, rate: options.rate, duration };
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let read = || query_in_loop(target, queries, pause, &is_over);
        let mut readers = Vec::new();
        let measured = bystanders.measure(Cluster::from(target), |has_ended| {
            readers.extend((0..query_clients).map(|_| scope.spawn(read)));
            scrape(target, has_ended)
        });
        is_over.store(true, Ordering::Relaxed);
        let mut results = QueryResults::default();
        for reader in readers {
            let one = reader.join().expect("it does not panic");
            results.responses += one.responses;
            results.bytes += one.bytes;
            results.failed += one.failed;
            results.first_error = results.first_error.or(one.first_error);
            results.first_byte.extend(one.first_byte);
        }
        let (latencies, (scrapes, resident_kib)) = measured?;
        Ok(QueryPhase { query_clients, latencies, queries: results, scrapes, resident_kib })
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
fn scrape(target: &Target, is_over: &dyn Fn() -> bool) -> io::Result<(Histogram<u64>, u64)> {
    let (mut times, mut resident_kib) = (latency_histogram(), 0);
    while !is_over() {
        let start = Instant::now();
        target.metric("rollcall_publishers")?;
        times.saturating_record(nanos(start.elapsed()));
        resident_kib = resident_kib.max(target.resident_kib().unwrap_or(0));
        thread::sleep(SCRAPE_INTERVAL);
    }
    Ok((times, resident_kib))
}

fn write_rows(target: &Target, options: &Listings, seen: &QueryPhase, report: &mut Report) {
    let QueryPhase { query_clients, latencies, queries: results, scrapes, resident_kib } = seen;
    let window = latencies.window;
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
            "pushes": latencies.push.len(),
            "push_p50_ms": quantile_ms(&latencies.push, 0.5),
            "push_p99_ms": quantile_ms(&latencies.push, 0.99),
            "push_max_ms": rounded(latencies.push.max() as f64 / 1e6),
            "scrape_max_ms": rounded(scrapes.max() as f64 / 1e6),
            "resident_mib": resident_kib >> 10,
            "server_busy": window.server_busy().map(rounded),
            "client_busy": rounded(window.client_busy()),
        }),
    );
    latencies.report_problems(target, report);
    if let Some(error) = &results.first_error {
        report.problem(format!("{}: {} queries failed: {error}", target.name, results.failed));
    }
}

fn draw(
    target: &Target,
    options: &Listings,
    quiet: &Latencies,
    busy: &Latencies,
    report: &mut Report,
) {
    report.headline(
        format!("{} ms", format_number(quantile_ms(&busy.push, 0.99))),
        format!(
            "p99 of a push while {} list {} publishers",
            options.readers,
            format_number(options.publishers as f64)
        ),
        format!("alone {} ms", format_number(quantile_ms(&quiet.push, 0.99))),
    );
    report.plot(
        TITLE,
        Plot::distribution(
            format!("Time to the push, {}", target.name),
            "ms",
            [("asked", &busy.push), ("nobody asks", &quiet.push)],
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
