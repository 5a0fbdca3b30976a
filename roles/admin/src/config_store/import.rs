//! Stores a batch of config entries, or finds out what that would do. Nacos clients, the commands, the console
//! and restores all import here.

pub mod reviews;
mod writer;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use rollcall_base::admin_api::import_report::{ImportAction, ImportReport};
use rollcall_base::config_store::aes;
use rollcall_base::config_store::kind::with_implied_kind;
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_meta_core::MetaState;
use rollcall_meta_core::auth::Rights;
use rollcall_meta_core::config_store::{
    ConfigEntry, ConfigStore, KeptAttributes, memory_for_new_entries,
};
use rollcall_meta_core::namespaces::{self, UnusableId};
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::nacos::tools::namespaces::NamespaceInfo;

use super::{ConfigEditor, ScopedConfigs, invalid};
use crate::config_store::namespace_reuse;
use crate::operations::settings;
pub(super) use writer::ImportWriter;

/// A batch that the caller may write, compared with the store.
pub struct CheckedImport {
    /// Those that the caller may read are [`completed`].
    entries: Vec<Arc<ConfigEntry>>,
    /// For each entry, the attributes that its source does not name.
    omitted: Vec<KeptAttributes>,
    pub report: ImportReport,
    /// The store at the time of the comparison.
    store: ConfigStore,
    /// The action for an entry that exists and differs.
    on_conflict: ImportAction,
    consent: Consent,
}

/// What the caller has agreed to replace. It decides about an entry that changes after the comparison.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Consent {
    /// Whatever the policy allows, so the entry is compared again.
    Policy,
    /// Only what a preview has shown, so the import stops.
    Preview,
    /// What the policy allows in Nacos. Every existing entry is a conflict, the entries before an abort are
    /// stored.
    Nacos,
}

impl CheckedImport {
    /// Checks a batch without storing it. An empty attribute leaves the stored one as it is.
    pub fn new(
        configs: &ScopedConfigs,
        entries: Vec<Arc<ConfigEntry>>,
        on_conflict: ImportAction,
        consent: Consent,
    ) -> Result<Self, ApiError> {
        let omitted = entries.iter().map(|it| KeptAttributes::empty_in(it)).collect();
        Self::with_omitted(configs, entries, omitted, on_conflict, consent)
    }

    /// Like [`Self::new`], but only the attributes that are `omitted` of each entry stay as they are.
    pub fn with_omitted(
        configs: &ScopedConfigs,
        entries: Vec<Arc<ConfigEntry>>,
        omitted: Vec<KeptAttributes>,
        on_conflict: ImportAction,
        consent: Consent,
    ) -> Result<Self, ApiError> {
        let mut keys = BTreeSet::new();
        for entry in &entries {
            configs.check_write(entry.key())?;
            if !keys.insert(entry.id()) && consent != Consent::Nacos {
                return Err(invalid(message!(
                    "import_repeated",
                    "config entry {entry} is repeated",
                    entry
                )));
            }
        }
        let store = configs.node.configs().clone();
        let report = ImportReport::default();
        let mut checked =
            Self { entries, omitted, report, store: store.clone(), on_conflict, consent };
        (0..checked.entries.len()).for_each(|index| checked.complete(configs, index, &store));
        checked.report = checked.compare(configs, configs.node.facts().configs.memory_limit);
        Ok(checked)
    }

    /// Writes each entry on the condition that it is as it was compared, and corrects the report by the results.
    /// An error says how many entries were stored before it.
    pub async fn store(&mut self, editor: &ConfigEditor<'_>) -> Result<(), ApiError> {
        let mut actions = self.entries.iter().zip(&self.report.actions);
        if let Some((entry, _)) = actions.find(|(_, action)| **action == ImportAction::Abort) {
            return Err(ApiError::Conflict { why: conflict(editor.configs, entry) });
        }
        if let Some(why) = self.report.lack_of_room() {
            let why = message!("store_full", "the config store is full: {why}", why);
            return Err(ApiError::Conflict { why });
        }
        let is_written =
            |it: &&ImportAction| matches!(it, ImportAction::Create | ImportAction::Overwrite);
        let total = self.report.actions.iter().filter(is_written).count();
        let (stored, result) = ImportWriter::new(editor, self).run().await;
        result.map_err(ApiError::from).map_err(|mut error| {
            if let ApiError::Conflict { why } | ApiError::Unavailable { why } = &mut error
                && !stored.is_empty()
            {
                *why = message!(
                    "import_partly",
                    "{why}; {stored} of {total} entries were stored",
                    why = &*why,
                    total,
                    stored = stored.len()
                );
            }
            error
        })
    }

    /// The entries that the store has once the batch is stored.
    pub fn taken(&self) -> Vec<Arc<ConfigEntry>> {
        let all = self.entries.iter().zip(&self.report.actions);
        let taken = all.filter(|(_, it)| !matches!(it, ImportAction::Skip | ImportAction::Abort));
        taken.map(|(entry, _)| Arc::clone(entry)).collect()
    }

    /// The stored version that an entry of the batch was compared with, if the caller may read it.
    pub fn counterpart(
        &self,
        configs: &ScopedConfigs,
        entry: &ConfigEntry,
    ) -> Option<Arc<ConfigEntry>> {
        self.store.counterpart(entry).filter(|it| configs.may_read(it.key())).cloned()
    }

    /// Feeds what is written, and what that replaces, into a checksum.
    pub fn hash(&self, configs: &ScopedConfigs, hasher: &mut impl Hasher) {
        for (entry, &action) in self.entries.iter().zip(&self.report.actions) {
            (entry.key(), value_of(entry), action as u8).hash(hasher);
            if let Some(old) =
                self.store.get(entry.key()).filter(|_| action == ImportAction::Overwrite)
            {
                // A short content can be found from a checksum of it.
                let value = configs.may_read(old.key()).then(|| value_of(old));
                (old.modified_ms(), value).hash(hasher);
            }
        }
    }

