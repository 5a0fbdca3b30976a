//! Applies a change of the access keys to the gateway's connections.

use std::collections::BTreeSet;
use std::rc::Rc;

use rollcall_core::gateway::{Guard, KeyChange};
use rollcall_core::history::Cause;
use rollcall_core::meta::MetaState;
use rollcall_core::model::names::ConnectId;
use rollcall_io::net::{CloseReason, SocketEndedBy};

use super::Gateway;
use super::connection::GatewayConnection;

impl Gateway {
    /// Loads the access keys, and ends the registrations and subscriptions that they no longer
    /// allow. Returns `None` if the keys have not changed.
    pub fn reload_keys(&self, settings: &MetaState) -> Option<KeyChange> {
        let after = self.guard.borrow().reloaded(settings)?;
        let before = self.guard.replace(after.clone());
        self.keys_version.update(|version| version + 1);
        let connections = self.connections.borrow();
        let connections: Vec<_> = connections.iter().map(|(_, it)| Rc::clone(it)).collect();
        for connection in connections {
            self.revoke(&connection, &after);
        }
        self.revoke_config_listeners();
        Some(KeyChange { before, after })
    }

    /// The connections that are not closing.
    pub fn live_connections(&self) -> BTreeSet<ConnectId> {
        let connections = self.connections.borrow();
        let live = connections.iter().filter(|(_, it)| !it.outbox.is_closed());
        live.map(|(_, it)| it.id).collect()
    }

    /// A client registers again only after a reconnect. So its connection is closed when it has
    /// nothing left, or when a permission that it lost returns.
    fn revoke(&self, connection: &Rc<GatewayConnection>, guard: &Guard) {
        let mut grants = connection.grants.borrow_mut();
        let revoked = grants.revoke(guard);
        // A sink learns of a lost subscription only by the end of its connection.
        let is_useless = grants.is_empty() || connection.list_sink.borrow().is_some();
        let ended_by = if !revoked.is_empty() && is_useless {
            Some(SocketEndedBy::Us(CloseReason::NoRight))
        } else {
            let may_return = connection.notices_close.get() && grants.has_regained(guard);
            may_return.then_some(SocketEndedBy::Operator)
        };
        drop(grants);
        for held in revoked {
            drop(self.withdraw(connection, held, Cause::Revoked));
        }
        if let Some(ended_by) = ended_by {
            connection.outbox.close(ended_by);
        }
    }
}
