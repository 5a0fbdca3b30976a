//! The `goals` scenario: measures all single-node performance goals in one run.
//!
//! Each step runs a regular scenario and adds its tables and plots. The goals are then read from
//! those tables, so the evaluation matches what is shown.

use std::io;

use serde_json::{Value as Json, json};

use crate::args::{
    Cores, Fanout, Goals, Idle, Journal, Listings, Nacos, Neighbours, Publish, Scaling,
    ScalingLoad, Stalled, Storm, TEXT_BYTES,
};
use crate::harness::host::CpuLayout;
use crate::harness::interrupt;
use crate::harness::kind::Kind;
use crate::harness::options::CommonOptions;
use crate::harness::options::peer_result;
use crate::harness::steal_time::StealTime;
use crate::report::goal::{at_least, at_most, figure, measurement};
use crate::report::{Bound, Goal, Measured, Report, median, rounded};
use crate::scenarios::{
    cores, fanout, idle, journal, listings, nacos, neighbours, publish, scaling, stalled, storm,
};

/// The third-party servers that goals are compared with.
pub(crate) const PEERS: [Kind; 3] = [Kind::Redis, Kind::Sofaregistry, Kind::Rnacos];
/// The size of the published value in fan-outs.
const PAYLOAD: usize = 1 << 10;
const OUTSTANDING: [usize; 2] = [1, 32];
/// The maximum number of storm rounds. Each starts a fresh server.
const STORMS: usize = 3;

/// The sizes and durations of all steps.
#[derive(Debug)]
struct Sizes {
    many: usize,
    most: usize,
    storm_clients: usize,
    connections: usize,
    idle: [usize; 2],
    records: usize,
    /// The idle time before the server's memory is read.
    rest_ms: u64,
    round_ms: u64,
    load_ms: u64,
    after_s: u64,
}

/// The sizes for which the goals are defined.
const FULL: Sizes = Sizes {
    many: 1_000,
    most: 9_000,
    storm_clients: 8_000,
    connections: 64,
    idle: [1_000, 10_000],
    records: 100_000,
    rest_ms: 2_000,
    round_ms: 1_000,
    load_ms: 8_000,
    after_s: 5,
};

/// Sizes just large enough to check that every goal can be measured.
const SHORT: Sizes = Sizes {
    many: 50,
    most: 100,
    storm_clients: 100,
    connections: 4,
    idle: [20, 50],
    records: 500,
    rest_ms: 50,
    round_ms: 100,
    load_ms: 400,
    after_s: 0,
};

/// A scenario with its options.
type Step = fn(&CommonOptions, &Sizes, CpuLayout, &mut Report) -> io::Result<()>;

/// The number of HTTP clients that list everything in a loop.
const QUERY_CLIENTS: usize = 8;

/// The steps, in order.
const STEPS: [(&str, Step); 13] = [
    ("fan-out to many", fan_out_to_many),
    ("fan-out to most", fan_out_to_most),
    ("fan-out beside SOFARegistry", fan_out_against_sofaregistry),
    ("registrations", registrations),
    ("storm", clients_at_once),
    ("memory", memory),
    ("two cores beside one", two_cores),
    ("two cores on two CPUs", cores_apart),
    ("neighbours of a fan-out", during_fan_out),
    ("subscribers that never read", with_non_readers),
    ("others who list everything", with_queries),
    ("the journal", with_journal),
    ("Nacos clients", with_nacos),
];

/// Runs every step, then evaluates the goals. A failed step invalidates the result but does not
/// stop the other steps.
pub(crate) fn run(
    common: &CommonOptions,
    options: &Goals,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let sizes = if options.short { &SHORT } else { &FULL };
    if options.short {
        report.doubt(
            "a short run: everything is far smaller than the numbers to reach say".to_owned(),
        );
    }
    for (index, (what, step)) in STEPS.iter().enumerate() {
        interrupt::check()?;
        eprintln!("== {what} ({} of {})", index + 1, STEPS.len());
        let steal = StealTime::now();
        if let Err(error) = step(common, sizes, layout, report) {
            report.problem(format!("{what}: {error}"));
        }
        steal.note_if_high(what, report);
    }
    evaluate_fan_outs(common, sizes, report);
    evaluate_against_sofaregistry(common, sizes, report);
    evaluate_registrations(sizes, report);
    evaluate_memory(sizes, report);
    evaluate_cores(layout, report);
    evaluate_isolation(report);
    journal::evaluate_goals(report);
    nacos::evaluate_goals(common, &nacos_clients(sizes), report);
    Ok(())
}

