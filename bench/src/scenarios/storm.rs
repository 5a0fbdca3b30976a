//! The `storm` scenario: all clients of a deployment connect at once, and each publishes once and
//! subscribes twice. It measures the time until every client has complete lists.
//!
//! Partial lists are acknowledged and ignored. One thread runs all clients, so requests are encoded
//! in advance, and pushes are compared as bytes instead of decoded where possible.

mod list;

use std::io;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use rollcall_protocol::bolt::{Frame, Kind as FrameKind};
use rollcall_protocol::sofa::{Boxes, received_data};
use serde_json::json;

use crate::args::Storm;
use crate::harness::clients::{Clients, FrameHandler};
use crate::harness::host::CpuLayout;
use crate::harness::meter::{self, Meter, Window};
use crate::harness::options::CommonOptions;
use crate::harness::passive_clients::is_accepted;
use crate::harness::progress::Progress;
use crate::harness::target::Target;
use crate::harness::timeline::{latency_histogram, nanos};
use crate::harness::wire::{self, Registration};
use crate::report::{Plot, Report, TimeSeries, format_number, median, ms, rounded};
use list::ListChecker;

/// The time after which the storm counts as failed.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Clients that connect between two polls.
const BATCH: usize = 50;
/// Registrations per client.
const REGISTRATIONS: usize = 3;
/// The registration id kind of a client's publisher.
const PUBLISHER: u16 = 1;
/// Subscriptions per client: its own service and the next one.
const SUBSCRIPTIONS: usize = 2;

/// The title of this scenario's table.
pub(crate) const TITLE: &str = "storm: everyone comes at once";

/// Runs one storm per round, each against a fresh server.
pub(crate) fn run(
    common: &CommonOptions,
    options: &Storm,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let progress = Progress::new("storm", common.rounds);
    let services = services(options);
    let mut servers: Vec<ServerResults> = Vec::new();
    for round in 0..common.rounds {
        progress.begin(format_args!("round {}", round + 1));
        for (index, target) in Target::all(common, layout)?.into_iter().enumerate() {
            let frames =
                Vec::from_iter((0..options.clients).map(|client| client_frames(client, services)));
            let deployment = Deployment::new(options.clients, services);
            let meter = Meter::start(&target);
            let storm = storm(&target, deployment, &frames)?;
            let window = meter.stop();
            if round == 0 {
                servers.push(ServerResults::new(&target.name));
            }
            servers[index].storms.push((storm, window));
            write_rows(&servers[0], &servers[index], options, report);
        }
        progress.step();
    }
    drop(progress);
    for server in &servers {
        let windows: Vec<_> = server.storms.iter().map(|(_, window)| *window).collect();
        meter::check_bottleneck("storm", &server.name, &windows, report);
    }
    draw(options, &servers, report);
    Ok(())
}

/// The results of one server.
struct ServerResults {
    name: String,
    storms: Vec<(Deployment, Window)>,
}

impl ServerResults {
    fn new(name: &str) -> Self {
        Self { name: name.to_owned(), storms: Vec::new() }
    }

    /// The median time until all clients were served, in milliseconds.
    fn total_ms(&self) -> f64 {
        median(self.storms.iter().map(|(storm, _)| ms(storm.total)))
    }

    fn waits(&self) -> Histogram<u64> {
        let mut waits = latency_histogram();
        for served in self.storms.iter().flat_map(|(storm, _)| storm.served()) {
            waits.saturating_record(nanos(served));
        }
        waits
    }

    fn arrivals(&self) -> TimeSeries {
        let lines = self.storms.iter().map(|(storm, _)| storm.arrivals());
        TimeSeries { name: self.name.clone(), lines: lines.collect() }
    }
}

fn services(options: &Storm) -> usize {
    (options.clients / options.publishers).max(1)
}

fn storm(
    target: &Target,
    mut deployment: Deployment,
    frames: &[Vec<u8>],
) -> io::Result<Deployment> {
    let mut clients = Clients::new()?;
    clients.retries.repeats_any_refusal = target.kind.has_weaker_guarantees();
    deployment.start = Instant::now();
    for batch in frames.chunks(BATCH) {
        let connections = clients.connect(target.address, batch.len())?;
        for (connection, frames) in connections.zip(batch) {
            deployment.clients[connection].connected_at = Some(Instant::now());
            clients.register(connection, frames)?;
        }
        clients.poll(Duration::ZERO, &mut deployment)?;
    }
    clients.poll_until(TIMEOUT, &mut deployment, |deployment| deployment.served == frames.len())?;
    deployment.total = deployment.start.elapsed();
    deployment.retries = clients.retries.count;
    Ok(deployment)
}

