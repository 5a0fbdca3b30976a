//! The persistent instances of this core's services, which the owner lists without a session.
//!
//! Every node knows them as they were registered, from the meta state. Their health is in the
//! published text, and so is replicated and journaled like any other change. A new owner compares a
//! slot with the registered instances before it sends a list, and keeps the health that it finds.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use rollcall_cluster::exchange::{OwnerLimit, Removal};
use rollcall_cluster::history::Cause;
use rollcall_protocol::machine::Now;
use rollcall_protocol::model::lifetime::Registered;
use rollcall_protocol::model::names::{DataInfoId, Name, NodeCore, RegisterId};
use rollcall_protocol::model::publisher::{Holder, Precedence, Publisher, Publishers};
use rollcall_protocol::nacos::Instance;

use super::Data;
use super::claims::ListChange;
use super::datum::Datum;
use super::topology::{Standalone, Topology};
use super::writer::ShardWriter;
use crate::persistent::{Author, InstanceChange, InstanceKey, RegisteredInstance};

/// The registered instances, whichever node owns their services.
#[derive(Debug, Default)]
pub(super) struct PersistentInstances {
    /// In ring order. Only the start of a range has no id.
    services: BTreeMap<(u64, Option<DataInfoId>), BTreeMap<RegisterId, Box<KnownInstance>>>,
    /// The services whose lists had no room for an instance.
    overfull: BTreeSet<DataInfoId>,
    /// A cluster node that has not joined looks like a single node, but must not change its lists.
    is_standalone: bool,
}

#[derive(Debug)]
struct KnownInstance {
    registered: RegisteredInstance,
    /// What this node's probes show. Degraded lists use it, because they have no owner.
    probed_health: Option<bool>,
}

impl PersistentInstances {
    fn of(&self, service: &DataInfoId) -> impl Iterator<Item = (&RegisterId, &KnownInstance)> {
        let instances = self.services.get(&ring_key(service)).into_iter().flatten();
        instances.map(|(id, known)| (id, &**known))
    }

    fn get(&self, service: &DataInfoId, id: &RegisterId) -> Option<&RegisteredInstance> {
        Some(&self.services.get(&ring_key(service))?.get(id)?.registered)
    }

    fn services_within(&self, hashes: RangeInclusive<u64>) -> impl Iterator<Item = &DataInfoId> {
        self.services
            .range((*hashes.start(), None)..)
            .take_while(move |((hash, _), _)| hash <= hashes.end())
            .filter_map(|((_, service), _)| service.as_ref())
    }

    /// Records a change, and returns what it means for the list.
    fn apply(&mut self, key: &InstanceKey, change: InstanceChange) -> Option<ListEdit> {
        let (service, id) = (ring_key(&key.service), &key.register_id);
        match change {
            InstanceChange::Registered(registered) => {
                let instances = self.services.entry(service).or_default();
                let previous = instances.get(id);
                // A client that changes the health overrules the probes so far.
                let sets_health =
                    previous.is_some_and(|it| it.registered.is_healthy != registered.is_healthy);
                let health = sets_health.then_some(registered.is_healthy);
                let known = KnownInstance {
                    probed_health: previous
                        .and_then(|it| it.probed_health.filter(|_| !sets_health)),
                    registered,
                };
                instances.insert(id.clone(), Box::new(known));
                Some(ListEdit::List(health, Cause::Registered))
            }
            InstanceChange::Health(is_healthy, cause) => {
                self.services.get_mut(&service)?.get_mut(id)?.probed_health = Some(is_healthy);
                Some(ListEdit::List(Some(is_healthy), cause))
            }
            InstanceChange::ProbesEnded => {
                self.services.get_mut(&service)?.get_mut(id)?.probed_health = None;
                None
            }
            InstanceChange::Removed(cause) => {
                let instances = self.services.get_mut(&service)?;
                instances.remove(id);
                if instances.is_empty() {
                    self.services.remove(&service);
                }
                Some(ListEdit::Unlist(cause))
            }
        }
    }
}

