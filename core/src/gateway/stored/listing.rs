//! The persistent instances whose home is this node: publishes them, and tracks their health.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Bound;

use crate::gateway::probes::{ProbeHealth, ProbePolicy, ProbeResult, ProbeSchedule, SkipReason};
use crate::gateway::{Grant, Guard};
use crate::history::Cause;
use crate::limits;
use crate::machine::Instant;
use crate::meta::MetaState;
use crate::model::names::{DataInfoId, RegisterId};
use crate::protocol::nacos::settings::InstanceCheck;
use crate::protocol::nacos::{Instance, PersistentInstance, ServiceSettings, register_id};

use super::author::Author;
use super::homes::StoredHomes;
use super::instances::{AddressRecords, InstanceRecord};
use super::settings::SettingsRecord;

/// What the node must do for its stored instances.
#[derive(Debug)]
pub enum ListingEffect {
    /// Publish this text.
    Publish(Grant, RegisterId, String, Cause),
    /// Stop publishing an instance.
    Remove(Grant, RegisterId, Cause),
    /// Run a probe, and pass the result to [`StoredListing::on_probed`].
    Probe(Probe),
    /// Log that an instance of this service is not probed.
    Skipped(DataInfoId, SocketAddr, SkipReason),
    /// Log that an instance of this service has become reachable, or unreachable.
    HealthChanged(DataInfoId, SocketAddr, bool),
}

/// One health probe.
#[derive(Debug)]
pub struct Probe {
    id: DataInfoId,
    /// Where to connect.
    pub address: SocketAddr,
    /// The path of an HTTP probe. Without one, the probe only connects.
    pub path: Option<String>,
}

/// The stored instances that this node lists.
#[derive(Debug, Default)]
pub struct StoredListing {
    /// By the ids of their stored values.
    instances: BTreeMap<DataInfoId, Box<ListedInstance>>,
    /// By service.
    settings: BTreeMap<DataInfoId, SettingsRecord>,
    /// The ids of the stored values behind `settings`.
    settings_ids: BTreeSet<DataInfoId>,
    /// Where the reload of all values continues, if one is running.
    reload_from: Option<Bound<DataInfoId>>,
    /// Another reload follows. Restarting the running one could keep it from ever ending.
    is_reload_outdated: bool,
    /// Whether an instance may be unlisted because of its key.
    has_dormant: bool,
    /// `None` until the node knows its cluster.
    homes: Option<StoredHomes>,
    /// The instances whose home has changed, and when this node drops them.
    moved: BTreeMap<DataInfoId, Instant>,
    schedule: ProbeSchedule<DataInfoId>,
    effects: Vec<ListingEffect>,
}

#[derive(Debug)]
struct ListedInstance {
    record: InstanceRecord,
    grant: Grant,
    health: ProbeHealth,
    /// Why the last due probe was not run.
    skipped: Option<SkipReason>,
}

impl StoredListing {
    /// Whether a stored value concerns the listing.
    pub fn is_relevant(id: &DataInfoId) -> bool {
        [
            PersistentInstance::STORAGE_GROUP,
            ServiceSettings::STORAGE_GROUP,
        ]
        .contains(&id.group())
    }

    /// Whether the node lists no instance.
    pub fn is_empty(&self) -> bool {
        self.instances.is_empty()
    }

    /// Whether an instance has an IP address, and so may need probes.
    pub fn has_probe_targets(&self) -> bool {
        !self.schedule.is_empty()
    }

    /// Takes what the node must do, in order.
    pub fn take_effects(&mut self) -> Vec<ListingEffect> {
        std::mem::take(&mut self.effects)
    }

    /// Sets the possible homes. Returns true if they have changed, which needs [`Self::reload_all`].
    pub fn set_homes(&mut self, homes: StoredHomes) -> bool {
        let has_changed = self.homes.as_ref() != Some(&homes);
        self.homes = Some(homes);
        if has_changed {
            // The reload starts their handovers again.
            self.moved.clear();
        }
        has_changed
    }

    /// Begins to reload everything, after a change of the whole state or the homes. Many values need
    /// calls of [`Self::continue_reload`].
    pub fn reload_all(&mut self, now: Instant, meta: &MetaState, guard: &Guard) {
        self.is_reload_outdated = self.is_reloading();
        self.reload_from.get_or_insert(Bound::Unbounded);
        self.continue_reload(now, meta, guard);
    }

    /// Whether [`Self::continue_reload`] has work.
    pub fn is_reloading(&self) -> bool {
        self.reload_from.is_some()
    }

