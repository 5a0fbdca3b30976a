//! Resends the changes that an owner has not confirmed, and answers the clients that wait too long.

use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::exchange::{ToData, Token};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::publisher::Precedence;

use super::SessionRegistrations;
use super::pending::RegistrationAction;
use super::unconfirmed::{ChangeKind, Exposure, PutState, RemovalReason};
use crate::limits;
use crate::session::refusal::RefusalReason;

impl SessionRegistrations {
    /// Resends the unconfirmed changes of the selected services, built from the current state.
    pub(in crate::session::service_side) fn resend_unconfirmed(
        &mut self,
        is_selected: impl Fn(&DataInfoId) -> bool,
        actions: &mut Vec<RegistrationAction>,
    ) {
        for token in self.changes.tokens_of(is_selected) {
            if let Some(change) = self.changes.find(token) {
                change.exposure = Exposure::Repeated;
                if let Some(ending) = change.ending() {
                    actions.extend(ending.explain(&change.data_info_id, &change.register_id));
                }
            }
            if let Some(message) = self.rebuild_message(token) {
                actions.push(RegistrationAction::ToOwner(message));
            }
        }
    }

    /// Handles a change that the owner has not confirmed in time.
    ///
    /// The change is resent only after `resend_after`, and if no owner has confirmed anything
    /// recently: resending to a busy owner would double its load. After `RESEND_DEFERRALS_MAX`
    /// timeouts that is no reason any more. Changes in a degraded slot are resent when it heals.
    pub(super) fn on_overdue(
        &mut self,
        now: Instant,
        token: Token,
        is_degraded: impl Fn(&DataInfoId) -> bool,
        resend_after: Duration,
        actions: &mut Vec<RegistrationAction>,
    ) {
        if self.send_if_newer_update(token, actions) {
            return;
        }
        let is_crowded = self.changes.len() > limits::UNCONFIRMED_CHANGES_MAX;
        self.answer_overdue(token, is_crowded, actions);
        let message = self.rebuild_message(token);
        let Some(change) = self.changes.find(token) else {
            return;
        };
        let is_degraded = is_degraded(&change.data_info_id);
        // The resync after the isolation removes the publisher too.
        let is_dispensable = is_crowded
            && is_degraded
            && matches!(&change.kind, ChangeKind::Remove { removal, .. } if removal.successor.is_none());
        if change.pending.is_none() && (message.is_none() || is_dispensable) {
            self.changes.take(token);
            return;
        }
        change.timeouts = change.timeouts.saturating_add(1);
        let waited = limits::RESEND_AFTER * change.timeouts;
        let is_due = (change.is_in(PutState::AwaitingRoom) || waited >= resend_after)
            && (now >= self.busy_until || change.timeouts >= limits::RESEND_DEFERRALS_MAX);
        if is_degraded && change.pending.is_some() {
            actions.push(RegistrationAction::AnswerWhenVisible {
                data_info_id: change.data_info_id.clone(),
                token,
            });
        } else if !is_degraded && is_due {
            (change.timeouts, change.exposure) = (0, Exposure::Repeated);
            change.leave(PutState::AwaitingRoom);
            actions.extend(message.map(RegistrationAction::ToOwner));
        }
        self.changes.retry_at(now + limits::RESEND_AFTER, token);
    }

    /// Answers the client of an overdue change if the owner has confirmed a later registration of
    /// the id, or if it has waited too long. The change stays in either case.
    fn answer_overdue(
        &mut self,
        token: Token,
        is_crowded: bool,
        actions: &mut Vec<RegistrationAction>,
    ) {
        let change = self.changes.find(token);
        let Some(change) = change.filter(|it| it.pending.is_some()) else {
            return;
        };
        let (data_info_id, register_id) = (change.data_info_id.clone(), change.register_id.clone());
        let is_put = matches!(change.kind, ChangeKind::Put { .. });
        let is_covered = is_put && self.confirmed(&data_info_id, &register_id).is_some();
        let Some(change) = self.changes.find(token) else {
            return;
        };
        let Some(mut pending) = change.pending.take() else {
            return;
        };
        pending.intervals += 1;
        // No answer will come for an unsent claim that has ended, and later gRPC calls may wait for it.
        let connection = pending.origin.connect_id;
        let has_ended = change.is_in(PutState::Withheld)
            && connection.is_grpc()
            && self
                .ledger
                .find(&data_info_id, &register_id)
                .is_none_or(|it| !it.is_claimed_by(connection));
        if is_covered || has_ended {
            actions.push(pending.accepted());
        } else if is_crowded || pending.waited() >= limits::REGISTRATION_RESPONSE_TIMEOUT {
            actions.push(pending.refused(data_info_id, RefusalReason::Unconfirmed));
        } else {
            let core = pending.origin.connect_id.core;
            let credit = std::mem::take(&mut pending.origin.credit);
            if credit > 0 {
                actions.push(RegistrationAction::ReturnCredit { core, credit });
            }
            change.pending = Some(pending);
        }
    }

    /// Rebuilds the message of an unconfirmed change from the current state. Returns `None` if the
    /// registration was removed or resent meanwhile, which is a pending change of its own.
    pub(in crate::session::service_side) fn rebuild_message(
        &mut self,
        token: Token,
    ) -> Option<ToData> {
        let unconfirmed = self.changes.find(token)?;
        let data_info_id = unconfirmed.data_info_id.clone();
        let register_id = unconfirmed.register_id.clone();
        let active = self.ledger.find(&data_info_id, &register_id);
        match &unconfirmed.kind {
            ChangeKind::Put { .. } => {
                let active = active.filter(|active| active.last_token == token)?;
                Some(ToData::Put { publisher: Arc::clone(&active.publisher), data_info_id, token })
            }
            ChangeKind::Remove { removal, reason } => {
                let mut removal = removal.clone();
                // A client that has its response may have registered again, so the removal spares later claims from then on.
                if let (RemovalReason::Unclaimed, Some(pending)) = (reason, &unconfirmed.pending)
                    && pending.precludes_new_claim()
                {
                    removal.precedence = Precedence::UNCLAIMED;
                }
                // The original successor may be gone, and a later registration must not be removed.
                removal.successor = active.map(|active| Arc::clone(&active.publisher));
                Some(ToData::Remove { data_info_id, register_id, removal, token })
            }
        }
    }
}
