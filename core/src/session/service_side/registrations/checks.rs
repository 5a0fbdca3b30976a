//! Checks that a renewed lease, or the instance of a connected gRPC client, is listed. These clients
//! would never register again by themselves.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::cluster::exchange::ToData;
use crate::model::names::{ConnectId, DataInfoId};
use crate::model::publisher::Publisher;

use super::SessionRegistrations;
use super::pending::RegistrationAction;
use super::unconfirmed::ChangeKind;

impl SessionRegistrations {
    /// Makes the claims of open gRPC connections unconfirmed, so that they are sent after the resync. While this node was
    /// out of the cluster, another client with the same instance may have left a tombstone above them.
    pub(super) fn check_connected_instances(&mut self) {
        let is_open = |it: ConnectId| it.is_grpc() && !self.graces.contains(it);
        let claims = self.services_from(None).flat_map(|service| {
            let open = self
                .active(service)
                .filter(|it| is_open(it.holder.connect_id));
            open.map(|it| (service.clone(), it.register_id.clone()))
        });
        // Hash tables have no stable order.
        for (service, id) in BTreeSet::from_iter(claims) {
            if self
                .ledger
                .find(&service, &id)
                .is_some_and(|it| !it.is_refused() && !self.changes.contains(it.last_token))
            {
                let token = self.changes.next_token();
                self.ledger.record_sent(&service, &id, token);
                self.changes
                    .insert(token, &service, id, ChangeKind::Put(None), None);
            }
        }
    }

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
