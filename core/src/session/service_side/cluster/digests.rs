//! Periodic checksums of this session's registrations, sent to the owner of each slot.
//!
//! They detect differences that the protocol should never produce.

use std::collections::BTreeMap;

use crate::cluster::digest::{ClaimDigest, SlotDigests};
use crate::cluster::slots::{Slot, SlotTable};
use crate::limits;
use crate::model::names::{CoreId, DataInfoId, NodeId};
use crate::session::context::SessionContext;
use crate::session::service_side::registrations::SessionRegistrations;

/// The position at which the next round of digests starts.
#[derive(Debug, Default)]
pub(super) struct DigestCursor {
    slot: Slot,
    service: Option<DataInfoId>,
}

impl DigestCursor {
    /// Returns the digests of the next slots, one message for each core of a remote owner. A round
    /// covers all slots, unless they have more registrations than one turn may scan.
    pub(super) fn next_round(
        &mut self,
        context: &SessionContext,
        table: &SlotTable,
        registrations: &SessionRegistrations,
    ) -> Vec<SlotDigests> {
        let (first, identity) = (self.slot, &context.identity);
        let (last, sums) = self.scan(table, registrations);
        let mut messages: BTreeMap<(NodeId, CoreId), SlotDigests> = BTreeMap::new();
        for slot in (first.0..=last.0).map(Slot) {
            let owner = table.row(slot).owner;
            let Some(node) = table.node(owner).filter(|it| it.id != identity.me.node) else {
                continue;
            };
            if slot.core(identity.cores) != identity.me.core {
                continue;
            }
            let digests = messages.entry((owner, slot.core(node.weight.max(1))));
            let digests = digests.or_insert_with(|| SlotDigests {
                core: identity.me.core,
                cores: identity.cores,
                // The message is routed by its first slot.
                first: slot,
                last,
                slots: Vec::new(),
            });
            digests.slots.extend(sums.get(&slot).map(|&digest| (slot, digest)));
        }
        messages.into_values().collect()
    }

    /// Advances the cursor. Returns the last slot that was scanned completely, and the digests.
    fn scan(
        &mut self,
        table: &SlotTable,
        registrations: &SessionRegistrations,
    ) -> (Slot, BTreeMap<Slot, ClaimDigest>) {
        let start = std::mem::take(self);
        let mut sums: BTreeMap<Slot, ClaimDigest> = BTreeMap::new();
        let (mut claims, mut current) = (0, start.slot);
        for service in registrations.services_from(start.service.as_ref()) {
            let slot = table.slot_of(service);
            if slot != current && claims >= limits::DIGEST_CLAIMS_PER_TURN_MAX {
                self.slot = slot;
                self.service = Some(service.clone());
                return (Slot(slot.0 - 1), sums);
            }
            current = slot;
            let sum = sums.entry(slot).or_default();
            for publisher in registrations.active(service) {
                *sum += &**publisher;
                claims += 1;
            }
        }
        (Slot(table.count().get() - 1), sums)
    }
}

/// The digest message for a single slot.
pub(super) fn of_slot(
    context: &SessionContext,
    table: &SlotTable,
    registrations: &SessionRegistrations,
    slot: Slot,
) -> SlotDigests {
    let identity = &context.identity;
    let services = registrations.services_within(table.count().hashes(slot));
    let claims = services.flat_map(|id| registrations.active(id));
    let mut digest = ClaimDigest::default();
    claims.for_each(|publisher| digest += &**publisher);
    SlotDigests {
        core: identity.me.core,
        cores: identity.cores,
        first: slot,
        last: slot,
        slots: vec![(slot, digest)],
    }
}