    /// Completes one entry with what the caller may read of `store`.
    fn complete(&mut self, rights: &Rights, index: usize, store: &ConfigStore) {
        let (entry, empty) = (&mut self.entries[index], ConfigStore::default());
        let store = if rights.may_read(entry.key()) { store } else { &empty };
        *entry = completed(entry, self.omitted[index], store);
    }

    /// What happens to an entry, given the `current` one. It shows nothing of content that the caller may not read.
    fn decide(
        &self,
        rights: &Rights,
        current: Option<&Arc<ConfigEntry>>,
        entry: &ConfigEntry,
    ) -> ImportAction {
        let compares = self.consent != Consent::Nacos && rights.may_read(entry.key());
        match current {
            None => ImportAction::Create,
            Some(it) if compares && it.is_equivalent(entry) => ImportAction::Unchanged,
            Some(_) => self.on_conflict,
        }
    }

    fn compare(&self, rights: &Rights, mut memory_limit: usize) -> ImportReport {
        let (store, mut is_aborted) = (&self.store, false);
        let bytes = |entry: &ConfigEntry| entry.content_bytes() as i64;
        let mut report = ImportReport {
            free_entries: limits::CONFIG_ENTRIES_MAX.saturating_sub(store.len_all()),
            free_bytes: limits::CONFIG_TOTAL_BYTES_MAX.saturating_sub(store.bytes()),
            ..ImportReport::default()
        };
        for entry in &self.entries {
            let current = store.counterpart(entry);
            let action =
                if is_aborted { ImportAction::Skip } else { self.decide(rights, current, entry) };
            is_aborted |= action == ImportAction::Abort && self.consent == Consent::Nacos;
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
}

/// An entry with the stored values of the attributes that its source has `omitted`.
fn completed(
    entry: &Arc<ConfigEntry>,
    omitted: KeptAttributes,
    store: &ConfigStore,
) -> Arc<ConfigEntry> {
    let own = ConfigEntry::clone(entry);
    let entry = match store.counterpart(entry) {
        Some(current) => own.keeping(current, KeptAttributes { data_key: false, ..omitted }),
        None if omitted.kind => with_implied_kind(own),
        None => own,
    };
    Arc::new(if omitted.data_key {
        kept_encrypted(store.with_known_data_key(entry), store)
    } else {
        entry
    })
}

/// A plain file does not end the encryption of an entry of the AES plugin.
fn kept_encrypted(entry: ConfigEntry, store: &ConfigStore) -> ConfigEntry {
    let current = store.counterpart(&entry).filter(|_| entry.data_key().is_empty());
    let sealed = current.and_then(|it| aes::seal(it.key().data_id(), entry.content(), &[it]));
    let sealed = sealed.and_then(|(content, data_key)| {
        entry.clone().with_content(content.into()).ok()?.with_data_key(&data_key).ok()
    });
    sealed.unwrap_or(entry)
}

fn value_of(entry: &ConfigEntry) -> [&str; 6] {
    [entry.md5(), entry.kind(), entry.app(), entry.description(), entry.tags(), entry.data_key()]
}

fn conflict(rights: &Rights, entry: &ConfigEntry) -> Message {
    match rights.may_read(entry.key()) {
        true => message!("import_differs", "config entry {entry} exists and differs", entry),
        false => message!(
            "import_unreadable",
            "config entry {entry} exists, and you may not read it to compare it",
            entry
        ),
    }
}

/// Checks namespaces without creating them, and returns the ids of those that do not exist.
pub fn check_namespaces(
    configs: &ScopedConfigs,
    wanted: &[(String, NamespaceInfo)],
) -> Result<Vec<String>, ApiError> {
    if !wanted.is_empty() && !configs.may_change_namespaces() {
        let why = message!(
            "namespace_needs_administer",
            "creating a namespace needs the admin token or the role administer"
        );
        return Err(ApiError::Forbidden { why });
    }
    let mut missing = Vec::new();
    for (id, info) in wanted {
        if let Err(UnusableId::Invalid(why)) = namespaces::check_new_id(id) {
            return Err(invalid(why));
        }
        NamespaceInfo::new(&info.name, info.description.as_deref()).map_err(invalid)?;
        if is_missing(&configs.node.meta(), id) {
            missing.push(id.clone());
        }
    }
    Ok(missing)
}

/// Checks namespaces, creates those that do not exist, and returns their ids.
pub async fn create_namespaces(
    configs: &ScopedConfigs,
    wanted: &[(String, NamespaceInfo)],
) -> Result<Vec<String>, ApiError> {
    let node = &*configs.node;
    check_namespaces(configs, wanted)?;
    let mut created = Vec::new();
    for (id, info) in wanted {
        let prepared = namespace_reuse::before_creation(node, id).await;
        prepared.map_err(|error| ApiError::Unavailable { why: error.to_message() })?;
        let is_new = Cell::new(false);
        let decide = |state: &MetaState| {
            is_new.set(is_missing(state, id));
            let command = is_new.get().then(|| namespaces::put_command(state, id, info));
            Ok(command.transpose().map_err(|full| full.to_message()))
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

/// The number of entries and their keys, for the audit log.
pub fn audit_detail(entries: &[Arc<ConfigEntry>]) -> String {
    let keys: Vec<_> = entries.iter().map(|it| it.to_string()).collect();
    format!("entries={} keys={}", keys.len(), keys.join(","))
}