/// Returns options that compare the first server with `others`, skipping those not installed.
fn compared_with(common: &CommonOptions, others: &[Kind]) -> CommonOptions {
    let is_there = |kind: &&Kind| !kind.is_peer() || common.vs.contains(kind);
    CommonOptions { vs: others.iter().filter(is_there).copied().collect(), ..common.clone() }
}

fn fan_out(subscribers: usize) -> Fanout {
    Fanout { subscribers: vec![subscribers], payload: vec![PAYLOAD], changes: None }
}

fn fan_out_to_many(
    common: &CommonOptions,
    sizes: &Sizes,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let others = [Kind::Floor, Kind::FloorAcks, Kind::Redis];
    fanout::run(&compared_with(common, &others), &fan_out(sizes.many), layout, report)
}

fn fan_out_to_most(
    common: &CommonOptions,
    sizes: &Sizes,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let common = compared_with(common, &[Kind::FloorAcks]);
    fanout::run(&common, &fan_out(sizes.most), layout, report)
}

fn fan_out_against_sofaregistry(
    common: &CommonOptions,
    sizes: &Sizes,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let common = compared_with(common, &[Kind::Sofaregistry]);
    fanout::run(&common, &fan_out(1), layout, report)?;
    if common.vs.is_empty() {
        return Ok(());
    }
    fanout::run(&common, &fan_out(sizes.many), layout, report)
}

fn registrations(
    common: &CommonOptions,
    sizes: &Sizes,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let options = Publish {
        connections: sizes.connections,
        outstanding: OUTSTANDING.to_vec(),
        payload: TEXT_BYTES,
        round_ms: sizes.round_ms,
        subscriber: false,
        spread: false,
        random: false,
    };
    let common = compared_with(common, &[Kind::Toy]);
    publish::run(&common, &options, layout, report)?;
    let alone = Publish { connections: 1, outstanding: vec![1], ..options };
    publish::run(&common, &alone, layout, report)
}

fn clients_at_once(
    common: &CommonOptions,
    sizes: &Sizes,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let common = CommonOptions { rounds: STORMS.min(common.rounds), ..compared_with(common, &[]) };
    let options = Storm { clients: sizes.storm_clients, publishers: 20 };
    storm::run(&common, &options, layout, report)
}

/// Measures connections and publishers on separate fresh servers, so that one cannot reuse memory
/// freed by the other.
fn memory(
    common: &CommonOptions,
    sizes: &Sizes,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let mut options = Idle {
        connections: sizes.idle.to_vec(),
        publishers: 0,
        after_s: sizes.after_s,
        rest_ms: sizes.rest_ms,
    };
    idle::run(common, &options, layout, report)?;
    options.connections.truncate(1);
    options.publishers = sizes.records;
    idle::run(common, &options, layout, report)
}

fn two_cores(
    common: &CommonOptions,
    sizes: &Sizes,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let options = Cores {
        connections: sizes.connections,
        outstanding: OUTSTANDING.to_vec(),
        subscribers: sizes.many,
        payload: PAYLOAD,
        round_ms: sizes.round_ms / cores::ROUNDS as u64,
    };
    cores::run(common, &options, layout, report)
}

fn cores_apart(
    common: &CommonOptions,
    sizes: &Sizes,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    if layout.dedicated.is_none() {
        return Ok(());
    }
    let options = Scaling {
        core_counts: vec![2],
        loads: vec![ScalingLoad::Bolt],
        svg: None,
        connections: Some(sizes.connections),
        outstanding: OUTSTANDING[1],
        round_ms: sizes.round_ms,
    };
    scaling::run(common, &options, layout, report)
}

fn during_fan_out(
    common: &CommonOptions,
    sizes: &Sizes,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let options = Neighbours {
        subscribers: sizes.most,
        payload: PAYLOAD,
        listed: sizes.records / 10,
        rate: 250,
        load_ms: sizes.load_ms,
    };
    neighbours::run(&compared_with(common, &[]), &options, layout, report)
}

fn with_non_readers(
    common: &CommonOptions,
    sizes: &Sizes,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let options =
        Stalled { subscribers: sizes.many, stalled_percent: 1, payload: PAYLOAD, changes: 160 };
    stalled::run(common, &options, layout, report)
}

fn with_journal(
    common: &CommonOptions,
    sizes: &Sizes,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let options = Journal {
        connections: sizes.connections,
        round_ms: sizes.round_ms,
        subscribers: sizes.many,
        payload: PAYLOAD,
        publishers: sizes.records,
    };
    journal::measure(common, &options, layout, report)
}

