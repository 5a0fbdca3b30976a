//! The `config` scenario: the time until a change of a configuration entry has reached its listeners,
//! beside a naming push to the same clients and a commit, on one node and on three.

use std::io;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use serde_json::json;

use crate::args::ConfigStoreArgs;
use crate::harness::clients::{Address, Clients};
use crate::harness::host::CpuLayout;
use crate::harness::kind::Kind;
use crate::harness::options::CommonOptions;
use crate::harness::progress::Progress;
use crate::harness::target::Target;
use crate::harness::timeline::{latency_histogram, nanos};
use crate::harness::wire;
use crate::peers::nacos::config_store::{ConfigClients, ConfigStep};
use crate::report::goal::at_most;
use crate::report::{Plot, Report, quantile_ms, rounded};
use crate::scenarios::cluster::nodes::{ALL_ROLES, Nodes};

const TITLE: &str = "config: a change until all listeners have it";
/// The steps, which take turns, with their names in the plot.
const STEPS: [(ConfigStep, &str); 4] = [
    (ConfigStep::NamingPush, "naming push"),
    (ConfigStep::Commit, "commit"),
    (ConfigStep::Notified, "notified"),
    (ConfigStep::Fetched, "fetched"),
];
/// The goals, by the number of nodes and the column.
const GOALS: [(usize, &str, &str); 4] = [
    (1, "notified_ratio", "config change notified, against a naming push plus a commit, 1 node"),
    (1, "fetched_ratio", "config change fetched, against a naming push plus a commit, 1 node"),
    (3, "notified_ratio", "config change notified, against a naming push plus a commit, 3 nodes"),
    (3, "fetched_ratio", "config change fetched, against a naming push plus a commit, 3 nodes"),
];
const TIMEOUT: Duration = Duration::from_secs(60);
/// The pause between changes, in which the servers handle the acknowledgements.
const QUIET: Duration = Duration::from_millis(30);
/// How many listeners connect at a time.
const SET_UP_BATCH: usize = 100;

pub(crate) fn run(
    common: &CommonOptions,
    options: &ConfigStoreArgs,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let single = Target::start(Kind::ForNacos, layout, common.cores)?;
    measure(&[single.address], options, report)?;
    drop(single);
    let nodes = Nodes::start_as(Kind::ForNacos, &[ALL_ROLES; 3], layout)?;
    measure(&nodes.grpc_addresses(), options, report)?;
    for (nodes, column, goal) in GOALS {
        let ratio = report.figure(TITLE, &[("nodes", json!(nodes))], column);
        at_most(report, goal, "x", ratio, 2.0, 1.0);
    }
    Ok(())
}

fn measure(servers: &[Address], options: &ConfigStoreArgs, report: &mut Report) -> io::Result<()> {
    let nodes = servers.len();
    let progress = Progress::new(format!("config changes, nodes: {nodes}"), options.changes + 1);
    let mut bench = ConfigBench::set_up(servers, options.listeners)?;
    let mut times: [Histogram<u64>; 4] = STEPS.map(|_| latency_histogram());
    // The first round warms up.
    for round in 0..=options.changes {
        for ((step, _), times) in STEPS.into_iter().zip(&mut times) {
            // The entries are written on each node in turn. An instance belongs to one connection.
            let writer = if step == ConfigStep::NamingPush { 0 } else { round % nodes };
            let time = bench.change(step, writer, options.payload)?;
            if round > 0 {
                times.saturating_record(nanos(time));
            }
        }
        progress.step();
    }
    let [push, commit, notified, fetched] = times.each_ref().map(|it| quantile_ms(it, 0.5));
    report.row(
        TITLE,
        json!({
            "nodes": nodes,
            "listeners": options.listeners,
            "bytes": options.payload,
            "naming_push_ms": push,
            "commit_ms": commit,
            "notified_ms": notified,
            "fetched_ms": fetched,
            "notified_ratio": rounded(notified / (push + commit)),
            "fetched_ratio": rounded(fetched / (push + commit)),
        }),
    );
    let series = STEPS.map(|(_, name)| name).into_iter().zip(&times);
    let plot = Plot::distribution(format!("Nodes: {nodes}"), "ms", series);
    report.plot(TITLE, plot);
    Ok(())
}

/// One writer on each node, and the listeners spread over the nodes.
struct ConfigBench {
    sockets: Clients,
    clients: ConfigClients,
    writers: usize,
    changes: u64,
}

impl ConfigBench {
    fn set_up(servers: &[Address], listeners: usize) -> io::Result<Self> {
        let mut bench = Self {
            sockets: Clients::new()?,
            clients: ConfigClients::default(),
            writers: servers.len(),
            changes: 0,
        };
        for (connection, &server) in (0..bench.writers + listeners).zip(servers.iter().cycle()) {
            bench.sockets.connect(server, 1)?;
            let first_bytes = bench.clients.open(connection >= bench.writers);
            bench.sockets.send(connection, &first_bytes)?;
            if connection % SET_UP_BATCH == 0 {
                bench.wait("calls have no response", |it| it.unanswered)?;
            }
        }
        bench.settle()?;
        Ok(bench)
    }

    /// Makes a change, and returns how long it took to arrive.
    fn change(&mut self, step: ConfigStep, writer: usize, bytes: usize) -> io::Result<Duration> {
        self.changes += 1;
        let text = wire::text(self.changes, bytes);
        let request = self.clients.change(step, text, writer, self.writers);
        let start = Instant::now();
        self.sockets.send(writer, &request)?;
        self.wait("clients lack a change", |it| it.behind)?;
        let time = start.elapsed();
        self.settle()?;
        Ok(time)
    }

    fn settle(&mut self) -> io::Result<()> {
        self.wait("calls have no response", |it| it.unanswered)?;
        self.sockets.drain(QUIET, TIMEOUT, &mut self.clients)
    }

    /// Waits until a count is zero.
    fn wait(&mut self, what: &str, count: fn(&ConfigClients) -> usize) -> io::Result<()> {
        let is_over = |it: &ConfigClients| count(it) == 0 || it.closed > 0;
        self.sockets.poll_until(TIMEOUT, &mut self.clients, is_over)?;
        match (count(&self.clients), self.clients.closed) {
            (0, 0) => Ok(()),
            (left, closed) => {
                Err(io::Error::other(format!("{left} {what}; {closed} connections ended")))
            }
        }
    }
}
