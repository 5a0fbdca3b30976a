//! The I/O for the persistent instances of one core: times the rounds, fetches the probe policy, and
//! runs the probes. The worker passes the results to the engine.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use rollcall_base::messages::{ClusterTopology, ControlRequest, ControlResponse};
use rollcall_core::engine::{Observer, StoredHandler};
use rollcall_core::gateway::probes::{ProbeNetworks, ProbePolicy, ProbeResult, SkipReason};
use rollcall_core::gateway::stored::{ListingEffect, Probe};
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::DataInfoId;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_io::log_limit::LogLimiter;
use rollcall_io::tcp_client;

use super::Gateway;

/// Drives the persistent instances of one core.
pub struct StoredInstances {
    gateway: Rc<Gateway>,
    /// The finished probes. Bounded by the limit on running ones.
    results: RefCell<Vec<(Probe, ProbeResult)>>,
    policy: RefCell<Option<CurrentPolicy>>,
    topology: RefCell<Option<Arc<ClusterTopology>>>,
    networks: ProbeNetworks,
    /// Counts the changes of the members, each of which outdates the probe policy.
    members_version: Cell<u64>,
    needs_policy: Cell<bool>,
    round: Cell<NextRound>,
    has_input: Cell<bool>,
    log_limiter: LogLimiter,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum NextRound {
    #[default]
    Unscheduled,
    Scheduled,
    Due,
}

/// A policy, and what it is valid for.
struct CurrentPolicy {
    policy: ProbePolicy,
    members_version: u64,
    until: Instant,
}

impl StoredInstances {
    pub(crate) fn new(gateway: Rc<Gateway>, networks: ProbeNetworks) -> Rc<Self> {
        Rc::new(Self {
            gateway,
            results: RefCell::default(),
            policy: RefCell::default(),
            topology: RefCell::default(),
            networks,
            members_version: Cell::default(),
            needs_policy: Cell::default(),
            round: Cell::default(),
            has_input: Cell::default(),
            log_limiter: LogLimiter::new(limits::PROBE_LOG_LINES_MAX, limits::REFUSAL_LOG_INTERVAL),
        })
    }

    /// Applies a change of the cluster's members, whose ports the probes must avoid.
    pub fn set_topology(&self, topology: &Arc<ClusterTopology>) {
        let previous = self.topology.replace(Some(Arc::clone(topology)));
        if previous.is_none_or(|it| it.peers != topology.peers || it.labels != topology.labels) {
            self.members_version.update(|version| version + 1);
        }
    }

    /// Whether [`Self::poll`] has something for the engine.
    #[inline]
    pub fn has_input(&self) -> bool {
        self.has_input.get()
    }

    /// Passes finished probes and a due round to the engine, and carries out its effects.
    pub fn poll<O: Observer>(self: &Rc<Self>, mut engine: StoredHandler<'_, O>) {
        self.has_input.set(false);
        for (probe, result) in self.results.take() {
            engine.on_probed(&probe, result);
        }
        if self.round.get() == NextRound::Due {
            self.round.set(NextRound::Unscheduled);
            self.drop_outdated_policy();
            engine.run_round(self.policy.borrow().as_ref().map(|it| &it.policy));
        }
        engine.poll().into_iter().for_each(|it| self.perform(it));
        self.gateway.update(|table| table.publish_stored(engine.home()));
        self.needs_policy.set(engine.has_probe_targets());
        if engine.needs_rounds() && self.round.get() == NextRound::Unscheduled {
            self.round.set(NextRound::Scheduled);
            rt::spawn(Rc::clone(self).await_round());
        }
    }

    async fn await_round(self: Rc<Self>) {
        rt::sleep(limits::PROBE_ROUND_INTERVAL).await;
        self.drop_outdated_policy();
        if self.needs_policy.get() && self.policy.borrow().is_none() {
            self.policy.replace(self.fetch_policy().await);
        }
        self.round.set(NextRound::Due);
        self.wake_worker();
    }

    fn wake_worker(&self) {
        self.has_input.set(true);
        self.gateway.request_turn();
    }

    fn drop_outdated_policy(&self) {
        self.policy.borrow_mut().take_if(|it| {
            it.members_version != self.members_version.get() || it.until <= Clock::monotonic()
        });
    }

    async fn fetch_policy(&self) -> Option<CurrentPolicy> {
        let members_version = self.members_version.get();
        let response = self.gateway.control.request(ControlRequest::ClusterPorts);
        let ControlResponse::ClusterPorts(cluster) = response.await? else {
            return None;
        };
        let networks = self.networks.clone();
        Some(CurrentPolicy {
            policy: ProbePolicy { networks, cluster },
            members_version,
            until: Clock::monotonic() + limits::NODE_PORTS_TTL,
        })
    }

    fn perform(self: &Rc<Self>, effect: ListingEffect) {
        match effect {
            ListingEffect::Probe(probe) => rt::spawn(Rc::clone(self).probe(probe)),
            ListingEffect::Skipped(service, address, reason) => {
                self.log_skipped(&service, address, reason)
            }
            ListingEffect::HealthChanged(service, address, answers) => {
                let service = service.data_id();
                tracing::info!(target: "rollcall::nacos::persistent", %address, service, answers, "health of a persistent instance changed");
            }
            ListingEffect::NoRoom(service) => self.log_no_room(&service),
        }
    }

    async fn probe(self: Rc<Self>, probe: Probe) {
        let timeout = limits::NACOS_HEALTH_CHECK_TIMEOUT;
        let result = match &probe.path {
            Some(path) => tcp_client::probe_http(probe.address, path, timeout).await,
            None => tcp_client::probe_tcp(probe.address, timeout).await,
        };
        self.results.borrow_mut().push((probe, result));
        self.wake_worker();
    }

    fn log_no_room(&self, service: &DataInfoId) {
        if self.gateway.stored_log.allow().is_some() {
            let service = service.data_id();
            let reason = "the list of the service is too large or has too many zones";
            tracing::warn!(target: "rollcall::nacos::persistent", reason, service, "cannot publish a persistent instance; retrying");
        }
    }

    fn log_skipped(&self, service: &DataInfoId, address: SocketAddr, reason: SkipReason) {
        if let Some(unsaid) = self.log_limiter.allow() {
            let service = service.data_id();
            tracing::warn!(target: "rollcall::nacos::persistent", %address, service, %reason, unsaid, "persistent instance is not probed");
        }
    }
}
