//! Sends registrations and their removals to the session, and routes each result to what waits for it.

use rollcall_cluster::history::Cause;
use rollcall_meta_core::auth::Permission;
use rollcall_protocol::model::boxes::Boxes;
use rollcall_protocol::model::lifetime::Lifetime;
use rollcall_protocol::model::names::{ClientClass, ConnectId, DataInfoId, Name, RegisterId};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::batches::SentBatch;
use super::leases::PendingLease;
use super::writes::Publication;
use super::{Reply, TableHost, VirtualConnections};
use crate::access::{Grant, GrantTable, HeldRegistration, ListFormat, check_name};
use crate::limits::{self, ClientTimes};
use crate::session::core_message::{Barrier, BarrierKind, BarrierResult};
use crate::session::request::{ClientRequest, RegistrationInfo};
use crate::session::response::{ClientResponse, ReplyTo};
use crate::session::{Event, RefusalReason};

/// The session's answer to a request.
pub(super) type Outcome = Result<(), RefusalReason>;
/// The number of a queued request, or why there is none.
pub(super) type Submitted = Result<u32, RefusalReason>;

/// What waits for the result of a request.
pub(super) enum Pending<C> {
    /// A call that is then answered with this reply.
    Call(C, Reply),
    /// A part of a write call. A publication that comes with it may be repeated once.
    Write(usize, Option<Publication>),
    /// A write call that involves several instances.
    Batch(Box<SentBatch>),
    /// A request about a lease.
    Lease(Box<PendingLease<C>>),
}

impl<H: TableHost> VirtualConnections<H> {
    /// Makes later reads of a service include a change that its owner got from another node.
    pub fn note_write(&mut self, service: DataInfoId, call: H::Call, reply: Reply) {
        let (number, kind) = (self.next_number(), BarrierKind::Write);
        self.pending.insert(number, Pending::Call(call, reply));
        self.barriers.push(Barrier { number, service, kind });
    }

    /// Handles the result of a barrier. The driver passes those of a turn before its other effects.
    pub fn on_barrier(&mut self, number: u32, result: BarrierResult) {
        let (version, is_confirmed) = match result {
            BarrierResult::Floor(version) => (version, true),
            BarrierResult::UnconfirmedFloor(version) => (version, false),
            BarrierResult::ListReady => return self.ask_again(number),
            BarrierResult::LookedUp(list) => return self.on_looked_up(number, list),
            BarrierResult::Lease(result) => return self.on_lease_result(number, *result),
            BarrierResult::PushesStopped => return self.on_pushes_stopped(number),
            BarrierResult::Pinned(list) => return self.on_pinned(number, *list),
        };
        if !self.set_floor(number, version, is_confirmed)
            && let Some(Pending::Call(call, reply)) = self.pending.remove(&number)
        {
            self.respond(call, Ok(reply));
        }
    }

    pub(super) fn on_response(&mut self, id: ConnectId, number: u32, response: ClientResponse) {
        let outcome = match response {
            ClientResponse::Refused(refused) => Err(refused.refusal),
            _ => Ok(()),
        };
        let pending = self.pending.remove(&number);
        if let Some(connection) = self.connections.get_mut(id) {
            let is_stored = outcome.as_ref().err().is_none_or(RefusalReason::is_stored);
            match &pending {
                Some(Pending::Write(_, Some(it))) => {
                    connection.grants.on_answer(number, &it.grant, &it.name, is_stored)
                }
                _ => connection.grants.on_response(number, is_stored),
            }
            if matches!(outcome, Err(RefusalReason::TooManyBytes { .. }))
                && !self.lists.is_query(number)
            {
                connection.reregistration.on_no_memory(self.now.monotonic);
            }
        }
        match pending {
            Some(pending) => self.complete(id, number, pending, outcome),
            None => self.on_subscribed(number, outcome),
        }
    }

    /// Has `pending` completed with the result of a request.
    pub(super) fn await_result(
        &mut self,
        id: ConnectId,
        request: Submitted,
        pending: Pending<H::Call>,
    ) {
        match request {
            // The session answers every request, also if its connection closes.
            Ok(number) => drop(self.pending.insert(number, pending)),
            Err(reason) => self.complete(id, 0, pending, Err(reason)),
        }
    }

