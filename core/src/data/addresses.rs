//! Finds the publishers of an address in the long lists that were last searched for one, so that taking the instances
//! of a service offline one by one does not parse the list each time.

use std::collections::{BTreeMap, VecDeque};

use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::{Publisher, Publishers};
use smallvec::SmallVec;

use crate::limits;

/// The indexed services, oldest first.
#[derive(Debug, Default)]
pub(super) struct AddressIndexes(VecDeque<(DataInfoId, AddressIndex)>);

#[derive(Debug, Default)]
struct AddressIndex(BTreeMap<InstanceAddress, SmallVec<RegisterId, 1>>);

impl AddressIndexes {
    /// Indexes a list, unless it is short.
    pub(super) fn add(&mut self, service: &DataInfoId, publishers: &Publishers) {
        if publishers.len() < limits::ADDRESS_INDEX_PUBLISHERS_MIN
            || self.0.iter().any(|(it, _)| it == service)
        {
            return;
        }
        let mut index = AddressIndex::default();
        publishers.iter().for_each(|it| index.replace(None, Some(it)));
        if self.0.len() >= limits::ADDRESS_INDEXES_MAX {
            self.0.pop_front();
        }
        // Bounded by `ADDRESS_INDEXES_MAX`.
        self.0.push_back((service.clone(), index));
    }

    pub(super) fn remove(&mut self, service: &DataInfoId) {
        self.0.retain(|(it, _)| it != service);
    }

    pub(super) fn on_change(
        &mut self,
        service: &DataInfoId,
        old: Option<&Publisher>,
        new: Option<&Publisher>,
    ) {
        if let Some((_, index)) = self.0.iter_mut().find(|(it, _)| it == service) {
            index.replace(old, new);
        }
    }

    /// The ids of the publishers with an address, or `None` if the service has no index.
    pub(super) fn find(
        &self,
        service: &DataInfoId,
        address: &InstanceAddress,
    ) -> Option<&[RegisterId]> {
        let (_, index) = self.0.iter().find(|(it, _)| it == service)?;
        Some(index.0.get(address).map_or(&[], |ids| ids))
    }
}

impl AddressIndex {
    fn replace(&mut self, old: Option<&Publisher>, new: Option<&Publisher>) {
        for (publisher, is_added) in [(old, false), (new, true)] {
            let Some(publisher) = publisher else {
                continue;
            };
            for address in InstanceAddress::all_of(publisher) {
                let mut ids = self.0.remove(&address).unwrap_or_default();
                match (ids.binary_search(&publisher.register_id), is_added) {
                    (Err(at), true) => ids.insert(at, publisher.register_id.clone()),
                    (Ok(at), false) => drop(ids.remove(at)),
                    _ => {}
                }
                if !ids.is_empty() {
                    self.0.insert(address, ids);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn an_index_follows_the_changes_of_its_list() {
        let at = |id: usize, text: &str| Publisher {
            register_id: RegisterId::new(&id.to_string()),
            ..Publisher::sample(&[text, text])
        };
        let (service, mut indexes) = (DataInfoId::new("s", "", ""), AddressIndexes::default());
        indexes.add(&service, &(1..=100).map(|id| Arc::new(at(id, &format!("a:{id}")))).collect());

        indexes.on_change(&service, Some(&at(1, "a:1")), Some(&at(1, "A:2")));
        indexes.on_change(&service, Some(&at(3, "a:3")), None);

        let count =
            |address: &str| indexes.find(&service, &address.parse().unwrap()).unwrap().len();
        assert_eq!(["a:1", "a:2", "a:3", "a:4"].map(count), [0, 2, 0, 1]);
    }
}