enum ListEdit {
    /// Without a health, the instance keeps the one that it is listed with.
    List(Option<bool>, Cause),
    Unlist(Cause),
}

impl Data {
    /// Makes a single node list its persistent instances. A cluster node does so at each takeover.
    pub(crate) fn list_persistent_standalone(&mut self, now: Now) {
        self.state.persistent.is_standalone = true;
        let datums = self.state.datums.iter();
        let restored = datums
            .filter(|(_, it)| it.claims().any(|claim| is_persistent(claim)))
            .map(|(service, _)| service.clone())
            .collect();
        let mut topology = Standalone;
        PersistentWriter(ShardWriter::new(&mut self.state, &mut topology)).take_over(
            now,
            0..=u64::MAX,
            restored,
        );
    }

    /// Records a change of an instance. Returns whether this shard has written it as the owner.
    pub(crate) fn change_persistent(
        &mut self,
        now: Now,
        key: &InstanceKey,
        change: InstanceChange,
    ) -> bool {
        let edit = self.state.persistent.apply(key, change);
        edit.is_some_and(|edit| self.edit_if_owner(now, key, edit))
    }

    /// Tries again to list the instances that had no room. Returns the services that still have none.
    pub(crate) fn retry_persistent(&mut self, now: Now) -> impl Iterator<Item = &DataInfoId> {
        for service in std::mem::take(&mut self.state.persistent.overfull) {
            let keys = self
                .state
                .persistent
                .of(&service)
                .map(|(id, _)| InstanceKey { service: service.clone(), register_id: id.clone() });
            for key in Vec::from_iter(keys) {
                self.edit_if_owner(now, &key, ListEdit::List(None, Cause::Registered));
                if self.state.persistent.overfull.contains(&service) {
                    break;
                }
            }
        }
        self.state.persistent.overfull.iter()
    }

    fn edit_if_owner(&mut self, now: Now, key: &InstanceKey, edit: ListEdit) -> bool {
        let state = &mut self.state;
        match self.cluster.as_deref_mut() {
            Some(cluster) if cluster.may_remove(&key.service) => {
                PersistentWriter(ShardWriter::new(state, cluster)).edit(now, key, edit)
            }
            None if state.persistent.is_standalone => {
                PersistentWriter(ShardWriter::new(state, &mut Standalone)).edit(now, key, edit)
            }
            _ => false,
        }
    }

    /// The newest claim to a persistent instance in this shard's copy of its service.
    pub(crate) fn persistent_claim(&self, key: &InstanceKey) -> Option<&Arc<Publisher>> {
        newest_claim(self.datum(&key.service)?, &key.register_id)
    }

    /// The health that this node's probes have last shown.
    pub(crate) fn probed_health(&self, key: &InstanceKey) -> Option<bool> {
        let instances = self.state.persistent.services.get(&ring_key(&key.service))?;
        instances.get(&key.register_id)?.probed_health
    }

    /// Whether a copy of a service has all the instances that this node knows to be registered.
    pub(crate) fn has_all_persistent_in(&self, service: &DataInfoId, copy: &Publishers) -> bool {
        self.state.persistent.of(service).all(|(id, _)| copy.find(id).is_some())
    }

    /// What a degraded list needs besides the last known list: the instances that are missing
    /// there, and those whose health this node's probes contradict.
    pub(crate) fn persistent_updates(
        &self,
        service: &DataInfoId,
        last_known: Option<&Publishers>,
    ) -> Vec<Arc<Publisher>> {
        let updates = self.state.persistent.of(service).filter_map(|(id, known)| {
            let listed = last_known.and_then(|it| it.find(id));
            let is_healthy = match listed {
                None => known.probed_health.unwrap_or(known.registered.is_healthy),
                Some(listed) => known
                    .probed_health
                    .filter(|&it| is_persistent(listed) && Some(it) != health_of(listed))?,
            };
            let mut claim = claim_for(id, &known.registered, is_healthy);
            if let Some(listed) = listed {
                claim.zone = Name::clone(&listed.zone);
            }
            Some(Arc::new(claim))
        });
        updates.collect()
    }
}

