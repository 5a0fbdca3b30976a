//! Changes the claims that an owner has rejected, for lack of room or because of a tombstone.

use std::sync::Arc;

use rollcall_cluster::exchange::Token;
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::{Precedence, Publisher};

use super::super::service::CONFIRMED;
use super::{ClaimLedger, remove_from_index};

/// What has become of an id whose active claim was rolled back.
#[derive(Debug)]
pub(in super::super) enum Rollback {
    /// The connection's previous claim is active again.
    Restored,
    /// The claim of another connection is active. Its latest change has this token.
    Promoted(Token),
    /// No claim is left. This was the refused one.
    Dropped(Arc<Publisher>),
}

impl ClaimLedger {
    /// Records that a tombstone made the owner reject the claim sent with `token`. Returns false if
    /// another claim is active.
    pub(in super::super) fn record_refused(
        &mut self,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
        token: Token,
    ) -> bool {
        let registration = self.find_mut(data_info_id, register_id);
        let Some(registration) = registration.filter(|it| it.last_token == token) else {
            return false;
        };
        registration.refuse();
        true
    }

    /// Replaces the claim sent with `token`, for which the owner had no room, by its connection's
    /// previous one. Returns `None` unless it was the active claim.
    pub(in super::super) fn roll_back(
        &mut self,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
        token: Token,
        previous: Option<Arc<Publisher>>,
    ) -> Option<Rollback> {
        let registration =
            self.services.get_mut(data_info_id)?.find_mut(&self.hasher, register_id)?;
        let refused = Arc::clone(registration.claim_with(token)?);
        let (holder, before) = (refused.holder, registration.memory_bytes());
        let was_active = registration.take_displaced(holder.connect_id).is_none();
        if let Some(mut previous) = previous {
            Publisher::set_incarnation(&mut previous, holder.incarnation);
            registration.displace(previous, CONFIRMED);
        } else {
            let key = (register_id.clone(), data_info_id.clone());
            remove_from_index(&mut self.by_connection, holder.connect_id, &key);
        }
        let rollback = was_active.then(|| {
            let Some((active, token)) = registration.take_newest_displaced() else {
                return Rollback::Dropped(refused);
            };
            let is_own = active.holder == holder;
            self.sums.replace(data_info_id, Some(&registration.publisher), Some(&active));
            (registration.publisher, registration.last_token) = (active, token);
            if is_own { Rollback::Restored } else { Rollback::Promoted(token) }
        });
        self.share.replace(before, registration.memory_bytes());
        if let Some(Rollback::Dropped(_)) = rollback {
            self.drop_registration(data_info_id, register_id);
        }
        rollback
    }

    /// Gives the claim sent with `token` a new token for resending. Returns false if another claim
    /// is active.
    pub(in super::super) fn replace_token(
        &mut self,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
        token: Token,
        retry_token: Token,
    ) -> bool {
        self.find_mut(data_info_id, register_id)
            .filter(|it| it.last_token == token)
            .map(|it| it.last_token = retry_token)
            .is_some()
    }

    /// Raises the active claim's stamp above a removal, and returns the claim to be sent with
    /// `token`. Returns `None` if its version is below that of the removal.
    pub(in super::super) fn raise_above(
        &mut self,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
        removed: Precedence,
        token: Token,
    ) -> Option<Arc<Publisher>> {
        let registration =
            self.services.get_mut(data_info_id)?.find_mut(&self.hasher, register_id)?;
        if registration.publisher.precedence.version < removed.version {
            return None;
        }
        let stamp = registration.publisher.precedence.stamp.max(removed.stamp.saturating_add(1));
        let raised = Arc::new(registration.publisher.restamped(stamp));
        self.sums.replace(data_info_id, Some(&registration.publisher), Some(&raised));
        registration.publisher = raised;
        registration.last_token = token;
        Some(Arc::clone(&registration.publisher))
    }
}
