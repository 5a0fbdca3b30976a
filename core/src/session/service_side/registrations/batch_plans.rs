//! Compares a gRPC batch with the ledger: what its owner must change, and what it then has.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use rollcall_cluster::digest::ClaimDigest;
use rollcall_cluster::exchange::Token;
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::{Holder, Publisher};

use super::batches::{DroppedInstance, InstanceRole, ProposedBatch};
use super::{RegistrationAction, SessionRegistrations};
use crate::session::core_message::BatchCall;
use crate::session::refusal::RefusalReason;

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
            ended: BTreeMap::new(),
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

    /// Takes out of a batch what has ended while it waited, and removes that at an owner that may have
    /// accepted it. Such an instance is never sent on its own, because the owner may also have refused it.
    pub(in crate::session::service_side) fn remove_ended(
        &mut self,
        batch: &mut ProposedBatch,
        actions: &mut Vec<RegistrationAction>,
    ) {
        let connection = batch.origin.connect_id;
        if batch.ended.is_empty() && !self.graces.contains(connection) {
            return;
        }
        // A deregistration without a claim could hide what the client has registered elsewhere since.
        batch.dropped.retain(|dropped| {
            let claims = self.ledger.find(&batch.service, &dropped.register_id);
            claims.is_some_and(|it| it.claims().any(|claim| claim.holder.connect_id == connection))
        });
        batch.instances.retain(|(instance, _)| {
            let Some(&ending) = batch.ended.get(&instance.register_id) else {
                return true;
            };
            // As a claim, it gets the right successor, and removes nothing if another one outranks it.
            let (mut service, id) = (batch.service.clone(), instance.register_id.clone());
            if self.ledger.claim(&mut service, instance, self.changes.next_token(), true).is_ok() {
                self.ledger.unindex_claim(connection, &service, &id);
                self.remove_claim(connection, service, id, ending, actions);
            }
            false
        });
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