/// Makes the lists of an owner agree with the registered instances.
pub(super) struct PersistentWriter<'a, T>(pub(super) ShardWriter<'a, T>);

impl<T: Topology> PersistentWriter<'_, T> {
    /// Lists the instances in a range of the ring, and removes those that are not registered from
    /// the `inherited` services.
    pub(super) fn take_over(
        &mut self,
        now: Now,
        hashes: RangeInclusive<u64>,
        inherited: Vec<DataInfoId>,
    ) {
        for service in inherited {
            let state = &*self.0.state;
            let claims = state.datums.get(&service).into_iter().flat_map(Datum::claims);
            let unregistered = claims
                .filter(|it| it.holder == Holder::OWNER || it.awaits_client())
                .filter(|it| it.address == Author::ADDRESS.into())
                .filter(|it| state.persistent.get(&service, &it.register_id).is_none())
                .map(|it| it.register_id.clone());
            for id in Vec::from_iter(unregistered) {
                self.unlist(now, &service, &id, Cause::Resync);
            }
        }
        for service in Vec::from_iter(self.0.state.persistent.services_within(hashes).cloned()) {
            let ids = self.0.state.persistent.of(&service).map(|(id, _)| id.clone());
            for id in Vec::from_iter(ids) {
                self.list(now, &service, &id, None, Cause::Registered);
            }
        }
    }

    fn edit(&mut self, now: Now, key: &InstanceKey, edit: ListEdit) -> bool {
        let (service, id) = (&key.service, &key.register_id);
        match edit {
            ListEdit::List(health, cause) => self.list(now, service, id, health, cause),
            ListEdit::Unlist(cause) => self.unlist(now, service, id, cause),
        }
    }

    /// Returns whether the list has changed. Tombstones do not apply, because the meta state has
    /// ordered the registrations and the removals.
    fn list(
        &mut self,
        now: Now,
        service: &DataInfoId,
        id: &RegisterId,
        health: Option<bool>,
        cause: Cause,
    ) -> bool {
        let state = &mut *self.0.state;
        let Some(claim) = state.persistent.get(service, id).and_then(|registered| {
            next_claim::<T>(now, state.datums.get(service), id, registered, health)
        }) else {
            return false;
        };
        let datum = state.datums.get_for_write(service, true);
        // The memory of an instance is granted when it is stored.
        let room = datum.check_capacity(service, &claim, &state.capacity);
        if room.is_err_and(|limit| !matches!(limit, OwnerLimit::Memory { .. })) {
            state.persistent.overfull.insert(service.clone());
            state.release_if_unused(now.monotonic, service);
            return false;
        }
        let (change, _) = state.sums.track(service, datum, id, |it| it.put(Arc::new(claim), None));
        let has_changed = matches!(change, ListChange::Put { .. });
        self.0.topology.mark_dirty(service, Some(id));
        self.0.commit(now, service, change, cause);
        has_changed
    }

    /// Removes the claims to an instance, including those of its earlier homes. Returns whether
    /// there was one.
    fn unlist(&mut self, now: Now, service: &DataInfoId, id: &RegisterId, cause: Cause) -> bool {
        let Some(datum) = self.0.state.datums.get(service) else {
            return false;
        };
        let spared = home_that_is_ahead(datum, id).filter(|&home| {
            let sender = NodeCore { node: home.node, core: home.connect_id.core };
            self.0.topology.session_of(home, sender).is_some()
        });
        let holders: Vec<_> = datum
            .claims_to(id)
            .filter(|it| is_persistent(it) && Some(it.holder) != spared)
            .map(|it| it.holder)
            .collect();
        // The listed claim goes last, so that no hidden one takes its place.
        for &holder in holders.iter().rev() {
            let removal = Removal {
                holder,
                precedence: Precedence::UNCLAIMED,
                may_return: false,
                successor: None,
            };
            self.0.remove(now, service.clone(), id.clone(), &removal, cause);
        }
        !holders.is_empty()
    }
}

