//! The stored keys and roles, in a form that is cheap to copy and to compare with an earlier copy.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Provided;
use crate::permissions::{AccessRole, AccessRoles, is_access_id};
use crate::shared_map::SharedMap;
use rollcall_protocol::model::names::DataInfoId;

/// The keys and roles at one point in time.
#[derive(Clone, Default)]
pub struct AccessValues {
    /// With the removed ones. Several ids can have one name, because any instance id but that of roles makes a key.
    keys: SharedMap<(Arc<str>, DataInfoId), Provided>,
    key_count: usize,
    roles: Arc<AccessRoles>,
}

impl AccessValues {
    /// Follows a change of any stored value.
    pub(super) fn set(&mut self, id: &DataInfoId, provided: Option<&Provided>) {
        let value = provided.and_then(|it| it.value.as_deref());
        if AccessRole::is_role_id(id) {
            let role = value.and_then(|it| AccessRole::from_stored(id, it));
            Arc::make_mut(&mut self.roles).set(id.data_id(), role);
        } else if is_access_id(id) {
            let previous = self.keys.set((id.data_id().into(), id.clone()), provided.cloned());
            self.key_count += usize::from(value.is_some());
            self.key_count -= usize::from(previous.is_some_and(|it| it.value.is_some()));
        }
    }

    /// Whether one is a copy of the other, and no key or role has changed in either since.
    pub fn is_same_copy(&self, other: &Self) -> bool {
        self.keys.is_same_copy(&other.keys) && Arc::ptr_eq(&self.roles, &other.roles)
    }

    pub fn has_keys(&self) -> bool {
        self.key_count > 0
    }

    pub(crate) fn roles(&self) -> &Arc<AccessRoles> {
        &self.roles
    }

    /// The values and removals of the key with this name, in id order.
    pub(crate) fn of_key<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Provided> {
        let from = self.keys.iter_from(move |(it, _)| **it < *name);
        from.map_while(move |((it, _), provided)| (**it == *name).then_some(provided))
    }

    /// The names of the keys that may differ from those in `other`, themselves or through a role.
    pub fn differing_keys<'a>(&'a self, other: &'a Self) -> BTreeSet<&'a str> {
        let names = self.keys.differing_keys(&other.keys).into_iter().map(|(name, _)| &**name);
        names.chain(self.roles.differing_members(&other.roles)).collect()
    }
}
