//! Backup and restore of the operator settings and the config entries as one JSON document.

mod bindings;
pub mod encryption;
mod ended;
mod logins;
pub mod preview;
mod retained;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_base::admin_api::backup::{
    BackupSummary, RetainedCredential, SkippedCredential, StoredValue, StoredValueList,
};
use rollcall_base::admin_api::envelope::Envelope;
use rollcall_base::admin_api::import_report::ImportAction;
use rollcall_base::audit::Event;
use rollcall_base::http::reply::{self, ApiError, ChangeResult};
use rollcall_core::access::Protocol;
use rollcall_core::limits;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::auth::{AccessKey, AccessRole, AdminRole, closed, public_value};
use rollcall_meta_core::cluster_settings::is_record;
use rollcall_meta_core::config_store::ConfigStore;
use rollcall_meta_core::overrides::is_override_id;
use rollcall_meta_core::{MetaCommand, MetaState, OffApp, OffClient, Switch, replicas_id};
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::DataInfoId;
use serde::{Deserialize, Serialize};

use super::{ApiCall, chunked, meta, openness};
use crate::auth::audit::with_detail;
use crate::config_store::import::{CheckedImport, Consent, audit_detail};
use crate::config_store::record::{self, ConfigRecord};
use crate::node::AdminNode;
use crate::operations::access::{AccessError, AccessWriter, ChangeOptions, temporary_key};
use crate::operations::settings;

/// All operator settings. Switches, the blacklist and the replica count are stored as values.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct Backup {
    values: Option<Vec<BackupValue>>,
    /// The data id, instance id and group of each value to remove. Only `import-nacos` sends any.
    removed_values: Vec<[String; 3]>,
    /// The keys that the other requests of the restore skip.
    skipped_keys: BTreeSet<String>,
    clients_off: Option<Vec<DisabledClient>>,
    configs: Vec<ConfigRecord>,
    /// The sections that the backup's author could not read.
    #[serde(rename = "omitted")]
    _omitted: Vec<String>,
}

impl Backup {
    /// Whether it has both kinds of settings, like every backup. Commands send one kind at a time.
    fn is_whole(&self) -> bool {
        self.values.is_some() && self.clients_off.is_some()
    }

    fn keys(&self) -> BTreeMap<String, AccessKey> {
        let keys = self.values.iter().flatten().filter_map(|it| {
            let key = AccessKey::from_stored(&DataInfoId::new("", "", &it.group), &it.data)?;
            Some((it.data_id.clone(), key))
        });
        keys.collect()
    }

    /// Takes out what was ended after the backup and returns it, unless the request has `revive`.
    fn skip_ended(
        &mut self,
        state: &MetaState,
        call: &ApiCall,
    ) -> Result<Vec<SkippedCredential>, ApiError> {
        let revives = call.params.boolean("revive")?.unwrap_or_default();
        let Some(values) = &mut self.values else {
            return Ok(Vec::new());
        };
        // A backup of an earlier release can have the temporary key.
        values.retain(|it| !temporary_key::is_stored_in(&it.id(), &it.data));
        let skipped_keys = std::mem::take(&mut self.skipped_keys);
        Ok(if revives { Vec::new() } else { ended::skip(state, values, skipped_keys) })
    }
}

/// A value to restore. Unlike a [`StoredValue`] in a response, it must have no unknown field.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct BackupValue {
    data_id: String,
    instance_id: String,
    group: String,
    data: String,
    /// The lowest version to store. Only a value from another registry has one.
    #[serde(default)]
    version: i64,
    #[serde(default)]
    roles: Vec<String>,
}

impl BackupValue {
    fn id(&self) -> DataInfoId {
        DataInfoId::new(&self.data_id, &self.instance_id, &self.group)
    }
}

#[derive(Serialize, Deserialize)]
struct DisabledClient {
    /// The address, and whether its publishers, subscribers or both are disabled.
    #[serde(flatten)]
    client: OffClient,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    app: Option<String>,
}

