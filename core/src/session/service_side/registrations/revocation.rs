//! Removes the publishers that a change of the access keys no longer allows.

use rollcall_cluster::history::Cause;
use rollcall_protocol::model::names::{ConnectId, CoreId};

use super::{RegistrationAction, SessionRegistrations};
use crate::access::Revocation;
use crate::session::core_message::ToSocket;

impl SessionRegistrations {
    /// Removes the claims that the connections of `core` have lost, also those in a grace period.
    /// Returns the messages for that core.
    pub(in crate::session) fn revoke(
        &mut self,
        core: CoreId,
        revocation: &Revocation,
        actions: &mut Vec<RegistrationAction>,
    ) -> Vec<ToSocket> {
        let is_affected = |it: ConnectId| it.core == core && !revocation.spared.contains(&it);
        self.batches.end_instances(Cause::Revoked.into(), is_affected, |service, instance| {
            revocation.ends_publisher(instance.holder.connect_id, &instance.register_id, service)
        });
        let mut affected = Vec::from_iter(self.ledger.connections().filter(|&it| is_affected(it)));
        affected.sort_unstable();
        let mut messages = Vec::new();
        for connect_id in affected {
            let claims = self.ledger.claims_of(connect_id);
            let ended =
                claims.filter(|(id, service)| revocation.ends_publisher(connect_id, id, service));
            let publishers: Vec<_> = ended.cloned().collect();
            for (id, service) in publishers.iter().cloned() {
                self.ledger.unindex_claim(connect_id, &service, &id);
                self.remove_claim(connect_id, service, id, Cause::Revoked.into(), actions);
            }
            if !publishers.is_empty() {
                messages.push(ToSocket::PublishersRevoked { connect_id, publishers });
            }
        }
        messages
    }
}
