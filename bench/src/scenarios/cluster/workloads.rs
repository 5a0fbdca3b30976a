//! The workloads of the cluster steps.

use std::io;
use std::time::Instant;

use serde_json::Value as Json;

use crate::load::cluster::Cluster;
use crate::load::fleet::Fleet;
use crate::load::plan::FleetSpec;
use crate::load::workload::Protocol;
use crate::report::{Plot, Report};

/// Applications per service.
const PROVIDERS: usize = 20;
/// The protocols of a service's applications, in turn.
const PROTOCOLS: [Protocol; 4] = [Protocol::Bolt, Protocol::Grpc, Protocol::Bolt, Protocol::Bolt];
/// With its address, a value has about 200 bytes. A change replaces only a few of them.
const PROBE_METADATA_BYTES: usize = 186;
/// The requests that a client of a population sends before it awaits their responses.
const POPULATION_CALLS_MAX: usize = 300;

/// Bolt and Nacos applications, each of which provides one service and consumes two. They start at
/// the nodes `at` in turn. The `newcomers` after them only consume, and have not joined yet.
pub(super) fn applications(
    cluster: Cluster,
    at: &[usize],
    count: usize,
    newcomers: usize,
) -> io::Result<Fleet> {
    let services = (count / PROVIDERS).max(1);
    let mut spec = FleetSpec::new(services, 0);
    for client in 0..count + newcomers {
        let protocol = PROTOCOLS[client / services % PROTOCOLS.len()];
        let consumes = [client % services, (client + 1) % services];
        let provides = (client < count).then_some(consumes[0]);
        spec.add_client(protocol, at[client % at.len()], provides, consumes);
    }
    let mut fleet = Fleet::new(spec, cluster)?;
    fleet.set_up(count)?;
    Ok(fleet)
}

/// Clients for timed changes: one publisher of several services, and subscribers of all of them.
pub(super) struct Probe<'a> {
    pub(super) services: usize,
    /// The nodes of the clients, which are numbered in this order.
    pub(super) publisher: usize,
    pub(super) nacos_subscribers: &'a [usize],
    pub(super) bolt_subscribers: &'a [usize],
}

impl Probe<'_> {
    pub(super) fn start(&self, cluster: Cluster) -> io::Result<Fleet> {
        let mut spec = FleetSpec::new(self.services, 0);
        spec.workload.metadata_bytes = PROBE_METADATA_BYTES;
        spec.options.calls_max = Some(self.services);
        spec.options.is_global = true;
        spec.add_client(Protocol::Bolt, self.publisher, 0..self.services, []);
        for &node in self.nacos_subscribers {
            spec.add_client(Protocol::Grpc, node, [], 0..self.services);
        }
        for &node in self.bolt_subscribers {
            spec.add_client(Protocol::Bolt, node, [], 0..self.services);
        }
        let mut fleet = Fleet::new(spec, cluster)?;
        fleet.set_up(1 + self.nacos_subscribers.len())?;
        // These join after the setup, so that their first lists are checked too.
        fleet.join(self.bolt_subscribers.len());
        fleet.await_served()?;
        Ok(fleet)
    }
}

/// Services whose publishers never change. Whatever is sent again after a fault is the cost of that fault.
#[derive(Clone, Copy, Debug)]
pub(super) struct Population {
    pub(super) services: usize,
    pub(super) publishers_each: usize,
    pub(super) value_bytes: usize,
}

impl Population {
    pub(super) fn publishers(self) -> usize {
        self.services * self.publishers_each
    }

    /// The size of all published values.
    pub(super) fn data_bytes(self) -> f64 {
        (self.publishers() * self.value_bytes) as f64
    }

    /// A client with an equal share of the publishers at each of the nodes `publishing`, and then one that
    /// subscribes to everything at each of the nodes `subscribing`.
    pub(super) fn spec(self, publishing: &[usize], subscribing: &[usize]) -> FleetSpec {
        let mut spec = FleetSpec::new(self.services, 0);
        spec.options.value_bytes = self.value_bytes;
        spec.options.calls_max = Some(POPULATION_CALLS_MAX);
        for (first, &node) in publishing.iter().enumerate() {
            let share = (first..self.publishers()).step_by(publishing.len());
            spec.add_client(Protocol::Bolt, node, share.map(|it| it / self.publishers_each), []);
        }
        for &node in subscribing {
            spec.add_client(Protocol::Bolt, node, [], 0..self.services);
        }
        spec
    }

    /// Publishes, then subscribes, and waits for all lists.
    pub(super) fn start(
        self,
        cluster: Cluster,
        publishing: &[usize],
        subscribing: &[usize],
    ) -> io::Result<Fleet> {
        let mut fleet = Fleet::new(self.spec(publishing, subscribing), cluster)?;
        fleet.join(publishing.len());
        fleet.await_served()?;
        fleet.set_up(subscribing.len())?;
        Ok(fleet)
    }
}

/// Appends the faults that the clients have seen since the previous row.
pub(super) fn with_faults(mut row: Json, fleet: &Fleet) -> Json {
    let faults = fleet.take_faults();
    row["shorter"] = faults.shorter.into();
    row["versions_back"] = faults.versions_back.into();
    row["wrong"] = faults.wrong.into();
    row
}

/// Plots the rate of received lists, with `events` as markers.
pub(super) fn draw_lists(
    fleet: &Fleet,
    title: &str,
    events: &[(Instant, String)],
    report: &mut Report,
) {
    let timelines = fleet.take_timelines();
    let lists = timelines.lists.rates("lists shown");
    let shorter = timelines.shorter_lists.rates("lists that lacked a publisher");
    let plot = Plot::over_time(
        "Lists that clients were shown".to_owned(),
        "a second",
        vec![lists, shorter],
    );
    report.plot(title, plot.with_events(events));
}