/// The claim that the owner must write for an instance, unless the datum has it.
fn next_claim<T: Topology>(
    now: Now,
    datum: Option<&Datum>,
    id: &RegisterId,
    registered: &RegisteredInstance,
    health: Option<bool>,
) -> Option<Publisher> {
    let newest = datum.and_then(|it| newest_claim(it, id));
    let inherited = newest.filter(|it| it.boxes != registered.boxes);
    let health = health.or_else(|| health_of(inherited?));
    let mut claim = claim_for(id, registered, health.unwrap_or(registered.is_healthy));
    claim.precedence = Precedence::unversioned_at(now.wall_ms);
    claim.registered = Registered(now.wall_ms);
    let Some((datum, newest)) = datum.zip(newest) else {
        return Some(claim);
    };
    if T::IS_CLUSTER && !registered.has_own_zone {
        // An owner in another zone must not take the instance away from its subscribers.
        claim.zone = Name::clone(&newest.zone);
    }
    if !newest.looks_the_same_as(&claim) || datum.find(id).is_none() {
        // An owner that merges several copies finds the later health by its precedence.
        claim.precedence = claim.precedence.max(newest.precedence.lowest_superseding());
        return Some(claim);
    }
    claim.precedence = newest.precedence;
    claim.registered = newest.registered;
    let mut own = datum.claims_to(id).filter(|it| it.holder == Holder::OWNER);
    let is_current = !newest.awaits_client() && own.any(|it| it.looks_the_same_as(&claim));
    (!is_current).then_some(claim)
}

fn claim_for(id: &RegisterId, registered: &RegisteredInstance, is_healthy: bool) -> Publisher {
    let mut claim = Publisher {
        register_id: id.clone(),
        holder: Holder::OWNER,
        precedence: Precedence::UNCLAIMED,
        address: Author::ADDRESS.into(),
        registered: Registered(0),
        boxes: registered.boxes.clone(),
        zone: Name::clone(&registered.zone),
        app: Name::default(),
    };
    if is_healthy != registered.is_healthy
        && let Some(mut instance) = instance_of(&claim)
    {
        instance.healthy = is_healthy;
        claim.boxes = [instance.to_string().as_str()].into_iter().collect();
    }
    claim
}

fn newest_claim<'a>(datum: &'a Datum, id: &RegisterId) -> Option<&'a Arc<Publisher>> {
    let claims = datum.claims_to(id).filter(|it| is_persistent(it));
    claims.max_by_key(|it| (it.precedence, it.holder))
}

/// The earlier home that has published other values than this owner knows. It may have applied a removal and
/// a new registration before the owner applies that removal, so it decides itself when its claim ends.
fn home_that_is_ahead(datum: &Datum, id: &RegisterId) -> Option<Holder> {
    let own = datum.claims_to(id).find(|it| it.holder == Holder::OWNER)?;
    let values_of =
        |claim: &Publisher| instance_of(claim).map(|it| Instance { healthy: true, ..it });
    newest_claim(datum, id)
        .filter(|it| !it.awaits_client() && values_of(it) != values_of(own))
        .map(|it| it.holder)
}

/// A journal does not record holders, and an earlier home publishes through its session.
fn is_persistent(claim: &Publisher) -> bool {
    claim.holder == Holder::OWNER
        || claim.address == Author::ADDRESS.into()
            && instance_of(claim).is_some_and(|it| !it.ephemeral)
}

fn health_of(claim: &Publisher) -> Option<bool> {
    instance_of(claim).map(|it| it.healthy)
}

fn instance_of(claim: &Publisher) -> Option<Instance> {
    Instance::parse(&claim.boxes.texts().flatten().next()?.to_string_lossy())
}

fn ring_key(service: &DataInfoId) -> (u64, Option<DataInfoId>) {
    (service.ring_hash(), Some(service.clone()))
}
