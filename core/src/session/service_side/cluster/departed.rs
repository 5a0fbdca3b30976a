//! The publishers that recently left this session's views.
//!
//! A half-open connection may still claim such a publisher, and the owner hides that claim. If all
//! replicas of the slot and the client's last session are lost, only the sessions that watched the
//! list still know of the removal. They report it to the next owner.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_cluster::exchange::DatumChange;
use rollcall_cluster::resync::{self, VisibleList};
use rollcall_cluster::slots::SlotTable;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{DataInfoId, Incarnation, RegisterId};
use rollcall_protocol::model::publisher::{Precedence, Publisher, Publishers};
use rollcall_protocol::model::tombstones::Tombstones;
use rollcall_protocol::support::budget::{MemoryBudget, RemovalAllowance};
use rollcall_protocol::support::tables::Seed;

use crate::session::service_side::registrations::SessionRegistrations;

/// The departures of the last few minutes. They are stored apart from this session's own removals,
/// which a burst of departures must not evict.
#[derive(Debug)]
pub(super) struct DepartedPublishers {
    /// The claims that left a view, or only their versions if they may return.
    seen: Tombstones,
    /// This session's claims that the owner has confirmed and does not list. They were
    /// unregistered elsewhere, so their connections are half-open.
    superseded: Tombstones,
}

/// Records the departures in one message from the owner of a service.
pub(super) struct DepartureRecorder<'a> {
    pub(super) now: Instant,
    pub(super) service: &'a DataInfoId,
    pub(super) departed: &'a mut DepartedPublishers,
    pub(super) registrations: &'a SessionRegistrations,
    /// The slot table, unless the owner may have a newer one.
    pub(super) table: Option<&'a SlotTable>,
}

impl DepartedPublishers {
    pub(super) fn new(seed: Seed, memory: &Arc<MemoryBudget>) -> Self {
        let table = || Tombstones::new(seed, RemovalAllowance::new(memory));
        Self { seen: table(), superseded: table() }
    }

    /// The removals of the publishers that left this list and have not returned.
    pub(super) fn removals_for(
        &self,
        list: &VisibleList,
    ) -> Vec<(DataInfoId, RegisterId, Precedence)> {
        let service = &list.data_info_id;
        let ids = self.seen.ids_of(service);
        let mut missing: BTreeSet<_> = ids.chain(self.superseded.ids_of(service)).collect();
        for publisher in &list.publishers {
            missing.remove(&publisher.register_id);
        }
        let removals = missing.into_iter().flat_map(|id| {
            let own = self.superseded.find(service, id);
            let claims = self.seen.find(service, id).into_iter().chain(own);
            // An owner that does not evaluate departures still rejects the claim for this one.
            let superseding = own.map(Precedence::lowest_superseding);
            let removals: BTreeSet<_> = claims.map(resync::departure_of).collect();
            let removals = removals.into_iter().chain(superseding);
            removals.map(move |removal| (service.clone(), id.clone(), removal))
        });
        removals.collect()
    }

    pub(super) fn forgotten_early(&self) -> u64 {
        self.seen.evicted_early() + self.superseded.evicted_early()
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.seen.expire(now);
        self.superseded.expire(now);
    }

    /// The memory used.
    pub(super) fn bytes(&self) -> usize {
        self.seen.bytes() + self.superseded.bytes()
    }
}

impl DepartureRecorder<'_> {
    /// Records what the changes remove from `view`.
    pub(super) fn on_notice(&mut self, view: &Publishers, changes: &[DatumChange]) {
        let mut added = BTreeMap::new();
        let mut removed = BTreeSet::new();
        for change in changes {
            match change {
                DatumChange::Put(publisher) => {
                    removed.remove(&publisher.register_id);
                    added.insert(&publisher.register_id, publisher);
                }
                DatumChange::Removed(id) => {
                    removed.insert(id);
                }
            }
        }
        for id in removed {
            let listed = view.find(id).into_iter().chain(added.get(id).copied());
            listed.for_each(|publisher| self.record_seen(publisher));
            self.record_if_confirmed(id);
        }
    }

    /// Records what a snapshot lacks: publishers of the view that it replaces, and own claims.
    pub(super) fn on_snapshot(&mut self, view: Option<&Publishers>, snapshot: &[Arc<Publisher>]) {
        let listed: BTreeSet<_> = snapshot.iter().map(|it| &it.register_id).collect();
        let viewed = view.into_iter().flat_map(Publishers::iter);
        for publisher in viewed.filter(|it| !listed.contains(&it.register_id)) {
            self.record_seen(publisher);
        }
        let own = self.registrations.active(self.service).map(|it| &it.register_id);
        // Hash tables have no stable order.
        let missing: BTreeSet<_> = own.filter(|id| !listed.contains(id)).collect();
        for id in missing {
            self.record_if_confirmed(id);
        }
    }

    fn record_seen(&mut self, publisher: &Publisher) {
        // The claim of a session that was declared dead expires, and returns if the session does.
        let holder = publisher.holder;
        let session = self.table.and_then(|table| table.session(holder.node));
        let record = if session == Some(Incarnation(holder.incarnation)) {
            Some(publisher.precedence)
        } else {
            resync::version_floor(publisher)
        };
        if let Some(record) = record {
            let seen = &mut self.departed.seen;
            seen.insert(self.now, self.service, &publisher.register_id, record);
        }
    }

    fn record_if_confirmed(&mut self, id: &RegisterId) {
        if let Some(claim) = self.registrations.confirmed(self.service, id) {
            let superseded = &mut self.departed.superseded;
            superseded.insert(self.now, self.service, id, claim);
        }
    }
}
