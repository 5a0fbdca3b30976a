//! The followed lists of one data center. Indexes keep the work for one list independent of the
//! number of lists.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{DataInfoId, Name};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::support::budget::ConsumerShare;

use super::cause::{Cause, Problem};
use super::list::{FollowedList, ListState};
use crate::session::{CenterList, CenterListState};

/// The numbers of lists by state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ListCounts {
    pub(super) current: u64,
    pub(super) refused: u64,
    pub(super) stale: u64,
    /// The stale lists that another server may have.
    pub(super) behind: u64,
}

/// All that the indexes know of one list.
#[derive(Clone, Copy, Debug, Default)]
struct IndexEntry {
    counts: ListCounts,
    due: Option<Instant>,
    failed_since: Option<Instant>,
    bytes: usize,
    /// What the session knows of the list, apart from its content.
    reported: Option<(DatumVersion, CenterListState)>,
}

impl IndexEntry {
    fn of(list: &FollowedList) -> Self {
        let cause = list.problem().map(|it| &it.cause);
        Self {
            counts: ListCounts {
                current: (list.reported_state() == Some(CenterListState::Current)).into(),
                refused: cause.is_some_and(Cause::is_refusal).into(),
                stale: cause.is_some_and(|it| !it.is_refusal()).into(),
                behind: (cause == Some(&Cause::Behind)).into(),
            },
            due: list.due,
            failed_since: list.problem().map(|it| it.since),
            bytes: list.memory_bytes(),
            reported: list.reported_state().map(|state| (list.version, state)),
        }
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
struct ListIndexes {
    counts: ListCounts,
    timers: BTreeSet<(Instant, DataInfoId)>,
    failed: BTreeSet<(Instant, DataInfoId)>,
    bytes: usize,
}

impl ListIndexes {
    fn replace(&mut self, service: &DataInfoId, before: IndexEntry, after: IndexEntry) {
        let (counts, removed, added) = (&mut self.counts, before.counts, after.counts);
        counts.current = counts.current + added.current - removed.current;
        counts.refused = counts.refused + added.refused - removed.refused;
        counts.stale = counts.stale + added.stale - removed.stale;
        counts.behind = counts.behind + added.behind - removed.behind;
        self.bytes = self.bytes + after.bytes - before.bytes;
        for (index, before, after) in [
            (&mut self.timers, before.due, after.due),
            (&mut self.failed, before.failed_since, after.failed_since),
        ] {
            if before != after {
                if let Some(at) = before {
                    index.remove(&(at, service.clone()));
                }
                index.extend(after.map(|at| (at, service.clone())));
            }
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct FollowedLists {
    lists: BTreeMap<DataInfoId, FollowedList>,
    indexes: ListIndexes,
    /// The lists that the session must get.
    changed: BTreeSet<DataInfoId>,
    /// The highest version that any list has had.
    highest: Option<DatumVersion>,
}

impl FollowedLists {
    /// Adds a list. Returns false if it is followed already; it is then reported again.
    pub(super) fn insert(&mut self, now: Instant, service: &DataInfoId) -> bool {
        if let Some(list) = self.lists.get(service) {
            self.changed.extend(list.reported_state().map(|_| service.clone()));
            return false;
        }
        let list = FollowedList::new(now);
        self.indexes.replace(service, IndexEntry::default(), IndexEntry::of(&list));
        self.lists.insert(service.clone(), list);
        true
    }

    pub(super) fn remove(&mut self, service: &DataInfoId, memory: &mut ConsumerShare) {
        if let Some(list) = self.lists.remove(service) {
            self.indexes.replace(service, IndexEntry::of(&list), IndexEntry::default());
            self.changed.remove(service);
            memory.replace(list.memory_bytes(), 0);
        }
    }

    /// Changes a list, if it is followed.
    pub(super) fn update<T>(
        &mut self,
        service: &DataInfoId,
        memory: &mut ConsumerShare,
        change: impl FnOnce(&mut FollowedList, &mut ConsumerShare) -> T,
    ) -> Option<T> {
        let list = self.lists.get_mut(service)?;
        let before = IndexEntry::of(list);
        let result = change(list, memory);
        let after = IndexEntry::of(list);
        self.highest = self.highest.max(Some(list.version));
        self.indexes.replace(service, before, after);
        memory.replace(before.bytes, after.bytes);
        if before.reported != after.reported {
            self.changed.insert(service.clone());
        }
        Some(result)
    }

    /// Changes all lists. Only a change of the connection may cause this.
    pub(super) fn update_all(
        &mut self,
        memory: &mut ConsumerShare,
        change: impl Fn(&mut FollowedList),
    ) {
        for service in Vec::from_iter(self.services_after(None).cloned()) {
            self.update(&service, memory, |list, _| change(list));
        }
    }

    /// The followed services in order, from the start or after this one.
    pub(super) fn services_after(
        &self,
        after: Option<&DataInfoId>,
    ) -> impl Iterator<Item = &DataInfoId> + use<'_> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.lists.range::<DataInfoId, _>((start, Bound::Unbounded)).map(|(service, _)| service)
    }

    /// The first timer, and its list.
    pub(super) fn first_due(&self) -> Option<&(Instant, DataInfoId)> {
        self.indexes.timers.first()
    }

    /// The list that has not been current for the longest time.
    pub(super) fn oldest_problem(&self) -> Option<(&DataInfoId, &Problem)> {
        let (_, service) = self.indexes.failed.first()?;
        Some((service, self.lists.get(service)?.problem()?))
    }

    pub(super) fn has_changes(&self) -> bool {
        !self.changed.is_empty()
    }

    pub(super) fn next_change(&mut self, center: &Name) -> Option<CenterList> {
        let data_info_id = self.changed.pop_first()?;
        let list = self.lists.get(&data_info_id)?;
        let content = list.served();
        Some(CenterList {
            center: Name::clone(center),
            data_info_id,
            version: list.version,
            zones: content.zones,
            nacos_zones: content.nacos_zones,
            state: list.reported_state().unwrap_or(CenterListState::Unseen),
        })
    }

    pub(super) fn len(&self) -> usize {
        self.lists.len()
    }

    pub(super) fn counts(&self) -> ListCounts {
        self.indexes.counts
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.indexes.bytes
    }

    pub(super) fn highest_version(&self) -> Option<DatumVersion> {
        self.highest
    }

    /// `can_ask` is whether a connection delivers lists without a known problem.
    pub(super) fn check_invariants(&self, can_ask: bool) -> Result<(), String> {
        let mut indexes = ListIndexes::default();
        for (service, list) in &self.lists {
            indexes.replace(service, IndexEntry::default(), IndexEntry::of(list));
            let is_sound = match list.state {
                ListState::Requested | ListState::Rechecked => list.due.is_some(),
                ListState::Current => can_ask,
                ListState::Failed(_) => list.due.is_some() == can_ask,
            };
            if !is_sound {
                let (state, due) = (&list.state, list.due);
                return Err(format!("{service:?} is {state:?}, due {due:?}, can_ask={can_ask}"));
            }
        }
        if indexes != self.indexes || self.changed.iter().any(|it| !self.lists.contains_key(it)) {
            return Err("the indexes differ from the lists".to_owned());
        }
        Ok(())
    }
}
