//! Stores a batch of configuration entries, or finds out what that would do.

use std::collections::BTreeSet;
use std::sync::Arc;

use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_core::meta::config_store::{
    ConfigCommand, ConfigEntry, ConfigStore, KeptAttributes, memory_for_new_entries,
};
use serde::{Deserialize, Serialize};

use super::{ConfigEditor, invalid};
use crate::auth::config_store_rights::ConfigRights;
use crate::node::AdminNode;

/// What an import does with one entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ImportAction {
    /// The entry does not exist, and is created.
    Create,
    /// The entry exists with the same content and attributes, which is no conflict.
    Unchanged,
    /// The entry exists, differs and is replaced.
    Overwrite,
    /// The entry exists, differs and is kept.
    Skip,
    /// The entry exists and differs, so nothing is stored.
    Abort,
}

/// What a batch does to the store as this node has it.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ImportReport {
    /// One action for each entry, in order.
    pub actions: Vec<ImportAction>,
    /// How much the contents grow.
    pub added_bytes: i64,
    /// The room in the store before the batch.
    pub free_entries: usize,
    /// The free bytes in the store before the batch.
    pub free_bytes: usize,
    /// How much the memory of the entries grows. An earlier release does not report memory.
    #[serde(default)]
    pub added_memory_bytes: i64,
    /// The memory that is free for the batch.
    #[serde(default)]
    pub free_memory_bytes: usize,
}

impl ImportReport {
    /// Why the store cannot take all of the entries.
    pub fn lack_of_room(&self) -> Option<String> {
        let entries = self.actions.iter().filter(|it| **it == ImportAction::Create).count();
        let [bytes, memory] = [self.added_bytes, self.added_memory_bytes]
            .map(|it| usize::try_from(it).unwrap_or_default());
        if entries > self.free_entries || bytes > self.free_bytes {
            return Some(format!(
                "the import adds {entries} entries and {bytes} bytes, but the store has room for {} entries and {} bytes",
                self.free_entries, self.free_bytes
            ));
        }
        (memory > self.free_memory_bytes).then(|| format!(
            "the import takes {memory} bytes of memory, but the memory budget of the smallest node has room for {}; delete entries or add memory",
            self.free_memory_bytes
        ))
    }
}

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
            return Err(invalid(format!("configuration entry {entry} is repeated")));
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
        let why = format!("configuration entry {entry} exists and differs");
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
            Some(current) if current.has_same_value(entry) => ImportAction::Unchanged,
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
