//! What this session says now and then to the owners of slots, so that a difference is found that nothing should have made.

use std::collections::BTreeMap;

use crate::cluster::digest::{Digest, Digests};
use crate::cluster::peer_message::Content;
use crate::cluster::slots::{Slot, Table};
use crate::limits;
use crate::machine::{Instant, Now};
use crate::meta::Switch;
use crate::model::names::{CoreId, DataInfoId, NodeId};

use super::{Effect, Session};

/// Where the walk is over all that clients here publish.
#[derive(Debug, Default)]
pub(super) struct Walk {
    /// It goes on with this slot ...
    slot: Slot,
    /// ... and this service.
    service: Option<DataInfoId>,
    due: Instant,
}

impl Session {
    /// Sends the sums of the next slots to their owners on other nodes: of all slots, unless that were more claims than a turn may look at.
    pub(super) fn send_digests(&mut self, now: Now, out: &mut Vec<Effect>) {
        let (Some(cluster), Some(table)) = (&mut self.cluster, self.place.table()) else {
            return;
        };
        if cluster.digests.due > now.monotonic {
            return;
        }
        cluster.digests.due = now.monotonic + limits::DIGESTS_EVERY;
        if self.meta.switch(Switch::SessionRenew) == Some(false) {
            return;
        }
        let table = std::sync::Arc::clone(table);
        let first = cluster.digests.slot;
        let (last, sums) = self.sum_up(&table);
        let place = &self.place;
        let mut said: BTreeMap<(NodeId, CoreId), Digests> = BTreeMap::new();
        for slot in (first.0..=last.0).map(Slot) {
            let owner = table.row(slot).owner;
            let Some(node) = table.node(owner).filter(|it| it.id != place.me.node) else {
                continue;
            };
            if slot.core(place.cores) != place.me.core {
                continue;
            }
            let digests = said.entry((owner, slot.core(node.weight.max(1))));
            let digests = digests.or_insert_with(|| Digests {
                core: place.me.core,
                cores: place.cores,
                // It travels by the first slot that it is about.
                first: slot,
                last,
                slots: Vec::new(),
            });
            digests
                .slots
                .extend(sums.get(&slot).map(|&digest| (slot, digest)));
        }
        for digests in said.into_values() {
            out.extend(self.to_owner(digests.first, Content::Digests(digests)));
        }
    }

    /// The sum of one slot.
    pub(super) fn sum_of(&self, table: &Table, slot: Slot) -> Digests {
        let services = self
            .registrations
            .services_within(table.count().hashes(slot));
        let claims = services.flat_map(|id| self.registrations.standing(id));
        let mut digest = Digest::default();
        claims.for_each(|publisher| digest += publisher);
        Digests {
            core: self.place.me.core,
            cores: self.place.cores,
            first: slot,
            last: slot,
            slots: vec![(slot, digest)],
        }
    }

    /// The sums of the next slots, up to the last that was looked at as a whole.
    fn sum_up(&mut self, table: &Table) -> (Slot, BTreeMap<Slot, Digest>) {
        let end = Slot(table.count().get() - 1);
        let Some(cluster) = &mut self.cluster else {
            return (end, BTreeMap::new());
        };
        let walk = std::mem::take(&mut cluster.digests);
        let mut sums: BTreeMap<Slot, Digest> = BTreeMap::new();
        let (mut claims, mut slot, mut last) = (0, walk.slot, end);
        for service in self.registrations.services_from(walk.service.as_ref()) {
            let of_service = table.slot_of(service);
            if of_service != slot && claims >= limits::COMPARED_CLAIMS_MAX {
                last = Slot(of_service.0 - 1);
                cluster.digests.slot = of_service;
                cluster.digests.service = Some(service.clone());
                break;
            }
            slot = of_service;
            let sum = sums.entry(slot).or_default();
            for publisher in self.registrations.standing(service) {
                *sum += publisher;
                claims += 1;
            }
        }
        cluster.digests.due = walk.due;
        (last, sums)
    }

    /// When the next are due.
    pub(super) fn digests_due(&self) -> Option<Instant> {
        self.cluster.as_ref().map(|cluster| cluster.digests.due)
    }
}
