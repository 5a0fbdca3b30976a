//! The registrations of gRPC clients. Each replaces all of the connection's instances of its service.
//!
//! A refused call changes nothing. Calls with a single instance may overlap. A call that involves
//! several is a [batch](super::batches), and runs alone among its connection's calls for that service.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;

use rollcall_cluster::history::Cause;
use rollcall_protocol::model::names::{ConnectId, DataInfoId, RegisterId};
use rollcall_protocol::nacos::{Instance, register_id, repeated_register_id};
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use rollcall_protocol::support::tables::{Seed, SeededMap};
use slab::Slab;
use smallvec::SmallVec;

use super::batches::BatchAttempt;
use super::requests::{Outcome, Pending, Submitted, closed, guarded};
use super::{Reply, TableHost, VirtualConnections};
use crate::access::{Grant, GrantTable, check_name};
use crate::limits;
use crate::session::RefusalReason;

/// Upper bound for an encoded instance. With the names around it, it must fit in one journal record
/// and in one frame between nodes.
const INSTANCE_BYTES_MAX: usize = limits::JOURNAL_RECORD_BYTES_MAX - limits::FRAME_BYTES_MAX;
/// Room for an encoded instance, apart from the text of its metadata. Escapes need more as that text grows.
const INSTANCE_CAPACITY: RangeInclusive<usize> = 32..=128;

/// The distinct instances of a call with their texts, ordered by id.
pub(super) type InstanceTexts = SmallVec<(RegisterId, String), 1>;

/// An instance as it is published.
pub(super) struct Publication {
    pub(super) grant: Grant,
    pub(super) name: RegisterId,
    pub(super) text: String,
}

/// The calls whose requests the session has yet to answer.
pub(super) struct WriteCalls<C> {
    pub(super) calls: Slab<WriteCall<C>>,
    /// The instances of those that have several or had to wait. The limit on calls bounds the others.
    batched: usize,
    queues: SeededMap<(ConnectId, DataInfoId), WriteQueue>,
}

impl<C> WriteCalls<C> {
    pub(super) fn new(seed: Seed) -> Self {
        Self { calls: Slab::new(), batched: 0, queues: seed.map() }
    }
}

/// The calls of one connection for one service. It exists while any of them runs.
#[derive(Default)]
struct WriteQueue {
    running: usize,
    has_batch: bool,
    waiting: VecDeque<(usize, InstanceWrite)>,
}

impl WriteQueue {
    /// Counts a call as running, unless it has to wait for those that are.
    fn try_enter(&mut self, is_batch: bool) -> bool {
        let may_run = self.running == 0 || !(is_batch || self.has_batch);
        if may_run {
            self.running += 1;
            self.has_batch = is_batch;
        }
        may_run
    }
}

/// What a call asks for.
struct InstanceWrite {
    texts: InstanceTexts,
    /// The instance that a deregistration names.
    deregistered: Option<RegisterId>,
}

impl InstanceWrite {
    fn is_batch(&self, held: Option<&GrantTable>, grant: &Grant) -> bool {
        let first = self.texts.first().map(|it| &it.0).zip(held);
        first.is_some_and(|(name, held)| self.texts.len() > 1 || held.has_others(grant, name))
    }
}

pub(super) struct WriteCall<C> {
    call: C,
    pub(super) id: ConnectId,
    pub(super) grant: Grant,
    /// Its unanswered requests, and one more while it is sending.
    pub(super) unanswered: usize,
    batched: usize,
    /// The first refusal, or else a timeout.
    outcome: Outcome,
    /// Earlier calls that lost against a removal, and whose instance this call publishes in their place.
    replaced: Vec<usize>,
}

impl<H: TableHost> VirtualConnections<H> {
    /// Replaces a connection's instances of the grant's service. Subscribers never see a shorter
    /// list in between.
    pub fn set_instances(
        &mut self,
        id: ConnectId,
        grant: &Grant,
        instances: &[Instance],
        call: H::Call,
    ) {
        match encode_batch(instances) {
            Ok(texts) => self.write(id, grant, InstanceWrite { texts, deregistered: None }, call),
            Err(refusal) => self.respond(call, Err(refusal)),
        }
    }

