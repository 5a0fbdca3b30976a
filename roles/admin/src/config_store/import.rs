//! Stores a batch of config entries, or finds out what that would do.

pub(crate) mod reviews;
mod writer;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;

use rollcall_base::admin_api::import_report::{ImportAction, ImportReport};
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_meta_core::MetaState;
use rollcall_meta_core::config_store::{ConfigEntry, ConfigStore, memory_for_new_entries};
use rollcall_meta_core::namespaces::{self, UnusableId};
use rollcall_protocol::nacos::tools::namespaces::NamespaceInfo;

use super::{ConfigEditor, invalid};
use crate::auth::config_store_rights::ConfigRights;
use crate::node::AdminNode;
use crate::operations::{namespace_reuse, settings};
use writer::ImportWriter;

/// A batch that the caller may write, compared with the store.
pub(crate) struct CheckedImport {
    pub(crate) entries: Vec<Arc<ConfigEntry>>,
    pub(crate) report: ImportReport,
    /// The store at the time of the comparison.
    pub(crate) store: ConfigStore,
    /// The action for an entry that exists and differs.
    on_conflict: ImportAction,
}

/// What the caller has agreed to replace. It decides about an entry that changes after the comparison.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Consent {
    /// Whatever the policy allows, so the entry is compared again.
    Policy,
    /// Only what a preview has shown, so the import stops.
    Preview,
}

impl CheckedImport {
    /// Checks a batch without storing it.
    pub(crate) fn new(
        node: &dyn AdminNode,
        rights: &ConfigRights,
        entries: Vec<Arc<ConfigEntry>>,
        on_conflict: ImportAction,
    ) -> Result<Self, ApiError> {
        let mut keys = BTreeSet::new();
        for entry in &entries {
            rights.check_write(entry.key())?;
            if !keys.insert(entry.id()) {
                return Err(invalid(format!("config entry {entry} is repeated")));
            }
        }
        let memory_limit = node.facts().configs.memory_limit;
        let store = node.meta().configs().clone();
        let report = report(&store, rights, memory_limit, &entries, on_conflict);
        Ok(Self { entries, report, store, on_conflict })
    }

    /// Writes each entry on the condition that it is as it was compared, and corrects the report by the results.
    pub(crate) async fn store(
        &mut self,
        editor: &ConfigEditor<'_>,
        consent: Consent,
    ) -> Result<(), ApiError> {
        let mut actions = self.entries.iter().zip(&self.report.actions);
        if let Some((entry, _)) = actions.find(|(_, action)| **action == ImportAction::Abort) {
            return Err(ApiError::Conflict { why: conflict(editor.rights, entry) });
        }
        if let Some(why) = self.report.lack_of_room() {
            let why = format!("the config store is full: {why}");
            return Err(ApiError::Conflict { why });
        }
        ImportWriter::new(editor, self, consent).run().await
    }

    /// The entries that the store has once the batch is stored.
    pub(crate) fn taken(&self) -> Vec<Arc<ConfigEntry>> {
        let all = self.entries.iter().zip(&self.report.actions);
        let taken = all.filter(|(_, it)| !matches!(it, ImportAction::Skip | ImportAction::Abort));
        taken.map(|(entry, _)| Arc::clone(entry)).collect()
    }
}

/// What happens to an entry, given the `current` one. It shows nothing of content that the caller may not read.
fn decide(
    rights: &ConfigRights,
    current: Option<&Arc<ConfigEntry>>,
    entry: &ConfigEntry,
    on_conflict: ImportAction,
) -> ImportAction {
    match current {
        None => ImportAction::Create,
        Some(it) if rights.may_read(it.key()) && it.is_equivalent(entry) => ImportAction::Unchanged,
        Some(_) => on_conflict,
    }
}

fn conflict(rights: &ConfigRights, entry: &ConfigEntry) -> String {
    match rights.may_read(entry.key()) {
        true => format!("config entry {entry} exists and differs"),
        false => format!("config entry {entry} exists, and you may not read it to compare it"),
    }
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
        if let Err(UnusableId::Invalid(why)) = namespaces::check_new_id(id) {
            return Err(invalid(why));
        }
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
        let prepared = namespace_reuse::before_creation(node, id).await;
        prepared.map_err(|error| ApiError::Unavailable { why: error.to_string() })?;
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
    namespaces::check_new_id(namespace).is_ok() && !namespaces::is_created(state, namespace)
}

fn report(
    store: &ConfigStore,
    rights: &ConfigRights,
    mut memory_limit: usize,
    entries: &[Arc<ConfigEntry>],
    on_conflict: ImportAction,
) -> ImportReport {
    let bytes = |entry: &ConfigEntry| entry.content_bytes() as i64;
    let mut report = ImportReport {
        free_entries: limits::CONFIG_ENTRIES_MAX.saturating_sub(store.len_all()),
        free_bytes: limits::CONFIG_TOTAL_BYTES_MAX.saturating_sub(store.bytes()),
        ..ImportReport::default()
    };
    for entry in entries {
        let current = store.counterpart(entry);
        let action = decide(rights, current, entry, on_conflict);
        // The size of an entry is a part of its content.
        let readable = current.filter(|it| rights.may_read(it.key()));
        report.uncompared += usize::from(current.is_some() && readable.is_none());
        if matches!(action, ImportAction::Create | ImportAction::Overwrite) {
            report.added_bytes += bytes(entry) - readable.map_or(0, |it| bytes(it));
            report.added_memory_bytes +=
                entry.memory_bytes() as i64 - readable.map_or(0, |it| it.memory_bytes() as i64);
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