    fn complete(
        &mut self,
        id: ConnectId,
        number: u32,
        pending: Pending<H::Call>,
        outcome: Outcome,
    ) {
        match pending {
            Pending::Call(call, reply) => {
                self.respond(call, outcome.map(|()| reply).map_err(Refusal::from))
            }
            Pending::Write(call, publication) => {
                self.on_written(id, number, call, publication, outcome)
            }
            Pending::Batch(batch) => self.on_batch_answered(number, *batch, outcome),
            // Its result is that of a barrier.
            Pending::Lease(_) => {}
        }
    }

    /// Publishes an instance. `name` is scoped to the grant's caller.
    pub(super) fn publish(
        &mut self,
        id: ConnectId,
        grant: &Grant,
        name: &RegisterId,
        text: &str,
    ) -> Submitted {
        let (number, held) = (self.next_number(), HeldRegistration::publisher(grant, name));
        self.register(id, number, name, held, |info| ClientRequest::Publisher {
            info,
            boxes: Some(Boxes::from_text(text)),
        })
    }

    /// Publishes a part of a write call. The publication must then await the result.
    pub(super) fn publish_part(
        &mut self,
        id: ConnectId,
        publication: &Publication,
        timestamp: i64,
    ) -> Submitted {
        let Publication { grant, name, text } = publication;
        let (number, held) = (self.next_number(), HeldRegistration::publisher(grant, name));
        self.register_with(id, number, name, held, GrantTable::insert_untracked, |info| {
            let (info, boxes) = (RegistrationInfo { timestamp, ..info }, Boxes::from_text(text));
            ClientRequest::Publisher { info, boxes: Some(boxes) }
        })
    }

    /// Ends the grace period of an instance that its client has registered on a lost connection.
    pub(super) fn end_grace(
        &mut self,
        id: ConnectId,
        grant: &Grant,
        name: &RegisterId,
    ) -> Submitted {
        check_id(name).map_err(guarded)?;
        let number = self.next_number();
        self.submit(id, number, grant.service(), grant.scope(name), |info| {
            ClientRequest::Withdraw(info, Cause::Deregistered)
        })
    }

    /// Subscribes. The session pushes the current list, also if the subscription exists.
    pub(super) fn add_subscription(
        &mut self,
        id: ConnectId,
        number: u32,
        grant: &Grant,
        name: &RegisterId,
        format: ListFormat,
    ) -> Submitted {
        let held = HeldRegistration::subscription(grant, name, format.clone());
        self.register(id, number, name, held, |info| subscription(info, format, true))
    }

    /// Has the current list of a subscription pushed again.
    pub(super) fn push_again(&mut self, id: ConnectId, service: &DataInfoId, name: &RegisterId) {
        let connection = self.connections.get(id);
        let held = connection.and_then(|it| it.grants.subscription(service, name));
        if let Some(HeldRegistration { grant, format: Some(format), .. }) = held.cloned() {
            let number = self.next_number();
            // The subscription stays as it is if this fails.
            let _ = self.add_subscription(id, number, &grant, name, format);
        }
    }

    /// Ends a subscription, if it exists.
    pub fn remove_subscription(&mut self, id: ConnectId, service: &DataInfoId, name: &RegisterId) {
        let connection = self.connections.open_mut(id);
        if let Some(held) = connection.and_then(|it| it.grants.remove_subscription(service, name)) {
            // This fails only on a closing connection.
            let _ = self.withdraw(id, held, Cause::Deregistered);
        }
    }

    /// Checks and records a registration, and queues its request.
    pub(super) fn register(
        &mut self,
        id: ConnectId,
        number: u32,
        name: &RegisterId,
        held: HeldRegistration,
        request: impl FnOnce(RegistrationInfo) -> ClientRequest,
    ) -> Submitted {
        self.register_with(id, number, name, held, GrantTable::insert, request)
    }

