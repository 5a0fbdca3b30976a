//! The stored values by group and by quota, and the persistent instances by address.
//!
//! Values are ordered by the hash of their ids, so without this index each question about a group
//! would scan all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use super::{AccessValues, MetaState, Provided, Quota};
use crate::limits::ValueAmount;
use crate::permissions::AccessRoles;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::PersistentInstance;

/// Derived from the values on first use, so it is neither stored nor compared.
#[derive(Clone, Default)]
pub(super) struct GroupIndex(OnceLock<Box<Groups>>);

#[derive(Clone, Default)]
struct Groups {
    /// None is empty.
    by_name: BTreeMap<Box<str>, Group>,
    usage: [QuotaUsage; Quota::ALL.len()],
    /// The persistent instances by the hash of their address. Only the start of a range has no id.
    addresses: BTreeSet<(u64, Option<DataInfoId>)>,
    access: AccessValues,
}

#[derive(Clone, Default)]
struct Group {
    /// Without removals.
    ids: BTreeSet<DataInfoId>,
    /// The result of [`MetaState::listing_of`]. A change only drops it, because few replicas are ever listed.
    listing: OnceLock<Box<[DataInfoId]>>,
}

/// What is stored of one kind.
#[derive(Clone, Default)]
pub(super) struct QuotaUsage {
    pub(super) values: ValueAmount,
    /// The size of the values' ids.
    pub(super) id_bytes: usize,
    /// By version.
    pub(super) removals: BTreeSet<(i64, DataInfoId)>,
    pub(super) removal_bytes: usize,
}

impl PartialEq for GroupIndex {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for GroupIndex {}

impl fmt::Debug for GroupIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

impl GroupIndex {
    /// Records that `after` has replaced `before`.
    pub(super) fn on_replaced(
        &mut self,
        id: &DataInfoId,
        before: Option<&Provided>,
        after: Option<&Provided>,
    ) {
        let Some(groups) = self.0.get_mut() else {
            return;
        };
        groups.access.set(id, after);
        if let Some(before) = before {
            groups.remove(id, before);
        }
        if let Some(after) = after {
            groups.add(id, after);
        }
    }
}

impl Groups {
    fn of(values: &BTreeMap<DataInfoId, Provided>) -> Self {
        let mut groups = Self::default();
        for (id, provided) in values {
            groups.add(id, provided);
            groups.access.set(id, Some(provided));
        }
        groups
    }

    fn add(&mut self, id: &DataInfoId, provided: &Provided) {
        let usage = &mut self.usage[Quota::of(id) as usize];
        let Some(value) = &provided.value else {
            usage.removals.insert((provided.version, id.clone()));
            usage.removal_bytes += id.len();
            return;
        };
        usage.values.count += 1;
        usage.values.bytes += value.len();
        usage.id_bytes += id.len();
        let group = self.by_name.entry(id.group().into()).or_default();
        group.ids.insert(id.clone());
        group.listing.take();
        if id.group() == PersistentInstance::STORAGE_GROUP {
            self.addresses.insert((PersistentInstance::address_hash(id), Some(id.clone())));
        }
    }

    fn remove(&mut self, id: &DataInfoId, provided: &Provided) {
        let usage = &mut self.usage[Quota::of(id) as usize];
        let Some(value) = &provided.value else {
            usage.removals.remove(&(provided.version, id.clone()));
            usage.removal_bytes -= id.len();
            return;
        };
        usage.values.count -= 1;
        usage.values.bytes -= value.len();
        usage.id_bytes -= id.len();
        if let Some(group) = self.by_name.get_mut(id.group()) {
            group.ids.remove(id);
            group.listing.take();
            if group.ids.is_empty() {
                self.by_name.remove(id.group());
            }
        }
        if id.group() == PersistentInstance::STORAGE_GROUP {
            self.addresses.remove(&(PersistentInstance::address_hash(id), Some(id.clone())));
        }
    }
}

impl MetaState {
    /// Returns the value stored under an id, unless it was removed.
    pub fn value(&self, id: &DataInfoId) -> Option<&str> {
        self.provided.get(id)?.value.as_deref()
    }

    /// The number of values and removals.
    pub fn record_count(&self) -> usize {
        self.provided.len()
    }

