//! Lists the settings that a restore would change, without changing them.
//!
//! It describes the commands that the restore would commit, so the two cannot disagree.

use rollcall_base::admin_api::backup::{
    RestorePreview, RetainedCredential, SettingAction, SettingChange, SettingKind,
    SkippedCredential,
};
use rollcall_base::http::access::bearer;
use rollcall_base::http::reply::{self, ApiError};
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::auth::{ANONYMOUS, AccessKey, AccessRole, SecretChange, closed};
use rollcall_meta_core::centers::Center;
use rollcall_meta_core::{Blacklist, MetaCommand, MetaState, OffApp, replicas_id};
use rollcall_protocol::message;
use rollcall_protocol::model::names::DataInfoId;

use super::{logins, retained};
use crate::api::{ApiCall, openness};
use crate::node::AdminNode;
use crate::operations::access::{checks, effects};
use crate::operations::settings;

/// `POST /api/operators/preview`: what `POST /api/operators` would change for the same request.
pub async fn show(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let mut backup = super::parse(call)?;
    if !backup.configs.is_empty() {
        let why = message!(
            "preview_has_configs",
            "has config entries; preview them with /api/configs/import?onConflict=overwrite&dryRun=true, and restore=true for drafts"
        );
        return Err(ApiError::Body { why: why.to_owned() });
    }
    let has_more_keys = call.params.boolean("moreKeys")?.unwrap_or_default();
    settings::require_current(node).await?;
    let skipped = backup.skip_ended(&node.meta(), call)?;
    let (is_whole, saved_keys) = (backup.is_whole(), backup.keys());
    let commands = super::commands(node, call, backup)?;
    let retained = retained::find(&node.meta(), &saved_keys, &skipped, &commands, node.wall_ms());
    let of_retained = RetainedCredential::warning(&retained).filter(|_| is_whole);
    let warnings = of_retained.into_iter().chain(SkippedCredential::warning(&skipped)).collect();
    let mut preview = RestorePreview { warnings, retained, skipped, ..RestorePreview::default() };
    for command in &commands {
        add_command(&mut preview, &node.meta(), command, node.wall_ms());
    }
    if let Err(error) = checks::check(node, &commands, openness::is_confirmed(call)?) {
        preview.warnings.push(message!(
            "restore_refused",
            "the restore is refused: {why}",
            why = openness::explain(&error)
        ));
    }
    let adds_keys = preview.changes.iter().any(|it| it.kind == SettingKind::Key);
    let has_credential = !call.credential.is_empty() || bearer(call.headers()).is_some();
    preview.ends_local_trust =
        adds_keys && !has_credential && call.access.is_trust_temporary && !call.access.is_open;
    if adds_keys && !closed::is_closed(&node.meta()) && !call.access.requires_keys {
        preview.warnings.push(
            message!("restore_locks_out", "the restore adds the first access keys, which locks out clients without a key unless the key anonymous admits them"),
        );
    }
    // The temporary key does not outlast the restore, so it admits no client here.
    let commands =
        logins::link(node, &call.access, commands, has_more_keys && !adds_keys, true).await?;
    preview.cut_offs = effects::foresee(node, &call.access, &commands).await;
    Ok(reply::json(&preview))
}

fn add_command(
    preview: &mut RestorePreview,
    state: &MetaState,
    command: &MetaCommand,
    now_ms: u64,
) {
    let value = |id: &DataInfoId, details| value_change(state, id, details);
    match command {
        MetaCommand::Put { data_info_id: id, value: text, .. } => {
            if let Some(key) = AccessKey::from_stored(id, text) {
                add_key(preview, state, id, &key, now_ms);
            } else if let Some(role) = AccessRole::from_stored(id, text) {
                let details = effects::role_changes(state.roles().find(id.data_id()), &role);
                preview.changes.push(value(id, details));
            } else if Center::is_center_id(id) {
                preview.changes.push(value(id, center_details(state, id, text)));
            } else {
                preview.changes.push(value(id, Vec::new()));
            }
        }
        MetaCommand::Remove { data_info_id: id, .. } if has_value(state, id) => {
            let action = SettingAction::Remove;
            preview.changes.push(SettingChange { action, ..value(id, Vec::new()) });
        }
        MetaCommand::SetSwitch { switch, on, .. } => {
            let id = switch.data_info_id();
            preview.changes.push(SettingChange {
                kind: SettingKind::Switch,
                name: id.data_id().to_owned(),
                ..value(&id, vec![format!("sets it to {on}")])
            });
        }
        MetaCommand::SetReplicas { copies, .. } => {
            let details = vec![format!("sets the number of replicas to {copies}")];
            preview.changes.push(value(&replicas_id(), details));
        }
        MetaCommand::Blacklist { blacklist, .. } => {
            let details = blacklist_details(state.blacklist(), blacklist);
            preview.changes.push(value(&Blacklist::data_info_id(), details));
        }
        MetaCommand::AppsOff(clients) => {
            preview.changes.extend(clients.iter().map(|it| client_change(state, it)));
        }
        _ => {}
    }
}

