//! Compares a gRPC batch with the ledger: what its owner must change, and what it then has.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::cluster::digest::ClaimDigest;
use crate::cluster::exchange::Token;
use crate::model::names::{DataInfoId, RegisterId};
use crate::model::publisher::{Holder, Publisher};
use crate::session::core_message::BatchCall;
use crate::session::refusal::RefusalReason;

use super::SessionRegistrations;
use super::batches::{DroppedInstance, InstanceRole, ProposedBatch};

impl SessionRegistrations {
    /// Checks the session's limits, and holds room for the batch until [`Self::release_room`].
    pub(in crate::session::service_side) fn plan_batch(
        &mut self,
        call: BatchCall,
        holder: Holder,
    ) -> Result<ProposedBatch, RefusalReason> {
        let reserved_bytes = self.ledger.reserve_for(&call)?;
        let BatchCall { origin, data_info_id: service, mut instances, mut dropped } = call;
        instances.sort_unstable_by(|one, other| one.register_id.cmp(&other.register_id));
        dropped.sort_unstable_by(|one, other| one.0.cmp(&other.0));
        let others = Vec::from_iter(self.batches.of_service(&service));
        let is_undecided = |id: &RegisterId| others.iter().any(|other| other.changes(id));
        let instances = Vec::from_iter(instances.into_iter().map(|instance| {
            let role = if is_undecided(&instance.register_id) {
                InstanceRole::Deferred
            } else {
                self.role_of(&service, &instance)
            };
            (instance, role)
        }));
        let dropped = Vec::from_iter(dropped.into_iter().map(|(register_id, cause)| {
            let claims = self.ledger.find(&service, &register_id);
            let is_only_claim =
                claims.is_some_and(|claims| claims.claims().all(|claim| claim.holder == holder));
            let leaves_with_batch = is_only_claim && !is_undecided(&register_id);
            DroppedInstance { register_id, cause, leaves_with_batch }
        }));
        drop(others);
        Ok(ProposedBatch {
            origin,
            service,
            holder,
            instances,
            dropped,
            waited: Duration::ZERO,
            is_repeated: false,
            held_removals: BTreeSet::new(),
            reserved_bytes,
            token: Token(0),
        })
    }

    fn role_of(&self, service: &DataInfoId, instance: &Publisher) -> InstanceRole {
        let Some(claims) = self.ledger.find(service, &instance.register_id) else {
            return InstanceRole::Stored;
        };
        let active = &claims.publisher;
        if active.holder != instance.holder {
            return if claims.yields_to(instance) {
                InstanceRole::Stored
            } else {
                InstanceRole::Deferred
            };
        }
        let is_unchanged = active.looks_the_same_as(instance) && active.app == instance.app;
        if is_unchanged && claims.is_confirmed(|token| self.changes.contains(token)) {
            InstanceRole::Kept
        } else {
            InstanceRole::Stored
        }
    }

    pub(in crate::session::service_side) fn release_room(&mut self, batch: &ProposedBatch) {
        self.ledger.release(batch.reserved_bytes);
    }

    /// The digest of a connection's claims at an owner that has accepted its batch.
    pub(in crate::session::service_side) fn digest_after(
        &self,
        batch: &ProposedBatch,
    ) -> ClaimDigest {
        let kept = batch.in_role(InstanceRole::Kept);
        let kept = kept.filter_map(|instance| self.find(&batch.service, &instance.register_id));
        kept.chain(batch.in_role(InstanceRole::Stored)).map(|claim| &**claim).collect()
    }

    /// Turns the digest of the active claims in this range of ring hashes into that after the batches.
    pub(super) fn apply_batches(&self, hashes: RangeInclusive<u64>, digest: &mut ClaimDigest) {
        for batch in self.batches.within(hashes) {
            let stored = batch.in_role(InstanceRole::Stored).map(|instance| &instance.register_id);
            for id in stored.chain(batch.leaving().map(|dropped| &dropped.register_id)) {
                if let Some(replaced) = self.find(&batch.service, id) {
                    *digest -= &**replaced;
                }
            }
            batch.in_role(InstanceRole::Stored).for_each(|instance| *digest += &**instance);
        }
    }
}
