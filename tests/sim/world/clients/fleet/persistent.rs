//! Services with one living and one dead persistent instance, and the probes of all persistent instances.
//!
//! In one service they have host names, and in another only the port of the check is closed.
//! Every owner that may send such a list must have both instances. Once all copies know the dead one,
//! no owner may have it as healthy.

use std::net::Ipv4Addr;
use std::num::NonZeroU16;
use std::time::Duration;

use rollcall_cluster::slots::{Slot, SlotRow};
use rollcall_core::data::Data;
use rollcall_core::persistent::Probe;
use rollcall_core::persistent::probes::{ClusterPorts, ProbeNetworks, ProbePolicy};
use rollcall_core::worker::ProbeEvent;
use rollcall_meta_core::MetaCommand;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::boxes::Boxes;
use rollcall_protocol::model::names::{CoreId, DataInfoId};
use rollcall_protocol::model::probe::ProbeResult;
use rollcall_protocol::nacos::settings::InstanceCheck;
use rollcall_protocol::nacos::{Instance, PersistentInstance, ServiceSettings};

use super::{SERVICES, service};
use crate::world::checks::exemption_tally::Exemption;
use crate::world::faults::omissions::OmittedRule;
use crate::world::nodes::{SimWorld, node_index};

const PROBED_SERVICES: usize = 4;
const LIVING: Ipv4Addr = Ipv4Addr::new(10, 2, 0, 1);
const DEAD: Ipv4Addr = Ipv4Addr::new(10, 2, 0, 2);
/// Only its port [`CHECK_PORT`] is closed.
const HALF_DEAD: Ipv4Addr = Ipv4Addr::new(10, 2, 0, 3);
const PORT: u16 = 80;
const CHECK_PORT: u16 = 81;
/// The numbers of the service with host names, and of the one with a port for checks.
const WITH_NAMES: usize = 1;
const WITH_CHECK_PORT: usize = 2;
/// In this time without a fault, the probes find a dead instance and every copy fsyncs that.
const DETECTION_TIME: Duration = Duration::from_secs(15);
/// How long a probe may take. A core that has other work gets the result sooner.
const PROBE_TIME_MAX: Duration = Duration::from_millis(800);

/// What the owners of those services must have.
pub(super) struct ProbedServices {
    services: Vec<DataInfoId>,
    /// The texts of the two instances of each, in the order of a list.
    texts: [[Boxes; 2]; PROBED_SERVICES],
    stored_at: Instant,
    are_listed: bool,
    /// For each service whose copies may not know the dead instance, since when that is so.
    health_unknown_at: [Option<Instant>; PROBED_SERVICES],
}

/// The hosts of the living and the dead instance of a service.
fn hosts(number: usize) -> [String; 2] {
    match number {
        WITH_NAMES => [LIVING, DEAD].map(|it| format!("{it}.test")),
        WITH_CHECK_PORT => [LIVING, HALF_DEAD].map(|it| it.to_string()),
        _ => [LIVING, DEAD].map(|it| it.to_string()),
    }
}

fn instance(host: &str, healthy: bool) -> Instance {
    Instance {
        ephemeral: false,
        healthy,
        ..Instance::parse(&format!("{host}:{PORT}")).expect("an address")
    }
}

impl ProbedServices {
    pub(super) fn new(now: Instant) -> Self {
        let texts = |number| {
            let [living, dead] = hosts(number);
            let instances = [instance(&living, true), instance(&dead, false)];
            instances.map(|it| [it.to_string().as_str()].into_iter().collect())
        };
        Self {
            services: Vec::from_iter((0..PROBED_SERVICES).map(|it| service(SERVICES + it).id())),
            texts: std::array::from_fn(texts),
            stored_at: now,
            are_listed: false,
            health_unknown_at: [Some(now); PROBED_SERVICES],
        }
    }

    fn check(&self, owner: &Data, number: usize) -> Result<(), String> {
        let service = &self.services[number];
        let listed = || owner.datum(service).into_iter().flat_map(|it| it.publishers().iter());
        let texts = &self.texts[number];
        if listed().count() != texts.len() {
            return Err(format!("an owner lacks a persistent instance of {service:?}"));
        }
        if self.health_unknown_at[number].is_none() && !listed().map(|it| &it.boxes).eq(texts) {
            return Err(format!("a persistent instance of {service:?} has the wrong health"));
        }
        Ok(())
    }
}

impl SimWorld {
    pub(in crate::world) fn send_probe_policy(&mut self, node: usize, core: CoreId) {
        let policy =
            ProbePolicy { networks: ProbeNetworks::default(), cluster: ClusterPorts::default() };
        self.core_mut(node, core).wake().probe_events.push(ProbeEvent::Policy(Some(policy)));
    }

