//! The clients of a scenario. They run on a thread of their own, while the scenario causes faults,
//! makes changes and reads what they have seen.

use std::sync::{Arc, MutexGuard};
use std::time::{Duration, Instant};
use std::{io, thread};

use hdrhistogram::Histogram;
use rollcall_protocol::model::names::DataInfoId;

use super::cluster::Cluster;
use super::context::Run;
use super::link::{APP, GROUP};
use super::observer::{ClientStatus, Delivery, Faults, Observer, Receipt, TimedChanges, Timelines};
use super::plan::{FleetSpec, Plan};
use super::schedule::{self, Operation};
use super::tally::{Counter, Timing};
use super::worker::Workers;
use crate::harness::interrupt::{self, sleep_until};
use crate::harness::netns::NetnsGuard;
use crate::harness::wire;

/// The time limit for all clients to have their responses and lists, even right after a kill.
const TIMEOUT: Duration = Duration::from_secs(90);
/// The same for a timed change, and for the last operations of a schedule.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// After this many failed attempts per client without any connection, the address is taken to be wrong.
const UNREACHABLE_FROM: u64 = 3;
/// The size of a binary UUID, an IPv4 address and a port.
const ID_AND_ADDRESS_BYTES: usize = 22;

/// Running clients. On drop, they disconnect without deregistering.
pub(crate) struct Fleet {
    run: Arc<Run>,
    workers: Workers,
    /// The number of clients that have joined. They join in the order of their numbers.
    joined: usize,
}

impl Fleet {
    /// Creates the clients, which wait until they join. Their thread inherits the caller's CPU and priority.
    pub(crate) fn new(spec: FleetSpec, cluster: Cluster) -> io::Result<Self> {
        let _netns = cluster.netns_pid.map(NetnsGuard::enter).transpose()?;
        let plan = Plan::from_spec(spec, wire::random_id());
        let run = Arc::new(Run::new(plan, cluster, 1).observed());
        Ok(Self { workers: Workers::start(&run)?, run, joined: 0 })
    }

    /// Creates the clients, and sets up all of them.
    pub(crate) fn start(spec: FleetSpec, cluster: Cluster) -> io::Result<Self> {
        let mut fleet = Self::new(spec, cluster)?;
        fleet.set_up(fleet.run.plan.clients.len())?;
        Ok(fleet)
    }

    /// Lets the next `count` clients connect, register and subscribe. Does not wait.
    pub(crate) fn join(&mut self, count: usize) {
        for client in self.joined..self.joined + count {
            self.workers.send(client, Operation::Join, Instant::now());
        }
        self.joined += count;
    }

    /// Joins clients, and ends the setup when they are served. Every later list must be complete.
    pub(crate) fn set_up(&mut self, count: usize) -> io::Result<()> {
        self.join(count);
        self.await_served()?;
        self.run.measured_from.get_or_init(Instant::now);
        self.run.take_tally();
        let timelines = &mut self.observer().timelines;
        timelines.lists.begin();
        timelines.shorter_lists.begin();
        timelines.latencies.begin();
        Ok(())
    }

    /// The state of the clients that have joined.
    pub(crate) fn clients(&self) -> Vec<ClientStatus> {
        let mut all = self.workers.inspect();
        all.truncate(self.joined);
        all
    }

    /// Waits until a condition holds for every client, and returns their state. `what` names what they wait for.
    pub(crate) fn await_all(
        &self,
        what: &str,
        is_done: impl Fn(&ClientStatus) -> bool,
    ) -> io::Result<Vec<ClientStatus>> {
        self.await_within(TIMEOUT, what, is_done)
    }

    /// Waits until every client has all its responses and lists. Returns when the last one had them.
    pub(crate) fn await_served(&self) -> io::Result<Instant> {
        let clients = self.await_all("responses or lists", |it| it.served_at.is_some())?;
        Ok(clients.iter().filter_map(|it| it.served_at).max().unwrap_or_else(Instant::now))
    }

    fn await_within(
        &self,
        limit: Duration,
        what: &str,
        is_done: impl Fn(&ClientStatus) -> bool,
    ) -> io::Result<Vec<ClientStatus>> {
        let deadline = Instant::now() + limit;
        loop {
            let clients = self.clients();
            let left = clients.iter().filter(|it| !is_done(it)).count();
            if left == 0 {
                return Ok(clients);
            }
            let is_unreachable = self.count(Counter::Errors) >= UNREACHABLE_FROM * left as u64
                && clients.iter().all(|it| it.address.is_none());
            if is_unreachable {
                return Err(self.error("no client can connect"));
            }
            if Instant::now() > deadline {
                return Err(self.error(&format!("{left} clients lack {what} after {limit:?}")));
            }
            sleep_until(Instant::now() + POLL_INTERVAL)?;
        }
    }

