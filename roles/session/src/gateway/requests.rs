//! Requests that front ends make for their clients: registrations with the session, and service
//! lookups across the cluster.

use std::rc::Rc;

use futures_channel::oneshot;
use rollcall_base::runtime::messages::{ControlRequest, ControlResponse};
use rollcall_core::auth::Permission;
use rollcall_core::gateway::{
    Grant, HeldRegistration, ListFormat, Refusal, RefusalKind, check_name,
};
use rollcall_core::history::{Cause, CauseHint};
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::{DataInfoId, Name, RegisterId};
use rollcall_core::protocol::dns::{NameMatch, NameSearch};
use rollcall_core::session::request::{ClientRequest, RegistrationInfo};
use rollcall_core::session::response::{ClientResponse, RegistrationKind};
use rollcall_core::session::{RefusalReason, RefusedRegistration};
use rollcall_io::clock::Clock;

use super::Gateway;
use super::connection::{GatewayConnection, GatewayEvent};

/// Receives the session's response to a request.
pub(crate) type PendingResponse = oneshot::Receiver<ClientResponse>;

/// A publish request that awaits the session.
pub(crate) struct PendingPublish {
    number: u32,
    pub(super) response: PendingResponse,
}

/// The reason why the session did not accept a request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RegistrationError {
    #[error("{0}")]
    Refused(RefusalReason),
    #[error("the connection is closed")]
    Closed,
}

impl From<RegistrationError> for Refusal {
    fn from(error: RegistrationError) -> Self {
        match error {
            RegistrationError::Refused(reason) => reason.into(),
            closed => Self::new(RefusalKind::Unavailable, closed.to_string()),
        }
    }
}

impl Gateway {
    /// Publishes an instance on a connection. The gateway scopes `id` to the grant's caller.
    pub(crate) fn publish(
        &self,
        connection: &Rc<GatewayConnection>,
        grant: &Grant,
        id: &RegisterId,
        text: &str,
    ) -> PendingPublish {
        let (held, number) = (
            HeldRegistration::publisher(grant, id),
            connection.next_number(),
        );
        let response = self.register(connection, number, id, held, |info| {
            ClientRequest::Publisher {
                info,
                boxes: Some([text].into_iter().collect()),
            }
        });
        PendingPublish { number, response }
    }

    /// Awaits the response to a publish, and retries once if it was superseded.
    pub(crate) async fn confirm_publish(
        &self,
        connection: &Rc<GatewayConnection>,
        grant: &Grant,
        id: &RegisterId,
        text: &str,
        publish: PendingPublish,
    ) -> Result<(), RegistrationError> {
        match accepted(publish.response).await {
            // A removal stamped by a clock that runs ahead won. A new request is stamped later than
            // that removal.
            Err(RegistrationError::Refused(RefusalReason::Superseded { .. })) => {
                // A retry would undo an overlapping call that has changed or removed the instance.
                if connection.grants.borrow().latest_request(grant, id) != Some(publish.number) {
                    return Ok(());
                }
                accepted(self.publish(connection, grant, id, text).response).await
            }
            result => result,
        }
    }

    /// Has the session publish an instance of the connection again if it is not listed.
    pub(super) fn check_listed(
        &self,
        connection: &Rc<GatewayConnection>,
        grant: &Grant,
        id: &RegisterId,
        text: &str,
    ) {
        let held = connection
            .grants
            .borrow()
            .publisher(grant, id)
            .map(|it| it.session_id.clone());
        if let Some(session_id) = held
            && connection.queued_events() < limits::LEASE_CHECK_BACKLOG_MAX
        {
            let info = self.registration(connection, grant.service(), session_id);
            let request = ClientRequest::CheckLease(info, [text].into_iter().collect());
            let number = connection.next_number();
            self.queue_event(connection, GatewayEvent::Request { number, request });
        }
    }

    /// Gives the history the cause of the next publish of an instance, unless its client asks for it.
    pub(super) fn explain_publish(
        &self,
        connection: &Rc<GatewayConnection>,
        grant: &Grant,
        id: &RegisterId,
        cause: Cause,
    ) {
        if cause != Cause::Registered {
            let hint = CauseHint::for_update(grant.service(), &grant.scope(id), cause);
            self.queue_event(
                connection,
                GatewayEvent::Cause(grant.service().clone(), hint),
            );
        }
    }