    /// Reloads the next slice of the values.
    pub fn continue_reload(&mut self, now: Instant, meta: &MetaState, guard: &Guard) {
        let Some(start) = self.reload_from.take() else {
            return;
        };
        self.has_dormant &= start != Bound::Unbounded;
        let (rest, slice) = (
            (start.as_ref(), Bound::Unbounded),
            limits::STORED_RELOAD_SLICE_MAX,
        );
        let stored = |group| meta.ids_in(group, start.as_ref()).take(slice);
        let ids: BTreeSet<_> = stored(PersistentInstance::STORAGE_GROUP)
            .chain(stored(ServiceSettings::STORAGE_GROUP))
            .chain(self.instances.range(rest).map(|(id, _)| id).take(slice))
            .chain(self.settings_ids.range(rest).take(slice))
            .collect();
        let ids: Vec<_> = ids.into_iter().take(slice).cloned().collect();
        for id in &ids {
            self.reload(now, id, meta, guard);
        }
        self.reload_from = match ids.get(slice - 1) {
            Some(last) => Some(Bound::Excluded(last.clone())),
            None => std::mem::take(&mut self.is_reload_outdated).then_some(Bound::Unbounded),
        };
    }

    /// Applies a change of the keys. It reads stored values only if an instance may have regained its key.
    pub fn on_keys_changed(&mut self, now: Instant, meta: &MetaState, guard: &Guard) {
        if self.has_dormant {
            self.reload_all(now, meta, guard);
        }
        let revoked = self.instances.iter().filter(|(_, listed)| {
            let author = listed.record.author.as_ref();
            author.is_some_and(|it| !it.may_publish(guard, listed.grant.service()))
        });
        for id in Vec::from_iter(revoked.map(|(id, _)| id.clone())) {
            self.has_dormant = true;
            self.remove(&id, Cause::Revoked);
        }
    }

    /// Reloads one stored value, which may have changed.
    pub fn reload(&mut self, now: Instant, id: &DataInfoId, meta: &MetaState, guard: &Guard) {
        if let Some(service) = ServiceSettings::service(id) {
            if let Some(settings) = SettingsRecord::load(&service, meta) {
                self.settings.insert(service, settings);
                self.settings_ids.insert(id.clone());
            } else {
                self.settings.remove(&service);
                self.settings_ids.remove(id);
            }
            return;
        }
        let Some(record) = InstanceRecord::load(id, meta) else {
            let cause = match self.instances.get(id) {
                // A deregistration would end the override of the address.
                Some(listed) if listed.has_changed_cluster(meta) => Cause::Replaced,
                _ => Cause::Deregistered,
            };
            return self.remove(id, cause);
        };
        let service = record.persistent.service.id();
        let Some(grant) = Author::grant(record.author.as_ref(), guard, &service) else {
            self.has_dormant = true;
            return self.remove(id, Cause::Revoked);
        };
        let homes = self.homes.as_ref();
        let is_here = homes.is_some_and(|homes| homes.is_here(&record.persistent.instance));
        let is_current = self.instances.get(id).map(|it| it.record == record);
        if is_here {
            self.moved.remove(id);
        } else if is_current.is_some() {
            // The new home may learn of the change later than this node, or fail first.
            let until = now + limits::NACOS_PERSISTENT_HANDOVER;
            self.moved.entry(id.clone()).or_insert(until);
        }
        if is_current.map_or(is_here, |it| !it) {
            self.list(now, id, record, grant);
        }
    }

    /// Publishes all instances, on a new connection.
    pub fn republish(&mut self) {
        self.effects
            .retain(|effect| !matches!(effect, ListingEffect::Publish(..)));
        let all = self
            .instances
            .values()
            .map(|it| it.publication(Cause::Registered));
        self.effects.extend(all);
    }

    /// Drops the instances that have moved away, and starts the probes that are due. Without a
    /// policy, probes wait.
    pub fn run_round(&mut self, now: Instant, policy: Option<&ProbePolicy>) {
        let moved = self.moved.iter().filter(|&(_, &until)| until <= now);
        let moved: Vec<_> = moved
            .map(|(id, _)| id.clone())
            .take(limits::STORED_SCAN_MAX)
            .collect();
        for id in moved {
            self.remove(&id, Cause::Moved);
        }
        // A reload may not have reached the settings that turn a probe off.
        let Some(policy) = policy.filter(|_| !self.is_reloading()) else {
            return;
        };
        self.schedule.run_round(now, |id| {
            self.instances.get_mut(id).is_some_and(|listed| {
                let settings = self.settings.get(listed.grant.service());
                listed.on_due(id, settings, policy, &mut self.effects)
            })
        });
    }