    /// Changes the first provider of each topic at once, and waits for the responses and for all consumers.
    /// Returns the deliveries in ascending order of their topics.
    pub(crate) fn change(&self, topics: &[usize], receipt: Receipt) -> io::Result<Vec<Delivery>> {
        let plan = &self.run.plan;
        let subscriptions = plan.clients[..self.joined].iter().flat_map(|it| &it.consumes);
        let missing = topics.len() + subscriptions.filter(|it| topics.contains(it)).count();
        self.observer().changes = TimedChanges {
            receipt,
            missing,
            waiter: Some(thread::current()),
            ..TimedChanges::default()
        };
        let start = Instant::now();
        for &topic in topics {
            self.workers.send(plan.client_of(topic, 0), Operation::TimedChange(topic), start);
        }
        while self.observer().changes.missing > 0 {
            interrupt::check()?;
            if start.elapsed() > CHANGE_TIMEOUT {
                return Err(self.error(&format!(
                    "a change has not reached all clients after {CHANGE_TIMEOUT:?}"
                )));
            }
            thread::park_timeout(POLL_INTERVAL);
        }
        Ok(std::mem::take(&mut self.observer().changes).by_topic.into_values().collect())
    }

    /// Starts the workload's operations when they are due, until its duration has passed or `is_over` holds.
    pub(crate) fn apply_load(&self, is_over: impl Fn() -> bool) -> io::Result<()> {
        let start = Instant::now();
        for (time, (client, operation)) in
            schedule::operations(&self.run.plan).take_while(|_| !is_over())
        {
            sleep_until(start + time)?;
            self.workers.send(client, operation, start + time);
        }
        Ok(())
    }

    /// Waits for the last responses and lists of a load, and then calls [`Self::check`].
    pub(crate) fn drain(&self) -> io::Result<()> {
        self.await_within(DRAIN_TIMEOUT, "responses or changes", |it| {
            it.served_at.is_some() && self.run.pending() == 0
        })?;
        self.check()
    }

    /// Fails if a client has seen a fault, has lost its connection, or was refused after the setup.
    pub(crate) fn check(&self) -> io::Result<()> {
        let disconnects: usize = self.clients().iter().map(|it| it.disconnects).sum();
        let refusals = self.count(Counter::Refusals);
        if disconnects == 0 && refusals == 0 && self.observer().faults == Faults::default() {
            return Ok(());
        }
        Err(self
            .error(&format!("{disconnects} connections ended, {refusals} requests were refused")))
    }

    /// Adds what the clients have seen to a message.
    fn error(&self, message: &str) -> io::Error {
        let Faults { shorter, versions_back, wrong } = self.observer().faults;
        let tally = self.run.threads[0].tally();
        let cause = tally.most_frequent_error().map(|it| format!(": {it}")).unwrap_or_default();
        io::Error::other(format!(
            "{message}; {shorter} lists were incomplete, {versions_back} versions went back, \
             {wrong} responses or pushes were wrong{cause}"
        ))
    }

    /// Makes the highest versions so far the minimum for every later subscription, of any client.
    pub(crate) fn remember_versions(&self) {
        let observer = &mut *self.observer();
        observer.version_floors.clone_from(&observer.highest_versions);
    }

    /// Lets the clients that lose their connection return over this period.
    pub(crate) fn set_reconnect_spread(&self, spread: Duration) {
        self.observer().reconnect_spread = spread;
    }

    /// Divides the Bolt clients among these lists of nodes. Without lists, they try the nodes in turn.
    pub(crate) fn set_server_lists(&self, lists: &[Vec<usize>]) {
        self.observer().server_lists = lists.to_vec();
    }

    pub(crate) fn take_faults(&self) -> Faults {
        std::mem::take(&mut self.observer().faults)
    }

    pub(crate) fn take_timelines(&self) -> Timelines {
        std::mem::take(&mut self.observer().timelines)
    }

    /// Reads a counter, which starts again at the end of the setup.
    pub(crate) fn count(&self, counter: Counter) -> u64 {
        self.run.threads[0].tally().count(counter)
    }

    /// The latencies since the end of the setup.
    pub(crate) fn times(&self, timing: Timing) -> Histogram<u64> {
        self.run.threads[0].tally().times(timing)
    }

    /// The ids of all services.
    pub(crate) fn services(&self) -> impl Iterator<Item = DataInfoId> {
        let plan = &self.run.plan;
        (0..plan.workload.services)
            .map(|it| DataInfoId::new(&plan.name(it), &plan.namespace, GROUP))
    }

    /// The minimum size of all Bolt registrations: their names, ids, addresses and padded values.
    pub(crate) fn record_bytes(&self) -> usize {
        let plan = &self.run.plan;
        let names = [plan.namespace.as_str(), GROUP, wire::ZONE, APP].concat();
        let common = names.len() + ID_AND_ADDRESS_BYTES + plan.options.value_bytes;
        (0..plan.workload.services)
            .map(|it| plan.providers_of(it) * (common + plan.name(it).len()))
            .sum()
    }

    fn observer(&self) -> MutexGuard<'_, Observer> {
        self.run.observer().expect("the run of a fleet is observed")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_fails_the_check_even_if_no_list_was_wrong() {
        let fleet = Fleet::start(FleetSpec::new(1, 0), Cluster::default()).expect("a thread");
        fleet.check().expect("nothing has happened");

        fleet.run.threads[0].tally().add(Counter::Refusals, 2);

        let error = fleet.check().expect_err("refusals").to_string();
        assert!(error.contains("2 requests were refused"), "{error}");
    }
}
