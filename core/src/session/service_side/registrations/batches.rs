//! The gRPC batches that wait for their owner's verdict.
//!
//! Such a batch is *proposed*. It is not in the ledger, so a refusal has nothing to undo, and no degraded
//! list or successor of a claim can show a part of it. A *recorded* batch consists of ordinary changes.
//!
//! | From | Event | To |
//! |---|---|---|
//! | | A client sends it, and it fits the session's limits | Proposed |
//! | Proposed | The stream to its owner restarts | Proposed, under another token |
//! | Proposed | The owner refuses it, or takes no batches | The end; nothing has changed |
//! | Proposed | The owner accepts it | Recorded; the stored instances are confirmed |
//! | Proposed | Its connection closes or loses claims | Proposed; the instances that end are removed when it is recorded |
//! | Proposed | It times out, or its slot is degraded | Recorded; all instances are sent |
//! | Recorded | All its changes are answered | The end |
//!
//! Digests and resyncs count a proposed batch as accepted, so that they never take it back from an
//! owner whose response is still on its way.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::exchange::{Batch, ToData, Token};
use rollcall_cluster::history::Cause;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{ConnectId, DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::{Holder, Publisher};

use super::ending::ClaimEnding;
use crate::limits;
use crate::session::core_message::RequestOrigin;

/// The ring hash of a batch's service, and the token that it had when it was inserted.
type BatchKey = (u64, Token);

/// Bounded by the calls of virtual connections: each connection has at most one batch for a service.
#[derive(Debug, Default)]
pub(in crate::session::service_side) struct ProposedBatches {
    batches: BTreeMap<BatchKey, ProposedBatch>,
    deadlines: VecDeque<(Instant, BatchKey)>,
    last_token: u64,
}

#[derive(Debug)]
pub(in crate::session::service_side) struct ProposedBatch {
    pub(in crate::session::service_side) origin: RequestOrigin,
    pub(in crate::session::service_side) service: DataInfoId,
    pub(in crate::session::service_side) holder: Holder,
    /// Ordered by id.
    pub(in crate::session::service_side) instances: Vec<(Arc<Publisher>, InstanceRole)>,
    /// Ordered by id.
    pub(in crate::session::service_side) dropped: Vec<DroppedInstance>,
    /// In whole resend intervals.
    pub(in crate::session::service_side) waited: Duration,
    pub(in crate::session::service_side) is_repeated: bool,
    /// The removals of other connections' claims on its stored instances, which are sent after the verdict.
    pub(in crate::session::service_side) held_removals: BTreeSet<Token>,
    /// The instances that its connection has lost since it was proposed.
    pub(super) ended: BTreeMap<RegisterId, ClaimEnding>,
    /// The memory that the ledger holds for its growth.
    pub(super) reserved_bytes: usize,
    pub(super) token: Token,
}

/// What the owner does with an instance if it accepts the batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session::service_side) enum InstanceRole {
    /// It has the instance already.
    Kept,
    /// It stores the instance.
    Stored,
    /// Nothing, because another connection or a later message decides the session's claim on the id.
    /// The instance is registered when the batch is recorded.
    Deferred,
}

#[derive(Debug)]
pub(in crate::session::service_side) struct DroppedInstance {
    pub(in crate::session::service_side) register_id: RegisterId,
    pub(in crate::session::service_side) cause: Cause,
    /// The owner removes it with the batch, because no other claim of the session takes its place.
    pub(super) leaves_with_batch: bool,
}

impl ProposedBatch {
    pub(super) fn in_role(&self, role: InstanceRole) -> impl Iterator<Item = &Arc<Publisher>> {
        self.instances.iter().filter(move |(_, own)| *own == role).map(|(instance, _)| instance)
    }

    pub(super) fn leaving(&self) -> impl Iterator<Item = &DroppedInstance> {
        self.dropped.iter().filter(|dropped| dropped.leaves_with_batch)
    }

    fn instance_index(&self, id: &RegisterId) -> Option<usize> {
        self.instances.binary_search_by(|(instance, _)| instance.register_id.cmp(id)).ok()
    }

    fn dropped_index(&self, id: &RegisterId) -> Option<usize> {
        self.dropped.binary_search_by(|dropped| dropped.register_id.cmp(id)).ok()
    }

