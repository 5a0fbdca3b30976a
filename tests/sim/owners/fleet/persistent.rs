//! Services with one living and one dead persistent instance, and the probes of all persistent instances.
//!
//! Every owner that may send such a list must have both instances. Once all copies know the dead one,
//! no owner may have it as healthy.

use std::net::Ipv4Addr;
use std::time::Duration;

use rollcall_core::data::Data;
use rollcall_core::engine::{Engine, Observer};
use rollcall_core::gateway::probes::{ClusterPorts, ProbeNetworks, ProbePolicy, ProbeResult};
use rollcall_core::gateway::stored::{Author, ListingEffect};
use rollcall_core::machine::Instant;
use rollcall_core::meta::MetaCommand;
use rollcall_core::model::boxes::Boxes;
use rollcall_core::model::names::DataInfoId;
use rollcall_core::protocol::nacos::{Instance, PersistentInstance};

use super::{SERVICES, service};
use crate::owners::nodes::ClusterWorld;

const PROBED_SERVICES: usize = 4;
const LIVING: Ipv4Addr = Ipv4Addr::new(10, 2, 0, 1);
const DEAD: Ipv4Addr = Ipv4Addr::new(10, 2, 0, 2);
/// In this time without a fault, the probes find a dead instance and every copy fsyncs that.
const DETECTION_TIME: Duration = Duration::from_secs(15);

/// What the owners of those services must have.
pub(super) struct ProbedServices {
    services: Vec<DataInfoId>,
    /// The texts of the two instances, in the order of a list.
    texts: [Boxes; 2],
    /// When the instances were stored, or all copies of their health may have been lost.
    unknown_at: Instant,
    are_listed: bool,
    is_health_known: bool,
}

fn instance(ip: Ipv4Addr, healthy: bool) -> Instance {
    Instance {
        ephemeral: false,
        healthy,
        ..Instance::parse(&format!("{ip}:80")).expect("an address")
    }
}

impl ProbedServices {
    pub(super) fn new(now: Instant) -> Self {
        let instances = [instance(LIVING, true), instance(DEAD, false)];
        Self {
            services: Vec::from_iter((0..PROBED_SERVICES).map(|it| service(SERVICES + it).id())),
            texts: instances.map(|it| [it.to_string().as_str()].into_iter().collect()),
            unknown_at: now,
            are_listed: false,
            is_health_known: false,
        }
    }

    pub(super) fn forget_health(&mut self, now: Instant) {
        (self.unknown_at, self.is_health_known) = (now, false);
    }

    fn check(&self, owner: &Data, service: &DataInfoId) -> Result<(), String> {
        let listed = || owner.datum(service).into_iter().flat_map(|it| it.publishers().iter());
        if listed().count() != self.texts.len() {
            return Err(format!("an owner lacks a persistent instance of {service:?}"));
        }
        if self.is_health_known && !listed().map(|it| &it.boxes).eq(&self.texts) {
            return Err(format!("a persistent instance of {service:?} has the wrong health"));
        }
        Ok(())
    }
}

/// Does an engine's work for persistent instances. Probes finish at once.
pub(super) fn poll<O: Observer>(engine: &mut Engine<O>, is_round_due: bool) {
    if is_round_due {
        engine.stored().run_round(Some(&ProbePolicy {
            networks: ProbeNetworks::default(),
            cluster: ClusterPorts::default(),
        }));
    }
    while engine.has_stored_work() {
        for effect in engine.stored().poll() {
            if let ListingEffect::Probe(probe) = effect {
                let result = match probe.address.ip() == DEAD {
                    true => ProbeResult::Refused,
                    false => ProbeResult::Passed,
                };
                engine.stored().on_probed(&probe, result);
            }
        }
    }
}

impl ClusterWorld {
    /// Stores both instances as healthy, at the start of a Raft log.
    pub(super) fn store_probed_instances(&mut self) {
        self.fleet.probed = ProbedServices::new(self.now.monotonic);
        for (number, ip) in (0..PROBED_SERVICES).flat_map(|it| [(it, LIVING), (it, DEAD)]) {
            let stored = PersistentInstance {
                service: service(SERVICES + number),
                instance: instance(ip, true),
            };
            self.commit_setting(MetaCommand::Put {
                data_info_id: stored.id(0),
                version: 1,
                value: stored.value(Some(&Author::default())),
            });
        }
    }

    pub(super) fn check_probed_instances(&mut self, quiet_for: Duration) -> Result<(), String> {
        let probed = &mut self.fleet.probed;
        if quiet_for.min(self.now.monotonic.since(probed.unknown_at)) > DETECTION_TIME {
            probed.are_listed = true;
            // Beside an older node, a home without a copy starts from the registered health.
            probed.is_health_known = !self.scenario.has_older_node;
        }
        let state = self.meta.state();
        let Some(table) = state.slots().filter(|_| probed.are_listed) else {
            return Ok(());
        };
        for process in self.processes.iter().flatten().filter(|it| it.cluster == self.meta.cluster)
        {
            for service in &probed.services {
                let core = table.slot_of(service).core(process.me().weight);
                let worker = &process.workers[core.index()];
                let has_joined = worker.gateway.as_ref().is_some_and(|it| it.has_table);
                if has_joined && worker.engine.data().is_complete(service) {
                    probed.check(worker.engine.data(), service)?;
                }
            }
        }
        Ok(())
    }
}
