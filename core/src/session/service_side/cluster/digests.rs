//! Periodic checksums of this session's registrations, sent to the owner of each slot.
//!
//! They detect differences that the protocol should never produce.

use std::collections::BTreeMap;

use rollcall_cluster::digest::{ClaimDigest, SlotDigests};
use rollcall_cluster::slots::{Slot, SlotTable};
use rollcall_protocol::model::names::{CoreId, NodeId};

use crate::session::context::SessionContext;
use crate::session::service_side::registrations::SessionRegistrations;

/// The digests of all slots of this core, in one message for each core of a remote owner.
pub(super) fn of_all_slots(
    context: &SessionContext,
    table: &SlotTable,
    registrations: &SessionRegistrations,
) -> Vec<SlotDigests> {
    let (identity, last) = (&context.identity, Slot(table.count().get() - 1));
    let mut messages: BTreeMap<(NodeId, CoreId), SlotDigests> = BTreeMap::new();
    for slot in table.count().slots_of(identity.me.core, identity.cores) {
        let owner = table.row(slot).owner;
        let Some(node) = table.node(owner).filter(|it| it.id != identity.me.node) else {
            continue;
        };
        let digests = messages.entry((owner, slot.core(node.weight.max(1))));
        let digests = digests.or_insert_with(|| SlotDigests {
            core: identity.me.core,
            cores: identity.cores,
            // The message is routed by its first slot.
            first: slot,
            last,
            slots: Vec::new(),
        });
        let digest = registrations.digest(slot);
        if digest != ClaimDigest::default() {
            digests.slots.push((slot, digest));
        }
    }
    messages.into_values().collect()
}

/// The digest message for a single slot.
pub(super) fn of_slot(
    context: &SessionContext,
    registrations: &SessionRegistrations,
    slot: Slot,
) -> SlotDigests {
    SlotDigests {
        core: context.identity.me.core,
        cores: context.identity.cores,
        first: slot,
        last: slot,
        slots: vec![(slot, registrations.digest(slot))],
    }
}