    /// Removes an instance. Only a deregistration ends its overrides.
    pub(super) fn remove(
        &self,
        connection: &Rc<GatewayConnection>,
        grant: &Grant,
        id: &RegisterId,
        cause: Cause,
    ) -> PendingResponse {
        let held = connection.grants.borrow_mut().remove_publisher(grant, id);
        held.map_or_else(|| done(id), |held| self.withdraw(connection, held, cause))
    }

    /// Removes the connection's instances of the grant's service, under whichever key it published
    /// them, except those of this caller that `keep` selects.
    pub(crate) fn unpublish_others(
        &self,
        connection: &Rc<GatewayConnection>,
        grant: &Grant,
        keep: impl Fn(&RegisterId) -> bool,
    ) -> Vec<PendingResponse> {
        let others = connection.grants.borrow_mut().remove_others(grant, keep);
        let remove = |(held, has_moved): (_, bool)| {
            let cause = if has_moved {
                Cause::Replaced
            } else {
                Cause::Deregistered
            };
            self.withdraw(connection, held, cause)
        };
        others.into_iter().map(remove).collect()
    }

    /// Subscribes a connection to the grant's service.
    pub(crate) fn subscribe(
        &self,
        connection: &Rc<GatewayConnection>,
        grant: &Grant,
        id: &RegisterId,
        format: ListFormat,
    ) -> PendingResponse {
        let held = HeldRegistration::subscription(grant, id, format.clone());
        self.register(connection, connection.next_number(), id, held, |info| {
            subscription(info, format, true)
        })
    }

    /// Pushes the lists again that a client may have overwritten with an older response. The
    /// session pushes the current list whenever a subscription is repeated.
    pub(crate) fn repeat_pushes(&self, now: Instant) {
        for (_, connection) in &*self.connections.borrow() {
            let due = connection.list_calls.borrow_mut().take_repeats(now);
            for (service, id) in due {
                let held = connection
                    .grants
                    .borrow()
                    .subscription(&service, &id)
                    .cloned();
                if let Some(held) = held
                    && let Some(format) = held.format
                {
                    drop(self.subscribe(connection, &held.grant, &id, format));
                }
            }
        }
    }

    /// Ends a subscription, if it exists.
    pub(crate) fn unsubscribe(
        &self,
        connection: &Rc<GatewayConnection>,
        service: &DataInfoId,
        id: &RegisterId,
    ) -> PendingResponse {
        let held = connection
            .grants
            .borrow_mut()
            .remove_subscription(service, id);
        held.map_or_else(
            || done(id),
            |held| self.withdraw(connection, held, Cause::Deregistered),
        )
    }

    /// Checks and records a registration, and queues its request.
    fn register(
        &self,
        connection: &Rc<GatewayConnection>,
        number: u32,
        id: &RegisterId,
        held: HeldRegistration,
        request: impl FnOnce(RegistrationInfo) -> ClientRequest,
    ) -> PendingResponse {
        let (permission, kind) = match held.format {
            None => (Permission::Publish, RegistrationKind::Publisher),
            Some(_) => (Permission::Subscribe, RegistrationKind::Subscriber),
        };
        let checked = self.guard.borrow().check(&held.grant, permission);
        let checked = checked.and_then(|()| check_names(connection, id, &held));
        let is_full = !connection.grants.borrow().has_room_for(&held.grant, id);
        let guarded = checked.err().map(|it| RefusalReason::Guarded(Box::new(it)));
        if let Some(reason) = guarded.or(is_full.then_some(RefusalReason::TooManyRegistrations)) {
            let refused = RefusedRegistration::new(kind, 1, reason, "", "");
            return answered(ClientResponse::Refused(refused));
        }
        let info = self.registration(connection, held.grant.service(), held.session_id.clone());
        let replaced = connection.grants.borrow_mut().insert(number, id, held);
        let response = self.submit(connection, number, request(info));
        drop(replaced.map(|held| self.withdraw(connection, held, Cause::Replaced)));
        response
    }

