//! The persistent instances of one core's services: decodes them for the data shard, and probes those
//! that this node serves.
//!
//! All instances are kept, whichever node owns them, so that a takeover decodes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::Bound;

use rollcall_cluster::history::Cause;
use rollcall_meta_core::MetaState;
use rollcall_meta_core::auth::is_access_id;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{DataInfoId, Name};
use rollcall_protocol::model::probe::ProbeResult;
use rollcall_protocol::nacos::settings::InstanceCheck;
use rollcall_protocol::nacos::{
    Instance, PersistentInstance, ServiceSettings, Visibility, register_id,
};

use super::author::Author;
use super::change::{InstanceChange, InstanceKey, RegisteredInstance};
use super::instances::{AddressRecords, InstanceRecord};
use super::settings::SettingsRecord;
use crate::access::Guard;
use crate::limits;
use crate::persistent::probes::{
    HostNames, ProbeHealth, ProbePolicy, ProbeSchedule, ProbeShares, ProbeTarget, SkipReason,
    WantedProbe,
};

const GROUPS: [&str; 2] = [PersistentInstance::STORAGE_GROUP, ServiceSettings::STORAGE_GROUP];

/// What the driver must do for the stored instances.
#[derive(Debug)]
pub enum ListingEffect {
    /// Run a probe, and report its result.
    Probe(Probe),
    /// Look up the addresses of this host name, and report them.
    Resolve(Box<str>),
    /// Log that the instance of this service at this host and port is not probed.
    Skipped(DataInfoId, String, SkipReason),
    /// Log that an instance of this service has become reachable, or unreachable.
    HealthChanged(DataInfoId, SocketAddr, bool),
    /// Log that the list of this service has no room for an instance.
    NoRoom(DataInfoId),
}

/// One health probe.
#[derive(Debug)]
pub struct Probe {
    id: DataInfoId,
    /// Where to connect.
    pub address: SocketAddr,
    /// The same with the instance's host name, if it has one.
    pub authority: String,
    /// The path of an HTTP probe. Without one, the probe only connects.
    pub path: Option<String>,
}

/// How a node lists and probes persistent instances.
#[derive(Clone, Debug, Default)]
pub struct ListingOptions {
    /// The zone of the instances, unless their cluster determines one.
    pub zone: Name,
    /// Whether it does.
    pub visibility: Visibility,
    /// The same on all cores of the node.
    pub probe_shares: ProbeShares,
}

/// What the listing reads of its core.
pub(crate) trait ListingCore {
    fn now(&self) -> Instant;
    fn meta(&self) -> &MetaState;
    /// Whether this is the home core of a service.
    fn has(&self, service: &DataInfoId) -> bool;
    /// Whether this node owns a service, or serves it in degraded mode.
    fn serves(&self, service: &DataInfoId) -> bool;
}

/// The stored instances of one core.
#[derive(Debug, Default)]
pub(crate) struct PersistentListing {
    /// For the data shard, in order.
    pub(crate) changes: Vec<(InstanceKey, InstanceChange)>,
    /// For the driver.
    pub(crate) effects: Vec<ListingEffect>,
    options: ListingOptions,
    guard: Guard,
    /// By the ids of their stored values.
    instances: BTreeMap<DataInfoId, Box<ListedInstance>>,
    /// The instances that their keys do not allow.
    dormant: BTreeSet<DataInfoId>,
    /// By service.
    settings: BTreeMap<DataInfoId, SettingsRecord>,
    /// The stored values that must be read again.
    outdated: BTreeSet<DataInfoId>,
    /// Where the review continues, if one is running. It finds the instances that this node probes.
    review_from: Option<Bound<DataInfoId>>,
    /// The next round starts a review. Slots move in many steps, which thus share one.
    needs_review: bool,
    served_count: usize,
    schedule: ProbeSchedule<DataInfoId>,
    host_names: HostNames,
}

/// What has become of a probe that was due.
enum DueProbe {
    Started,
    /// It is due again in the next round, at the host of its target.
    Postponed,
    /// This node cannot run it, and the instance keeps its health.
    Omitted,
    /// No node may run it, so the instance has its registered health.
    Forbidden,
}