    fn register_with(
        &mut self,
        id: ConnectId,
        number: u32,
        name: &RegisterId,
        held: HeldRegistration,
        record: impl FnOnce(
            &mut GrantTable,
            u32,
            &RegisterId,
            HeldRegistration,
        ) -> Option<HeldRegistration>,
        request: impl FnOnce(RegistrationInfo) -> ClientRequest,
    ) -> Submitted {
        let connection = self.connections.open_mut(id).ok_or_else(|| guarded(closed()))?;
        let permission = match held.format {
            None => Permission::Publish,
            Some(_) => Permission::Subscribe,
        };
        self.options.guard.check(&held.grant, permission).map_err(guarded)?;
        check_names(&connection.app, name, &held).map_err(guarded)?;
        if !connection.grants.has_room_for(&held.grant, name) {
            return Err(RefusalReason::TooManyRegistrations);
        }
        let (grant, session_id) = (held.grant.clone(), held.session_id.clone());
        let replaced = record(&mut connection.grants, number, name, held);
        self.submit(id, number, grant.service(), session_id, request)?;
        if let Some(replaced) = replaced {
            self.withdraw(id, replaced, Cause::Replaced)?;
        }
        Ok(number)
    }

    /// Ends a registration that the connection's grants no longer hold. Only a deregistration ends
    /// the overrides of an instance.
    pub(super) fn withdraw(
        &mut self,
        id: ConnectId,
        held: HeldRegistration,
        cause: Cause,
    ) -> Submitted {
        let (number, service) = (self.next_number(), held.grant.service());
        let ended = held.format.is_some().then(|| (service.clone(), held.session_id.clone()));
        self.submit(id, number, service, held.session_id, |info| match held.format {
            Some(format) => subscription(info, format, false),
            None if cause == Cause::Deregistered => ClientRequest::Deregister(info),
            None => ClientRequest::Withdraw(info, cause),
        })?;
        if let Some(subscription) = ended {
            self.on_unsubscribed(id, &subscription);
        }
        Ok(number)
    }

    #[inline]
    pub(super) fn zone_of(&mut self, register_id: &RegisterId) -> Name {
        match self.options.visibility.zone_of(register_id) {
            Some(zone) => self.names.intern(zone),
            None => Name::clone(&self.options.zone),
        }
    }

    /// Queues request `number` for the session.
    pub(super) fn submit(
        &mut self,
        connect_id: ConnectId,
        number: u32,
        service: &DataInfoId,
        register_id: RegisterId,
        request: impl FnOnce(RegistrationInfo) -> ClientRequest,
    ) -> Submitted {
        let zone = self.zone_of(&register_id);
        let connection = self.connections.open_mut(connect_id).ok_or_else(|| guarded(closed()))?;
        let request = request(RegistrationInfo {
            data_info_id: service.clone(),
            register_id,
            // These protocols have no versions. The last write wins, from whichever connection.
            version: 1,
            timestamp: self.condition.date_request(self.now, connection.predates_stall),
            zone,
            app: Name::clone(&connection.app),
            lifetime: match connect_id.client_class() {
                ClientClass::SlowGrpc => Lifetime::SlowClient(ClientTimes::SLOW_GRPC.grace.into()),
                ClientClass::Grpc | ClientClass::Other => Lifetime::Default,
            },
        });
        let reply_to = ReplyTo::from_id(number);
        self.connections.send(connect_id, Event::Request { connect_id, reply_to, request });
        Ok(number)
    }
}

/// Checks the lengths of the names in a registration, other than those of its service.
pub(super) fn check_names(
    app: &str,
    id: &RegisterId,
    held: &HeldRegistration,
) -> Result<(), Refusal> {
    if held.grant.is_unowned() {
        return Ok(());
    }
    check_name("application name", app)?;
    match &held.format {
        None => check_id(id),
        Some(ListFormat::Instances(filter)) => check_name("cluster list", &filter.clusters),
        Some(ListFormat::Json) => Ok(()),
    }
}

/// The id of a Nacos instance is `host#port#cluster`.
fn check_id(id: &RegisterId) -> Result<(), Refusal> {
    if id.text_bytes() <= limits::NAME_BYTES_MAX {
        return Ok(());
    }
    id.with_text(|id| {
        let mut parts = id.splitn(3, '#');
        parts.try_for_each(|part| check_name("host, cluster or registration id", part))
    })
}

fn subscription(info: RegistrationInfo, format: ListFormat, registers: bool) -> ClientRequest {
    match format {
        ListFormat::Json => ClientRequest::Json { info, registers },
        ListFormat::Instances(filter) => ClientRequest::Instances { info, filter, registers },
    }
}

pub(super) fn closed() -> Refusal {
    Refusal::new(RefusalKind::Unavailable, "the connection is closed")
}

pub(super) fn guarded(refusal: Refusal) -> RefusalReason {
    RefusalReason::Guarded(Box::new(refusal))
}
