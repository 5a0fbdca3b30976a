//! Checks that the instances of connected gRPC clients are listed. These clients
//! would never register again by themselves.

use std::collections::BTreeSet;
use std::sync::Arc;

use rollcall_cluster::exchange::{ToData, Token};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{ConnectId, DataInfoId, RegisterId};

use super::SessionRegistrations;
use super::pending::RegistrationAction;
use super::unconfirmed::{ChangeKind, PutState};
use crate::limits;

/// The check of the gRPC clients after this node has rejoined. Meanwhile, another client with the same instance may have
/// left a tombstone above theirs.
#[derive(Clone, Copy, Debug)]
pub(super) enum RejoinCheck {
    Unscheduled,
    At(Instant),
}

impl RejoinCheck {
    pub(super) fn due_at(self) -> Instant {
        match self {
            Self::Unscheduled => Instant::default(),
            Self::At(at) => at,
        }
    }
}

impl SessionRegistrations {
    #[cold]
    pub(super) fn check_after_rejoin(
        &mut self,
        now: Instant,
        actions: &mut Vec<RegistrationAction>,
    ) {
        match self.rejoin_check.take_if(|it| it.due_at() <= now) {
            // After a pause, the connections of clients that have moved look open for this long.
            Some(RejoinCheck::Unscheduled) => {
                self.rejoin_check = Some(RejoinCheck::At(now + limits::CATCH_UP_MAX))
            }
            Some(RejoinCheck::At(_)) => self.resend_connected_instances(actions),
            None => {}
        }
    }

    fn resend_connected_instances(&mut self, actions: &mut Vec<RegistrationAction>) {
        let is_open = |it: ConnectId| it.is_grpc() && !self.graces.contains(it);
        let claims = self.services_from(None).flat_map(|service| {
            let open = self.active(service).filter(|it| is_open(it.holder.connect_id));
            open.map(|it| (service.clone(), it.register_id.clone()))
        });
        // Hash tables have no stable order.
        for (service, id) in BTreeSet::from_iter(claims) {
            self.resend_confirmed(&service, &id, actions);
        }
    }

    /// Sends the active claim again, unless it was refused or is on its way.
    fn resend_confirmed(
        &mut self,
        service: &DataInfoId,
        id: &RegisterId,
        actions: &mut Vec<RegistrationAction>,
    ) -> Option<Token> {
        self.ledger.find(service, id).filter(|it| !self.changes.contains(it.last_token))?;
        self.resend_active(service, id, actions)
    }

    /// Sends the active claim again, unless it was refused.
    pub(super) fn resend_active(
        &mut self,
        service: &DataInfoId,
        id: &RegisterId,
        actions: &mut Vec<RegistrationAction>,
    ) -> Option<Token> {
        let claims = self.ledger.find(service, id).filter(|it| !it.is_refused())?;
        let (publisher, token) = (Arc::clone(&claims.publisher), self.changes.next_token());
        self.ledger.record_sent(service, id, token);
        self.changes.insert(token, service, id.clone(), ChangeKind::resent(PutState::Sent), None);
        actions.push(RegistrationAction::ToOwner(ToData::Put {
            data_info_id: service.clone(),
            publisher,
            token,
        }));
        Some(token)
    }
}