fn with_nacos(
    common: &CommonOptions,
    sizes: &Sizes,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    nacos::measure(common, &nacos_clients(sizes), layout, report)
}

fn nacos_clients(sizes: &Sizes) -> Nacos {
    Nacos {
        subscribers: sizes.many,
        payload: PAYLOAD,
        connections: sizes.connections,
        round_ms: sizes.round_ms,
        idle: sizes.idle[1],
        rest_ms: sizes.rest_ms,
        frozen: sizes.after_s > 0,
        http_port: None,
    }
}

fn evaluate_fan_outs(common: &CommonOptions, sizes: &Sizes, report: &mut Report) {
    let of = |report: &Report, subscribers: usize, server: &str, name: &str| {
        let row = [
            ("subscribers", json!(subscribers)),
            ("bytes", json!(PAYLOAD)),
            ("server", json!(server)),
        ];
        report.figure(fanout::TITLE, &row, name)
    };
    let time = |report: &Report, subscribers| of(report, subscribers, "floor+acks", "time_ratio");
    let many = time(report, sizes.many);
    let most = time(report, sizes.most);
    let cpu = of(report, sizes.many, "floor+acks", "cpu_ratio");
    at_most(report, "fan-out, 1,000 x 1 KiB, p50 against floor+acks", "x", many, 1.5, 1.25);
    at_most(report, "server CPU per delivery against floor+acks", "x", cpu, 1.5, 1.25);
    // (Rollcall / floor) / (Rollcall / Redis) = Redis / floor.
    let redis = of(report, sizes.many, "redis", "cpu_ratio")
        .zip(of(report, sizes.many, "floor", "cpu_ratio"))
        .map(|(by_redis, by_floor)| by_floor / by_redis);
    let against_redis = cpu.zip(redis).map(|(ours, theirs)| ours / theirs);
    report.goal(Goal {
        measure: "the same, against that of Redis against a send-only floor",
        measured: peer_result(common, Kind::Redis, against_redis),
        unit: "x",
        must: None,
        stretch: Some(Bound::AtMost(1.0)),
    });
    at_most(report, "fan-out, 9,000 x 1 KiB, p50 against floor+acks", "x", most, 1.5, 1.3);
}

fn evaluate_against_sofaregistry(common: &CommonOptions, sizes: &Sizes, report: &mut Report) {
    let goals = [
        ("change until 1 subscriber has it, times faster than SOFARegistry", 1, 100.0, 500.0),
        ("change until 1,000 have it, times faster than SOFARegistry", sizes.many, 40.0, 80.0),
    ];
    for (measure, subscribers, must, stretch) in goals {
        // The ratio in the table is rounded too coarsely, so compute it from the latencies.
        let p50_ms = |kind: Kind| {
            let row = [("subscribers", json!(subscribers)), ("server", json!(kind.name()))];
            report.figure(fanout::TITLE, &row, "p50_ms")
        };
        let ours = p50_ms(Kind::Rollcall);
        let faster = p50_ms(Kind::Sofaregistry).zip(ours);
        let faster = faster.map(|(theirs, ours)| theirs / ours);
        report.goal(Goal {
            measure,
            measured: peer_result(common, Kind::Sofaregistry, faster),
            unit: "x",
            must: Some(Bound::AtLeast(must)),
            stretch: Some(Bound::AtLeast(stretch)),
        });
    }
}

fn evaluate_registrations(sizes: &Sizes, report: &mut Report) {
    let goals = [
        ("registrations/s, 64 connections, one at a time, against a toy server", 1, 0.6, 0.85),
        ("registrations/s, 64 connections, 32 outstanding, against a toy server", 32, 0.5, 0.75),
    ];
    for (measure, outstanding, must, stretch) in goals {
        let row = [
            ("connections", json!(sizes.connections)),
            ("outstanding", json!(outstanding)),
            ("server", json!(Kind::Toy.name())),
        ];
        let ratio = report.figure(publish::TITLE, &row, "rate_ratio");
        at_least(report, measure, "x", ratio, must, stretch);
    }
    let row = [("connections", json!(1)), ("server", json!(Kind::Rollcall.name()))];
    let alone = report.figure(publish::TITLE, &row, "p50_us");
    let measure = "registration of a client alone on a node that sleeps, p50";
    at_most(report, measure, " us", alone, 200.0, 60.0);
    let storms = report.figures(storm::TITLE, &[], "all_served_ms");
    let storm = (!storms.is_empty()).then(|| median(storms) / 1e3);
    let measure = "storm of 8,000 clients until every list is complete";
    at_most(report, measure, " s", storm, 4.0, 2.0);
}

