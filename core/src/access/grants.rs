//! The publishers and subscriptions of one virtual connection, each with the grant that allows it.
//!
//! A registration that the session refuses is forgotten, so the session's limits bound the table.
//! It has a limit of its own for blocked clients, whose publishers are accepted but not stored.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use rollcall_meta_core::auth::Permission;
use rollcall_protocol::model::memory;
use rollcall_protocol::model::names::{DataInfoId, OwnerTag, RegisterId, Uuid};
use rollcall_protocol::nacos::InstanceFilter;

use super::guard::{Grant, Guard};
use super::list_times::ListTimes;
use crate::limits;
use rollcall_protocol::model::caller::{Caller, Principal};

/// The encoding in which a subscriber receives lists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListFormat {
    /// The JSON list of the `/v1` API.
    Json,
    /// The instances that pass a filter, in the Nacos format.
    Instances(InstanceFilter),
}

/// A publisher or a subscription.
#[derive(Clone, Debug)]
pub struct HeldRegistration {
    /// The grant that allows it.
    pub grant: Grant,
    /// The id under which the session knows it.
    pub session_id: RegisterId,
    /// The format of a subscription, or `None` for a publisher.
    pub format: Option<ListFormat>,
}

impl HeldRegistration {
    /// The publisher that the grant's caller names `id`.
    pub fn publisher(grant: &Grant, id: &RegisterId) -> Self {
        Self { grant: grant.clone(), session_id: grant.scope(id), format: None }
    }

    /// A subscription. Its id is private to the connection, so it needs no scope.
    pub fn subscription(grant: &Grant, id: &RegisterId, format: ListFormat) -> Self {
        Self { grant: grant.clone(), session_id: id.clone(), format: Some(format) }
    }
}

/// The first two fields decide most comparisons, so a search rarely dereferences other services.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct GrantKey {
    kind: Permission,
    /// The upper half of the service's ring hash, which fits in the padding of `kind`.
    hash: u32,
    service: DataInfoId,
    /// The owner of a publisher.
    owner: Option<OwnerTag>,
    /// The client's id.
    id: RegisterId,
}

impl GrantKey {
    fn unowned(service: &DataInfoId, kind: Permission, id: &RegisterId) -> Self {
        let hash = (service.ring_hash() >> 32) as u32;
        Self { kind, hash, service: service.clone(), owner: None, id: id.clone() }
    }
}

fn key_of(grant: &Grant, id: &RegisterId) -> GrantKey {
    let permission = grant.permission();
    let owner = grant.owner_tag().filter(|_| permission == Permission::Publish);
    GrantKey { owner, ..GrantKey::unowned(grant.service(), permission, id) }
}

#[derive(Debug)]
struct GrantEntry {
    held: HeldRegistration,
    /// The number of the latest request for it.
    number: u32,
    /// The session has stored it.
    is_stored: bool,
    /// The number of unanswered requests, none of which is older than request `first_number`.
    unanswered: u32,
    first_number: u32,
    /// The times of the lists of a gRPC subscription.
    times: ListTimes,
}

impl GrantEntry {
    /// Whether a request was for this entry, and not for a removed one with the same key.
    fn has_request(&self, number: u32) -> bool {
        number.wrapping_sub(self.first_number) <= self.number.wrapping_sub(self.first_number)
    }
}

/// The registrations of one connection.
#[derive(Debug, Default)]
pub struct GrantTable {
    /// Boxed, because a node of the tree has room for eleven, and many connections have one.
    entries: BTreeMap<GrantKey, Box<GrantEntry>>,
    /// The unanswered requests, by number.
    pending: BTreeMap<u32, GrantKey>,
    /// The grants that a change of the keys has ended, and those that were denied. The client may
    /// still count on either.
    lost: BTreeMap<(DataInfoId, Permission), Grant>,
    /// More were denied than `lost` has.
    has_lost_more: bool,
}

impl GrantTable {
    /// Whether the table can take this registration.
    pub fn has_room_for(&self, grant: &Grant, id: &RegisterId) -> bool {
        // Publishers and subscriptions each have this limit.
        self.entries.len() < 2 * limits::REGISTRATIONS_PER_CONNECTION_MAX
            || self.entries.contains_key(&key_of(grant, id))
    }