    /// Whether its acceptance changes the session's claim on an id.
    pub(super) fn changes(&self, id: &RegisterId) -> bool {
        match (self.instance_index(id), self.dropped_index(id)) {
            (Some(index), _) => self.instances[index].1 == InstanceRole::Stored,
            (None, Some(index)) => self.dropped[index].leaves_with_batch,
            (None, None) => false,
        }
    }

    fn message(&self) -> ToData {
        // An owner that has accepted a batch must not refuse its repetition.
        let reserved = self.in_role(InstanceRole::Deferred).filter(|_| !self.is_repeated);
        let batch = Batch {
            holder: self.holder,
            stored: self.in_role(InstanceRole::Stored).cloned().collect(),
            reserved: reserved.cloned().collect(),
            dropped: self.leaving().map(|it| (it.register_id.clone(), it.cause)).collect(),
            keeps_others: self.in_role(InstanceRole::Kept).next().is_some(),
        };
        let (data_info_id, token) = (self.service.clone(), self.token);
        ToData::Batch { data_info_id, token, batch: Box::new(batch) }
    }
}

impl ProposedBatches {
    #[inline]
    pub(in crate::session::service_side) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &ProposedBatch> {
        self.batches.values()
    }

    /// The batches of the services in this range of ring hashes.
    pub(in crate::session::service_side) fn within(
        &self,
        hashes: RangeInclusive<u64>,
    ) -> impl Iterator<Item = &ProposedBatch> {
        self.batches.range(keys_within(hashes)).map(|(_, batch)| batch)
    }

    pub(super) fn of_service(&self, service: &DataInfoId) -> impl Iterator<Item = &ProposedBatch> {
        let hash = service.ring_hash();
        self.within(hash..=hash).filter(move |batch| batch.service == *service)
    }

    /// Adds a batch, and returns its message.
    pub(in crate::session::service_side) fn propose(
        &mut self,
        now: Instant,
        mut batch: ProposedBatch,
    ) -> ToData {
        self.last_token += 1;
        batch.token = Token(self.last_token);
        let message = batch.message();
        self.keep_waiting(now, batch);
        message
    }

    /// Keeps a batch until its next timeout.
    pub(in crate::session::service_side) fn keep_waiting(
        &mut self,
        now: Instant,
        batch: ProposedBatch,
    ) {
        let key = (batch.service.ring_hash(), batch.token);
        self.batches.insert(key, batch);
        // Bounded by the batches of one resend interval.
        self.deadlines.push_back((now + limits::RESEND_AFTER, key));
    }

    /// Returns the messages that repeat the batches of these services. Their tokens change, because a resync
    /// may have listed a batch whose refusal is still on its way.
    pub(in crate::session::service_side) fn resend(
        &mut self,
        is_selected: impl Fn(&DataInfoId) -> bool,
    ) -> Vec<ToData> {
        let mut messages = Vec::new();
        for batch in self.batches.values_mut().filter(|batch| is_selected(&batch.service)) {
            self.last_token += 1;
            (batch.token, batch.is_repeated) = (Token(self.last_token), true);
            messages.push(batch.message());
        }
        messages
    }

    /// Notes a message for an owner, and returns whether it must wait for the verdict on a batch.
    #[inline]
    pub(in crate::session::service_side) fn holds_back(&mut self, message: &ToData) -> bool {
        !self.is_empty() && self.on_later_message(message)
    }

    /// A change that follows a batch overrides its effect on that id. But if a client reconnects, the close of its
    /// old connection must not remove the instance that its batch has just stored.
    #[cold]
    fn on_later_message(&mut self, message: &ToData) -> bool {
        let (id, final_removal) = match message {
            ToData::Put { publisher, .. } => (&publisher.register_id, None),
            ToData::Remove { register_id, removal, token, .. } => {
                (register_id, removal.successor.is_none().then_some(*token))
            }
            _ => return false,
        };
        let (service, hash) = (message.data_info_id(), message.data_info_id().ring_hash());
        let batches = self.batches.range_mut(keys_within(hash..=hash)).map(|(_, batch)| batch);
        for batch in batches.filter(|batch| batch.service == *service) {
            if let Some(index) = batch.instance_index(id) {
                let role = &mut batch.instances[index].1;
                if let (InstanceRole::Stored, Some(token)) = (*role, final_removal) {
                    batch.held_removals.insert(token);
                    return true;
                }
                *role = InstanceRole::Deferred;
            } else if let Some(index) = batch.dropped_index(id) {
                batch.dropped[index].leaves_with_batch = false;
            }
        }
        false
    }

