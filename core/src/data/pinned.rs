//! A shard's lists as they were when an operator stopped pushes.
//!
//! A consumer may poll any node, also one that had no subscriber of its service at that time. Such a
//! node takes the list from here, or from the shard of another node.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_cluster::resync::VisibleList;
use rollcall_cluster::slots::{Slot, SlotCount};
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::version::DatumVersion;

use super::Data;
use super::datum::Datum;
use crate::query::names::{ByName, NamePage, NameQuery, ServiceContent};

/// The lists of the slots that the shard had in full. They share their publishers with the datums.
#[derive(Debug, Default)]
pub(super) struct PinnedDatums {
    lists: BTreeMap<ByName, VisibleList>,
    covered: Coverage,
}

/// The services of this core whose lists are known, also if they are empty.
#[derive(Debug, Default)]
enum Coverage {
    #[default]
    Nothing,
    AllExcept(SlotCount, BTreeSet<Slot>),
    All,
}

impl PinnedDatums {
    fn covers(&self, service: &DataInfoId) -> bool {
        match &self.covered {
            Coverage::Nothing => false,
            Coverage::AllExcept(count, slots) => {
                !slots.contains(&count.slot_of(service.ring_hash()))
            }
            Coverage::All => true,
        }
    }

    /// Whether a service had publishers at the stop. If the shard has got its slot later, any service
    /// with a version may have had some.
    pub(super) fn may_have_listed(&self, service: &DataInfoId, datum: &Datum) -> bool {
        if !self.covers(service) {
            return datum.version() > DatumVersion::UNKNOWN;
        }
        self.lists.get(&ByName(service.clone())).is_some_and(|it| !it.publishers.is_empty())
    }

    /// The list of a service, if the shard had its slot.
    pub(super) fn get(&self, service: &DataInfoId) -> Option<VisibleList> {
        let unknown = || VisibleList {
            data_info_id: service.clone(),
            version: DatumVersion::UNKNOWN,
            publishers: Vec::new(),
        };
        self.covers(service)
            .then(|| self.lists.get(&ByName(service.clone())).cloned().unwrap_or_else(unknown))
    }
}

impl Data {
    /// Keeps the current lists, and answers requests for copies with them until [`Self::unpin_lists`].
    pub(crate) fn pin_lists(&mut self) {
        if self.is_frozen() || self.state.retention.recovery.is_withholding() {
            return self.pin_no_lists();
        }
        let covered = match (&self.cluster, self.state.datums.slot_count()) {
            (Some(cluster), Some(count)) => {
                Coverage::AllExcept(count, cluster.lacking_slots().into_iter().collect())
            }
            _ => Coverage::All,
        };
        let lists = self.state.datums.iter().map(|(service, datum)| {
            let list = VisibleList {
                data_info_id: service.clone(),
                version: datum.version(),
                publishers: datum.publishers().iter().cloned().collect(),
            };
            (ByName(service.clone()), list)
        });
        self.state.pinned = Some(Box::new(PinnedDatums { lists: lists.collect(), covered }));
    }

    /// Answers no request for a copy, because pushes were stopped before this shard had its lists.
    pub(crate) fn pin_no_lists(&mut self) {
        self.state.pinned = Some(Box::default());
    }

    pub(crate) fn unpin_lists(&mut self) {
        self.state.pinned = None;
    }

    /// Adds the services that have lost all publishers during the stop. An API gateway deletes the routes of a service
    /// whose name is missing.
    pub(super) fn with_pinned_names(&self, mut page: NamePage, query: &NameQuery) -> NamePage {
        let pinned = self.state.pinned.as_ref();
        let Some(pinned) = pinned.filter(|_| query.content == ServiceContent::Publisher) else {
            return page;
        };
        let slots = query.slots.as_ref().zip(self.state.datums.slot_count());
        let lists = pinned.lists.range(query.first()..).take_while(|(it, _)| query.covers(&it.0));
        let listed =
            lists.filter(|(_, list)| !list.publishers.is_empty()).map(|(name, _)| name.clone());
        let unpinned = self.state.datums.iter().filter(|(id, datum)| {
            datum.publishers().is_empty() && query.covers(id) && pinned.may_have_listed(id, datum)
        });
        let names = listed.chain(unpinned.map(|(id, _)| ByName(id.clone())));
        let emptied = BTreeSet::from_iter(names.filter(|ByName(id)| {
            self.datum(id).is_none_or(|it| it.publishers().is_empty())
                && slots.is_none_or(|(slots, count)| slots.contains(count.slot_of(id.ring_hash())))
        }));
        let mut added = NamePage::default();
        for name in &emptied {
            added.count += usize::from(!query.uncounted.contains(&name.0));
            if added.end.is_none() && query.after.as_ref().is_none_or(|after| after < name) {
                added.names.push(name.clone());
                added.end = (added.names.len() >= query.names_max).then(|| name.clone());
            }
        }
        page.merge(added);
        page
    }

    /// The list of a service when pushes were stopped, if this shard had it.
    pub(crate) fn pinned_list(&self, service: &DataInfoId) -> Option<VisibleList> {
        self.state.pinned.as_ref()?.get(service)
    }
}
