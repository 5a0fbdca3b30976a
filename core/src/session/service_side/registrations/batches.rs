//! The session's part in a gRPC batch that sends only its changed instances.

use std::sync::Arc;

use crate::cluster::exchange::Token;
use crate::model::boxes::Boxes;
use crate::model::names::{DataInfoId, RegisterId};
use crate::model::publisher::Publisher;
use crate::session::core_message::BatchRole;

use super::SessionRegistrations;
use super::service::ServiceRegistrations;
use super::unconfirmed::Exposure;

impl SessionRegistrations {
    /// The stored claim with which the owner is asked about a batch. Returns `None` unless each
    /// unchanged instance is an active and confirmed claim of the connection.
    pub(in crate::session::service_side) fn claim_to_check(
        &self,
        service: &DataInfoId,
        check: &Publisher,
        unchanged: &[(RegisterId, Boxes)],
    ) -> Option<Arc<Publisher>> {
        let are_confirmed = unchanged.iter().all(|(id, boxes)| {
            self.ledger.find(service, id).is_some_and(|claims| {
                let active = &claims.publisher;
                claims.is_confirmed(|token| self.changes.contains(token))
                    && active.holder == check.holder
                    && active.app == check.app
                    && active.boxes == *boxes
            })
        });
        self.find(service, &check.register_id).filter(|_| are_confirmed).cloned()
    }

    pub(in crate::session::service_side) fn is_partial(&mut self, token: Token) -> bool {
        self.changes.find(token).is_some_and(|it| it.is_partial)
    }

    /// Moves the owner's verdict from a token to the response, and returns the plain token. A check
    /// passes if the owner has the same claims, unless it was resent: its owner may then have changed.
    #[cold]
    pub(in crate::session::service_side) fn unmark(&mut self, marked: Token) -> Token {
        let token = marked.without_batch_marks();
        if marked.has(Token::ALL_LISTED)
            && let Some(change) = self.changes.find(token)
            && change.exposure != Exposure::Repeated
            && let Some(pending) = &mut change.pending
        {
            let connection = pending.origin.connect_id;
            let service = self.ledger.service(&change.data_info_id).into_iter();
            let active = service.flat_map(ServiceRegistrations::publishers);
            let own = active.filter(|it| it.holder.connect_id == connection);
            if marked == Token(token.0 | Token::PARTIAL).with_listed(own) {
                pending.version = BatchRole::PASSED_VERSION;
            }
        }
        token
    }
}
