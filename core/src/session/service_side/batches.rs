//! Handles a gRPC batch: asks the owner for its verdict, and then records the instances.
//!
//! `core/src/session/service_side/registrations/batches.rs` has the states of a batch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_cluster::exchange::{BatchVerdict, Denial, ToData, Token};
use rollcall_cluster::history::Cause;
use rollcall_protocol::model::names::{ConnectId, DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::{Precedence, Publisher};

use super::ServiceHandler;
use super::registrations::{InstanceRole, PendingResponse, ProposedBatch};
use crate::limits;
use crate::session::core_message::{
    BatchCall, CountChange, RequestOrigin, ServiceRefusal, ToSocket,
};
use crate::session::refusal::RefusalReason;

/// What the session knows about the owner's verdict when it records a batch.
enum Recording {
    Accepted {
        /// The stored instances that a tombstone hides.
        hidden: BTreeMap<RegisterId, Precedence>,
        /// The owner lists the unchanged instances, so they need not be repeated.
        lists_kept: bool,
    },
    /// The batch cannot wait for the verdict. Its client waits for each instance.
    Undecided,
    /// Its client is answered at once.
    TimedOut,
}

/// The recorded batches whose parts are not all answered, by connection and request.
pub(super) type RecordedBatches = BTreeMap<(ConnectId, u32), RecordedBatch>;

#[derive(Debug)]
pub(super) struct RecordedBatch {
    origin: RequestOrigin,
    service: DataInfoId,
    /// Its unanswered parts, and one more while it is being recorded.
    unanswered: usize,
    count_change: isize,
    failure: Option<RefusalReason>,
}

impl ServiceHandler<'_> {
    #[cold]
    pub(super) fn on_batch(&mut self, mut call: BatchCall) {
        let (origin, service) = (call.origin, call.data_info_id.clone());
        for instance in &mut call.instances {
            // The socket's core may not have learned of the current incarnation yet.
            Publisher::set_incarnation(instance, self.context.identity.incarnation);
        }
        let holder = self.context.holder(origin.connect_id);
        match self.side.registrations.plan_batch(call, holder) {
            Err(refusal) => self.answer_batch(origin, service, Err(refusal)),
            Ok(batch) if self.side.degraded.slots.contains(&service) => {
                self.record_batch(batch, Recording::Undecided)
            }
            Ok(batch) => {
                let message = self.side.registrations.batches.propose(self.now.monotonic, batch);
                self.send_to_owner(message);
            }
        }
    }

    #[cold]
    pub(super) fn on_batch_done(
        &mut self,
        service: &DataInfoId,
        token: Token,
        verdict: BatchVerdict,
    ) {
        let registrations = &mut self.side.registrations;
        let Some(batch) = registrations.batches.take_answered(service, token) else {
            return;
        };
        match verdict {
            BatchVerdict::Accepted { hidden, listed } => {
                let lists_kept = listed == Some(registrations.digest_after(&batch));
                if self.side.reads.is_used() {
                    self.note_written(service);
                }
                let hidden = BTreeMap::from_iter(hidden);
                self.record_batch(batch, Recording::Accepted { hidden, lists_kept });
            }
            BatchVerdict::Refused(limit) => {
                registrations.release_room(&batch);
                self.send_held_removals(batch.held_removals);
                self.answer_batch(batch.origin, batch.service, Err(limit.into()));
            }
        }
    }

    /// Each gets the claim that is active by now as its successor.
    fn send_held_removals(&mut self, removals: BTreeSet<Token>) {
        for token in removals {
            if let Some(message) = self.side.registrations.rebuild_message(token) {
                self.send_to_owner(message);
            }
        }
    }

    #[inline]
    pub(super) fn handle_overdue_batches(&mut self) {
        while let Some(batch) = self.side.registrations.batches.pop_overdue(self.now.monotonic) {
            self.on_overdue_batch(batch);
        }
    }

    #[cold]
    fn on_overdue_batch(&mut self, mut batch: ProposedBatch) {
        // A delayed response must not block other clients.
        let credit = std::mem::take(&mut batch.origin.credit);
        self.side.owe_credit(batch.origin.connect_id.core, credit);
        if self.side.degraded.slots.contains(&batch.service) {
            self.record_batch(batch, Recording::Undecided);
        } else if batch.waited >= limits::REGISTRATION_RESPONSE_TIMEOUT {
            self.record_batch(batch, Recording::TimedOut);
        } else {
            self.side.registrations.batches.keep_waiting(self.now.monotonic, batch);
        }
    }

    /// Turns a batch into ordinary registrations and withdrawals. From here on it cannot be refused.
    #[cold]
    fn record_batch(&mut self, mut batch: ProposedBatch, recording: Recording) {
        let side = &mut *self.side;
        side.registrations.release_room(&batch);
        side.registrations.remove_ended(&mut batch, &mut side.registration_actions);
        self.perform_registration_actions();
        let (origin, service) = (RequestOrigin { credit: 0, ..batch.origin }, &batch.service);
        self.side.owe_credit(origin.connect_id.core, batch.origin.credit);
        if let Recording::Accepted { lists_kept: true, .. } = recording {
            batch.instances.retain(|(_, role)| *role != InstanceRole::Kept);
        }
        let has_timed_out = matches!(recording, Recording::TimedOut);
        let recorded = RecordedBatch {
            origin,
            service: service.clone(),
            unanswered: batch.instances.len() + batch.dropped.len() + 1,
            count_change: 0,
            failure: has_timed_out.then_some(RefusalReason::Unconfirmed),
        };
        self.side.recorded_batches.insert(key_of(origin), recorded);
        // An owner lets a single instance use the room of those that its call has not repeated yet.
        batch.instances.sort_by_key(|(_, role)| *role != InstanceRole::Kept);
        for (instance, role) in batch.instances {
            self.record_instance(origin, service.clone(), instance, role, &recording);
        }
        self.send_held_removals(batch.held_removals);
        for dropped in batch.dropped {
            let (id, cause) = (dropped.register_id, dropped.cause);
            if cause == Cause::Deregistered {
                self.on_deregistering(origin.connect_id, service, &id);
            }
            let (pending, wall_ms) = (PendingResponse::for_part(origin, id), self.now.wall_ms);
            let side = &mut *self.side;
            let (registrations, actions) =
                (&mut side.registrations, &mut side.registration_actions);
            let awaited = registrations.withdraw(
                wall_ms,
                pending,
                service.clone(),
                batch.holder,
                cause,
                actions,
            );
            if has_timed_out && let Some(token) = awaited {
                registrations.answer_early(token, actions);
            }
            self.perform_registration_actions();
        }
        self.on_part_answered(origin, Ok(CountChange::Unchanged));
    }

    fn record_instance(
        &mut self,
        origin: RequestOrigin,
        mut service: DataInfoId,
        publisher: Arc<Publisher>,
        role: InstanceRole,
        recording: &Recording,
    ) {
        let pending = PendingResponse::for_part(origin, publisher.register_id.clone());
        let (stats, actions) = (&mut self.context.stats, &mut self.side.registration_actions);
        let registrations = &mut self.side.registrations;
        let token = registrations.next_token();
        let is_active =
            registrations.register(pending, &mut service, &publisher, stats, actions).is_some();
        match recording {
            Recording::Accepted { hidden, .. } if is_active && role == InstanceRole::Stored => {
                let hidden_by = hidden.get(&publisher.register_id).copied();
                return self.on_done(token, hidden_by.map(Denial::Removed));
            }
            Recording::TimedOut => registrations.answer_early(token, actions),
            Recording::Accepted { .. } | Recording::Undecided => {}
        }
        if is_active {
            self.send_to_owner(ToData::Put { data_info_id: service, publisher, token });
        }
        self.perform_registration_actions();
    }

    /// Answers a recorded batch if this was its last part.
    #[cold]
    pub(super) fn on_part_answered(
        &mut self,
        origin: RequestOrigin,
        outcome: Result<CountChange, Box<ServiceRefusal>>,
    ) {
        let Some(batch) = self.side.recorded_batches.get_mut(&key_of(origin)) else {
            return;
        };
        batch.add(outcome);
        if batch.unanswered == 0
            && let Some(batch) = self.side.recorded_batches.remove(&key_of(origin))
        {
            let (connect_id, change) = (origin.connect_id, batch.count_change);
            self.send_to_socket(
                connect_id.core,
                ToSocket::PublishersCounted { connect_id, change },
            );
            let outcome = batch.failure.map_or(Ok(()), Err);
            self.answer_batch(batch.origin, batch.service, outcome);
        }
    }

    fn answer_batch(
        &mut self,
        origin: RequestOrigin,
        service: DataInfoId,
        outcome: Result<(), RefusalReason>,
    ) {
        self.context.options.writes.on_write();
        let outcome = outcome.map_err(|refusal| Box::new(ServiceRefusal::new(service, refusal)));
        self.send_to_socket(origin.connect_id.core, ToSocket::Answered { origin, outcome });
    }
}

impl RecordedBatch {
    /// Counts the answer to a part. The other parts stay, so a failure is no refusal of the batch.
    fn add(&mut self, outcome: Result<CountChange, Box<ServiceRefusal>>) {
        self.unanswered -= 1;
        let (count_change, failure) = match outcome {
            Ok(count_change) => (count_change, None),
            Err(refusal) => (refusal.count_change, Some(refusal.refusal)),
        };
        self.count_change += match count_change {
            CountChange::Added => 1,
            CountChange::Unchanged => 0,
            CountChange::Removed => -1,
        };
        use RefusalReason::{Superseded, Unconfirmed};
        self.failure = match (self.failure.take(), failure) {
            (earlier, None) => earlier,
            (None, Some(Superseded { by })) => Some(Superseded { by }),
            // The next call must rank above both removals.
            (Some(Superseded { by }), Some(Superseded { by: other })) => {
                Some(Superseded { by: if other.stamp > by.stamp { other } else { by } })
            }
            (_, Some(_)) => Some(Unconfirmed),
        };
    }
}

fn key_of(origin: RequestOrigin) -> (ConnectId, u32) {
    (origin.connect_id, origin.reply_to.request_id)
}