    pub(in crate::world) fn start_probe(&mut self, node: usize, core: CoreId, probe: Probe) {
        if self.omitted == Some(OmittedRule::InstancesProbed) {
            return;
        }
        self.coverage.probes += 1;
        let is_checked = probe.address.port() == CHECK_PORT
            && self.omitted != Some(OmittedRule::CheckPortsProbed);
        let is_closed = probe.address.ip() == DEAD || probe.address.ip() == HALF_DEAD && is_checked;
        let result = if is_closed { ProbeResult::Refused } else { ProbeResult::Passed };
        let ends_at = self.now.monotonic + PROBE_TIME_MAX;
        self.core_mut(node, core)
            .wake_by(ends_at)
            .probe_events
            .push(ProbeEvent::Finished(probe, result));
    }

    /// A host name is an IP address with a domain.
    pub(in crate::world) fn resolve_host(&mut self, node: usize, core: CoreId, host: Box<str>) {
        if self.omitted == Some(OmittedRule::HostNamesResolved) {
            return;
        }
        let addresses = Vec::from_iter(host.strip_suffix(".test").and_then(|it| it.parse().ok()));
        let ends_at = self.now.monotonic + PROBE_TIME_MAX;
        self.core_mut(node, core)
            .wake_by(ends_at)
            .probe_events
            .push(ProbeEvent::Resolved(host, addresses));
    }

    /// Stores both instances as healthy, at the start of a Raft log.
    pub(super) fn store_probed_instances(&mut self) {
        self.fleet.probed = ProbedServices::new(self.now.monotonic);
        let check = InstanceCheck::Tcp { port: NonZeroU16::new(CHECK_PORT) };
        let checks = [("DEFAULT".to_owned(), check)].into();
        self.commit_setting(MetaCommand::Put {
            data_info_id: ServiceSettings::id(&self.fleet.probed.services[WITH_CHECK_PORT]),
            version: 1,
            value: ServiceSettings { checks, ..ServiceSettings::default() }.value(),
        });
        for (number, host) in (0..PROBED_SERVICES).flat_map(|it| hosts(it).map(|host| (it, host))) {
            let stored = PersistentInstance {
                service: service(SERVICES + number),
                instance: instance(&host, true),
            };
            self.commit_setting(MetaCommand::Put {
                data_info_id: stored.id(0),
                version: 1,
                value: stored.value(Some(&self.author())),
            });
        }
    }

    /// The instances of these slots start from their registered health, because all copies may be lost.
    pub(super) fn forget_health(&mut self, slots: &[Slot]) {
        for number in 0..PROBED_SERVICES {
            if self.is_in(slots, &self.fleet.probed.services[number]) {
                self.fleet.probed.health_unknown_at[number] = Some(self.now.monotonic);
                self.count(Exemption::HealthLost);
            }
        }
    }

    /// Forgets the probe results of a deposed owner that a possible successor lacks.
    pub(super) fn forget_unreplicated_health(&mut self, slot: Slot, row: &SlotRow) {
        let followers = row.followers.iter().map(|it| node_index(it.node));
        let successors = Vec::from_iter(followers.filter(|&it| self.is_running(it)));
        for number in 0..PROBED_SERVICES {
            let ProbedServices { services, texts, .. } = &self.fleet.probed;
            let has_results = |&node: &usize| {
                self.datum_of(self.process(node), &services[number]).is_some_and(|datum| {
                    datum.publishers().iter().map(|it| &it.boxes).eq(&texts[number])
                })
            };
            let is_replicated = !successors.is_empty() && successors.iter().all(has_results);
            if self.is_in(&[slot], &services[number]) && !is_replicated {
                self.fleet.probed.health_unknown_at[number] = Some(self.now.monotonic);
                self.count(Exemption::HealthLost);
            }
        }
    }

    pub(super) fn check_probed_instances(&mut self, quiet_for: Duration) -> Result<(), String> {
        let probed = &mut self.fleet.probed;
        let now = self.now.monotonic;
        let is_detected = |at| quiet_for.min(now.since(at)) > DETECTION_TIME;
        probed.are_listed |= is_detected(probed.stored_at);
        for unknown_at in &mut probed.health_unknown_at {
            unknown_at.take_if(|at| is_detected(*at));
        }
        if !probed.are_listed {
            return Ok(());
        }
        for process in self.processes.iter().flatten().filter(|it| it.cluster == self.meta.cluster)
        {
            for (number, service) in probed.services.iter().enumerate() {
                let core = self.scenario.slots.slot_of(service.ring_hash()).core(process.cores());
                let worker = &process.workers[core.index()];
                let has_joined =
                    self.scenario.is_standalone || worker.frontend.table.cluster().is_cluster;
                if has_joined && worker.engine.data().is_complete(service) {
                    probed.check(worker.engine.data(), number)?;
                }
            }
        }
        Ok(())
    }
}
