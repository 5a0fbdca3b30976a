//! The I/O for the persistent instances of one core: fetches the probe policy and runs the probes.
//! The worker machine decides when.

use std::cell::RefCell;
use std::rc::Rc;

use rollcall_base::messages::control::FindClusterPorts;
use rollcall_core::limits;
use rollcall_core::persistent::probes::{ProbeNetworks, ProbePolicy};
use rollcall_core::persistent::{ListingEffect, Probe};
use rollcall_core::worker::ProbeEvent;
use rollcall_io::executor::rt;
use rollcall_io::log_limit::LogLimiter;
use rollcall_io::sockets::tcp_client;

use crate::control::ControlClient;
use crate::gateway::Gateway;

/// Probes the persistent instances of one core.
pub(crate) struct InstanceProbes {
    gateway: Rc<Gateway>,
    control: Rc<ControlClient>,
    /// The results for the worker. Bounded by the limits on running probes and lookups, and one policy.
    events: RefCell<Vec<ProbeEvent>>,
    networks: ProbeNetworks,
    skipped_log: LogLimiter,
    no_room_log: LogLimiter,
}

impl InstanceProbes {
    pub(crate) fn new(
        gateway: Rc<Gateway>,
        control: Rc<ControlClient>,
        networks: ProbeNetworks,
    ) -> Rc<Self> {
        let log = || LogLimiter::new(limits::PROBE_LOG_LINES_MAX, limits::REFUSAL_LOG_INTERVAL);
        let (events, skipped_log, no_room_log) = (RefCell::default(), log(), log());
        Rc::new(Self { gateway, control, events, networks, skipped_log, no_room_log })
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
            let ports = this.control.request(FindClusterPorts).await;
            let networks = this.networks.clone();
            this.report(ProbeEvent::Policy(ports.map(|cluster| ProbePolicy { networks, cluster })));
        });
    }

    pub(crate) fn perform(self: &Rc<Self>, effect: ListingEffect) {
        match effect {
            ListingEffect::Probe(probe) => rt::spawn(Rc::clone(self).probe(probe)),
            ListingEffect::Resolve(host) => rt::spawn(Rc::clone(self).resolve(host)),
            ListingEffect::Skipped(service, address, reason) => {
                if let Some(unsaid) = self.skipped_log.allow() {
                    let service = service.data_id();
                    tracing::warn!(target: "rollcall::nacos::persistent", %address, service, %reason, unsaid, "persistent instance is not probed");
                }
            }
            ListingEffect::HealthChanged(service, address, answers) => {
                let service = service.data_id();
                tracing::info!(target: "rollcall::nacos::persistent", %address, service, answers, "health of a persistent instance changed");
            }
            ListingEffect::NoRoom(service) => {
                if self.no_room_log.allow().is_some() {
                    let service = service.data_id();
                    let reason = "the list of the service is too large or has too many zones";
                    tracing::warn!(target: "rollcall::nacos::persistent", reason, service, "cannot publish a persistent instance; retrying");
                }
            }
        }
    }

    async fn resolve(self: Rc<Self>, host: Box<str>) {
        let found = tcp_client::resolve(&format!("{host}:0")).await.unwrap_or_default();
        self.report(ProbeEvent::Resolved(host, found.iter().map(|it| it.ip()).collect()));
    }

    async fn probe(self: Rc<Self>, probe: Probe) {
        let timeout = limits::NACOS_HEALTH_CHECK_TIMEOUT;
        let result = match &probe.path {
            Some(path) => {
                tcp_client::probe_http(probe.address, &probe.authority, path, timeout).await
            }
            None => tcp_client::probe_tcp(probe.address, timeout).await,
        };
        self.report(ProbeEvent::Finished(probe, result));
    }
}