#[derive(Debug)]
struct ListedInstance {
    record: InstanceRecord,
    key: InstanceKey,
    is_served: bool,
    /// `None` unless this node is responsible for its probes.
    probes: Option<ProbeHealth>,
    target: ProbeTarget,
    /// Why the last due probe was not run.
    skipped: Option<SkipReason>,
}

impl PersistentListing {
    pub(crate) fn new(options: ListingOptions) -> Self {
        Self {
            schedule: ProbeSchedule::new(options.probe_shares.clone()),
            options,
            ..Self::default()
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.instances.is_empty()
    }

    /// The number of instances whose service this node serves.
    pub(crate) fn served_count(&self) -> usize {
        self.served_count
    }

    pub(crate) fn has_probe_targets(&self) -> bool {
        !self.schedule.is_empty()
    }

    /// Whether [`Self::advance`] has work.
    pub(crate) fn is_busy(&self) -> bool {
        self.is_outdated() || self.review_from.is_some()
    }

    /// Whether the shard may lack changes of the meta state.
    pub(crate) fn is_outdated(&self) -> bool {
        !self.outdated.is_empty()
    }

    /// Has [`Self::advance`] read the values that differ between two states.
    pub(crate) fn on_replaced(&mut self, before: &MetaState, after: &MetaState) {
        let changed = before.ids_differing_from(after);
        self.outdated.extend(changed.filter(|it| GROUPS.contains(&it.group())).cloned());
        self.reload_keys(after);
    }

    /// Applies a change of one stored value.
    pub(crate) fn on_changed(&mut self, id: &DataInfoId, core: &impl ListingCore) {
        if is_access_id(id) {
            self.reload_keys(core.meta());
        } else if GROUPS.contains(&id.group()) {
            self.reload(id, core);
        }
    }

    /// Notes that this node may serve other services than before.
    pub(crate) fn on_slots_changed(&mut self) {
        self.needs_review = true;
    }

    /// Reads a slice of the outdated values, and reviews a slice of the instances.
    pub(crate) fn advance(&mut self, core: &impl ListingCore) {
        let slice = limits::STORED_RELOAD_SLICE_MAX;
        for id in Vec::from_iter(self.outdated.extract_if(.., |_| true).take(slice)) {
            self.reload(&id, core);
        }
        if let Some(start) = self.review_from.take() {
            let rest = self.instances.range((start, Bound::Unbounded));
            let ids = Vec::from_iter(rest.take(slice).map(|(id, _)| id.clone()));
            ids.iter().for_each(|id| self.review(id, core));
            self.review_from = ids.get(slice - 1).cloned().map(Bound::Excluded);
        }
    }

    /// Starts the probes that are due. Without a policy, they wait.
    pub(crate) fn run_round(&mut self, now: Instant, policy: Option<&ProbePolicy>) {
        if self.review_from.is_none() && std::mem::take(&mut self.needs_review) {
            self.review_from = Some(Bound::Unbounded);
        }
        // The settings that turn a probe off may not have been read yet.
        let Some(policy) = policy.filter(|_| !self.is_outdated()) else {
            return;
        };
        let mut postponed = Vec::new();
        self.schedule.run_round(now, |id| {
            let Some(listed) = self.instances.get_mut(id) else {
                return false;
            };
            let settings = self.settings.get(&listed.key.service);
            let resolve = |host: &str| self.host_names.addresses(now, host);
            match listed.on_due(id, settings, policy, resolve, &mut self.effects) {
                DueProbe::Started => return true,
                DueProbe::Postponed => postponed.push((id.clone(), listed.target.host)),
                DueProbe::Omitted => {}
                DueProbe::Forbidden => {
                    listed.probes = Some(ProbeHealth::default());
                    let change =
                        InstanceChange::Health(listed.instance().healthy, Cause::Registered);
                    self.changes.push((listed.key.clone(), change));
                }
            }
            false
        });
        postponed.into_iter().for_each(|(id, host)| self.schedule.insert(id, host, now));
        self.host_names.sweep(now);
        self.start_lookups();
    }

    /// Takes the addresses of a host name. There are none if the lookup has failed.
    pub(crate) fn on_resolved(&mut self, now: Instant, host: &str, addresses: Vec<IpAddr>) {
        self.host_names.on_resolved(now, host, addresses);
        self.start_lookups();
    }

    fn start_lookups(&mut self) {
        let hosts = std::iter::from_fn(|| self.host_names.next_lookup());
        self.effects.extend(hosts.map(ListingEffect::Resolve));
    }

    /// Records the result of a probe.
    pub(crate) fn on_probed(&mut self, probe: &Probe, result: ProbeResult) {
        self.schedule.on_finished();
        let Some(listed) = self.instances.get_mut(&probe.id) else {
            return;
        };
        let Some(health) = &mut listed.probes else {
            return;
        };
        if !listed.target.on_result(result) {
            self.schedule.insert(probe.id.clone(), listed.target.host, Instant::default());
        } else if let Some(is_healthy) = health.record(result) {
            let cause = if is_healthy { Cause::ProbePassed } else { Cause::ProbeFailed };
            self.changes.push((listed.key.clone(), InstanceChange::Health(is_healthy, cause)));
        }
    }

    fn reload_keys(&mut self, meta: &MetaState) {
        let Some(guard) = self.guard.reloaded(meta) else {
            return;
        };
        let revoked = self.instances.iter().filter(|(_, listed)| {
            let author = listed.record.author.as_ref();
            author.is_some_and(|it| !it.may_publish(&guard, &listed.key.service))
        });
        self.outdated.extend(revoked.map(|(id, _)| id.clone()));
        self.outdated.append(&mut self.dormant);
        self.guard = guard;
    }

    fn reload(&mut self, id: &DataInfoId, core: &impl ListingCore) {
        let meta = core.meta();
        if let Some(service) = ServiceSettings::service(id) {
            match SettingsRecord::load(&service, meta).filter(|_| core.has(&service)) {
                Some(settings) => self.settings.insert(service, settings),
                None => self.settings.remove(&service),
            };
            return;
        }
        self.dormant.remove(id);
        let Some(record) = InstanceRecord::load(id, meta) else {
            let cause = match self.instances.get(id) {
                // A deregistration would end the override of the address.
                Some(listed) if listed.has_changed_cluster(meta) => Cause::Replaced,
                _ => Cause::Deregistered,
            };
            return self.remove(id, cause);
        };
        let service = record.persistent.service.id();
        if !core.has(&service) {
            return self.remove(id, Cause::Replaced);
        }
        let Some(grant) = Author::grant(record.author.as_ref(), &self.guard, &service) else {
            self.dormant.insert(id.clone());
            return self.remove(id, Cause::Revoked);
        };
        let key = InstanceKey {
            register_id: grant.scope(&register_id(&record.persistent.instance)),
            service,
        };
        self.list(id, key, record);
        self.review(id, core);
    }

    fn list(&mut self, id: &DataInfoId, key: InstanceKey, record: InstanceRecord) {
        let instance = &record.persistent.instance;
        let zone = self.options.visibility.zone_of(&key.register_id);
        let registered = RegisteredInstance {
            boxes: [instance.to_string().as_str()].into_iter().collect(),
            zone: zone.map_or_else(|| Name::clone(&self.options.zone), Name::from),
            has_own_zone: zone.is_some(),
            is_healthy: instance.healthy,
        };
        self.changes.push((key.clone(), InstanceChange::Registered(registered)));
        if let Some(listed) = self.instances.get_mut(id).filter(|it| it.key == key) {
            if listed.instance().healthy != instance.healthy {
                listed.probes = listed.probes.and(Some(ProbeHealth::default()));
            }
            (listed.record, listed.skipped) = (record, None);
            return;
        }
        self.remove(id, Cause::Replaced);
        let target = ProbeTarget::new(&instance.ip);
        let listed =
            ListedInstance { record, key, is_served: false, probes: None, target, skipped: None };
        self.instances.insert(id.clone(), Box::new(listed));
    }

    /// Starts or ends this node's probes of an instance.
    fn review(&mut self, id: &DataInfoId, core: &impl ListingCore) {
        let Some(listed) = self.instances.get_mut(id) else {
            return;
        };
        self.served_count -= usize::from(listed.is_served);
        listed.is_served = core.serves(&listed.key.service);
        self.served_count += usize::from(listed.is_served);
        match (listed.is_served, listed.probes) {
            (true, None) => {
                listed.probes = Some(ProbeHealth::default());
                self.schedule.insert(id.clone(), listed.target.host, core.now());
            }
            (false, Some(_)) => {
                (listed.probes, listed.skipped) = (None, None);
                self.schedule.remove(id);
                self.changes.push((listed.key.clone(), InstanceChange::ProbesEnded));
            }
            _ => {}
        }
    }

    fn remove(&mut self, id: &DataInfoId, cause: Cause) {
        let Some(listed) = self.instances.remove(id) else {
            return;
        };
        self.served_count -= usize::from(listed.is_served);
        self.schedule.remove(id);
        // A replaced state may have the same instance under another id, which was read first.
        let successor = (0..limits::NACOS_PERSISTENT_KEYS_PER_ADDRESS_MAX)
            .map(|number| listed.record.persistent.id(number))
            .find(|other| self.instances.get(other).is_some_and(|it| it.key == listed.key));
        if let Some(successor) = successor {
            self.outdated.insert(successor);
        } else {
            self.changes.push((listed.key, InstanceChange::Removed(cause)));
        }
    }
}

impl ListedInstance {
    fn instance(&self) -> &Instance {
        &self.record.persistent.instance
    }

