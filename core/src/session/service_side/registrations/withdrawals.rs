//! Ends the claims of clients whose protocol has no versions.

use rollcall_cluster::exchange::{Removal, Token};
use rollcall_cluster::history::Cause;
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::{Holder, Precedence, Publisher};

use super::SessionRegistrations;
use super::pending::{PendingResponse, RegistrationAction};
use super::unconfirmed::{ChangeKind, RemovalReason};
use crate::session::core_message::CountChange;

impl SessionRegistrations {
    /// Withdraws one connection's claim on an id. A claim of another connection takes over in the
    /// same change. A deregistration is answered when the owner has it, and the token of that change
    /// is returned.
    pub(in crate::session::service_side) fn withdraw(
        &mut self,
        wall_ms: u64,
        mut pending: PendingResponse,
        service: DataInfoId,
        holder: Holder,
        cause: Cause,
        actions: &mut Vec<RegistrationAction>,
    ) -> Option<Token> {
        let (connect_id, id) = (holder.connect_id, pending.register_id.clone());
        self.batches
            .end_instance(&service, &id, cause.into(), |it| it.holder.connect_id == connect_id);
        let claims = self.ledger.claim_count(connect_id);
        self.ledger.unindex_claim(connect_id, &service, &id);
        if self.ledger.claim_count(connect_id) < claims {
            pending.count_change = CountChange::Removed;
        }
        if cause != Cause::Deregistered {
            actions.push(pending.accepted());
            self.remove_claim(connect_id, service, id, cause.into(), actions);
            return None;
        }
        let through = self.ledger.find(&service, &id).and_then(|registration| {
            let own = registration.claims().find(|it| it.holder.connect_id == connect_id);
            own.map(|it| it.precedence)
        });
        let ended = self.end_graces(&service, &id, through, cause, actions);
        let own = self.remove_claim(connect_id, service.clone(), id.clone(), cause.into(), actions);
        // If a batch is recorded after its connection has closed, the claim ends with the grace periods.
        let own = own.or(ended.filter(|_| self.graces.contains(connect_id)));
        if let Some(change) = own.and_then(|token| self.changes.find(token)) {
            change.pending = Some(pending);
            own
        } else if self.ledger.find(&service, &id).is_some() {
            actions.push(pending.accepted());
            None
        } else {
            // The client may have registered at another node, and lost it.
            let removal = Removal::unclaimed(holder);
            let token = self.changes.next_token();
            self.send_removal(
                service,
                id,
                removal,
                RemovalReason::Unclaimed,
                Some(pending),
                actions,
            );
            if let Some(change) = self.changes.find(token)
                && let ChangeKind::Remove { removal, .. } = &mut change.kind
            {
                removal.precedence = Precedence::unversioned_at(wall_ms);
            }
            Some(token)
        }
    }

    /// Removes the claims of closed connections on an id, up to a precedence if there is one. Returns
    /// the last change that this sends to the owner.
    pub(in crate::session::service_side) fn end_graces(
        &mut self,
        service: &DataInfoId,
        id: &RegisterId,
        through: Option<Precedence>,
        cause: Cause,
        actions: &mut Vec<RegistrationAction>,
    ) -> Option<Token> {
        let is_ended = |claim: &Publisher| {
            through.is_none_or(|through| claim.precedence <= through)
                && self.graces.contains(claim.holder.connect_id)
        };
        self.batches.end_instance(service, id, cause.into(), is_ended);
        let claims = self.ledger.find(service, id)?.claims();
        let closed = claims.filter(|claim| is_ended(claim)).map(|claim| claim.holder.connect_id);
        let mut last = None;
        for connection in Vec::from_iter(closed) {
            self.ledger.unindex_claim(connection, service, id);
            last = self
                .remove_claim(connection, service.clone(), id.clone(), cause.into(), actions)
                .or(last);
        }
        last
    }
}