fn evaluate_memory(sizes: &Sizes, report: &mut Report) {
    let of = |report: &Report, what: &str, count: usize, name: &str| {
        let row: [(&str, Json); 2] = [("what", json!(what)), ("count", json!(count))];
        report.figure(idle::TITLE, &row, name)
    };
    let connection = of(report, idle::CONNECTION, sizes.idle[1], "bytes_each");
    let record = of(report, idle::PUBLISHER, sizes.records, "overhead_bytes_each");
    let measure = "user memory per idle connection with a subscription";
    at_most(report, measure, " B", connection, 2_048.0, 1_024.0);
    let measure = "overhead per publisher record, all but its own text";
    at_most(report, measure, " B", record, 500.0, 300.0);
}

fn evaluate_cores(layout: CpuLayout, report: &mut Report) {
    let of = |report: &Report, load: &str| {
        let row = [("load", json!(load)), ("server", json!(cores::ONE_CORE))];
        report.figure(cores::TITLE, &row, "cpu_ratio")
    };
    let registrations =
        OUTSTANDING.map(|outstanding| of(report, &cores::registrations(outstanding)));
    let [one, many] = registrations;
    // Use the more expensive load, to avoid cherry-picking.
    let registration = one.zip(many).map(|(one, many)| one.max(many));
    let delivery = of(report, cores::DELIVERIES);
    let measure = "2 cores against 1 on one CPU, half crossing: server CPU per registration";
    measurement(report, measure, "x", registration);
    let measure = "the same: server CPU per delivery";
    measurement(report, measure, "x", delivery);
    let row = [("server", json!(scaling::ONE_CORE))];
    let faster = report.figure(scaling::TITLE, &row, "rate_ratio");
    let measured = if layout.dedicated.is_some() {
        figure(faster)
    } else {
        Measured::NotHere(format!("needs 4 CPUs, here are {}", layout.cpus))
    };
    report.goal(Goal {
        measure: "2 cores against 1, each on a CPU of its own: times faster",
        measured,
        unit: "x",
        must: Some(Bound::AtLeast(1.6)),
        stretch: Some(Bound::AtLeast(1.8)),
    });
}

fn with_queries(
    common: &CommonOptions,
    sizes: &Sizes,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let options = Listings {
        console: false,
        publishers: 3 * sizes.records,
        services: sizes.records,
        readers: QUERY_CLIENTS,
        rate: 250,
        load_ms: sizes.load_ms,
    };
    listings::run(&compared_with(common, &[]), &options, layout, report)
}

fn evaluate_isolation(report: &mut Report) {
    let of = |report: &Report, load: &str, name: &str| {
        let row = [("pushes_to_many", json!(load))];
        report.figure(neighbours::TITLE, &row, name)
    };
    let registration = of(report, neighbours::LOADED, "registration_p99_ms");
    let heartbeat = of(report, neighbours::LOADED, "heartbeat_p99_ms");
    let with_long_list = of(report, neighbours::LONG, "registration_p99_ms");
    let with_long_list = with_long_list.zip(registration);
    let with_long_list = with_long_list.map(|(long, short)| rounded(long / short));
    let measure = "p99 of a registration while 1 KiB goes to 9,000 others back to back";
    at_most(report, measure, " ms", registration, 10.0, 3.0);
    let measure = "p99 of a heartbeat, the same";
    at_most(report, measure, " ms", heartbeat, 20.0, 3.0);
    let measure = "p99 of a registration while 17 MB go to 100 others, against that";
    at_most(report, measure, "x", with_long_list, 2.0, 1.0);
    let row = [("server", json!(stalled::ALL_READ))];
    let others = report.figure(stalled::TITLE, &row, "p99_ratio");
    let measure = "p99 of the others while 1 % of 1,000 never read, against all reading";
    at_most(report, measure, "x", others, 1.2, 1.1);
    let pushes = |readers: usize| {
        let row = [("askers", json!(readers))];
        report.figure(listings::TITLE, &row, "push_p99_ms")
    };
    let slower = pushes(QUERY_CLIENTS).zip(pushes(0));
    let slower = slower.map(|(loaded, quiet)| rounded(loaded / quiet));
    let measure = "p99 of a push while 8 others list 300,000 publishers, against nobody";
    at_most(report, measure, "x", slower, 2.0, 1.5);
}
