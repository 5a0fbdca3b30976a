//! Handles an owner's answers to changes.
//!
//! A registration for which the owner has no room leaves no trace: its connection gets its previous
//! claim back, whether or not another connection has claimed the id since.

use rollcall_cluster::exchange::{Denial, OwnerLimit, Removal, ToData, Token};
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::Precedence;

use super::SessionRegistrations;
use super::ledger::Rollback;
use super::pending::{PendingResponse, RegistrationAction, ResponseKind};
use super::unconfirmed::{ChangeKind, Exposure, PutState, RemovalReason, UnconfirmedChange};
use crate::session::refusal::RefusalReason;

impl SessionRegistrations {
    /// Handles the owner's confirmation or rejection of a change. Returns the request that the caller must
    /// accept after the actions.
    #[inline]
    #[must_use]
    pub(in crate::session::service_side) fn on_done(
        &mut self,
        token: Token,
        refused: Option<Denial>,
        actions: &mut Vec<RegistrationAction>,
    ) -> Option<PendingResponse> {
        self.has_confirmed = true;
        if let Some(denial) = refused {
            self.on_denied(token, denial, actions);
            return None;
        }
        let change = self.changes.find(token)?;
        let (pending, predecessor) = (change.pending.take(), change.predecessor);
        self.changes.remove(token);
        if let Some(last) = predecessor.filter(|&it| self.changes.contains(it)) {
            self.on_merged(last, None, actions);
        }
        pending
    }

    #[cold]
    fn on_denied(&mut self, token: Token, denial: Denial, actions: &mut Vec<RegistrationAction>) {
        // A rejected predecessor passes its rollback target to this change, so that must still exist.
        if let Some(last) = self.changes.find(token).and_then(|it| it.predecessor.take()) {
            self.on_merged(last, Some(denial), actions);
        }
        // The owner had no room for one copy of a repeated registration, but may have listed a later one.
        if matches!(denial, Denial::NoRoom(_))
            && let Some(change) = self.changes.find(token)
            && change.exposure == Exposure::Repeated
            && self.rebuild_message(token).is_some()
            && self.ask_again(token, actions)
        {
            return;
        }
        let Some(mut change) = self.changes.take(token) else {
            return;
        };
        // A removal always takes effect. A denial concerns only its successor.
        if matches!(change.kind, ChangeKind::Remove { .. }) {
            actions.extend(change.pending.take().map(PendingResponse::accepted));
        }
        match denial {
            Denial::Removed(removed) => self.on_superseded(token, change, removed, actions),
            Denial::NoRoom(bound) => self.on_limit_reached(token, change, bound, actions),
        }
    }

    /// Gives a registration and its unconfirmed predecessors the result of the change that replaced
    /// it. An owner answers in order, so the send queue has merged them into that change.
    #[cold]
    fn on_merged(
        &mut self,
        last: Token,
        refused: Option<Denial>,
        actions: &mut Vec<RegistrationAction>,
    ) {
        let (mut merged, mut next) = (Vec::new(), Some(last));
        while let Some(token) = next
            && let Some(change) = self.changes.find(token)
            && matches!(change.kind, ChangeKind::Put { .. })
        {
            next = change.predecessor.take();
            merged.push(token);
        }
        for token in merged.into_iter().rev() {
            let confirmed = self.on_done(token, refused, actions);
            actions.extend(confirmed.map(PendingResponse::accepted));
        }
    }

    /// Sends an active claim under a new token, so that earlier answers to it are ignored. Returns
    /// false, and does nothing, unless a request waits for the claim.
    #[cold]
    pub(super) fn ask_again(
        &mut self,
        token: Token,
        actions: &mut Vec<RegistrationAction>,
    ) -> bool {
        match self.changes.find(token) {
            Some(UnconfirmedChange { kind: ChangeKind::Put { .. }, pending: Some(_), .. }) => {}
            _ => return false,
        }
        let Some(change) = self.changes.take(token) else {
            return false;
        };
        let (id, retry) = (&change.data_info_id, self.changes.next_token());
        self.ledger.record_sent(id, &change.register_id, retry);
        self.changes.insert(retry, id, change.register_id, change.kind, change.pending);
        if let Some(moved) = self.changes.find(retry) {
            (moved.predecessor, moved.exposure) = (change.predecessor, Exposure::Earlier);
            moved.leave(PutState::Withheld);
        }
        if let Some(predecessor) = change.predecessor.and_then(|it| self.changes.find(it)) {
            predecessor.next = Some(retry);
        }
        actions.extend(self.rebuild_message(retry).map(RegistrationAction::ToOwner));
        true
    }

