//! Applies a change of the access keys to the connections and leases.

use crate::gateway::Guard;
use crate::history::Cause;
use crate::model::closing::{CloseReason, SocketEndedBy};
use crate::model::names::ConnectId;

use super::{GatewayHost, GatewayTable};

impl<H: GatewayHost> GatewayTable<H> {
    /// Ends the registrations, subscriptions and leases that these keys do not allow.
    pub fn set_guard(&mut self, guard: Guard) {
        self.options.guard = guard;
        for id in Vec::from_iter(self.connection_ids()) {
            self.revoke(id);
        }
        self.end_denied_leases();
    }

    /// A client registers again only after a reconnect. So its connection is closed when it has
    /// nothing left, or when a permission that it lost returns.
    fn revoke(&mut self, id: ConnectId) {
        let Some(connection) = self.connections.open_mut(id) else {
            return;
        };
        let (grants, guard) = (&mut connection.grants, &self.options.guard);
        let revoked = grants.revoke(guard);
        // A watcher learns of a lost subscription only by the end of its connection.
        let is_useless = grants.is_empty() || connection.kind.takes_json();
        let ended_by = if !revoked.is_empty() && is_useless {
            Some(SocketEndedBy::Us(CloseReason::NoRight))
        } else {
            let may_return = connection.kind.notices_close() && grants.has_regained(guard);
            may_return.then_some(SocketEndedBy::Operator)
        };
        for held in revoked {
            // This fails only on a closing connection.
            let _ = self.withdraw(id, held, Cause::Revoked);
        }
        if let Some(ended_by) = ended_by {
            self.close(id, ended_by);
        }
    }
}