    /// Iterates over the values of one group, in id order.
    pub fn values_in<'a>(
        &'a self,
        group: &str,
    ) -> impl Iterator<Item = (&'a DataInfoId, &'a str)> + use<'a> {
        let ids = self.ids_in(group, Bound::Unbounded);
        ids.filter_map(move |id| Some((id, self.value(id)?)))
    }

    /// The ids of [`Self::values_in`] from `start` on.
    pub fn ids_in<'a>(
        &'a self,
        group: &str,
        start: Bound<&DataInfoId>,
    ) -> impl Iterator<Item = &'a DataInfoId> + use<'a> {
        let group = self.index().by_name.get(group);
        group.map(|it| it.ids.range((start, Bound::Unbounded))).unwrap_or_default()
    }

    /// The number of values in one group.
    pub fn count_in(&self, group: &str) -> usize {
        self.index().by_name.get(group).map_or(0, |it| it.ids.len())
    }

    /// The ids of the values of each group.
    pub fn ids_by_group(&self) -> impl Iterator<Item = &BTreeSet<DataInfoId>> {
        self.index().by_name.values().map(|it| &it.ids)
    }

    /// The ids that `list` selects from a group, in its order. It runs again only after a change in that
    /// group, so it must depend on nothing else, and a group can have only one such function.
    pub(crate) fn listing_of(
        &self,
        group: &str,
        list: impl FnOnce() -> Box<[DataInfoId]>,
    ) -> &[DataInfoId] {
        match self.index().by_name.get(group) {
            Some(group) => group.listing.get_or_init(list),
            None => &[],
        }
    }

    /// The ids whose values are not the same in another state. It takes one pass over both.
    pub fn ids_differing_from<'a>(
        &'a self,
        other: &'a Self,
    ) -> impl Iterator<Item = &'a DataInfoId> {
        let mut theirs = other.provided.iter().peekable();
        let mut differing = Vec::new();
        for (id, own) in &self.provided {
            while let Some((added, _)) = theirs.next_if(|(it, _)| *it < id) {
                differing.push(added);
            }
            let same_id = theirs.next_if(|(it, _)| *it == id);
            if same_id.is_none_or(|(_, it)| it.value != own.value) {
                differing.push(id);
            }
        }
        differing.into_iter().chain(theirs.map(|(id, _)| id))
    }

    /// The ids of the persistent instances that may have the service, host and port of this one.
    pub fn ids_at_address(&self, of: &PersistentInstance) -> impl Iterator<Item = &DataInfoId> {
        let hash = PersistentInstance::address_hash(&of.id(0));
        let from = self.index().addresses.range((hash, None)..);
        from.map_while(move |(other, id)| id.as_ref().filter(|_| *other == hash))
    }

    /// All roles and their members.
    pub fn roles(&self) -> &Arc<AccessRoles> {
        self.access_values().roles()
    }

    /// All keys and roles.
    pub fn access_values(&self) -> &AccessValues {
        &self.index().access
    }

    pub(super) fn usage(&self, quota: Quota) -> &QuotaUsage {
        &self.index().usage[quota as usize]
    }

    fn index(&self) -> &Groups {
        self.groups.0.get_or_init(|| Box::new(Groups::of(&self.provided)))
    }
}

#[cfg(test)]
mod tests {
    use super::super::quota::tests::{id, store};
    use super::*;

    #[test]
    fn a_group_has_its_current_values_also_after_decoding() {
        let (mut state, key) = (MetaState::default(), |number| id(Quota::Keys, number));
        store(&mut state, key(1), Some("first".into())).unwrap();
        assert_eq!(state.values_in("ACCESS_KEY").count(), 1);

        store(&mut state, key(2), Some("older".into())).unwrap();
        store(&mut state, key(2), Some("new".into())).unwrap();
        store(&mut state, id(Quota::Data, 3), Some("other".into())).unwrap();
        store(&mut state, key(1), None).unwrap();

        let bytes = bincode::serialize(&state).expect("a state");
        let decoded: MetaState = bincode::deserialize(&bytes).expect("a state");
        assert_eq!(decoded, state);
        for state in [state, decoded] {
            assert!(state.values_in("ACCESS_KEY").eq([(&key(2), "new")]));
            assert_eq!(state.usage(Quota::Keys).values.bytes, 3);
        }
    }
}
