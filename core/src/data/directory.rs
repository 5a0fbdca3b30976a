//! The services of a shard that have publishers, sorted by name and counted by slot.
//!
//! The first listing creates it. A change only marks its service, and the next listing looks at the marked ones.

mod log;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound;

use rollcall_cluster::slots::{Slot, SlotCount};
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::Visibility;
use rollcall_protocol::nacos::instance::InstanceText;
use slab::Slab;

use super::datum::Datum;
use super::marks::DatumMarks;
use crate::limits;
use crate::query::names::{ByName, CoreChanges, NamePage, NameQuery, ServiceContent};

use log::NameLog;

/// A namespace, or a group in it.
type Scope = (String, Option<String>);

#[derive(Debug, Default)]
pub(super) struct Directory {
    /// `None` on a standalone node.
    slots: Option<SlotCount>,
    names: BTreeMap<ByName, ServiceContent>,
    counts: BTreeMap<Scope, BTreeMap<(Option<Slot>, ServiceContent), usize>>,
    pub(super) changed: DatumMarks,
    /// `None` until a reader follows the changes.
    log: Option<NameLog>,
}

impl Directory {
    /// Creates a directory in which the first `datums` indexes are marked.
    pub(super) fn new(slots: Option<SlotCount>, datums: usize) -> Self {
        Self { slots, changed: DatumMarks::new(datums), ..Self::default() }
    }

    /// Looks at a slice of the changed datums.
    pub(super) fn update(&mut self, datums: &Slab<(DataInfoId, Datum)>) {
        for _ in 0..self.changed.begin_slice() {
            let Some(index) = self.changed.pop() else {
                return;
            };
            if let Some((id, datum)) = datums.get(index) {
                self.set(id, content_of(datum));
            }
        }
    }

    pub(super) fn set(&mut self, id: &DataInfoId, content: Option<ServiceContent>) {
        let previous = match content {
            Some(content) => self.names.insert(ByName(id.clone()), content),
            None => self.names.remove(&ByName(id.clone())),
        };
        if previous == content {
            return;
        }
        if let Some(log) = self.log.as_mut().filter(|_| previous.is_some() != content.is_some()) {
            log.push(id);
        }
        let slot = self.slot_of(id);
        for group in [None, Some(id.group().to_owned())] {
            let scope = (id.instance_id().to_owned(), group);
            let counts = self.counts.entry(scope.clone()).or_default();
            if let Some(content) = content {
                *counts.entry((slot, content)).or_default() += 1;
            }
            if let Some(Entry::Occupied(mut count)) = previous.map(|it| counts.entry((slot, it))) {
                *count.get_mut() -= 1;
                if *count.get() == 0 {
                    count.remove();
                }
            }
            if counts.is_empty() {
                self.counts.remove(&scope);
            }
        }
    }

    /// Returns `None` unless the directory is up to date.
    pub(super) fn page(&self, query: &NameQuery) -> Option<NamePage> {
        if !self.changed.is_empty() {
            return None;
        }
        let selects = |slot: Option<Slot>, content| {
            content >= query.content
                && query.slots.as_ref().zip(slot).is_none_or(|(slots, slot)| slots.contains(slot))
        };
        let counts = self
            .counts
            .get(&(query.instance_id.clone(), query.group.clone()))
            .into_iter()
            .flatten();
        let count: usize = counts
            .filter(|((slot, content), _)| selects(*slot, *content))
            .map(|(_, count)| count)
            .sum();
        let is_counted = |id: &&DataInfoId| {
            self.names.get(&ByName((*id).clone())).is_some_and(|&it| selects(self.slot_of(id), it))
        };
        let mut page = NamePage {
            count: count.saturating_sub(query.uncounted.iter().filter(is_counted).count()),
            ..NamePage::default()
        };
        let first = query.first();
        let start = query.after.as_ref().map_or(Bound::Included(&first), Bound::Excluded);
        let names = self
            .names
            .range((start, Bound::Unbounded))
            .take_while(|(name, _)| query.covers(&name.0));
        for (visited, (name, &content)) in names.enumerate() {
            if selects(self.slot_of(&name.0), content) {
                page.names.push(name.clone());
            }
            if page.names.len() >= query.names_max || visited >= limits::QUERY_SCAN_ENTRIES_MAX {
                page.end = Some(name.clone());
                break;
            }
        }
        Some(page)
    }