    /// Removes a connection's instances of the grant's service. If it has none, the client may have
    /// reconnected, and `instance` may still be listed from its previous connection.
    pub fn deregister(&mut self, id: ConnectId, grant: &Grant, instance: &Instance, call: H::Call) {
        let deregistered = Some(register_id(instance));
        self.write(id, grant, InstanceWrite { texts: InstanceTexts::new(), deregistered }, call);
    }

    fn write(&mut self, id: ConnectId, grant: &Grant, write: InstanceWrite, call: H::Call) {
        let is_batch = write.is_batch(self.connections.get(id).map(|it| &it.grants), grant);
        let WriteCalls { calls, batched: total, queues } = &mut self.writes;
        let instances = write.texts.len().max(1);
        let has_room = *total + instances <= limits::NACOS_BATCHED_INSTANCES_MAX;
        if instances > 1 && !has_room {
            return self.respond(call, Err(too_many_batches()));
        }
        let queue = queues.entry((id, grant.service().clone())).or_default();
        let waits = !(queue.waiting.is_empty() && queue.try_enter(is_batch));
        if waits && !has_room {
            return self.respond(call, Err(too_many_batches()));
        }
        let batched = if waits || instances > 1 { instances } else { 0 };
        *total += batched;
        let key = calls.insert(WriteCall {
            call,
            id,
            grant: grant.clone(),
            unanswered: 1,
            batched,
            outcome: Ok(()),
            replaced: Vec::new(),
        });
        if waits {
            // Bounded by `NACOS_BATCHED_INSTANCES_MAX`.
            return queue.waiting.push_back((key, write));
        }
        let outcome = self.start_write(key, write, is_batch);
        self.end_part(key, outcome);
    }

    fn start_write(&mut self, key: usize, write: InstanceWrite, is_batch: bool) -> Outcome {
        if is_batch {
            return self.send_batch(key, write.texts, BatchAttempt::First);
        }
        let (id, grant) = (self.writes.calls[key].id, self.writes.calls[key].grant.clone());
        let connection = self.connections.open_mut(id).ok_or_else(|| guarded(closed()))?;
        let timestamp = self.condition.date_request(self.now, connection.predates_stall);
        connection.write_timestamp = timestamp;
        if let Some((name, text)) = write.texts.into_iter().next() {
            let publication = Publication { grant, name, text };
            let request = self.publish_part(id, &publication, timestamp);
            self.add_part(id, key, request, Some(publication));
        } else if connection.grants.publishes(grant.service()) {
            for held in connection.grants.remove_others(&grant, |_| false) {
                let request = self.withdraw(id, held, Cause::Deregistered);
                self.add_part(id, key, request, None);
            }
        } else if let Some(name) = write.deregistered {
            let request = self.end_grace(id, &grant, &name);
            self.add_part(id, key, request, None);
        }
        Ok(())
    }

    fn add_part(
        &mut self,
        id: ConnectId,
        call: usize,
        request: Submitted,
        publication: Option<Publication>,
    ) {
        self.writes.calls[call].unanswered += 1;
        self.await_result(id, request, Pending::Write(call, publication));
    }

    pub(super) fn on_written(
        &mut self,
        id: ConnectId,
        number: u32,
        call: usize,
        publication: Option<Publication>,
        outcome: Outcome,
    ) {
        let has_lost = matches!(outcome, Err(RefusalReason::Superseded { .. }));
        let Some(Publication { grant, name, text }) = publication.filter(|_| has_lost) else {
            return self.end_part(call, outcome);
        };
        // A removal stamped by a clock that runs ahead won, and a new request is stamped later. But
        // that must not undo an overlapping call that has changed or removed the instance.
        let latest = self
            .connections
            .get(id)
            .map_or(Some(number), |connection| connection.grants.latest_request(&grant, &name));
        if latest == Some(number) {
            if let Some(connection) = self.connections.get_mut(id) {
                // With a date from before the stall, it would lose again.
                connection.predates_stall = false;
            }
            let request = self.publish(id, &grant, &name, &text);
            self.add_part(id, call, request, None);
        } else if let Some(&Pending::Write(later, _)) = latest.and_then(|it| self.pending.get(&it))
            && later != call
        {
            // Nothing is stored yet, so this part ends with the overlapping call.
            return self.writes.calls[later].replaced.push(call);
        }
        self.end_part(call, Ok(()));
    }