    /// Ends a registration that the connection's table no longer holds.
    pub(super) fn withdraw(
        &self,
        connection: &Rc<GatewayConnection>,
        held: HeldRegistration,
        cause: Cause,
    ) -> PendingResponse {
        let info = self.registration(connection, held.grant.service(), held.session_id);
        let request = match held.format {
            Some(format) => {
                let id = (info.data_info_id.clone(), info.register_id.clone());
                connection.list_calls.borrow_mut().on_unsubscribed(&id);
                subscription(info, format, false)
            }
            None if cause == Cause::Deregistered => ClientRequest::Deregister(info),
            None => ClientRequest::Withdraw(info, cause),
        };
        self.submit(connection, connection.next_number(), request)
    }

    /// Searches the cluster for DNS names that match no service exactly. Returns `None` unless
    /// every node responds.
    pub(crate) async fn search_names(&self, names: Vec<NameSearch>) -> Option<Vec<NameMatch>> {
        match self.control.request(ControlRequest::Resolve(names)).await? {
            ControlResponse::Resolve(found) => Some(found),
            _ => None,
        }
    }

    fn registration(
        &self,
        connection: &GatewayConnection,
        data_info_id: &DataInfoId,
        register_id: RegisterId,
    ) -> RegistrationInfo {
        let zone = self.visibility.zone_of(&register_id);
        let zone = zone.map(|zone| self.names.borrow_mut().intern(zone));
        RegistrationInfo {
            data_info_id: data_info_id.clone(),
            register_id,
            // These protocols have no versions. The last write wins, from whichever connection.
            version: 1,
            timestamp: i64::try_from(Clock::now().wall_ms).unwrap_or(i64::MAX),
            zone: zone.unwrap_or_else(|| Name::clone(&self.zone)),
            app: Name::clone(&connection.app.borrow()),
        }
    }

    /// Queues request `number` for the session.
    fn submit(
        &self,
        connection: &Rc<GatewayConnection>,
        number: u32,
        request: ClientRequest,
    ) -> PendingResponse {
        let response = connection.await_response(number);
        self.queue_event(connection, GatewayEvent::Request { number, request });
        response
    }
}

/// Checks the lengths of the names in a registration, other than those of its service.
fn check_names(
    connection: &GatewayConnection,
    id: &RegisterId,
    held: &HeldRegistration,
) -> Result<(), Refusal> {
    if held.grant.is_unowned() {
        return Ok(());
    }
    check_name("application name", &connection.app.borrow())?;
    match &held.format {
        // The id of a Nacos instance is `host#port#cluster`.
        None => id.with_text(|id| {
            let mut parts = id.splitn(3, '#');
            parts.try_for_each(|part| check_name("host, cluster or registration id", part))
        }),
        Some(ListFormat::Instances(filter)) => check_name("cluster list", &filter.clusters),
        Some(ListFormat::Json) => Ok(()),
    }
}

fn subscription(info: RegistrationInfo, format: ListFormat, registers: bool) -> ClientRequest {
    match format {
        ListFormat::Json => ClientRequest::Json { info, registers },
        ListFormat::Instances(filter) => ClientRequest::Instances {
            info,
            filter,
            registers,
        },
    }
}

/// The response to the removal of something that does not exist.
fn done(id: &RegisterId) -> PendingResponse {
    answered(ClientResponse::Registered {
        kind: RegistrationKind::Publisher,
        register_id: id.clone(),
        version: 1,
    })
}

fn answered(response: ClientResponse) -> PendingResponse {
    let (sender, receiver) = oneshot::channel();
    // The receiver is alive.
    let _ = sender.send(response);
    receiver
}

/// Awaits the session's response.
pub(crate) async fn accepted(
    response: oneshot::Receiver<ClientResponse>,
) -> Result<(), RegistrationError> {
    match response.await {
        Ok(ClientResponse::Refused(refused)) => Err(RegistrationError::Refused(refused.refusal)),
        Ok(_) => Ok(()),
        Err(_) => Err(RegistrationError::Closed),
    }
}
