//! Applies a change of the access keys to the gateway's connections.

use std::collections::BTreeSet;

use rollcall_core::gateway::KeyChange;
use rollcall_core::meta::MetaState;
use rollcall_core::model::names::ConnectId;

use super::Gateway;

impl Gateway {
    /// Loads the access keys, and ends the registrations and subscriptions that they no longer
    /// allow. Returns `None` if the keys have not changed.
    pub fn reload_keys(&self, settings: &MetaState) -> Option<KeyChange> {
        let after = self.guard.borrow().reloaded(settings)?;
        let before = self.guard.replace(after.clone());
        self.keys_version.update(|version| version + 1);
        self.review_logins(&after);
        self.update(|table| table.set_guard(after.clone()));
        self.revoke_config_listeners();
        Some(KeyChange { before, after })
    }

    /// The connections that are not closing.
    pub fn live_connections(&self) -> BTreeSet<ConnectId> {
        let table = self.table();
        table.connection_ids().filter(|&id| table.is_open(id)).collect()
    }
}