    /// Turns the active claims in this range of ring hashes into those after the batches.
    pub(in crate::session::service_side) fn apply_to_claims(
        &self,
        hashes: RangeInclusive<u64>,
        claims: &mut Vec<(DataInfoId, Arc<Publisher>)>,
    ) {
        for batch in self.within(hashes) {
            claims.retain(|(service, it)| {
                *service != batch.service || !batch.changes(&it.register_id)
            });
            let stored = batch.in_role(InstanceRole::Stored);
            claims.extend(stored.map(|instance| (batch.service.clone(), Arc::clone(instance))));
        }
    }

    /// Ends the selected instances of the selected connections.
    #[inline]
    pub(super) fn end_instances(
        &mut self,
        ending: ClaimEnding,
        is_affected: impl Fn(ConnectId) -> bool,
        is_ended: impl Fn(&DataInfoId, &Publisher) -> bool,
    ) {
        if self.is_empty() {
            return;
        }
        for batch in self.batches.values_mut().filter(|it| is_affected(it.origin.connect_id)) {
            for (instance, _) in batch.instances.iter().filter(|it| is_ended(&batch.service, &it.0))
            {
                batch.ended.entry(instance.register_id.clone()).or_insert(ending);
            }
        }
    }

    /// Ends the selected instances with this id.
    #[inline]
    pub(super) fn end_instance(
        &mut self,
        service: &DataInfoId,
        id: &RegisterId,
        ending: ClaimEnding,
        is_ended: impl Fn(&Publisher) -> bool,
    ) {
        if self.is_empty() {
            return;
        }
        let hash = service.ring_hash();
        for (_, batch) in self.batches.range_mut(keys_within(hash..=hash)) {
            let index = batch.instance_index(id).filter(|_| batch.service == *service);
            if index.is_some_and(|index| is_ended(&batch.instances[index].0)) {
                batch.ended.entry(id.clone()).or_insert(ending);
            }
        }
    }

    pub(super) fn set_incarnation(
        &mut self,
        incarnation: u64,
        rejoin: impl Fn(&mut Arc<Publisher>),
    ) {
        for batch in self.batches.values_mut() {
            batch.holder.incarnation = incarnation;
            for (instance, _) in &mut batch.instances {
                rejoin(instance);
            }
        }
    }

    pub(in crate::session::service_side) fn take_answered(
        &mut self,
        service: &DataInfoId,
        token: Token,
    ) -> Option<ProposedBatch> {
        let hash = service.ring_hash();
        let mut batches = self.batches.range(keys_within(hash..=hash));
        let (&key, _) =
            batches.find(|(_, batch)| batch.service == *service && batch.token == token)?;
        self.take(key)
    }

    fn take(&mut self, key: BatchKey) -> Option<ProposedBatch> {
        let batch = self.batches.remove(&key);
        self.drop_finished_deadlines();
        batch
    }

    /// Makes the first deadline that of a proposed batch, so that no other wakes the core.
    fn drop_finished_deadlines(&mut self) {
        while self.deadlines.pop_front_if(|(_, key)| !self.batches.contains_key(key)).is_some() {}
    }

    #[inline]
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.deadlines.front().map(|&(at, _)| at)
    }

    /// Takes the next batch whose deadline has passed.
    #[inline]
    pub(in crate::session::service_side) fn pop_overdue(
        &mut self,
        now: Instant,
    ) -> Option<ProposedBatch> {
        let (_, key) = self.deadlines.pop_front_if(|(at, _)| *at <= now)?;
        let mut batch = self.take(key)?;
        batch.waited += limits::RESEND_AFTER;
        Some(batch)
    }
}

fn keys_within(hashes: RangeInclusive<u64>) -> RangeInclusive<BatchKey> {
    (*hashes.start(), Token(0))..=(*hashes.end(), Token(u64::MAX))
}