/// `GET /api/operators?configs=&stale=&plain=`: the settings as they are now, encoded while they are sent.
pub async fn show(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    if call.params.boolean("stale")? != Some(true) {
        check_current(node).await.map_err(|why| ApiError::Unavailable {
            why: message!("backup_stale", "this node may lack recent changes ({why}); use another node, or pass --allow-stale (stale=true over HTTP)", why),
        })?;
    }
    let configs = included_configs(call)?;
    let (values, clients, roles) = {
        let meta = node.meta();
        (stored_values(&meta), disabled_clients(&meta), Arc::clone(meta.roles()))
    };
    let sees_hashes = call.admin_role == AdminRole::Administer;
    let hides = |(id, data): &(DataInfoId, Arc<str>)| {
        public_value(id, data).is_some_and(|it| hides_hash(id.group(), &it))
    };
    let summary = BackupSummary {
        has_configs: configs.as_ref().is_some_and(|it| !it.is_empty()),
        lacks_configs: configs.is_none(),
        lacks_passwords: !sees_hashes && values.iter().any(hides),
    };
    let values = values.into_iter().filter_map(move |(id, data)| {
        let data = if sees_hashes { data } else { public_value(&id, &data)? };
        Some((id, data))
    });
    let values = values.map(move |(id, data)| StoredValue {
        data_id: id.data_id().to_owned(),
        instance_id: id.instance_id().to_owned(),
        group: id.group().to_owned(),
        data: data.to_string(),
        roles: match AccessKey::is_key_id(&id) {
            true => roles.names_of(id.data_id()).map(str::to_owned).collect(),
            false => Vec::new(),
        },
    });
    let clients = clients
        .into_iter()
        .map(|off| DisabledClient { client: off.client, app: off.app.map(|app| app.to_string()) });
    let response = chunked::respond(async move |out| {
        out.values(&Envelope::of(&StoredValueList { values: Vec::new() }).head, values).await;
        out.values("],\"clientsOff\":[", clients).await;
        match &configs {
            // A release without config entries refuses even an empty section.
            Some(configs) if configs.is_empty() => {}
            Some(configs) => {
                out.raw("],\"configs\":[").await;
                chunked::write_records(out, configs.iter_all().map(|it| ConfigRecord::of(it)))
                    .await;
            }
            None => out.values("],\"omitted\":[", ["configs"].iter()).await,
        }
        out.raw("]}").await;
    });
    let is_plain =
        call.params.boolean("plain")? == Some(true) || node.facts().keys.current.is_none();
    let content = if summary.has_configs { "settings and config entries" } else { "settings" };
    call.configs.disclose(
        Event::Backup,
        format_args!("{content}, {}", if is_plain { "plain" } else { "encrypted" }),
    );
    if is_plain { response.await } else { encryption::seal(node, response.await?, summary).await }
}

async fn check_current(node: &dyn AdminNode) -> Result<(), Message> {
    // Until a node has joined, it has only the settings that it had saved.
    if node.cluster().is_some_and(|it| !it.is_up_to_date) {
        return Err(message!("backup_not_joined", "it has not joined its cluster"));
    }
    let caught_up = settings::catch_up(node).await;
    caught_up.map_err(|_| {
        message!("backup_unconfirmed", "a majority of the meta nodes has not confirmed its state")
    })
}

/// All config entries, or an empty store if the caller asks for none. A backup never has only
/// some. `None` if the caller may not read them all: a backup job with the role `read` must keep
/// working when a client writes the first entry.
fn included_configs(call: &ApiCall) -> Result<Option<ConfigStore>, ApiError> {
    match call.params.boolean("configs")? {
        Some(false) => Ok(Some(ConfigStore::default())),
        None => Ok(call.configs.whole_store()),
        Some(true) => call.configs.whole_store().map(Some).ok_or(ApiError::Forbidden {
            why: message!("backup_needs_read_config", "a backup of the config entries needs the admin token, the role administer, or a key with --read-config '*'"),
        }),
    }
}

/// The values in the order in which they can be restored. An override needs the key that made it,
/// and a key its roles.
/// Switches and the replica count are accepted beyond the limits, so they come last.
fn stored_values(meta: &MetaState) -> Vec<(DataInfoId, Arc<str>)> {
    let all = meta.all_provided().filter(|(id, _)| !is_record(id));
    let mut values: Vec<_> =
        all.filter_map(|(id, provided)| Some((id.clone(), provided.value.clone()?))).collect();
    values.retain(|(id, value)| !temporary_key::is_stored_in(id, value));
    let (switches, replicas) = (Switch::ALL.map(Switch::data_info_id), replicas_id());
    values.sort_by_key(|(id, _)| {
        (switches.contains(id) || *id == replicas, is_override_id(id), !AccessRole::is_role_id(id))
    });
    values
}

fn disabled_clients(meta: &MetaState) -> Vec<OffApp> {
    let off = |client, app| OffApp { app, client };
    let addresses = meta.clients_off().map(|it| off(it.client, None));
    let apps = meta.apps_off();
    let apps = apps.map(|(app, it)| off(it.client, Some(app.clone())));
    addresses.chain(apps).collect()
}