    /// Logs the changes from the first time that the directory is up to date.
    pub(super) fn start_log(&mut self) {
        if self.changed.is_empty() {
            self.log.get_or_insert_default();
        }
    }

    /// Returns `None` unless the directory is up to date.
    pub(super) fn changes(&self, after: Option<u64>) -> Option<CoreChanges> {
        let log = self.log.as_ref().filter(|_| self.changed.is_empty())?;
        let state = |id: &DataInfoId| (id.clone(), self.names.contains_key(&ByName(id.clone())));
        Some((log.position, after.and_then(|it| log.after(it)).map(|it| it.map(state).collect())))
    }

    fn slot_of(&self, id: &DataInfoId) -> Option<Slot> {
        self.slots.map(|it| it.slot_of(id.ring_hash()))
    }
}

fn content_of(datum: &Datum) -> Option<ServiceContent> {
    let isolated = Visibility { is_isolated: true, ..Visibility::default() };
    let mut found = (!datum.publishers().is_empty()).then_some(ServiceContent::Publisher)?;
    for publisher in datum.publishers().iter() {
        let content = if isolated.is_visible(&publisher.register_id, true) {
            ServiceContent::NacosInstance
        } else {
            ServiceContent::Instance
        };
        let mut texts = publisher.boxes.texts().flatten();
        if content > found && texts.any(|it| InstanceText::parse(&it.to_string_lossy()).is_some()) {
            found = content;
        }
        if found == ServiceContent::NacosInstance {
            break;
        }
    }
    Some(found)
}

#[cfg(test)]
mod tests {
    use rollcall_protocol::model::names::mix;

    use super::*;

    #[test]
    fn the_merged_pages_of_two_owners_have_every_selected_name_once() {
        let slots = SlotCount::new(8);
        let (mut directory, mut all) = (Directory::new(Some(slots), 0), BTreeMap::new());
        for step in 0..3_000 {
            let [name, namespace, group, content, ..] = mix(step).to_le_bytes().map(usize::from);
            let id = DataInfoId::new(
                &(name % 40).to_string(),
                ["a", "b", "c"][namespace % 3],
                ["", "A", "z"][group % 3],
            );
            let content =
                [None, Some(ServiceContent::Publisher), Some(ServiceContent::NacosInstance)]
                    [content % 3];
            directory.set(&id, content);
            all.insert(ByName(id), content);
        }

        for (group, content) in
            [(None, ServiceContent::Instance), (Some("z"), ServiceContent::Publisher)]
        {
            let mut query = NameQuery { content, names_max: 3, ..NameQuery::new("b", group) };
            let expected = Vec::from_iter(
                all.keys().filter(|it| query.covers(&it.0) && all[it] >= Some(content)).cloned(),
            );
            query.uncounted = vec![expected[0].0.clone(), DataInfoId::new("absent", "b", "z")];
            let mut found = Vec::new();
            while found.is_empty() || query.after.is_some() {
                let mut page = NamePage::default();
                for owner in 0..2 {
                    query.slots = Some(Vec::from_iter(slots.slots().skip(owner).step_by(2)).into());
                    page.merge(directory.page(&query).unwrap());
                }
                page.truncate(100);
                assert_eq!(page.count, expected.len() - 1);
                found.extend(page.names);
                query.after = page.end;
            }
            assert_eq!(found, expected);
        }

        all.keys().for_each(|it| directory.set(&it.0, None));
        assert!(directory.counts.is_empty());
    }
}
