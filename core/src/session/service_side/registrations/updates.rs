//! Lists the update that a client without versions makes on the older of its connections.
//!
//! Such a request may also be a late one, on a connection that its client has given up for the newer. That
//! client has closed the connection, and the close arrives right behind the request. The claim therefore stays
//! inactive, and its request unanswered, until its first timeout. It becomes active if its connection is still open then.

use rollcall_cluster::exchange::Token;

use super::SessionRegistrations;
use super::pending::RegistrationAction;
use super::unconfirmed::{ChangeKind, PutState};

impl SessionRegistrations {
    /// Whether a withheld change is newer than the active claim, and has an open connection. Equal values count too,
    /// because the owner may list those of another node.
    #[cold]
    pub(super) fn is_newer_update(&mut self, token: Token) -> bool {
        let Some(change) = self.changes.find(token) else {
            return false;
        };
        let (ChangeKind::Put { state: PutState::Withheld, .. }, Some(_)) =
            (&change.kind, &change.pending)
        else {
            return false;
        };
        let Some(claims) = self.ledger.find(&change.data_info_id, &change.register_id) else {
            return false;
        };
        let Some(update) = claims.claim_with(token) else {
            return false;
        };
        let (connection, active) = (update.holder.connect_id, &claims.publisher);
        connection.is_virtual()
            && !self.graces.contains(connection)
            && update.precedence.version == active.precedence.version
            && update.precedence.timestamp >= active.precedence.timestamp
    }

    /// Makes the claim of such a change active, and sends it. Returns false for any other change.
    pub(super) fn send_if_newer_update(
        &mut self,
        token: Token,
        actions: &mut Vec<RegistrationAction>,
    ) -> bool {
        if !self.is_newer_update(token) {
            return false;
        }
        if let Some(change) = self.changes.find(token) {
            self.ledger.activate(&change.data_info_id, &change.register_id, token);
        }
        self.ask_again(token, actions)
    }
}
