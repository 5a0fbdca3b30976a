//! Rolling restarts and upgrades, with clients that discover servers like the released SOFARegistry
//! clients.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io;
use std::time::{Duration, Instant};

use serde_json::json;

use super::fleet::{Fleet, ServerChooser};
use super::nodes::{ALL_ROLES, Nodes};
use crate::harness::clients::Address;
use crate::harness::host::CpuLayout;
use crate::harness::kind::Kind;
use crate::harness::target::{self};
use crate::report::{Report, ms, rounded};

/// The table title for the rolling restart.
pub(super) const TITLE: &str = "cluster: nodes are restarted one after the other";
/// The table title for the rolling upgrade.
pub(super) const UPGRADE_TITLE: &str = "cluster: nodes are upgraded one after the other, and back";
/// The number of cached server lists. Each is refreshed every 30 s, a few every second. With fewer
/// lists, chance would spread clients less evenly than real clients, which each have their own.
const LISTS: usize = 30 * LISTS_PER_REFRESH;
const LISTS_PER_REFRESH: usize = 20;
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between checks of the nodes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time limit for a condition. It exceeds every observation time.
const TIMEOUT: Duration = Duration::from_secs(180);
/// The largest relative deviation of a node's client count from the average that counts as even.
const EVEN_SPREAD_MAX: f64 = 0.1;

/// Gracefully restarts each node, then waits up to `even_within` for the clients to spread evenly.
pub(super) fn run(
    nodes: &mut Nodes,
    clients: usize,
    even_within: Duration,
    report: &mut Report,
) -> io::Result<()> {
    let (mut fleet, mut server_lists) = connect_clients(nodes, clients)?;
    let mut events = Vec::new();
    for number in 0..nodes.count() {
        restart(nodes, number, &mut fleet, &mut server_lists, &mut events)?;
    }
    let restarted = Instant::now();
    fleet.run_until(&mut server_lists, |server_lists| {
        let is_over = restarted.elapsed() >= even_within;
        Ok(is_over || server_lists.poll(nodes, |nodes| Ok(spread(nodes)? <= EVEN_SPREAD_MAX))?)
    })?;
    let even = restarted.elapsed();
    fleet.draw(TITLE, &events, report);
    let faults = fleet.take_faults();
    let disconnects = fleet.disconnects();
    report.row(
        TITLE,
        json!({
            "clients": clients,
            "even_after_ms": ms(even),
            "spread_percent": (spread(nodes)? * 100.0).round(),
            "most_reconnects_of_a_client": disconnects.iter().max(),
            "reconnects_each": disconnects.iter().sum::<usize>() as f64 / clients as f64,
            "shorter": faults.shorter,
            "versions_back": faults.version_regressions,
            "wrong": faults.wrong,
        }),
    );
    Ok(())
}

/// Upgrades a cluster node by node from the `ROLLCALL_OTHER` build to this one and back, with
/// clients connected.
pub(super) fn upgrade(layout: CpuLayout, clients: usize, report: &mut Report) -> io::Result<()> {
    // Build first: clients would time out during a build.
    target::binary()?;
    let mut nodes = Nodes::start_as(Kind::Other, &[ALL_ROLES; 3], layout)?;
    let (mut fleet, mut server_lists) = connect_clients(&nodes, clients)?;
    let mut events = Vec::new();
    for kind in [Kind::Rollcall, Kind::Other] {
        nodes.kind = kind;
        let started = Instant::now();
        for number in 0..nodes.count() {
            restart(&mut nodes, number, &mut fleet, &mut server_lists, &mut events)?;
        }
        let faults = fleet.take_faults();
        report.row(
            UPGRADE_TITLE,
            json!({
                "to": kind.name(),
                "clients": clients,
                "seconds": rounded(started.elapsed().as_secs_f64()),
                "shorter": faults.shorter,
                "versions_back": faults.version_regressions,
                "wrong": faults.wrong,
            }),
        );
    }
    fleet.draw(UPGRADE_TITLE, &events, report);
    Ok(())
}

/// Connects the clients, which initially know all nodes.
fn connect_clients(nodes: &Nodes, clients: usize) -> io::Result<(Fleet, ServerLists)> {
    let all = nodes.addresses();
    Ok((Fleet::connect(clients, &all)?, ServerLists::new(all)))
}

