//! Sends a gRPC call that involves several instances as one request, which is accepted or refused whole.

use rollcall_cluster::history::Cause;
use rollcall_meta_core::auth::Permission;
use rollcall_protocol::model::boxes::Boxes;
use rollcall_protocol::model::names::RegisterId;

use super::requests::{Outcome, Pending, check_names, closed, guarded};
use super::writes::InstanceTexts;
use super::{TableHost, VirtualConnections};
use crate::access::HeldRegistration;
use crate::session::RefusalReason;
use crate::session::request::{BatchInstance, BatchRequest, ClientRequest, RegistrationInfo};

/// A batch that the session has yet to answer.
pub(super) struct SentBatch {
    call: usize,
    texts: InstanceTexts,
    /// The instances that the connection holds under another generation of their key. They take
    /// that place among its grants only if the batch is stored.
    renamed: Vec<(RegisterId, HeldRegistration)>,
    attempt: BatchAttempt,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BatchAttempt {
    First,
    /// The batch is stored, but a removal stamped by a clock that runs ahead hides an instance.
    /// Another request is stamped later.
    AboveRemoval,
}

impl<H: TableHost> VirtualConnections<H> {
    pub(super) fn send_batch(
        &mut self,
        call: usize,
        texts: InstanceTexts,
        attempt: BatchAttempt,
    ) -> Outcome {
        let (id, grant) = (self.writes.calls[call].id, self.writes.calls[call].grant.clone());
        let number = self.next_number();
        let connection = self.connections.open_mut(id).ok_or_else(|| guarded(closed()))?;
        self.options.guard.check(&grant, Permission::Publish).map_err(guarded)?;
        let held =
            Vec::from_iter(texts.iter().map(|it| HeldRegistration::publisher(&grant, &it.0)));
        for ((name, _), held) in texts.iter().zip(&held) {
            check_names(&connection.app, name, held).map_err(guarded)?;
        }
        if !connection.grants.has_room_for_all(&grant, texts.iter().map(|(name, _)| name)) {
            return Err(RefusalReason::TooManyRegistrations);
        }
        let mut timestamp = self.condition.date_request(self.now, connection.predates_stall);
        // The timestamp distinguishes the new instances from the old ones.
        timestamp += i64::from(timestamp == connection.write_timestamp);
        connection.write_timestamp = timestamp;

        let others = connection.grants.others(&grant, |name| contains(&texts, name));
        let mut dropped = Vec::from_iter(
            others.map(|(held, has_moved)| (held.session_id.clone(), cause_of_removal(has_moved))),
        );
        let (mut ids, mut renamed) = (Vec::new(), Vec::new());
        for ((name, _), held) in texts.iter().zip(held) {
            ids.push(held.session_id.clone());
            if let Some(previous) = connection.grants.renamed_by(&grant, name) {
                dropped.push((previous.session_id.clone(), Cause::Replaced));
                renamed.push((name.clone(), held));
            } else {
                connection.grants.insert_untracked(number, name, held);
            }
        }
        let instances =
            Vec::from_iter(ids.into_iter().zip(&texts).map(|(register_id, (_, text))| {
                let zone = self.zone_of(&register_id);
                BatchInstance { register_id, zone, boxes: Boxes::from_text(text) }
            }));
        // A batch has at least one instance.
        let first = instances[0].register_id.clone();
        self.submit(id, number, grant.service(), first, |info| {
            let batch = Box::new(BatchRequest { instances, dropped });
            ClientRequest::Batch(RegistrationInfo { timestamp, ..info }, batch)
        })?;
        self.writes.calls[call].unanswered += 1;
        let batch = SentBatch { call, texts, renamed, attempt };
        self.pending.insert(number, Pending::Batch(Box::new(batch)));
        Ok(())
    }

    pub(super) fn on_batch_answered(&mut self, number: u32, batch: SentBatch, outcome: Outcome) {
        let is_stored = outcome.as_ref().err().is_none_or(RefusalReason::is_stored);
        self.settle_grants(number, &batch, is_stored);
        let SentBatch { call, texts, attempt, .. } = batch;
        let outcome = match (outcome, attempt) {
            (Err(RefusalReason::Superseded { .. }), BatchAttempt::First) => {
                if let Some(connection) = self.connections.get_mut(self.writes.calls[call].id) {
                    // With a date from before the stall, it would lose again.
                    connection.predates_stall = false;
                }
                let sent = self.send_batch(call, texts, BatchAttempt::AboveRemoval);
                sent.or(Err(RefusalReason::Unconfirmed))
            }
            (outcome, BatchAttempt::First) => outcome,
            // The other instances are listed, so this is no refusal.
            (outcome, BatchAttempt::AboveRemoval) => outcome.or(Err(RefusalReason::Unconfirmed)),
        };
        self.end_part(call, outcome);
    }

    /// Leaves the connection with the grants of the instances that the session has.
    fn settle_grants(&mut self, number: u32, batch: &SentBatch, is_stored: bool) {
        let call = &self.writes.calls[batch.call];
        let Some(connection) = self.connections.get_mut(call.id) else {
            return;
        };
        if is_stored {
            for (name, held) in &batch.renamed {
                connection.grants.insert_untracked(number, name, held.clone());
            }
        }
        for (name, _) in &batch.texts {
            connection.grants.on_answer(number, &call.grant, name, is_stored);
        }
        if is_stored {
            connection.grants.remove_others(&call.grant, |name| contains(&batch.texts, name));
            if !batch.renamed.is_empty() {
                // The keys may have changed while these grants were not in the table.
                self.revoke(call.id);
            }
        }
    }
}

/// An instance `has_moved` if the call registers it under another key.
fn cause_of_removal(has_moved: bool) -> Cause {
    if has_moved { Cause::Replaced } else { Cause::Deregistered }
}

fn contains(texts: &InstanceTexts, name: &RegisterId) -> bool {
    texts.binary_search_by(|(listed, _)| listed.cmp(name)).is_ok()
}