    /// Answers the call if this was its last part, and then the calls that wait for it.
    pub(super) fn end_part(&mut self, key: usize, outcome: Outcome) {
        let (mut next, mut ended) = (Some((key, outcome)), Vec::new());
        while let Some((key, outcome)) = next.take().or_else(|| ended.pop()) {
            let call = &mut self.writes.calls[key];
            // A timeout is no refusal, because the session keeps the registration.
            if outcome.is_err() && matches!(call.outcome, Ok(()) | Err(RefusalReason::Unconfirmed))
            {
                call.outcome = outcome;
            }
            call.unanswered -= 1;
            if call.unanswered == 0 {
                self.finish_write(key, &mut ended);
            }
        }
    }

    /// Answers a call, and starts those that may follow it. Adds the parts that this ends to `ended`.
    fn finish_write(&mut self, key: usize, ended: &mut Vec<(usize, Outcome)>) {
        let WriteCall { call, id, grant, batched, outcome, replaced, .. } =
            self.writes.calls.remove(key);
        self.writes.batched -= batched;
        ended.extend(replaced.into_iter().map(|it| (it, outcome.clone())));
        let has_timed_out = outcome == Err(RefusalReason::Unconfirmed);
        self.respond(call, outcome.map(|()| Reply::Done).map_err(Refusal::from));
        let queue_key = (id, grant.service().clone());
        let mut queue = self.writes.queues.remove(&queue_key).expect("a running call has a queue");
        queue.running -= 1;
        while let Some((key, write)) = queue.waiting.pop_front() {
            let held = self.connections.get(id).map(|it| &it.grants);
            let is_batch = write.is_batch(held, &self.writes.calls[key].grant);
            if has_timed_out && !queue.waiting.is_empty() {
                // A client retries faster than its calls time out, and its last call overrides the others.
                let skipped = self.writes.calls.remove(key);
                self.writes.batched -= skipped.batched;
                self.respond(skipped.call, Err(RefusalReason::Unconfirmed.into()));
            } else if queue.try_enter(is_batch) {
                ended.push((key, self.start_write(key, write, is_batch)));
            } else {
                // Bounded by `NACOS_BATCHED_INSTANCES_MAX`, as before it was taken out.
                queue.waiting.push_front((key, write));
                break;
            }
        }
        if queue.running > 0 {
            self.writes.queues.insert(queue_key, queue);
        }
    }
}

fn too_many_batches() -> Refusal {
    Refusal::new(RefusalKind::Busy, "too many batch registrations are in progress; retry")
}

/// The published text of each distinct instance, by its registration id.
fn encode_batch(instances: &[Instance]) -> Result<InstanceTexts, Refusal> {
    if let [instance] = instances {
        let text = encode_instance(instance)?;
        return Ok(InstanceTexts::from([(register_id(instance), text)]));
    }
    let mut by_address = BTreeMap::<_, BTreeSet<_>>::new();
    let mut texts = BTreeMap::new();
    for instance in instances {
        let text = encode_instance(instance)?;
        let address = (&instance.ip, instance.port, &instance.cluster);
        let earlier = by_address.entry(address).or_default();
        if earlier.insert(text.clone()) {
            texts.insert(repeated_register_id(instance, earlier.len() - 1), text);
        }
    }
    Ok(texts.into_iter().collect())
}

/// The published text of an instance. The size of a request does not bound it, because escaping
/// triples metadata.
fn encode_instance(instance: &Instance) -> Result<String, Refusal> {
    check_name("ip", &instance.ip)?;
    check_name("clusterName", &instance.cluster)?;
    let metadata_bytes = instance.metadata.text().len();
    let room = (INSTANCE_CAPACITY.start() + metadata_bytes / 2).min(*INSTANCE_CAPACITY.end());
    let mut text = String::with_capacity(room + metadata_bytes);
    // Writing to a string cannot fail.
    let _ = instance.write_text(&mut text);
    if text.len() > INSTANCE_BYTES_MAX {
        let message = format!(
            "instance takes {} bytes when encoded: limit is {INSTANCE_BYTES_MAX}; reduce its metadata",
            text.len()
        );
        return Err(Refusal::new(RefusalKind::TooLarge, message));
    }
    Ok(text)
}