/// Keeps the clients running for `time`. A client that is asked to move reconnects to a node from
/// its list.
pub(super) fn keep_running(nodes: &Nodes, fleet: &mut Fleet, time: Duration) -> io::Result<()> {
    let end = Instant::now() + time;
    keep_running_until(nodes, fleet, |_| Ok(Instant::now() >= end))
}

/// Like [`keep_running`], until a condition holds.
pub(super) fn keep_running_until(
    nodes: &Nodes,
    fleet: &mut Fleet,
    is_done: impl Fn(&Nodes) -> io::Result<bool>,
) -> io::Result<()> {
    let start = Instant::now();
    let mut server_lists = ServerLists::new(nodes.addresses());
    fleet.run_until(&mut server_lists, |server_lists| {
        if start.elapsed() > TIMEOUT {
            return Err(io::Error::other(format!(
                "the nodes have not recovered after {TIMEOUT:?}"
            )));
        }
        server_lists.poll(nodes, &is_done)
    })
}

/// Gracefully stops a node, restarts it with the currently selected build, and waits until all
/// slots are balanced.
fn restart(
    nodes: &mut Nodes,
    number: usize,
    fleet: &mut Fleet,
    server_lists: &mut ServerLists,
    events: &mut Vec<(Instant, String)>,
) -> io::Result<()> {
    let mut note = |what: &str| events.push((Instant::now(), format!("node{} {what}", number + 1)));
    note("is to end");
    nodes.terminate(number);
    fleet.run_until(server_lists, |server_lists| {
        server_lists.poll(nodes, Nodes::has_exited(number))
    })?;
    nodes.spawn(number)?;
    nodes.all_ready()?;
    note("serves");
    fleet.run_until(server_lists, |server_lists| server_lists.poll(nodes, Nodes::is_settled))
}

/// Returns the largest relative deviation of a node's client count from the average.
fn spread(nodes: &Nodes) -> io::Result<f64> {
    let counts = nodes.running();
    let counts = counts.map(|(_, node)| node.metric("rollcall_connections"));
    let counts = counts.collect::<io::Result<Vec<_>>>()?;
    let average = counts.iter().sum::<u64>() as f64 / counts.len() as f64;
    let deviations = counts.iter().map(|it| (*it as f64 - average).abs());
    Ok(deviations.fold(0.0, f64::max) / average.max(1.0))
}

/// The server lists cached by groups of clients, refreshed at different times.
struct ServerLists {
    lists: Vec<Vec<Address>>,
    next: usize,
    /// Has fixed keys, so that every run makes the same choices.
    hasher: BuildHasherDefault<DefaultHasher>,
    choices: u64,
    refreshed_at: Instant,
    polled_at: Instant,
}

impl ServerLists {
    fn new(all: Vec<Address>) -> Self {
        Self {
            lists: vec![all; LISTS],
            next: 0,
            hasher: BuildHasherDefault::new(),
            choices: 0,
            refreshed_at: Instant::now(),
            polled_at: Instant::now(),
        }
    }

    /// Evaluates a condition at most once per poll interval, and refreshes the server lists that
    /// are due.
    fn poll(
        &mut self,
        nodes: &Nodes,
        condition: impl Fn(&Nodes) -> io::Result<bool>,
    ) -> io::Result<bool> {
        if self.polled_at.elapsed() < POLL_INTERVAL {
            return Ok(false);
        }
        self.polled_at = Instant::now();
        if self.refreshed_at.elapsed() >= REFRESH_INTERVAL {
            self.refreshed_at += REFRESH_INTERVAL;
            for _ in 0..LISTS_PER_REFRESH {
                self.next = (self.next + 1) % LISTS;
                let servers = nodes.servers()?;
                // Clients ignore an empty list.
                if !servers.is_empty() {
                    self.lists[self.next] = servers;
                }
            }
        }
        condition(nodes)
    }
}

impl ServerChooser for ServerLists {
    fn choose(&mut self, client: usize) -> Address {
        self.choices += 1;
        let list = &self.lists[client % LISTS];
        list[self.hasher.hash_one(self.choices) as usize % list.len()]
    }
}
