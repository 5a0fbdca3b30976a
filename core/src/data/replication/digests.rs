//! Anti-entropy between sessions and owners. Sessions send digests of their registrations. The
//! owner requests a resync if a digest has the same difference twice in a row, or any difference right after the slot moved.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_cluster::digest::{ClaimDigest, SlotDigests};
use rollcall_cluster::slots::{SessionNode, Slot};
use rollcall_cluster::stats::Stats;
use rollcall_protocol::model::names::{Incarnation, NodeId};

use super::cluster::ShardCluster;
use crate::data::claim_sums::ClaimSums;
use crate::data::store::DatumStore;
use crate::data::{Effect, ShardState};

/// Compares a session's digests with the claims that this shard stores for it.
pub(super) struct DigestChecker<'a> {
    cluster: &'a mut ShardCluster,
    datums: &'a DatumStore,
    sums: &'a mut ClaimSums,
    stats: &'a mut Stats,
}

impl<'a> DigestChecker<'a> {
    pub(super) fn new(state: &'a mut ShardState, cluster: &'a mut ShardCluster) -> Self {
        Self { cluster, datums: &state.datums, sums: &mut state.sums, stats: &mut state.stats }
    }

    /// Checks a session's periodic digests of several slots.
    pub(super) fn on_digests(
        &mut self,
        node: NodeId,
        digests: &SlotDigests,
        out: &mut Vec<Effect>,
    ) {
        let cluster = &mut *self.cluster;
        let Some(incarnation) = cluster.table.session(node) else {
            return;
        };
        // A refusal in flight explains one mismatch, and the next refusal another. Only a divergence keeps its difference.
        let is_covered = |&(session, slot): &(NodeId, Slot), _: &mut ClaimDigest| {
            session == node && digests.covers(slot)
        };
        let mismatched: BTreeMap<_, _> = cluster.mismatched.extract_if(.., is_covered).collect();
        let reported = digests.slots.iter().map(|&(slot, _)| slot);
        let reported = reported.filter(|&slot| cluster.is_local(slot));
        // All other slots are empty on both sides.
        let slots = self.datums.slots().chain(reported);
        let is_checked = |&slot: &Slot| digests.covers(slot) && cluster.is_complete_owner(slot);
        let slots: BTreeSet<_> = slots.filter(is_checked).collect();
        for slot in slots {
            let difference = digests.get(slot)
                - self.sums.digest(self.datums, slot, SessionNode { node, incarnation });
            if difference == ClaimDigest::default() {
                continue;
            }
            // The session counts a refused claim until the refusal arrives, maybe after an outage.
            // A resync would store the claim regardless of the limit.
            if cluster.owned(slot).is_some_and(|it| it.owes_refusal_to(node)) {
                continue;
            }
            if mismatched.get(&(node, slot)) != Some(&difference) {
                cluster.mismatched.insert((node, slot), difference);
                continue;
            }
            self.stats.divergences_repaired += 1;
            out.extend(cluster.request_resync(slot, node));
        }
    }

    /// Checks the digest that a session sends when its stream to a slot restarts. The previous
    /// owner may not have received all its requests. Returns the session's incarnation if the digest
    /// matches.
    pub(super) fn on_slot_digest(
        &mut self,
        slot: Slot,
        node: NodeId,
        digest: ClaimDigest,
        out: &mut Vec<Effect>,
    ) -> Option<Incarnation> {
        let incarnation = self.cluster.table.session(node)?;
        if self.sums.digest(self.datums, slot, SessionNode { node, incarnation }) != digest {
            out.extend(self.cluster.request_resync(slot, node));
            return None;
        }
        Some(incarnation)
    }
}
