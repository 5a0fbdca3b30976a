//! Checks that a renewed lease is listed. Its client gets a success for every renewal, so it would
//! never register again by itself.

use std::sync::Arc;

use crate::cluster::exchange::ToData;
use crate::model::names::DataInfoId;
use crate::model::publisher::Publisher;

use super::SessionRegistrations;
use super::pending::RegistrationAction;
use super::unconfirmed::ChangeKind;

impl SessionRegistrations {
    /// Sends the lease's claim to the owner again, unchanged. An owner that hides it rejects it, and
    /// the claim is then resent above the tombstone. Returns false if this session has no such claim.
    pub(in crate::session::service_side) fn check_lease(
        &mut self,
        service: &DataInfoId,
        lease: &Publisher,
        actions: &mut Vec<RegistrationAction>,
    ) -> bool {
        let id = &lease.register_id;
        let claims = self.ledger.find(service, id);
        let claims = claims.filter(|it| it.is_claimed_by(lease.holder.connect_id));
        let Some(claims) = claims.filter(|it| !it.is_refused()) else {
            self.unlisted_leases += 1;
            return false;
        };
        if self.changes.contains(claims.last_token) {
            return true;
        }
        let (publisher, token) = (Arc::clone(&claims.publisher), self.changes.next_token());
        self.ledger.record_sent(service, id, token);
        self.changes
            .insert(token, service, id.clone(), ChangeKind::Put(None), None);
        if let Some(change) = self.changes.find(token) {
            change.is_check = true;
        }
        actions.push(RegistrationAction::ToOwner(ToData::Put {
            data_info_id: service.clone(),
            publisher,
            token,
        }));
        true
    }
}
