//! What an owner makes of the sums that sessions send: where one differs twice, or where the slot has just come here, the session is asked for
//! its word.

use std::collections::BTreeSet;

use crate::cluster::digest::{Digest, Digests};
use crate::cluster::slots::Slot;
use crate::model::names::{Incarnation, NodeId};
use crate::model::publisher::Holder;

use super::ownership::Ownership;
use crate::data::datums::DatumStore;
use crate::data::{Data, Effect};

impl Data {
    /// A session says what it publishes in some slots, as sums.
    pub(in crate::data) fn on_digests(
        &mut self,
        node: NodeId,
        digests: &Digests,
        out: &mut Vec<Effect>,
    ) {
        let Some(cluster) = &mut self.cluster else {
            return;
        };
        let Some(incarnation) = cluster.table.session(node) else {
            return;
        };
        // Once may be by what is under way.
        let is_told_of = |&(of, slot): &(NodeId, Slot)| of == node && digests.covers(slot);
        let suspected: BTreeSet<_> = cluster.suspected.extract_if(.., is_told_of).collect();
        let said = digests.slots.iter().map(|&(slot, _)| slot);
        let said = said.filter(|&slot| cluster.is_here(slot));
        // Nothing is said of all others, and nothing held in them.
        let slots: BTreeSet<_> = self.datums.slots().chain(said).collect();
        for slot in slots.into_iter().filter(|&slot| digests.covers(slot)) {
            let owned = cluster.owned(slot);
            if !owned.is_some_and(Ownership::is_complete)
                || digest_of(&self.datums, slot, node, incarnation) == digests.of(slot)
            {
                continue;
            }
            if !suspected.contains(&(node, slot)) {
                cluster.suspected.insert((node, slot));
                continue;
            }
            self.stats.divergences_repaired += 1;
            out.extend(cluster.ask_to_declare(slot, node));
        }
    }

    /// A session whose stream begins anew says what it publishes in a slot, as a sum: the last owner may not have heard all of it.
    pub(in crate::data) fn on_summed(
        &self,
        slot: Slot,
        node: NodeId,
        digest: Digest,
        out: &mut Vec<Effect>,
    ) {
        let Some(cluster) = &self.cluster else {
            return;
        };
        let Some(incarnation) = cluster.table.session(node) else {
            return;
        };
        if digest_of(&self.datums, slot, node, incarnation) != digest {
            out.extend(cluster.ask_to_declare(slot, node));
        }
    }
}

/// What an owner holds of a session in a slot.
fn digest_of(datums: &DatumStore, slot: Slot, node: NodeId, incarnation: Incarnation) -> Digest {
    let mut digest = Digest::default();
    for datum in datums.in_slot(slot) {
        let declared = datum.declared_claims();
        let is_its = |it: Holder| (it.node, it.incarnation) == (node, incarnation.0);
        declared
            .filter(|claim| is_its(claim.holder))
            .for_each(|claim| digest += claim);
    }
    digest
}