    fn has_changed_cluster(&self, meta: &MetaState) -> bool {
        let others = AddressRecords::in_other_clusters(&self.record.persistent, meta);
        let key_name = self.record.key_name();
        others.iter().any(|(_, it)| it.key_name() == key_name)
    }

    /// `resolve` returns the addresses of a host, unless they are being looked up.
    fn on_due(
        &mut self,
        id: &DataInfoId,
        settings: Option<&SettingsRecord>,
        policy: &ProbePolicy,
        resolve: impl FnOnce(&str) -> Option<Vec<IpAddr>>,
        effects: &mut Vec<ListingEffect>,
    ) -> DueProbe {
        let authored = settings.and_then(|settings| settings.check_of(&self.record));
        if authored.is_some_and(|it| it.check == InstanceCheck::None) {
            self.skipped = None;
            return DueProbe::Forbidden;
        }
        let instance = &self.record.persistent.instance;
        let Some(addresses) = resolve(&instance.ip) else {
            return DueProbe::Postponed;
        };
        let wanted = WantedProbe {
            port: instance.port,
            local_to: self.record.author.as_ref().and_then(|it| it.local_to),
            check: authored.map(|it| (&it.check, it.author.local_to)),
        };
        let chosen = self.target.choose(&addresses, wanted, policy);
        let skipped_before = std::mem::replace(&mut self.skipped, chosen.err());
        let (address, path) = match chosen {
            Ok(probe) => probe,
            Err(reason) => {
                if skipped_before != Some(reason) {
                    let address = authority(&instance.ip, instance.port);
                    effects.push(ListingEffect::Skipped(self.key.service.clone(), address, reason));
                }
                return match reason {
                    // A node on another host may probe it.
                    SkipReason::NotLocal if wanted.local_to.is_some() => DueProbe::Omitted,
                    SkipReason::Unresolved => DueProbe::Omitted,
                    _ => DueProbe::Forbidden,
                };
            }
        };
        // The limit on the probes of one host also applies to its names.
        let host = address.ip().to_canonical();
        if std::mem::replace(&mut self.target.host, host) != host {
            return DueProbe::Postponed;
        }
        let (authority, path) = (authority(&instance.ip, address.port()), path.map(str::to_owned));
        effects.push(ListingEffect::Probe(Probe { id: id.clone(), address, authority, path }));
        DueProbe::Started
    }
}

fn authority(host: &str, port: u16) -> String {
    match host.parse() {
        Ok(ip) => SocketAddr::new(ip, port).to_string(),
        Err(_) => format!("{host}:{port}"),
    }
}