    /// The owner hit a limit. The change is rolled back, and the client may retry.
    fn on_limit_reached(
        &mut self,
        token: Token,
        mut change: UnconfirmedChange,
        bound: OwnerLimit,
        actions: &mut Vec<RegistrationAction>,
    ) {
        let (data_info_id, register_id) = (change.data_info_id, change.register_id);
        // The rest of its batch stays, so this instance stays too.
        if let Some(part) = change.pending.take_if(|it| it.kind == ResponseKind::BatchPart) {
            actions.push(part.refused(data_info_id.clone(), RefusalReason::Unconfirmed));
        }
        let needs_repair = change.exposure > Exposure::Previous || change.pending.is_none();
        let mut next = change.next.and_then(|next| self.changes.find(next));
        if needs_repair && let Some(next) = &mut next {
            next.exposure = next.exposure.max(Exposure::Earlier);
        }
        if let (Some(pending), ChangeKind::Put { previous, .. }) = (change.pending, change.kind) {
            if let Some(next) = next {
                next.inherit(previous, pending.count_change);
            } else if let Some(rollback) =
                self.ledger.roll_back(&data_info_id, &register_id, token, previous)
                && (needs_repair || matches!(rollback, Rollback::Promoted(_)))
            {
                self.repair(&data_info_id, register_id, rollback, actions);
            }
            actions.push(pending.refused(data_info_id, bound.into()));
            return;
        }
        // The client was already answered and will not retry. So the change is resent as after a
        // timeout, until the owner has room.
        let retry_token = self.changes.next_token();
        if self.ledger.replace_token(&data_info_id, &register_id, token, retry_token) {
            let kind = ChangeKind::resent(PutState::AwaitingRoom);
            self.changes.insert(retry_token, &data_info_id, register_id, kind, None);
        }
    }

    /// Sends the result of a rollback to the owner, which may hold another of this session's claims.
    fn repair(
        &mut self,
        service: &DataInfoId,
        id: RegisterId,
        rollback: Rollback,
        actions: &mut Vec<RegistrationAction>,
    ) {
        match rollback {
            Rollback::Promoted(token) if self.ask_again(token, actions) => {}
            Rollback::Promoted(_) | Rollback::Restored => {
                self.resend_active(service, &id, actions);
            }
            Rollback::Dropped(refused) => {
                // This removal affects neither the claims of other nodes nor a restored publisher.
                let version = refused.precedence.version.min(Precedence::LOWEST.version);
                let precedence = Precedence { version, ..Precedence::LOWEST };
                let removal = Removal {
                    holder: refused.holder,
                    precedence,
                    may_return: true,
                    successor: None,
                };
                self.send_removal(
                    service.clone(),
                    id,
                    removal,
                    RemovalReason::Plain,
                    None,
                    actions,
                );
            }
        }
    }

    /// The owner rejected the registration because of a tombstone.
    fn on_superseded(
        &mut self,
        token: Token,
        change: UnconfirmedChange,
        removed: Precedence,
        actions: &mut Vec<RegistrationAction>,
    ) {
        let (data_info_id, register_id) = (change.data_info_id, change.register_id);
        let is_active = self.ledger.record_refused(&data_info_id, &register_id, token);
        match change.pending {
            Some(pending) => {
                let refusal = RefusalReason::Superseded { by: removed };
                actions.push(pending.refused(data_info_id, refusal));
            }
            None if is_active && !self.may_have_moved(&data_info_id, &register_id) => {
                self.resend_above(data_info_id, register_id, removed, actions);
            }
            None => {}
        }
    }

    /// Whether the client of the active claim may have deregistered at another node. A gRPC client was sent
    /// away for that.
    fn may_have_moved(&self, service: &DataInfoId, id: &RegisterId) -> bool {
        self.find(service, id).is_some_and(|claim| {
            let connection = claim.holder.connect_id;
            connection.is_grpc() && self.graces.contains(connection)
        })
    }

    /// Resends the active claim with a precedence above the tombstone. The client was already
    /// answered, so it will not retry.
    fn resend_above(
        &mut self,
        data_info_id: DataInfoId,
        register_id: RegisterId,
        removed: Precedence,
        actions: &mut Vec<RegistrationAction>,
    ) {
        let token = self.changes.next_token();
        let raised = self.ledger.raise_above(&data_info_id, &register_id, removed, token);
        if let Some(publisher) = raised {
            let kind = ChangeKind::resent(PutState::Sent);
            self.changes.insert(token, &data_info_id, register_id, kind, None);
            actions.push(RegistrationAction::ToOwner(ToData::Put {
                data_info_id,
                publisher,
                token,
            }));
        }
    }
}