/// Encodes all registrations of a client.
fn client_frames(client: usize, services: usize) -> Vec<u8> {
    let registration = |service: usize, kind| Registration {
        data_id: list::data_id(service % services),
        register_id: wire::register_id(kind, client),
        version: 1,
    };
    let mut frames = Vec::new();
    registration(client, PUBLISHER).publish(1, &boxes(client), &mut frames);
    for subscription in 0..SUBSCRIPTIONS {
        let kind = subscriber(subscription);
        registration(client + subscription, kind).subscribe(1 + u32::from(kind), &mut frames);
    }
    frames
}

/// Returns the registration id kind of a subscription.
fn subscriber(subscription: usize) -> u16 {
    PUBLISHER + 1 + u16::try_from(subscription).expect("two subscriptions")
}

/// Returns a client's published value. All values have the same length.
fn boxes(client: usize) -> Boxes {
    let text = format!("10.0.0.1:12200?client={client:08}");
    [text.as_str()].into_iter().collect()
}

/// All clients of one storm.
struct Deployment {
    start: Instant,
    total: Duration,
    /// One per service.
    lists: Vec<ListChecker>,
    acknowledgement: Vec<u8>,
    clients: Vec<Client>,
    served: usize,
    pushes: usize,
    refused: usize,
    wrong: usize,
    /// Pushes whose version did not increase.
    stale: usize,
    closed: usize,
    retries: usize,
}

#[derive(Debug)]
struct Client {
    /// The registration ids of its subscriptions.
    register_ids: [String; SUBSCRIPTIONS],
    connected_at: Option<Instant>,
    answered: usize,
    /// Whether the list of each subscription is complete.
    complete: [bool; SUBSCRIPTIONS],
    versions: [i64; SUBSCRIPTIONS],
    served: Option<Duration>,
}

impl Deployment {
    fn new(clients: usize, services: usize) -> Self {
        let client = |number| Client {
            register_ids: std::array::from_fn(|subscription| {
                wire::register_id(subscriber(subscription), number)
            }),
            connected_at: None,
            answered: 0,
            complete: [false; SUBSCRIPTIONS],
            versions: [0; SUBSCRIPTIONS],
            served: None,
        };
        // Clients are assigned to services round-robin.
        let publishers = |service: usize| (clients - service).div_ceil(services);
        let list = |service| ListChecker::new(service, publishers(service), &boxes(0));
        Self {
            start: Instant::now(),
            total: Duration::ZERO,
            lists: (0..services).map(list).collect(),
            acknowledgement: wire::acknowledgement(),
            clients: (0..clients).map(client).collect(),
            served: 0,
            pushes: 0,
            refused: 0,
            wrong: 0,
            stale: 0,
            closed: 0,
            retries: 0,
        }
    }

    fn on_push(&mut self, connection: usize, content: &[u8]) {
        self.pushes += 1;
        let services = self.lists.len();
        let client = &mut self.clients[connection];
        let mut subscriptions = client.register_ids.iter().enumerate();
        let push = subscriptions.find_map(|(subscription, register_id)| {
            let list = &mut self.lists[(connection + subscription) % services];
            Some((subscription, list.check(content, register_id)?))
        });
        match push {
            Some((subscription, push)) if push.version > client.versions[subscription] => {
                client.versions[subscription] = push.version;
                client.complete[subscription] = push.is_complete;
            }
            Some(_) => self.stale += 1,
            None => self.wrong += 1,
        }
        self.update_served(connection);
    }

    /// Returns each client's wait time, in ascending order.
    fn served(&self) -> Vec<Duration> {
        let waits = self.clients.iter().filter_map(|client| client.served);
        let mut waits: Vec<_> = waits.collect();
        waits.sort_unstable();
        waits
    }

