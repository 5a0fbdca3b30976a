//! The registrations of gRPC clients. Each replaces all of the connection's instances of its service.

use std::collections::{BTreeMap, BTreeSet};

use slab::Slab;

use crate::gateway::{Grant, Refusal, RefusalKind, check_name};
use crate::history::Cause;
use crate::limits;
use crate::model::names::{ConnectId, RegisterId};
use crate::protocol::nacos::{Instance, register_id, repeated_register_id};
use crate::session::RefusalReason;

use super::requests::{Outcome, Pending, Submitted, closed};
use super::{GatewayHost, GatewayTable, Reply};

/// Upper bound for an encoded instance. With the names around it, it must fit in one journal record
/// and in one frame between nodes.
const INSTANCE_BYTES_MAX: usize = limits::JOURNAL_RECORD_BYTES_MAX - limits::FRAME_BYTES_MAX;
/// Holds most encoded instances without growing, apart from the text of their metadata.
const INSTANCE_CAPACITY: usize = 128;

/// An instance as it is published.
#[derive(Clone)]
pub(super) struct Publication {
    pub(super) grant: Grant,
    pub(super) name: RegisterId,
    pub(super) text: String,
}

/// The calls whose requests the session has yet to answer.
pub(super) struct WriteCalls<C> {
    calls: Slab<WriteCall<C>>,
    /// The instances of those that have several. The limit on calls bounds the others.
    batched: usize,
}

impl<C> Default for WriteCalls<C> {
    fn default() -> Self {
        Self { calls: Slab::new(), batched: 0 }
    }
}

struct WriteCall<C> {
    call: C,
    unanswered: usize,
    batched: usize,
    /// The first failure.
    outcome: Outcome,
    /// Earlier calls that lost against a removal, and whose instance this call publishes in their place.
    replaced: Vec<usize>,
}

impl<H: GatewayHost> GatewayTable<H> {
    /// Replaces a connection's instances of the grant's service. New ones are published before old
    /// ones are removed, so subscribers never see a shorter list in between.
    pub fn set_instances(
        &mut self,
        id: ConnectId,
        grant: &Grant,
        instances: &[Instance],
        call: H::Call,
    ) {
        let texts = match encode_batch(instances).and_then(|it| self.check_room(id, it)) {
            Ok(texts) => texts,
            Err(refusal) => return self.respond(call, Err(refusal)),
        };
        let batched = if texts.len() > 1 { texts.len() } else { 0 };
        self.writes.batched += batched;
        // One part stands for this function, so that the call outlasts it.
        let call =
            WriteCall { call, unanswered: 1, batched, outcome: Ok(()), replaced: Vec::new() };
        let call = self.writes.calls.insert(call);
        let connection = self.connections.get_mut(id);
        let others =
            connection.map(|it| it.grants.remove_others(grant, |name| texts.contains_key(name)));
        for (name, text) in texts {
            let (request, grant) = (self.publish(id, grant, &name, &text), grant.clone());
            self.add_part(id, call, request, Some(Publication { grant, name, text }));
        }
        for (held, has_moved) in others.into_iter().flatten() {
            let cause = if has_moved { Cause::Replaced } else { Cause::Deregistered };
            let request = self.withdraw(id, held, cause);
            self.add_part(id, call, request, None);
        }
        self.end_part(call, Ok(()));
    }

    /// Removes a connection's instances of the grant's service. If it has none, the client may have
    /// reconnected, and `instance` may still be listed from its previous connection.
    pub fn deregister(&mut self, id: ConnectId, grant: &Grant, instance: &Instance, call: H::Call) {
        if self.connections.get(id).is_some_and(|it| it.grants.publishes(grant.service())) {
            return self.set_instances(id, grant, &[], call);
        }
        let request = self.end_grace(id, grant, &register_id(instance));
        self.await_result(id, request, Pending::Call(call, Reply::Done));
    }

    fn check_room(
        &self,
        id: ConnectId,
        texts: BTreeMap<RegisterId, String>,
    ) -> Result<BTreeMap<RegisterId, String>, Refusal> {
        if texts.len() > 1
            && self.writes.batched + texts.len() > limits::NACOS_BATCHED_INSTANCES_MAX
        {
            let message = "too many batch registrations are in progress; retry";
            return Err(Refusal::new(RefusalKind::Busy, message));
        }
        self.is_open(id).then_some(texts).ok_or_else(closed)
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
        let (Err(RefusalReason::Superseded { .. }), Some(Publication { grant, name, text })) =
            (&outcome, publication)
        else {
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
        {
            // Nothing is stored yet, so this part ends with the overlapping call.
            return self.writes.calls[later].replaced.push(call);
        }
        self.end_part(call, Ok(()));
    }

    /// Answers the call if this was its last part, and then the calls that it has replaced.
    fn end_part(&mut self, key: usize, outcome: Outcome) {
        let (mut next, mut waiting) = (Some((key, outcome)), Vec::new());
        while let Some((key, outcome)) = next {
            let call = &mut self.writes.calls[key];
            call.unanswered -= 1;
            if call.outcome.is_ok() {
                call.outcome = outcome;
            }
            if call.unanswered == 0 {
                let WriteCall { call, batched, outcome, replaced, .. } =
                    self.writes.calls.remove(key);
                self.writes.batched -= batched;
                waiting.extend(replaced.into_iter().map(|it| (it, outcome.clone())));
                self.respond(call, outcome.map(|()| Reply::Done).map_err(Refusal::from));
            }
            next = waiting.pop();
        }
    }
}

/// The published text of each distinct instance, by its registration id.
fn encode_batch(instances: &[Instance]) -> Result<BTreeMap<RegisterId, String>, Refusal> {
    if let [instance] = instances {
        let (mut texts, text) = (BTreeMap::new(), encode_instance(instance)?);
        texts.insert(register_id(instance), text);
        return Ok(texts);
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
    Ok(texts)
}

/// The published text of an instance. The size of a request does not bound it, because escaping
/// triples metadata.
fn encode_instance(instance: &Instance) -> Result<String, Refusal> {
    check_name("ip", &instance.ip)?;
    check_name("clusterName", &instance.cluster)?;
    let mut text = String::with_capacity(INSTANCE_CAPACITY + instance.metadata.text().len());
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
