//! Applies what operators change to all parts of a core: settings, access keys, config entries and
//! one-time commands.

use std::collections::BTreeSet;
use std::sync::Arc;

use rollcall_meta_core::auth::{closed, is_access_id};
use rollcall_meta_core::centers::Center;
use rollcall_meta_core::cluster_settings::nacos_tokens_id;
use rollcall_meta_core::config_store::{ConfigKey, ConfigStore};
use rollcall_meta_core::{MetaCommand, MetaState};
use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::names::{ConnectId, DataInfoId};

use super::{WorkerEffect, WorkerHost, table};
use crate::access::{Guard, KeyChange, Revocation};
use crate::data::Data;
use crate::query::AdminCommand;
use crate::session::Event;

/// Reads the settings at startup. Nothing is registered under earlier keys, so nothing is revoked.
pub(super) fn load(host: &mut impl WorkerHost) {
    reload_centers(host);
    reload_keys(host);
    host.perform(WorkerEffect::SettingsChanged);
}

/// Applies a committed change. Returns the number of clients that it affects.
pub(super) fn apply(host: &mut impl WorkerHost, command: MetaCommand) -> u64 {
    let engine = host.engine_mut();
    let unconnected = match command.affected_clients() {
        Some(clients) if command.removes_registrations() => {
            count_unconnected(engine.data(), &clients)
        }
        _ => 0,
    };
    let affected = engine.session().count_affected_by(&command) + unconnected;
    let value_id = command.value_id().cloned();
    let changes_clients = command.affected_clients().is_some();
    engine.apply_setting(command);
    if value_id.is_some() {
        on_value_changed(host, value_id.as_ref());
    } else if changes_clients {
        host.perform(WorkerEffect::SettingsChanged);
    }
    affected
}

/// The awaited publishers and the holders of leases among `clients`.
fn count_unconnected(data: &Data, clients: &ClientSelector) -> u64 {
    data.count_awaited_of(clients) + data.count_lease_clients_of(clients)
}

/// Replaces all settings.
pub(super) fn replace(host: &mut impl WorkerHost, state: Box<MetaState>) {
    host.engine_mut().replace_settings(state);
    on_value_changed(host, None);
}

/// Executes a one-time command. Returns the number of clients that it affects.
pub(super) fn execute(host: &mut impl WorkerHost, command: AdminCommand) -> u64 {
    let engine = host.engine_mut();
    let takes_offline = command.drops_registrations();
    let unconnected =
        if takes_offline { count_unconnected(engine.data(), command.clients()) } else { 0 };
    let affected = engine.session().count_affected(command.clients(), takes_offline) + unconnected;
    engine.enqueue(Event::AdminCommand(command));
    affected
}

/// Installs the config entries after a write of the keys `written`, or after a snapshot if that is
/// `None`, and notifies their listeners.
pub(super) fn set_configs(
    host: &mut impl WorkerHost,
    store: &Arc<ConfigStore>,
    written: Option<&[ConfigKey]>,
) {
    host.perform(WorkerEffect::Configs(store));
    host.update_listeners(|listeners| match written {
        Some(keys) => keys.iter().for_each(|key| listeners.on_change(key, store)),
        None => listeners.on_replaced(store),
    });
}

/// Follows a change of the stored value `id`, or of all values if that is `None`.
fn on_value_changed(host: &mut impl WorkerHost, id: Option<&DataInfoId>) {
    if id.is_none_or(Center::is_center_id) {
        reload_centers(host);
    }
    if id
        .is_none_or(|id| is_access_id(id) || *id == nacos_tokens_id() || *id == closed::record_id())
    {
        update_keys(host);
    }
    host.perform(WorkerEffect::SettingsChanged);
}

/// Ends the credentials whose overlap or period is over.
pub(super) fn end_expired_credentials(host: &mut impl WorkerHost) {
    let now_ms = host.engine().now().wall_ms;
    if host.table().guard().keys().is_outdated(now_ms) {
        update_keys(host);
    }
}

/// Loads the access keys, and ends what they do not allow on all connections.
fn update_keys(host: &mut impl WorkerHost) {
    if let Some(change) = reload_keys(host) {
        let principals = host.bolt_principals();
        let revocation = Revocation { change, principals, spared: open_virtual_connections(host) };
        host.engine_mut().enqueue(Event::KeysChanged(Arc::new(revocation)));
        host.engine_mut().handle_queued();
    }
}

fn reload_centers(host: &mut impl WorkerHost) {
    let centers = Center::in_use(host.engine_mut().session().settings());
    host.perform(WorkerEffect::Centers(centers));
}

/// Loads the access keys, and ends what they do not allow on the virtual connections. Returns
/// `None` if the keys have not changed.
fn reload_keys(host: &mut impl WorkerHost) -> Option<KeyChange> {
    let before = host.table().guard().clone();
    let (now, settings) = (host.engine().now(), host.engine_mut().session().settings());
    let after = Guard::new(before.keys().reloaded_at(settings, now.wall_ms)?);
    // This comes first, because a login that the new keys accept saves its registrations.
    host.perform(WorkerEffect::Keys(&after));
    table::update(host, |table| table.set_guard(after.clone()));
    host.engine_mut().data_mut().set_keys(after.clone());
    host.update_listeners(|listeners| listeners.on_keys_changed(&after));
    Some(KeyChange { before, after })
}

fn open_virtual_connections(host: &impl WorkerHost) -> BTreeSet<ConnectId> {
    let table = host.table();
    table.connection_ids().filter(|&id| table.is_open(id)).collect()
}