    /// Records the result of a probe.
    pub fn on_probed(&mut self, probe: &Probe, result: ProbeResult) {
        self.schedule.on_finished();
        if let Some(listed) = self.instances.get_mut(&probe.id)
            && listed
                .health
                .record(result, listed.record.persistent.instance.healthy)
        {
            let is_reachable = listed.is_healthy();
            let service = listed.grant.service().clone();
            let changed = ListingEffect::HealthChanged(service, probe.address, is_reachable);
            let cause = if is_reachable {
                Cause::ProbePassed
            } else {
                Cause::ProbeFailed
            };
            self.effects.extend([changed, listed.publication(cause)]);
        }
    }

    fn list(&mut self, now: Instant, id: &DataInfoId, record: InstanceRecord, grant: Grant) {
        let previous = self.instances.remove(id);
        let healthy = record.persistent.instance.healthy;
        let probed = previous.as_ref();
        let probed = probed.filter(|it| it.record.persistent.instance.healthy == healthy);
        let listed = ListedInstance {
            health: probed.map(|it| it.health).unwrap_or_default(),
            skipped: None,
            record,
            grant,
        };
        self.effects.push(listed.publication(Cause::Registered));
        if let Some(address) = listed.address().filter(|_| previous.is_none()) {
            let host = address.ip().to_canonical();
            self.schedule.insert(id.clone(), host, now);
        }
        let identity = |it: &ListedInstance| (it.grant.service().clone(), it.grant.scope(&it.id()));
        if let Some(previous) = previous.filter(|it| identity(it) != identity(&listed)) {
            let register_id = previous.id();
            self.effects.push(ListingEffect::Remove(
                previous.grant,
                register_id,
                Cause::Replaced,
            ));
        }
        self.instances.insert(id.clone(), Box::new(listed));
    }

    fn remove(&mut self, id: &DataInfoId, cause: Cause) {
        if let Some(listed) = self.instances.remove(id) {
            self.schedule.remove(id);
            self.moved.remove(id);
            let register_id = listed.id();
            self.effects
                .push(ListingEffect::Remove(listed.grant, register_id, cause));
        }
    }
}

impl ListedInstance {
    fn id(&self) -> RegisterId {
        register_id(&self.record.persistent.instance)
    }

    fn has_changed_cluster(&self, meta: &MetaState) -> bool {
        let others = AddressRecords::in_other_clusters(&self.record.persistent, meta);
        let key_name = self.record.key_name();
        others.iter().any(|(_, it)| it.key_name() == key_name)
    }

    /// Host names are not resolved, so an instance that has one is not probed.
    fn address(&self) -> Option<SocketAddr> {
        let Instance { ip, port, .. } = &self.record.persistent.instance;
        Some(SocketAddr::new(ip.parse().ok()?, *port))
    }

    fn is_healthy(&self) -> bool {
        let registered = self.record.persistent.instance.healthy;
        self.health.is_healthy(registered)
    }

    fn publication(&self, cause: Cause) -> ListingEffect {
        let mut instance = self.record.persistent.instance.clone();
        instance.healthy = self.is_healthy();
        ListingEffect::Publish(self.grant.clone(), self.id(), instance.to_string(), cause)
    }

    /// Returns whether a probe starts. An instance that is not probed has its registered health.
    fn on_due(
        &mut self,
        id: &DataInfoId,
        settings: Option<&SettingsRecord>,
        policy: &ProbePolicy,
        effects: &mut Vec<ListingEffect>,
    ) -> bool {
        let Some(address) = self.address() else {
            return false;
        };
        let authored = settings.and_then(|settings| settings.check_of(&self.record));
        let is_wanted = authored.is_none_or(|it| it.check != InstanceCheck::None);
        let local_to = self.record.author.as_ref().and_then(|it| it.local_to);
        let skipped = policy.check(address, local_to).err().filter(|_| is_wanted);
        if let Some(reason) = skipped.filter(|_| skipped != self.skipped) {
            let service = self.grant.service().clone();
            effects.push(ListingEffect::Skipped(service, address, reason));
        }
        self.skipped = skipped;
        if !is_wanted || skipped.is_some() {
            let was_healthy = self.is_healthy();
            self.health = ProbeHealth::default();
            if self.is_healthy() != was_healthy {
                effects.push(self.publication(Cause::Registered));
            }
            return false;
        }
        // The author of a check chooses the request, and so needs the right to the address too.
        let authored = authored.filter(|it| policy.check(address, it.author.local_to).is_ok());
        let path = authored.and_then(|it| match &it.check {
            InstanceCheck::Http { path } => Some(path.clone()),
            InstanceCheck::Tcp | InstanceCheck::None => None,
        });
        let id = id.clone();
        effects.push(ListingEffect::Probe(Probe { id, address, path }));
        true
    }
}
