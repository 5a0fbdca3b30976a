//! Handles the messages that add and remove the publishers of this node's clients.

use std::sync::Arc;

use rollcall_cluster::exchange::{ClaimEvent, ClaimReport, Denial, ToData, Token};
use rollcall_cluster::history::Cause;
use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::names::{ConnectId, CoreId, DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::{Precedence, Publisher};

use super::ServiceHandler;
use super::registrations::{PendingResponse, ResponseKind};
use crate::access::Revocation;
use crate::session::core_message::{
    ClosedBy, CountChange, RequestOrigin, ServiceRefusal, ToSocket,
};

impl ServiceHandler<'_> {
    pub(super) fn on_register(
        &mut self,
        origin: RequestOrigin,
        mut data_info_id: DataInfoId,
        mut publisher: Arc<Publisher>,
    ) {
        // The socket's core may not have learned of the current incarnation yet.
        Publisher::set_incarnation(&mut publisher, self.context.identity.incarnation);
        debug_assert!(self.context.is_local(self.context.identity.home(&data_info_id)));
        let pending = PendingResponse::new(
            origin,
            publisher.register_id.clone(),
            publisher.precedence.version,
        );
        let (stats, actions) = (&mut self.context.stats, &mut self.side.registration_actions);
        let registrations = &mut self.side.registrations;
        match registrations.register(pending, &mut data_info_id, &publisher, stats, actions) {
            Some(token) => self.send_to_owner(ToData::Put { data_info_id, publisher, token }),
            None => self.perform_registration_actions(),
        }
    }

    pub(super) fn on_unregister(
        &mut self,
        origin: RequestOrigin,
        data_info_id: DataInfoId,
        register_id: RegisterId,
        precedence: Precedence,
    ) {
        debug_assert!(self.context.is_local(self.context.identity.home(&data_info_id)));
        let pending = PendingResponse::new(origin, register_id.clone(), precedence.version);
        let holder = self.context.holder(origin.connect_id);
        let registrations = &mut self.side.registrations;
        let actions = &mut self.side.registration_actions;
        let overridden = self.side.overrides.of(&data_info_id).map(|_| {
            let publisher = registrations.find(&data_info_id, &register_id).cloned();
            (data_info_id.clone(), register_id.clone(), publisher)
        });
        registrations.unregister(pending, data_info_id, register_id, holder, precedence, actions);
        if let Some((service, id, publisher)) = overridden
            && registrations.find(&service, &id).is_none()
        {
            let overrides = &mut self.side.overrides;
            overrides.on_deregistered(&service, &id, publisher.as_deref());
        }
        self.perform_registration_actions();
    }

    pub(super) fn on_withdraw(
        &mut self,
        origin: RequestOrigin,
        service: DataInfoId,
        id: RegisterId,
        cause: Cause,
    ) {
        let pending = PendingResponse::new(origin, id, 0);
        let holder = self.context.holder(origin.connect_id);
        let actions = &mut self.side.registration_actions;
        self.side.registrations.withdraw(
            self.now.wall_ms,
            pending,
            service,
            holder,
            cause,
            actions,
        );
        self.perform_registration_actions();
    }

    #[inline]
    pub(super) fn on_done(&mut self, token: Token, refused: Option<Denial>) {
        if self.side.reads.is_used() {
            self.note_confirmed(token);
        }
        let actions = &mut self.side.registration_actions;
        let confirmed = self.side.registrations.on_done(token, refused, actions);
        if !actions.is_empty() {
            self.perform_registration_actions();
        }
        if let Some(pending) = confirmed {
            let outcome = Ok(pending.count_change);
            self.respond(pending, outcome);
        }
    }

    #[inline]
    pub(super) fn respond(
        &mut self,
        pending: PendingResponse,
        outcome: Result<CountChange, Box<ServiceRefusal>>,
    ) {
        let PendingResponse { origin, register_id, version, kind, .. } = pending;
        self.context.options.writes.on_write();
        let message = match kind {
            ResponseKind::BatchPart => return self.on_part_answered(origin, outcome),
            ResponseKind::Single => ToSocket::Registered { origin, register_id, version, outcome },
        };
        self.send_to_socket(origin.connect_id.core, message);
    }

    #[inline]
    pub(super) fn on_closed(&mut self, connect_id: ConnectId, closed_by: ClosedBy) {
        let side = &mut *self.side;
        let (registrations, actions) = (&mut side.registrations, &mut side.registration_actions);
        registrations.on_closed(self.now.monotonic, connect_id, closed_by, actions);
        self.perform_registration_actions();
    }

    pub(super) fn on_revoke(&mut self, core: CoreId, revocation: &Revocation) {
        let actions = &mut self.side.registration_actions;
        let messages = self.side.registrations.revoke(core, revocation, actions);
        self.perform_registration_actions();
        for message in messages {
            self.send_to_socket(core, message);
        }
    }

    /// Ends the overrides of a registration, unless another connection has taken it over.
    pub(super) fn on_deregistering(
        &mut self,
        connect_id: ConnectId,
        service: &DataInfoId,
        id: &RegisterId,
    ) {
        let publisher = self.side.registrations.find(service, id).map(Arc::as_ref);
        if publisher.is_none_or(|it| it.holder.connect_id == connect_id) {
            self.side.overrides.on_deregistered(service, id, publisher);
        }
    }

    /// Handles a deregistration that the owner reports.
    pub(super) fn on_deregistered(
        &mut self,
        service: &DataInfoId,
        id: &RegisterId,
        through: Precedence,
    ) {
        let registrations = &mut self.side.registrations;
        let actions = &mut self.side.registration_actions;
        let ended =
            registrations.end_graces(service, id, Some(through), Cause::Deregistered, actions);
        if ended.is_some() {
            self.end_overrides_if_unclaimed(service, id);
        }
        self.perform_registration_actions();
    }

    pub(super) fn on_report(&mut self, report: ClaimReport) {
        let (service, id) = (&report.data_info_id, &report.register_id);
        let registrations = &mut self.side.registrations;
        match report.event {
            ClaimEvent::Replaced { claim, waited_ms } => {
                if self.now.wall_ms.saturating_sub(claim.timestamp.unsigned_abs()) < waited_ms {
                    return;
                }
                let actions = &mut self.side.registration_actions;
                registrations.end_graces(service, id, Some(claim), Cause::Moved, actions);
                self.perform_registration_actions();
            }
            ClaimEvent::Superseded { version } => {
                if let Some(mut cluster) = self.cluster() {
                    cluster.record_superseded(service, id, version);
                }
            }
            ClaimEvent::Gone => self.end_overrides_if_unclaimed(service, id),
        }
    }

    fn end_overrides_if_unclaimed(&mut self, service: &DataInfoId, id: &RegisterId) {
        if self.side.registrations.find(service, id).is_none() {
            self.side.overrides.on_deregistered(service, id, None);
        }
    }

    pub(super) fn on_drop_publishers(&mut self, connect_id: ConnectId, clients: &ClientSelector) {
        let actions = &mut self.side.registration_actions;
        let publishers = self.side.registrations.drop_publishers(connect_id, clients, actions);
        self.perform_registration_actions();
        self.send_to_socket(
            connect_id.core,
            ToSocket::PublishersDropped { connect_id, publishers },
        );
    }
}