    /// Whether the table can take all these registrations.
    pub(crate) fn has_room_for_all<'a>(
        &self,
        grant: &Grant,
        ids: impl Iterator<Item = &'a RegisterId>,
    ) -> bool {
        let added = ids.filter(|id| !self.entries.contains_key(&key_of(grant, id))).count();
        self.entries.len() + added <= 2 * limits::REGISTRATIONS_PER_CONNECTION_MAX
    }

    /// Records request `number`, which registers `held` under the client's `id`. Returns the
    /// registration that it replaces, if the session knows that as a different one.
    pub fn insert(
        &mut self,
        number: u32,
        id: &RegisterId,
        held: HeldRegistration,
    ) -> Option<HeldRegistration> {
        self.pending.insert(number, key_of(&held.grant, id));
        self.insert_untracked(number, id, held)
    }

    /// Like `insert`, for a caller that remembers the request, and passes its answer to `on_answer`.
    pub(crate) fn insert_untracked(
        &mut self,
        number: u32,
        id: &RegisterId,
        held: HeldRegistration,
    ) -> Option<HeldRegistration> {
        let key = key_of(&held.grant, id);
        self.lost.remove(&(key.service.clone(), key.kind));
        let new = GrantEntry {
            held,
            number,
            is_stored: false,
            unanswered: 1,
            first_number: number,
            times: ListTimes::default(),
        };
        let entry = match self.entries.entry(key) {
            Entry::Occupied(occupied) => &mut **occupied.into_mut(),
            Entry::Vacant(vacant) => {
                vacant.insert(Box::new(new));
                return None;
            }
        };
        if entry.held.session_id != new.held.session_id || entry.held.format != new.held.format {
            return Some(std::mem::replace(entry, new).held);
        }
        if entry.unanswered == 0 {
            entry.first_number = number;
        }
        entry.unanswered += 1;
        (entry.held, entry.number) = (new.held, number);
        None
    }

    /// Records the session's answer to request `number`. A registration that the session has never
    /// stored is forgotten.
    pub fn on_response(&mut self, number: u32, is_stored: bool) {
        let Some(key) = self.pending.remove(&number) else {
            return;
        };
        if self.pending.is_empty() {
            // An emptied map keeps a node, and most connections make one request.
            self.pending = BTreeMap::new();
        }
        self.settle(number, &key, is_stored);
    }

    /// Like `on_response`, for an untracked request.
    pub(crate) fn on_answer(
        &mut self,
        number: u32,
        grant: &Grant,
        id: &RegisterId,
        is_stored: bool,
    ) {
        self.settle(number, &key_of(grant, id), is_stored);
    }

    fn settle(&mut self, number: u32, key: &GrantKey, is_stored: bool) {
        if let Some(entry) = self.entries.get_mut(key).filter(|it| it.has_request(number)) {
            entry.unanswered -= 1;
            entry.is_stored |= is_stored;
            if !entry.is_stored && entry.unanswered == 0 {
                self.entries.remove(key);
            }
        }
    }

    /// The publisher that the grant's caller names `id`.
    pub fn publisher(&self, grant: &Grant, id: &RegisterId) -> Option<&HeldRegistration> {
        self.entries.get(&key_of(grant, id)).map(|it| &it.held)
    }

    /// Whether the grant's service has a publisher besides the one that its caller names `id`. One
    /// under another generation of the caller's key counts as such.
    pub fn has_others(&self, grant: &Grant, id: &RegisterId) -> bool {
        self.publishers_of(grant.service())
            .any(|key| key.owner != grant.owner_tag() || key.id != *id)
            || self.renamed_by(grant, id).is_some()
    }

    /// The publisher that the grant's caller names `id`, if it has another generation of the same key.
    pub(crate) fn renamed_by(&self, grant: &Grant, id: &RegisterId) -> Option<&HeldRegistration> {
        let owner = grant.owner()?;
        self.publisher(grant, id).filter(|held| held.grant.owner() != Some(owner))
    }

    /// The number of the latest request for a publisher, unless it was removed since.
    pub fn latest_request(&self, grant: &Grant, id: &RegisterId) -> Option<u32> {
        self.entries.get(&key_of(grant, id)).map(|it| it.number)
    }

    pub fn subscription(&self, service: &DataInfoId, id: &RegisterId) -> Option<&HeldRegistration> {
        let key = GrantKey::unowned(service, Permission::Subscribe, id);
        self.entries.get(&key).map(|it| &it.held)
    }

    /// Lets a subscription rest on the grant of its latest request. Returns false if it has ended.
    pub(crate) fn renew_subscription(&mut self, grant: &Grant, id: &RegisterId) -> bool {
        let key = GrantKey::unowned(grant.service(), Permission::Subscribe, id);
        self.entries.get_mut(&key).map(|it| it.held.grant = grant.clone()).is_some()
    }

    /// The times of a subscription's lists.
    pub(crate) fn times_mut(
        &mut self,
        service: &DataInfoId,
        id: &RegisterId,
    ) -> Option<&mut ListTimes> {
        let key = GrantKey::unowned(service, Permission::Subscribe, id);
        self.entries.get_mut(&key).map(|it| &mut it.times)
    }

    /// Whether the connection has a subscription to this service.
    pub(crate) fn subscribes(&self, service: &DataInfoId) -> bool {
        !self.is_empty() && self.keys_of(service, Permission::Subscribe).next().is_some()
    }

    /// Removes the publisher that the grant's caller names `id`.
    pub fn remove_publisher(&mut self, grant: &Grant, id: &RegisterId) -> Option<HeldRegistration> {
        self.remove(&key_of(grant, id))
    }

    fn remove(&mut self, key: &GrantKey) -> Option<HeldRegistration> {
        self.entries.remove(key).map(|it| it.held)
    }

    pub fn remove_subscription(
        &mut self,
        service: &DataInfoId,
        id: &RegisterId,
    ) -> Option<HeldRegistration> {
        let key = GrantKey::unowned(service, Permission::Subscribe, id);
        self.entries.remove(&key).map(|it| it.held)
    }

    /// Removes the publishers of the grant's service, except those of its owner that `keep` selects.
    pub fn remove_others(
        &mut self,
        grant: &Grant,
        keep: impl Fn(&RegisterId) -> bool,
    ) -> Vec<HeldRegistration> {
        let (keys, owner) = (self.publishers_of(grant.service()), grant.owner_tag());
        let others = keys.filter(|key| key.owner != owner || !keep(&key.id));
        let others: Vec<_> = others.cloned().collect();
        others.iter().filter_map(|key| self.remove(key)).collect()
    }

    /// The publishers that [`Self::remove_others`] would remove. Each comes with whether `keep` selects
    /// its id, which means that it has changed its owner.
    pub(crate) fn others(
        &self,
        grant: &Grant,
        keep: impl Fn(&RegisterId) -> bool,
    ) -> impl Iterator<Item = (&HeldRegistration, bool)> {
        self.publishers_of(grant.service()).filter_map(move |key| {
            let is_kept = keep(&key.id);
            (key.owner != grant.owner_tag() || !is_kept).then(|| (&self.entries[key].held, is_kept))
        })
    }

    /// Whether the connection has a publisher of this service.
    pub fn publishes(&self, service: &DataInfoId) -> bool {
        self.publishers_of(service).next().is_some()
    }

    fn publishers_of(&self, service: &DataInfoId) -> impl Iterator<Item = &GrantKey> {
        self.keys_of(service, Permission::Publish)
    }

    fn keys_of(&self, service: &DataInfoId, kind: Permission) -> impl Iterator<Item = &GrantKey> {
        let lowest_id = RegisterId::Uuid(Uuid::from_bytes([0; 16]));
        let first = GrantKey::unowned(service, kind, &lowest_id);
        let keys = self.entries.range(first..).map(|(key, _)| key);
        keys.take_while(move |key| key.service == *service && key.kind == kind)
    }

    /// The grants of all registrations.
    pub fn held(&self) -> impl Iterator<Item = &Grant> {
        self.entries.values().map(|it| &it.held.grant)
    }

    /// Removes and returns the registrations that `guard` does not allow.
    pub fn revoke(&mut self, guard: &Guard) -> Vec<HeldRegistration> {
        let mut revoked = Vec::new();
        self.entries.retain(|key, entry| {
            let is_allowed = guard.still_allows(&entry.held.grant);
            if !is_allowed {
                let grant = entry.held.grant.clone();
                self.lost.insert((key.service.clone(), key.kind), grant);
                revoked.push(entry.held.clone());
            }
            is_allowed
        });
        revoked
    }

    /// Records a registration that was denied.
    pub fn on_denied(&mut self, caller: &Caller, permission: Permission, service: &DataInfoId) {
        let key = (service.clone(), permission);
        if self.lost.len() < limits::DENIALS_PER_CONNECTION_MAX {
            self.lost.insert(key, Grant::new(caller, permission, service, false));
        } else {
            self.has_lost_more |= !self.lost.contains_key(&key);
        }
    }

    /// Gives the permissions of `login` to the grants that no key stands behind.
    pub fn set_login(&mut self, guard: &Guard, login: &Arc<Principal>) {
        let held = self.entries.values_mut().map(|it| &mut it.held.grant);
        for grant in held.chain(self.lost.values_mut()) {
            if let Some(adopted) = grant.with_login(guard, login) {
                *grant = adopted;
            }
        }
    }

    /// Whether anything was revoked or denied, and not registered since.
    pub fn has_lost(&self) -> bool {
        self.has_lost_more || !self.lost.is_empty()
    }

    /// Whether `guard` may allow something that was revoked or denied.
    pub fn has_regained(&self, guard: &Guard) -> bool {
        self.has_lost_more || self.lost.values().any(|grant| guard.still_allows(grant))
    }

    /// An estimate of the table's memory.
    pub fn memory_bytes(&self) -> usize {
        self.len() * memory::GRANT_BYTES
    }

    /// The number of registrations.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether the connection has no registration.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::tests::{caller, guard, key, service};

    fn grant(guard: &Guard, name: &str, service_name: &str) -> Grant {
        let service = service(service_name);
        let granted = guard.authorize(&caller(name, 1), Permission::Publish, &service);
        granted.expect("the key may publish")
    }

    fn publish(table: &mut GrantTable, number: u32, grant: &Grant, id: &str) {
        let id = RegisterId::new(id);
        table.insert(number, &id, HeldRegistration::publisher(grant, &id));
    }

    #[test]
    fn the_hash_in_a_key_takes_no_memory() {
        let without = size_of::<(DataInfoId, Permission, Option<OwnerTag>, RegisterId)>();
        assert_eq!(size_of::<GrantKey>(), without);
    }

    #[test]
    fn a_refused_registration_is_forgotten_and_a_refused_update_is_not() {
        let grant = grant(&guard(&[("a", key(&["*"], &[], 1))]), "a", "shop");
        let mut table = GrantTable::default();

        publish(&mut table, 1, &grant, "p");
        table.on_response(1, false);
        assert!(table.is_empty() && table.pending.is_empty());

        (2..5).for_each(|number| publish(&mut table, number, &grant, "p"));
        for (number, is_stored) in [(2, false), (3, true), (4, false)] {
            table.on_response(number, is_stored);
            assert!(!table.is_empty());
        }
    }

    #[test]
    fn narrowing_a_key_revokes_only_what_it_lost_until_it_is_widened() {
        let all = key(&["*"], &[], 1);
        let wide = guard(&[("a", all.clone()), ("b", all.clone())]);
        let narrow = guard(&[("a", key(&["pay"], &[], 1)), ("b", all)]);
        let mut table = GrantTable::default();
        for (number, name, service) in [(1, "a", "shop"), (2, "a", "pay"), (3, "b", "shop")] {
            publish(&mut table, number, &grant(&wide, name, service), "p");
        }

        let revoked = table.revoke(&narrow);

        let ids: Vec<_> = revoked.into_iter().map(|it| it.session_id).collect();
        assert_eq!(ids, [grant(&wide, "a", "shop").scope(&RegisterId::new("p"))]);
        assert_eq!(table.entries.len(), 2);
        assert!(!table.has_regained(&narrow) && table.has_regained(&wide));
    }

    #[test]
    fn a_batch_replaces_the_publishers_of_its_service_under_any_key() {
        let all = key(&["*"], &[], 1);
        let guard = guard(&[("a", all.clone()), ("b", all)]);
        let mut table = GrantTable::default();
        let published = [
            ("a", "shop", "kept"),
            ("a", "pay", "other"),
            ("b", "shop", "kept"),
            ("b", "shop", "other"),
        ];
        for (number, (name, service, id)) in (1..).zip(published) {
            publish(&mut table, number, &grant(&guard, name, service), id);
        }

        let is_kept = |id: &RegisterId| *id == RegisterId::new("kept");
        let grant = grant(&guard, "b", "shop");
        let others = table.others(&grant, is_kept);
        let mut removed = Vec::from_iter(
            others.map(|(held, has_moved)| (has_moved, held.session_id.owner_tag())),
        );

        assert_eq!(table.remove_others(&grant, is_kept).len(), 2);
        removed.sort();
        let tag = |name| Some(OwnerTag::of(name));
        assert_eq!(removed, [(false, tag("b")), (true, tag("a"))]);
        assert_eq!(table.entries.len(), 2);
    }
}
