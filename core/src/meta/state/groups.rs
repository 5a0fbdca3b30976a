//! The stored values by group, and the share of the store that clients may fill.
//!
//! Values are ordered by the hash of their ids, so without this index each question about a group
//! would scan all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::OnceLock;

use super::{MetaState, Provided};
use crate::limits;
use crate::model::names::DataInfoId;

/// The groups that clients can write: persistent instances, service settings, overrides and
/// namespaces.
const CLIENT_GROUPS: [&str; 4] = [
    "NACOS_PERSISTENT",
    "NACOS_SERVICE",
    "INSTANCE_OVERRIDE",
    "NACOS_NAMESPACE",
];

/// A value does not fit in the share of the store that clients may fill.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "storage for persistent instances, service settings and overrides is full: {count} entries of \
     {bytes} bytes in total would exceed the limit of {count_max} entries or {bytes_max} bytes",
    count_max = limits::NACOS_PERSISTENT_MAX,
    bytes_max = limits::NACOS_PERSISTENT_BYTES_MAX
)]
pub struct StorageFull {
    count: usize,
    bytes: usize,
}

/// Derived from the values on first use, so it is neither stored nor compared.
#[derive(Clone, Default)]
pub(super) struct GroupIndex(OnceLock<Groups>);

#[derive(Clone, Default)]
struct Groups(BTreeMap<Box<str>, Group>);

/// The values of one group, without removals.
#[derive(Clone, Default)]
struct Group {
    ids: BTreeSet<DataInfoId>,
    bytes: usize,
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
    pub(super) fn on_stored(&mut self, id: &DataInfoId, before: Option<&str>, after: Option<&str>) {
        if let Some(groups) = self.0.get_mut() {
            groups.replace(id, before, after);
        }
    }
}

impl Groups {
    fn of(values: &BTreeMap<DataInfoId, Provided>) -> Self {
        let mut groups = Self::default();
        for (id, provided) in values {
            groups.replace(id, None, provided.value.as_deref());
        }
        groups
    }

    fn replace(&mut self, id: &DataInfoId, before: Option<&str>, after: Option<&str>) {
        let group = self.0.entry(id.group().into()).or_default();
        group.bytes += after.map_or(0, str::len);
        group.bytes -= before.map_or(0, str::len);
        match after {
            Some(_) => group.ids.insert(id.clone()),
            None => group.ids.remove(id),
        };
        if group.ids.is_empty() {
            self.0.remove(id.group());
        }
    }
}

impl MetaState {
    /// Returns the value stored under an id, unless it was removed.
    pub fn value(&self, id: &DataInfoId) -> Option<&str> {
        self.provided.get(id)?.value.as_deref()
    }

    /// Iterates over the values of one group, in id order.
    pub fn values_in<'a>(
        &'a self,
        group: &str,
    ) -> impl Iterator<Item = (&'a DataInfoId, &'a str)> + use<'a> {
        let ids = self.group(group).into_iter().flat_map(|group| &group.ids);
        ids.filter_map(move |id| Some((id, self.value(id)?)))
    }

    /// The ids of [`Self::values_in`], without the cost of looking up each value.
    pub(crate) fn ids_in(&self, group: &str) -> impl Iterator<Item = &DataInfoId> {
        self.group(group).into_iter().flat_map(|group| &group.ids)
    }

    /// Checks that a client may store `value_bytes` under `id`. A value that does not grow always
    /// fits.
    pub fn check_client_room(
        &self,
        id: &DataInfoId,
        value_bytes: usize,
    ) -> Result<(), StorageFull> {
        let replaced = self.value(id).map(str::len);
        let (mut count, mut bytes) = (usize::from(replaced.is_none()), value_bytes);
        for group in CLIENT_GROUPS.iter().filter_map(|name| self.group(name)) {
            count += group.ids.len();
            bytes += group.bytes;
        }
        let bytes = bytes.saturating_sub(replaced.unwrap_or(0));
        let fits = replaced.is_some_and(|replaced| value_bytes <= replaced)
            || count <= limits::NACOS_PERSISTENT_MAX && bytes <= limits::NACOS_PERSISTENT_BYTES_MAX;
        fits.then_some(()).ok_or(StorageFull { count, bytes })
    }

    fn group(&self, name: &str) -> Option<&Group> {
        let groups = self.groups.0.get_or_init(|| Groups::of(&self.provided));
        groups.0.get(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::MetaCommand;

    fn id(number: usize, group: &str) -> DataInfoId {
        DataInfoId::new(&number.to_string(), "", group)
    }

    fn store(state: &mut MetaState, data_info_id: DataInfoId, value: Option<&str>) {
        let version = state.provided(&data_info_id).map_or(1, |it| it.version + 1);
        let command = match value {
            Some(value) => MetaCommand::Put {
                data_info_id,
                version,
                value: value.into(),
            },
            None => MetaCommand::Remove {
                data_info_id,
                version,
            },
        };
        state.apply(command).expect("there is room");
    }

    #[test]
    fn a_group_has_its_current_values_also_after_decoding() {
        let mut state = MetaState::default();
        store(&mut state, id(1, "A"), Some("first"));
        assert_eq!(state.values_in("A").count(), 1);

        store(&mut state, id(2, "A"), Some("old"));
        store(&mut state, id(2, "A"), Some("new"));
        store(&mut state, id(3, "B"), Some("other"));
        store(&mut state, id(1, "A"), None);

        let bytes = bincode::serialize(&state).expect("a state");
        let decoded: MetaState = bincode::deserialize(&bytes).expect("a state");
        assert_eq!(decoded, state);
        for state in [state, decoded] {
            assert!(state.values_in("A").eq([(&id(2, "A"), "new")]));
            assert_eq!(state.group("A").map(|group| group.bytes), Some(3));
        }
    }

    #[test]
    fn the_groups_of_clients_share_one_limit() {
        let mut state = MetaState::default();
        store(&mut state, id(0, "OPERATORS"), Some("x"));
        for (number, group) in (0..limits::NACOS_PERSISTENT_MAX).zip(CLIENT_GROUPS.iter().cycle()) {
            assert_eq!(state.check_client_room(&id(number, group), 1), Ok(()));
            store(&mut state, id(number, group), Some("x"));
        }
        let (existing, other) = (id(0, CLIENT_GROUPS[0]), id(1, CLIENT_GROUPS[0]));

        assert!(state.check_client_room(&other, 1).is_err());
        assert_eq!(state.check_client_room(&existing, 100), Ok(()));
        let all_bytes = limits::NACOS_PERSISTENT_BYTES_MAX;
        assert!(state.check_client_room(&existing, all_bytes).is_err());
        store(&mut state, existing, None);
        assert_eq!(state.check_client_room(&other, 1), Ok(()));
    }
}