/// `POST /api/operators?revive=&anyway=`: restores a full or partial backup. Settings that it omits are unchanged.
pub async fn restore(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let result = try_restore(node, call).await;
    let outcome = result.as_ref().map(|it| it.extensions().get::<ChangeResult>());
    if !matches!(outcome, Ok(Some(ChangeResult::Applied(_)))) {
        temporary_key::remove(node).await;
    }
    result
}

async fn try_restore(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let mut backup = parse(call)?;
    let entries = record::to_entries(&backup.configs, node.wall_ms());
    let entries = entries.map_err(|why| ApiError::Invalid { why })?;
    let omitted = backup.configs.iter().map(ConfigRecord::omitted).collect();
    let detail = (!entries.is_empty()).then(|| audit_detail(&entries));
    // The entries come last, after the keys that protect them and the end of the temporary key.
    let has_more_keys = call.params.boolean("moreKeys")?.unwrap_or_default() && entries.is_empty();
    let options = ChangeOptions { is_dry_run: false, anyway: openness::is_confirmed(call)? };
    // Values that this node has already are skipped.
    let mut writer = AccessWriter::begin(node, &call.access, options).await?;
    let skipped = backup.skip_ended(&node.meta(), call)?;
    let saved_keys = backup.is_whole().then(|| backup.keys());
    let commands = commands(node, call, backup)?;
    let mut notes = Vec::new();
    if let Some(keys) = saved_keys {
        let retained = retained::find(&node.meta(), &keys, &skipped, &commands, node.wall_ms());
        notes.extend(RetainedCredential::warning(&retained));
    }
    notes.extend(SkippedCredential::warning(&skipped));
    notes.extend(side_effects(&node.meta(), &commands, call.access.requires_keys));
    notes.extend(call.configs.warnings_without_syntax(&entries));
    let mut import = CheckedImport::with_omitted(
        &call.configs,
        entries,
        omitted,
        ImportAction::Overwrite,
        Consent::Policy,
    )?;
    let stored = async {
        let commands = logins::link(node, &call.access, commands, has_more_keys, false).await?;
        writer.commit_once(commands).await?;
        import.store(&call.configs.editor(Protocol::Admin.as_str())).await.map_err(|error| {
            match error {
                ApiError::Conflict { why } => AccessError::Refused(why),
                error => error.into(),
            }
        })
    };
    let response = match stored.await {
        Ok(()) => openness::report(writer.finish(notes), options, None),
        Err(error) => openness::fail_midway(error, &writer.finish(Vec::new()))?,
    };
    Ok(match detail {
        Some(detail) => with_detail(response, detail),
        None => response,
    })
}

/// The backup in the body of a request.
fn parse(call: &ApiCall) -> Result<Backup, ApiError> {
    reply::check_type(call.headers(), reply::JSON)?;
    let decrypted = encryption::open(call)?;
    serde_json::from_slice(decrypted.as_deref().unwrap_or(&call.request.body)).map_err(|error| {
        ApiError::Body {
            why: match error.is_data() {
                true => message!(
                    "backup_invalid",
                    "is not a valid backup: {error}",
                    error = record::without_value(&error)
                ),
                false => message!("parameter_json", "is not JSON: {error}", error),
            },
        }
    })
}

/// What restoring does to settings and clients that exist. Changes of single keys are reported separately.
fn side_effects(state: &MetaState, commands: &[MetaCommand], requires_keys: bool) -> Vec<Message> {
    let (mut effects, mut closes) = (Vec::new(), false);
    for command in commands {
        match command {
            MetaCommand::Put { data_info_id, value, .. } if AccessKey::is_key_id(data_info_id) => {
                closes = true;
                let key = AccessKey::from_stored(data_info_id, value);
                effects.extend(
                    key.and_then(|it| password_warning(state, data_info_id.data_id(), &it)),
                );
            }
            MetaCommand::Put { data_info_id, .. } if AccessRole::is_role_id(data_info_id) => {}
            MetaCommand::Put { data_info_id, .. } if *data_info_id == closed::record_id() => {
                closes = true;
            }
            MetaCommand::SetSwitch { switch, on, .. } => {
                effects.push(message!(
                    "restore_switch",
                    "the switch {data_id} is now {on}",
                    data_id = switch.data_info_id().data_id(),
                    on
                ));
            }
            MetaCommand::Put { data_info_id, .. }
                if state.provided(data_info_id).is_some_and(|it| it.value.is_some()) =>
            {
                effects.push(message!(
                    "restore_replaced",
                    "the existing value of {data_info_id} was replaced",
                    data_info_id
                ));
            }
            MetaCommand::AppsOff(clients) => {
                effects.push(message!(
                    "restore_disabled",
                    "clients that were enabled are now disabled: {count}",
                    count = clients.len()
                ));
            }
            _ => {}
        }
    }
    if closes && !requires_keys && !closed::is_closed(state) {
        effects.push(
            message!("restore_first_keys", "the registry had no access keys, and clients now need one unless the key anonymous admits them; the keys have their previous secrets only if the cluster's name and secret, or access.root, are the same"),
        );
    }
    effects
}