fn add_key(
    preview: &mut RestorePreview,
    state: &MetaState,
    id: &DataInfoId,
    key: &AccessKey,
    now_ms: u64,
) {
    let (name, existing) = (id.data_id(), AccessKey::find(state, id.data_id()));
    let mut details = match &existing {
        // Nobody logs in with this key.
        _ if name == ANONYMOUS => Vec::new(),
        Some(existing) => {
            let changes = SecretChange::between(existing, key, now_ms);
            changes.iter().map(ToString::to_string).collect()
        }
        None if key.lacks_hash() => {
            vec![
                "creates it without a working password, because the backup lacks the hash"
                    .to_owned(),
            ]
        }
        None if state.provided(id).is_some() => {
            vec!["revives a key that was removed, with its secret or password".to_owned()]
        }
        None => Vec::new(),
    };
    if !details.is_empty() {
        preview.warnings.push(message!(
            "restore_changes_key",
            "key {name}: the restore {details}",
            name,
            details = details.join(", and ")
        ));
    }
    details.extend(effects::permission_changes(existing.as_ref(), key));
    if details.is_empty() && existing.is_some() {
        details.push("changes neither its secrets nor what it may do".to_owned());
    }
    preview.changes.push(value_change(state, id, details));
}

/// How a stored value differs from the data center that it replaces.
fn center_details(state: &MetaState, id: &DataInfoId, value: &str) -> Vec<String> {
    let [before, after] =
        [state.value(id).unwrap_or_default(), value].map(|it| Center::parse(id.data_id(), it));
    let mut details = Vec::new();
    if before.servers != after.servers {
        details.push(format!("sets its addresses to {}", after.servers.join(",")));
    }
    let (before, after) = (before.options, after.options);
    if before.failover != after.failover {
        details.push(match Vec::from_iter(after.failover.iter().map(ToString::to_string)) {
            none if none.is_empty() => "turns its failover off".to_owned(),
            all => format!("sets its failover to {}", all.join(",")),
        });
    } else if before.rank != after.rank {
        details.push("may change its place in the order of preference".to_owned());
    }
    if before.is_paused != after.is_paused {
        details.push(if after.is_paused { "pauses it" } else { "resumes it" }.to_owned());
    }
    details
}

/// The change that stores a key or another value.
fn value_change(state: &MetaState, id: &DataInfoId, details: Vec<String>) -> SettingChange {
    let (kind, name) = match AccessKey::is_key_id(id) {
        true => (SettingKind::Key, id.data_id().to_owned()),
        // The kinds are a stable part of the API, and there is none for a role.
        false if AccessRole::is_role_id(id) => {
            (SettingKind::Value, format!("role {}", id.data_id()))
        }
        false => (SettingKind::Value, id.to_string()),
    };
    SettingChange { kind, name, action: storing(has_value(state, id)), details }
}

fn client_change(state: &MetaState, off: &OffApp) -> SettingChange {
    let mut name = off.client.ip.to_string();
    name.extend(off.app.iter().map(|app| format!(" (app {app})")));
    let sides = [("publishers", off.client.publishers), ("subscribers", off.client.subscribers)];
    let details = sides.iter().filter(|(_, is_off)| *is_off);
    let details = details.map(|(side, _)| format!("disables its {side}")).collect();
    let exists = [(true, true), (true, false), (false, true)].into_iter().any(|sides| {
        let mut other = off.clone();
        (other.client.publishers, other.client.subscribers) = sides;
        state.is_off(&other)
    });
    SettingChange { kind: SettingKind::Client, name, action: storing(exists), details }
}

fn storing(exists: bool) -> SettingAction {
    if exists { SettingAction::Overwrite } else { SettingAction::Create }
}

fn has_value(state: &MetaState, id: &DataInfoId) -> bool {
    state.provided(id).is_some_and(|it| it.value.is_some())
}

fn blacklist_details(before: &Blacklist, after: &Blacklist) -> Vec<String> {
    let lists = [
        ("publishers", &before.publishers, &after.publishers),
        ("subscribers", &before.subscribers, &after.subscribers),
    ];
    let changed = lists.into_iter().filter(|(_, before, after)| before != after);
    let details = changed.map(|(side, before, after)| {
        let (added, removed) = (after.difference(before).count(), before.difference(after).count());
        format!("adds {added} and removes {removed} addresses in the blacklist of {side}")
    });
    details.collect()
}
