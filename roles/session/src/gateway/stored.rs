//! The I/O for the persistent instances of one core: fetches the probe policy and runs the probes.
//! The worker machine decides when.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;

use rollcall_base::messages::control::FindClusterPorts;
use rollcall_core::limits;
use rollcall_core::persistent::probes::{ProbeNetworks, ProbePolicy, SkipReason};
use rollcall_core::persistent::{ListingEffect, Probe};
use rollcall_core::worker::ProbeEvent;
use rollcall_io::executor::rt;
use rollcall_io::log_limit::LogLimiter;
use rollcall_io::sockets::tcp_client;
use rollcall_protocol::model::names::DataInfoId;

use super::Gateway;

/// Probes the persistent instances of one core.
pub struct StoredInstances {
    gateway: Rc<Gateway>,
    /// The results for the worker. Bounded by the limit on running probes, and one policy.
    events: RefCell<Vec<ProbeEvent>>,
    networks: ProbeNetworks,
    log_limiter: LogLimiter,
}

impl StoredInstances {
    pub(crate) fn new(gateway: Rc<Gateway>, networks: ProbeNetworks) -> Rc<Self> {
        Rc::new(Self {
            gateway,
            events: RefCell::default(),
            networks,
            log_limiter: LogLimiter::new(limits::PROBE_LOG_LINES_MAX, limits::REFUSAL_LOG_INTERVAL),
        })
    }

    pub(crate) fn has_events(&self) -> bool {
        !self.events.borrow().is_empty()
    }

    pub(crate) fn take_events(&self) -> Vec<ProbeEvent> {
        self.events.take()
    }

    fn report(&self, event: ProbeEvent) {
        self.events.borrow_mut().push(event);
        self.gateway.request_turn();
    }

    /// Asks the control executor for the ports of all nodes, which the probes must avoid.
    pub(crate) fn fetch_policy(self: &Rc<Self>) {
        let this = Rc::clone(self);
        rt::spawn(async move {
            let ports = this.gateway.control.request(FindClusterPorts).await;
            let networks = this.networks.clone();
            this.report(ProbeEvent::Policy(ports.map(|cluster| ProbePolicy { networks, cluster })));
        });
    }

    pub(crate) fn perform(self: &Rc<Self>, effect: ListingEffect) {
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
        self.report(ProbeEvent::Finished(probe, result));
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
