//! The `burst` scenario: many connections send many registrations at once. None may be refused
//! for good, and each must get a response before the client's timeout.

use std::io;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use rollcall_protocol::bolt::{Frame, Kind};
use rollcall_protocol::sofa::Boxes;
use serde_json::json;

use crate::args::Burst;
use crate::harness::clients::{Clients, FrameHandler};
use crate::harness::host::CpuLayout;
use crate::harness::meter::{Meter, Window};
use crate::harness::options::CommonOptions;
use crate::harness::passive_clients::is_accepted;
use crate::harness::progress::Progress;
use crate::harness::target::Target;
use crate::harness::timeline::{latency_histogram, nanos};
use crate::harness::wire::{self, Registration};
use crate::report::{Plot, Report, ms, quantile_ms, rounded};

/// The time after which a missing response counts as lost.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout after which a real client resends its registration.
const CLIENT_TIMEOUT: Duration = Duration::from_millis(1_000);

const TITLE: &str = "burst: registrations at once";

/// Sends all bursts at once and waits for the responses.
pub(crate) fn run(
    common: &CommonOptions,
    options: &Burst,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let targets = Target::all(common, layout)?;
    let progress = Progress::new("burst", targets.len() * common.rounds);
    let mut latency = vec![latency_histogram(); targets.len()];
    for round in 0..common.rounds {
        for (target, latency) in targets.iter().zip(&mut latency) {
            progress.begin(format_args!("round {}, {}", round + 1, target.name));
            let meter = Meter::start(target);
            let responses = burst(target, options, round)?;
            let window = meter.stop();
            write_rows(target, options, &responses, &window, report);
            latency.add(&responses.latency).expect("of the same range");
            progress.step();
        }
    }
    drop(progress);
    let title = "From the burst to the answer".to_owned();
    let names = targets.iter().map(|target| target.name.as_str());
    report.plot(TITLE, Plot::distribution(title, "ms", names.zip(&latency)));
    Ok(())
}

fn burst(target: &Target, options: &Burst, round: usize) -> io::Result<BurstResponses> {
    let mut clients = Clients::new()?;
    let connections = clients.connect(target.address, options.connections)?;
    let bursts: Vec<_> = connections.map(|connection| frames(options, connection, round)).collect();
    let mut responses = BurstResponses::new();
    let expected = options.connections * options.registrations;
    responses.start = Instant::now();
    for (connection, frames) in bursts.iter().enumerate() {
        clients.register(connection, frames)?;
    }
    clients.poll_until(TIMEOUT, &mut responses, |responses| {
        responses.accepted + responses.refused >= expected
    })?;
    responses.missing = expected.saturating_sub(responses.accepted + responses.refused);
    Ok(responses)
}

fn frames(options: &Burst, connection: usize, round: usize) -> Vec<u8> {
    let boxes: Boxes = ["10.0.0.1:12200?zone=a"].into_iter().collect();
    let mut frames = Vec::new();
    for number in 0..options.registrations {
        let registration = Registration {
            data_id: format!("com.example.Burst{}:1.0@DEFAULT", number % 100),
            register_id: wire::register_id(
                1,
                (round * options.connections + connection) * options.registrations + number,
            ),
            version: 1,
        };
        registration.publish(u32::try_from(number).expect("a burst is small"), &boxes, &mut frames);
    }
    frames
}

struct BurstResponses {
    start: Instant,
    accepted: usize,
    refused: usize,
    missing: usize,
    closed: usize,
    last: Duration,
    latency: Histogram<u64>,
}

impl BurstResponses {
    fn new() -> Self {
        Self {
            start: Instant::now(),
            accepted: 0,
            refused: 0,
            missing: 0,
            closed: 0,
            last: Duration::ZERO,
            latency: latency_histogram(),
        }
    }
}

impl FrameHandler for BurstResponses {
    fn on_frame(&mut self, _: usize, frame: &Frame<'_>, _: &mut Vec<u8>) {
        if !matches!(frame.kind, Kind::Response { .. }) {
            return;
        }
        if is_accepted(frame) {
            self.accepted += 1;
        } else {
            self.refused += 1;
        }
        self.last = self.start.elapsed();
        self.latency.saturating_record(nanos(self.last));
    }

    fn on_close(&mut self, _: usize) {
        self.closed += 1;
    }
}

fn write_rows(
    target: &Target,
    options: &Burst,
    responses: &BurstResponses,
    window: &Window,
    report: &mut Report,
) {
    let name = &target.name;
    report.row(
        TITLE,
        json!({
            "connections": options.connections,
            "registrations_each": options.registrations,
            "server": name,
            "p50_ms": quantile_ms(&responses.latency, 0.5),
            "last_ms": ms(responses.last),
            "refused": responses.refused,
            "unanswered": responses.missing,
            "within_client_time_out": responses.last <= CLIENT_TIMEOUT,
            "server_us": window.server_us_each(options.connections * options.registrations).map(rounded),
        }),
    );
    if responses.refused + responses.missing + responses.closed > 0 {
        report.problem(format!(
            "{name}: {} refused, {} unanswered, {} connections ended",
            responses.refused, responses.missing, responses.closed
        ));
    }
}
