//! Reads and changes configuration entries for the admin API and the console.
//!
//! Errors and audit details reach the log, so they never repeat an entry's content.

pub mod import;
pub mod record;
pub(super) mod search;

use std::sync::Arc;

use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_core::meta::MetaCommand;
use rollcall_core::meta::MetaRefusal;
use rollcall_core::meta::config::{
    ConfigCommand, ConfigCondition, ConfigEntry, ConfigKey, ConfigRefusal,
};

use super::auth::config_rights::ConfigRights;
use super::node::AdminNode;
use crate::node::split_refusal;
use record::ConfigRecord;

/// How the error for an entry that does not exist begins.
pub const NO_SUCH_ENTRY: &str = "no configuration entry";

/// A new content for one entry. An attribute that is `None` keeps its value.
pub(super) struct ConfigEdit {
    pub(super) content: Arc<str>,
    pub(super) kind: Option<String>,
    pub(super) app: Option<String>,
    pub(super) description: Option<String>,
    pub(super) expected: ConfigCondition,
}

/// The result of an edit.
pub(super) struct StoredEdit {
    pub(super) entry: Arc<ConfigEntry>,
    /// False if the entry already was the same.
    pub(super) is_changed: bool,
}

/// The key in the parameters `namespace`, `group` and `dataId`.
pub(super) fn key_in(params: &Params) -> Result<ConfigKey, ApiError> {
    // `null` is a valid name, so these are not read with `Params::value`.
    let part = |name| params.raw(name).unwrap_or_default().trim();
    if part("dataId").is_empty() {
        return Err(ApiError::missing("dataId"));
    }
    record::key(part("namespace"), part("group"), part("dataId")).map_err(invalid)
}

/// The entry with this key. It checks no permission.
pub(super) fn find(node: &dyn AdminNode, key: &ConfigKey) -> Result<Arc<ConfigEntry>, ApiError> {
    let entry = node.meta().configs().get(key).cloned();
    entry.ok_or_else(|| no_such_entry(key))
}

/// Creates an entry or replaces its content.
pub(super) async fn put(
    node: &dyn AdminNode,
    rights: &ConfigRights,
    key: &ConfigKey,
    edit: ConfigEdit,
) -> Result<StoredEdit, ApiError> {
    rights.check_write(key)?;
    record::check_unencrypted(key.data_id()).map_err(invalid)?;
    let current = find(node, key).ok();
    let kept = |field: fn(&ConfigEntry) -> &str| current.as_deref().map(|it| field(it).to_owned());
    let kind = match (edit.kind, kept(ConfigEntry::kind)) {
        (Some(kind), kept) if kept.as_ref() != Some(&kind) => {
            Some(record::known_kind(&kind).map_err(invalid)?.to_owned())
        }
        (_, kept) => kept,
    };
    let description = edit.description.or_else(|| kept(ConfigEntry::description));
    let record = ConfigRecord {
        kind,
        app: edit.app.or_else(|| kept(ConfigEntry::app)),
        description,
        ..ConfigRecord::new(key, edit.content)
    };
    let entry = Arc::new(record.to_entry(node.wall_ms()).map_err(invalid)?);
    let conflict = match edit.expected {
        ConfigCondition::Absent => "already exists",
        _ => "was changed or deleted: its content does not have the expected MD5",
    };
    let put = ConfigCommand::Put {
        entry: Arc::clone(&entry),
        expected: edit.expected,
    };
    let conflict = format!("configuration entry {key} {conflict}");
    let is_changed = propose(node, put, &conflict).await? > 0;
    Ok(StoredEdit { entry, is_changed })
}

/// Deletes an entry, which must exist.
pub(super) async fn remove(
    node: &dyn AdminNode,
    rights: &ConfigRights,
    key: &ConfigKey,
) -> Result<(), ApiError> {
    rights.check_write(key)?;
    match propose(node, ConfigCommand::Remove { key: key.clone() }, "").await? {
        0 => Err(no_such_entry(key)),
        _ => Ok(()),
    }
}

/// Commits a command, and returns how many entries it changed. `conflict` is the error if its
/// condition does not hold.
async fn propose(
    node: &dyn AdminNode,
    command: ConfigCommand,
    conflict: &str,
) -> Result<usize, ApiError> {
    let why = match split_refusal(node.propose(MetaCommand::Config(command)).await)? {
        Ok(outcome) => return Ok(outcome.applied.changed_configs()),
        Err(MetaRefusal::Config(ConfigRefusal::Conflict)) => conflict.to_owned(),
        Err(refusal) => refusal.to_string(),
    };
    Err(ApiError::Conflict { why })
}

fn no_such_entry(key: &ConfigKey) -> ApiError {
    let (data_id, group, namespace) = (key.data_id(), key.group(), key.namespace());
    let why = format!("{NO_SUCH_ENTRY} {data_id} in group {group} of namespace {namespace}");
    ApiError::NoSuchItem { why }
}

fn invalid(why: String) -> ApiError {
    ApiError::Invalid { why }
}