    /// Returns the cumulative number of served clients over time.
    fn arrivals(&self) -> Vec<(Instant, f64)> {
        let times =
            self.clients.iter().filter_map(|client| Some(client.connected_at? + client.served?));
        let mut times: Vec<_> = times.collect();
        times.sort_unstable();
        std::iter::once((self.start, 0.0))
            .chain(times.into_iter().zip((1..).map(f64::from)))
            .collect()
    }

    fn update_served(&mut self, connection: usize) {
        let client = &mut self.clients[connection];
        let is_served =
            client.answered == REGISTRATIONS && client.complete.iter().all(|complete| *complete);
        if is_served && client.served.is_none() {
            client.served = client.connected_at.map(|connected_at| connected_at.elapsed());
            self.served += 1;
        }
    }
}

impl FrameHandler for Deployment {
    fn on_frame(&mut self, connection: usize, frame: &Frame<'_>, out: &mut Vec<u8>) {
        match frame.kind {
            FrameKind::Request { .. } if frame.class == received_data::CLASS.as_bytes() => {
                self.on_push(connection, frame.content);
                wire::append_as(out, &self.acknowledgement, frame.request_id);
            }
            FrameKind::Response { .. } if is_accepted(frame) => {
                self.clients[connection].answered += 1;
                self.update_served(connection);
            }
            _ => self.refused += 1,
        }
    }

    fn on_close(&mut self, _: usize) {
        self.closed += 1;
    }
}

/// Reports a server's latest storm, compared with that of the first server.
fn write_rows(first: &ServerResults, server: &ServerResults, options: &Storm, report: &mut Report) {
    let name = &server.name;
    let (storm, window) = server.storms.last().expect("it just was");
    let (first_storm, first_window) = first.storms.last().expect("it went before");
    let served = storm.served();
    let median = served.get(served.len() / 2).copied().unwrap_or_default();
    let last = served.last().copied().unwrap_or_default();
    let each = |window: &Window| window.server_us_each(options.clients);
    let is_other = !std::ptr::eq(first, server);
    let time_ratio = ms(first_storm.total) / ms(storm.total);
    let cpu_ratio = each(first_window).zip(each(window)).map(|(ours, theirs)| ours / theirs);
    report.row(
        TITLE,
        json!({
            "clients": options.clients,
            "services": storm.lists.len(),
            "round": server.storms.len(),
            "server": name,
            "all_served_ms": ms(storm.total),
            "served_median_ms": ms(median),
            "served_max_ms": ms(last),
            "max_over_median": rounded(last.as_secs_f64() / median.as_secs_f64().max(1e-9)),
            "pushes": storm.pushes,
            "sent_again": storm.retries,
            "server_us_per_client": each(window).map(rounded),
            "server_busy": window.server_busy().map(rounded),
            "client_busy": rounded(window.client_busy()),
            "time_ratio": is_other.then(|| rounded(time_ratio)),
            "cpu_ratio": cpu_ratio.filter(|_| is_other).map(rounded),
        }),
    );
    let unserved = options.clients - storm.served;
    if unserved + storm.refused + storm.wrong + storm.stale + storm.closed > 0 {
        report.problem(format!(
            "{name}: {unserved} clients without complete lists, {} registrations refused, {} wrong pushes, {} whose version had not grown, {} connections ended",
            storm.refused, storm.wrong, storm.stale, storm.closed
        ));
    }
}

fn draw(options: &Storm, servers: &[ServerResults], report: &mut Report) {
    let seconds = |server: &ServerResults| format!("{:.2} s", server.total_ms() / 1e3);
    let comparison = servers.get(1);
    report.headline(
        servers.first().map(seconds).unwrap_or_default(),
        format!(
            "until {} clients that come at once have every list",
            format_number(options.clients as f64)
        ),
        comparison
            .map_or_else(String::new, |server| format!("{} {}", server.name, seconds(server))),
    );
    let waits: Vec<_> = servers.iter().map(ServerResults::waits).collect();
    let names = servers.iter().map(|server| server.name.as_str());
    report.plot(
        TITLE,
        Plot::distribution(
            "From its connect until a client has its lists".to_owned(),
            "ms",
            names.zip(&waits),
        ),
    );
    let arrivals = servers.iter().map(ServerResults::arrivals).collect();
    report.plot(TITLE, Plot::over_time("Clients served".to_owned(), "clients", arrivals));
}