/// What an operator must know about the password of a restored key.
fn password_warning(state: &MetaState, name: &str, key: &AccessKey) -> Option<Message> {
    if key.lacks_hash() {
        return Some(message!(
            "restore_lacks_password",
            "the backup lacks the password of key {name}; set one with `rollcall access rotate-key`",
            name
        ));
    }
    let existing = AccessKey::find(state, name)?;
    (existing.password_hash != key.password_hash && key.has_secret(existing.born_ms, 0)).then(|| {
        message!("restore_other_password", "key {name} may have another password in the backup; its clients keep their registrations and tokens", name)
    })
}

/// Whether a value of a backup is an access key with a hash that the backup's author could not read.
pub fn hides_hash(group: &str, data: &str) -> bool {
    let key = AccessKey::from_stored(&DataInfoId::new("", "", group), data);
    key.is_some_and(|it| it.lacks_any_hash())
}

/// What to store for a value of a backup. See [`AccessKey::restored_over`].
fn restored_value(
    node: &dyn AdminNode,
    id: &DataInfoId,
    value: String,
    hides_hashes: bool,
) -> String {
    let Some(key) = AccessKey::from_stored(id, &value) else {
        return value;
    };
    let merged = AccessKey::find(&node.meta(), id.data_id()).map(|existing| match hides_hashes {
        true => key.clone().restored_without_hashes_over(&existing, node.wall_ms()),
        false => key.clone().restored_over(&existing, node.wall_ms()),
    });
    merged.filter(|it| *it != key).map_or(value, |it| it.value().to_string())
}

/// The commands that bring the node's settings in line with `backup`.
fn commands(
    node: &dyn AdminNode,
    call: &ApiCall,
    backup: Backup,
) -> Result<Vec<MetaCommand>, ApiError> {
    // The key that shows it may be in another request of the same restore.
    let hides_hashes = call.params.boolean("hidesHashes")?.unwrap_or_default()
        || backup.values.iter().flatten().any(|it| hides_hash(&it.group, &it.data));
    let (state, mut commands) = (node.meta(), Vec::new());
    let mut other_holders = BTreeMap::new();
    for mut value in backup.values.unwrap_or_default() {
        let id = value.id();
        let saved = AccessKey::from_stored(&id, &value.data);
        value.data = restored_value(node, &id, value.data, hides_hashes);
        if saved.is_some_and(|saved| bindings::changes_holder(&state, &id, &saved, &value.data)) {
            other_holders.insert(value.data_id, value.roles);
        }
        let before = state.provided(&id);
        // Each cluster has its own records, but a backup of an earlier release can have them.
        if is_record(&id) || before.is_some_and(|it| it.value.as_deref() == Some(&*value.data)) {
            continue;
        }
        // The version must exceed any that clients may have seen.
        let min_version = before.map_or(0, |it| it.version.saturating_add(1));
        let version = meta::clock_version(node).max(min_version).max(value.version);
        commands.push(meta::put_command(id, version, value.data.into())?);
    }
    // Ahead of the keys, this record would lock out their clients.
    let record_id = closed::record_id();
    commands.sort_by_key(|it| it.value_id() == Some(&record_id));
    let unbindings = bindings::unbind(&state, &other_holders, &commands);
    commands.splice(..0, unbindings);
    for [data_id, instance_id, group] in &backup.removed_values {
        let data_info_id = DataInfoId::new(data_id, instance_id, group);
        if let Some(stored) = state.provided(&data_info_id).filter(|_| !is_record(&data_info_id)) {
            commands.push(MetaCommand::Remove { version: stored.version, data_info_id });
        }
    }
    let is_applied = |off: &OffApp| state.is_off(off);
    let off = backup
        .clients_off
        .into_iter()
        .flatten()
        .map(|off| OffApp { app: off.app.map(|app| app.as_str().into()), client: off.client });
    let off: Vec<_> = off.filter(|off| !is_applied(off)).collect();
    let batches = off.chunks(limits::CLIENTS_OFF_BATCH_MAX);
    commands.extend(batches.map(|batch| MetaCommand::AppsOff(batch.to_vec())));
    Ok(commands)
}
