//! Lists the settings that a restore would change, without changing them.
//!
//! It describes the commands that the restore would commit, so the two cannot disagree.

use rollcall_base::http::reply::{self, ApiError};
use rollcall_core::auth::{ANONYMOUS, AccessKey, SecretChange};
use rollcall_core::meta::{Blacklist, MetaCommand, MetaState, OffApp, replicas_id};
use rollcall_core::model::names::DataInfoId;
use rollcall_io::http::HttpResponse;
use serde::{Deserialize, Serialize};

use super::logins;
use super::retained::RetainedCredential;
use crate::api::{ApiCall, keys, openness};
use crate::node::AdminNode;
use crate::settings;

/// What a restore would do to the settings. It holds no secret and no stored text.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct RestorePreview {
    /// One item for each setting that would change.
    pub changes: Vec<SettingChange>,
    /// What an operator must know first, because it changes whose credentials are accepted.
    pub warnings: Vec<String>,
    /// Lines that name the clients that the restored keys would cut off.
    #[serde(default, rename = "cutOffs", skip_serializing_if = "Vec::is_empty")]
    pub cut_offs: Vec<String>,
    /// The credentials that stay valid and that the request does not have.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retained: Vec<RetainedCredential>,
}

/// A setting that a restore would change.
#[derive(Debug, Serialize, Deserialize)]
pub struct SettingChange {
    /// The kind of setting.
    pub kind: SettingKind,
    /// The name of a key or a switch, the id of a value, or the address of a client.
    pub name: String,
    /// What happens to the setting.
    pub action: SettingAction,
    /// The effects, each of which completes "the restore …".
    pub details: Vec<String>,
}

/// The kinds of settings, the most sensitive first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SettingKind {
    /// An access key.
    Key,
    /// A switch.
    Switch,
    /// Any other stored value.
    Value,
    /// A disabled client.
    Client,
}

/// What a restore does with one setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SettingAction {
    /// The setting does not exist, and is created.
    Create,
    /// The setting exists, differs and is replaced.
    Overwrite,
    /// The setting is removed.
    Remove,
}

/// `POST /api/operators/preview`: what `POST /api/operators` would change for the same request.
pub(crate) async fn show(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let backup = super::parse(call)?;
    if !backup.configs.is_empty() {
        let why = "has config entries; preview them with /api/configs/import?onConflict=overwrite&dryRun=true";
        return Err(ApiError::Body { why: why.to_owned() });
    }
    let has_more_keys = call.params.boolean("moreKeys")?.unwrap_or_default();
    settings::require_current(node).await?;
    let (is_whole, saved_keys) = (backup.is_whole(), backup.keys());
    let mut commands = super::commands(node, call, backup)?;
    let retained = RetainedCredential::find(&node.meta(), &saved_keys, &commands, node.wall_ms());
    let has_keys = AccessKey::any_exists(&node.meta());
    // An interrupted restore may have left its temporary key. A complete one leaves no trace of it.
    if has_keys {
        keys::close_after_last_key(node, &call.access, &mut commands, has_more_keys);
    }
    let warnings = Vec::from_iter(RetainedCredential::warning(&retained).filter(|_| is_whole));
    let mut preview = RestorePreview { warnings, retained, ..RestorePreview::default() };
    for command in &commands {
        preview.add(&node.meta(), command, node.wall_ms());
    }
    let adds_keys = preview.changes.iter().any(|it| it.kind == SettingKind::Key);
    if adds_keys && !has_keys && !call.access.requires_keys {
        preview.warnings.push(
            "the restore adds the first access keys, which locks out clients without a key unless the key anonymous admits them"
                .to_owned(),
        );
    }
    logins::link(node, &call.access, &mut commands).await;
    preview.cut_offs = openness::foresee(node, &call.access, &commands).await;
    Ok(reply::json(&preview))
}

impl RestorePreview {
    fn add(&mut self, state: &MetaState, command: &MetaCommand, now_ms: u64) {
        let value = |id: &DataInfoId, details| SettingChange::of(state, id, details);
        match command {
            MetaCommand::Put { data_info_id: id, value: text, .. } => {
                match AccessKey::from_stored(id, text) {
                    Some(key) => self.add_key(state, id, &key, now_ms),
                    None => self.changes.push(value(id, Vec::new())),
                }
            }
            MetaCommand::Remove { data_info_id: id, .. } if has_value(state, id) => {
                let action = SettingAction::Remove;
                self.changes.push(SettingChange { action, ..value(id, Vec::new()) });
            }
            MetaCommand::SetSwitch { switch, on, .. } => {
                let id = switch.data_info_id();
                self.changes.push(SettingChange {
                    kind: SettingKind::Switch,
                    name: id.data_id().to_owned(),
                    ..value(&id, vec![format!("sets it to {on}")])
                });
            }
            MetaCommand::SetReplicas { copies, .. } => {
                let details = vec![format!("sets the number of replicas to {copies}")];
                self.changes.push(value(&replicas_id(), details));
            }
            MetaCommand::Blacklist { blacklist, .. } => {
                let details = blacklist_details(state.blacklist(), blacklist);
                self.changes.push(value(&Blacklist::data_info_id(), details));
            }
            MetaCommand::AppsOff(clients) => {
                self.changes.extend(clients.iter().map(|it| SettingChange::of_client(state, it)));
            }
            _ => {}
        }
    }

    fn add_key(&mut self, state: &MetaState, id: &DataInfoId, key: &AccessKey, now_ms: u64) {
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
            self.warnings.push(format!("key {name}: the restore {}", details.join(", and ")));
        }
        details.extend(openness::permission_changes(existing.as_ref(), key));
        if details.is_empty() && existing.is_some() {
            details.push("changes neither its secrets nor what it may do".to_owned());
        }
        self.changes.push(SettingChange::of(state, id, details));
    }
}

impl SettingChange {
    /// The change that stores a key or another value.
    fn of(state: &MetaState, id: &DataInfoId, details: Vec<String>) -> Self {
        let (kind, name) = match AccessKey::is_key_id(id) {
            true => (SettingKind::Key, id.data_id().to_owned()),
            false => (SettingKind::Value, id.to_string()),
        };
        Self { kind, name, action: SettingAction::storing(has_value(state, id)), details }
    }

    fn of_client(state: &MetaState, off: &OffApp) -> Self {
        let mut name = off.client.ip.to_string();
        name.extend(off.app.iter().map(|app| format!(" (app {app})")));
        let sides =
            [("publishers", off.client.publishers), ("subscribers", off.client.subscribers)];
        let details = sides.iter().filter(|(_, is_off)| *is_off);
        let details = details.map(|(side, _)| format!("disables its {side}")).collect();
        let exists = [(true, true), (true, false), (false, true)].into_iter().any(|sides| {
            let mut other = off.clone();
            (other.client.publishers, other.client.subscribers) = sides;
            state.is_off(&other)
        });
        Self { kind: SettingKind::Client, name, action: SettingAction::storing(exists), details }
    }
}

impl SettingAction {
    fn storing(exists: bool) -> Self {
        if exists { Self::Overwrite } else { Self::Create }
    }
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
