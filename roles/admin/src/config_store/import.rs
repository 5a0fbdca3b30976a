//! Stores a batch of config entries, or finds out what that would do.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;

use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_core::meta::config_store::{
    ConfigCommand, ConfigEntry, ConfigStore, DEFAULT_NAMESPACE, KeptAttributes,
    memory_for_new_entries,
};
use rollcall_core::meta::{MetaState, namespaces};
use rollcall_core::protocol::nacos::tools::namespaces::{NamespaceInfo, check_id};

use super::{ConfigEditor, invalid};
use crate::auth::config_store_rights::ConfigRights;
use crate::node::AdminNode;
use crate::settings;

pub use rollcall_base::config_store::import_report::{ImportAction, ImportReport};

/// Checks a batch without storing it. `on_conflict` is the action for an entry that exists and differs.
pub(crate) fn check(
    node: &dyn AdminNode,
    rights: &ConfigRights,
    entries: &[Arc<ConfigEntry>],
    on_conflict: ImportAction,
) -> Result<ImportReport, ApiError> {
    let mut keys = BTreeSet::new();
    for entry in entries {
        rights.check_write(entry.key())?;
        if !keys.insert(entry.id()) {
            return Err(invalid(format!("config entry {entry} is repeated")));
        }
    }
    let memory_limit = node.facts().configs.memory_limit;
    Ok(report(node.meta().configs(), memory_limit, entries, on_conflict))
}

/// Checks a batch and stores it.
pub(crate) async fn store(
    editor: &ConfigEditor<'_>,
    entries: Vec<Arc<ConfigEntry>>,
    on_conflict: ImportAction,
) -> Result<ImportReport, ApiError> {
    let report = check(editor.node, editor.rights, &entries, on_conflict)?;
    let mut actions = entries.iter().zip(&report.actions);
    if let Some((entry, _)) = actions.find(|(_, action)| **action == ImportAction::Abort) {
        let why = format!("config entry {entry} exists and differs");
        return Err(ApiError::Conflict { why });
    }
    let commands = ConfigCommand::put_all(entries, on_conflict == ImportAction::Overwrite);
    // The store refuses a single command as a whole.
    if let Some(why) = report.lack_of_room().filter(|_| commands.len() > 1) {
        let why = format!("the config store is full: {why}");
        return Err(ApiError::Conflict { why });
    }
    for command in commands {
        editor.commit(command, KeptAttributes::default(), "").await?;
    }
    Ok(report)
}

/// The entries that the store has once the batch is stored.
pub(crate) fn taken(entries: &[Arc<ConfigEntry>], report: &ImportReport) -> Vec<Arc<ConfigEntry>> {
    let all = entries.iter().zip(&report.actions);
    let taken = all.filter(|(_, it)| !matches!(it, ImportAction::Skip | ImportAction::Abort));
    taken.map(|(entry, _)| Arc::clone(entry)).collect()
}

/// Checks namespaces without creating them, and returns the ids of those that do not exist.
pub(crate) fn check_namespaces(
    node: &dyn AdminNode,
    rights: &ConfigRights,
    wanted: &[(String, NamespaceInfo)],
) -> Result<Vec<String>, ApiError> {
    if !wanted.is_empty() && !rights.may_create_namespaces() {
        let why = "creating a namespace needs the admin token or the role administer";
        return Err(ApiError::Forbidden { why });
    }
    let mut missing = Vec::new();
    for (id, info) in wanted {
        check_id(id).map_err(invalid)?;
        NamespaceInfo::new(&info.name, info.description.as_deref()).map_err(invalid)?;
        if is_missing(&node.meta(), id) {
            missing.push(id.clone());
        }
    }
    Ok(missing)
}

/// Checks namespaces, creates those that do not exist, and returns their ids.
pub(crate) async fn create_namespaces(
    node: &dyn AdminNode,
    rights: &ConfigRights,
    wanted: &[(String, NamespaceInfo)],
) -> Result<Vec<String>, ApiError> {
    check_namespaces(node, rights, wanted)?;
    let mut created = Vec::new();
    for (id, info) in wanted {
        let is_new = Cell::new(false);
        let decide = |state: &MetaState| {
            is_new.set(is_missing(state, id));
            let command = is_new.get().then(|| namespaces::put_command(state, id, info));
            Ok(command.transpose().map_err(|full| full.to_string()))
        };
        settings::change(node, decide).await?.map_err(|why| ApiError::Conflict { why })?;
        if is_new.get() {
            created.push(id.clone());
        }
    }
    Ok(created)
}

fn is_missing(state: &MetaState, namespace: &str) -> bool {
    namespace != DEFAULT_NAMESPACE && !namespaces::is_created(state, namespace)
}

fn report(
    store: &ConfigStore,
    mut memory_limit: usize,
    entries: &[Arc<ConfigEntry>],
    on_conflict: ImportAction,
) -> ImportReport {
    let bytes = |entry: &ConfigEntry| entry.content_bytes() as i64;
    let mut report = ImportReport {
        free_entries: limits::CONFIG_ENTRIES_MAX.saturating_sub(store.len_with_gray()),
        free_bytes: limits::CONFIG_TOTAL_BYTES_MAX.saturating_sub(store.bytes()),
        ..ImportReport::default()
    };
    for entry in entries {
        let current = store.find(entry.id());
        let action = match current {
            None => ImportAction::Create,
            Some(current) if current.is_equivalent(entry) => ImportAction::Unchanged,
            Some(_) => on_conflict,
        };
        if matches!(action, ImportAction::Create | ImportAction::Overwrite) {
            report.added_bytes += bytes(entry) - current.map_or(0, |it| bytes(it));
            report.added_memory_bytes +=
                entry.memory_bytes() as i64 - current.map_or(0, |it| it.memory_bytes() as i64);
        }
        report.actions.push(action);
    }
    if report.actions.contains(&ImportAction::Create) {
        memory_limit = memory_for_new_entries(memory_limit);
    }
    report.free_memory_bytes = memory_limit.saturating_sub(store.memory_bytes());
    report
}

/// The number of entries and their keys, for the audit log.
pub(crate) fn audit_detail(entries: &[Arc<ConfigEntry>]) -> String {
    let keys: Vec<_> = entries.iter().map(|it| it.to_string()).collect();
    format!("entries={} keys={}", keys.len(), keys.join(","))
}
