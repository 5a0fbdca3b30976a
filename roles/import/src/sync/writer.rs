//! The requests that change the target of a sync. Each is conditional, so a simultaneous edit stays.

use rollcall_base::admin_api::config_store::{EntryDescription, EntryWrite};
use rollcall_base::admin_api::import_report::{ImportAction, ImportReport};
use rollcall_meta_core::config_store::ConfigKey;
use rollcall_protocol::nacos::tools::namespaces::NamespaceInfo;
use serde_json::{Value, json};

use super::ledger::{LedgerMark, LedgerPage};
use super::listing::EntryState;
use super::store::{StoreClient, key_query};
use crate::config_store::record::VersionRecord;
use crate::response::{Lenient, decode};
use crate::{Fallible, StatusError};

const PAGE_DESCRIPTION: &str = "Lists the entries that a rollcall command has copied; do not edit";

pub(super) struct TargetWriter<'a>(pub(super) &'a StoreClient);

/// The record of an entry. One from a folder has no times.
pub(super) fn record_of(entry: EntryDescription) -> VersionRecord {
    let [created_ms, modified_ms] =
        [entry.created_ms, entry.modified_ms].map(|it| Lenient(Some(it).filter(|it| *it > 0)));
    VersionRecord { created_ms, modified_ms, ..VersionRecord::from(entry) }
}

impl TargetWriter<'_> {
    /// Creates the entries that do not exist. The report has an action for each record.
    pub(super) fn create(&self, records: &[&VersionRecord]) -> Fallible<ImportReport> {
        let configs = Value::from_iter(records.iter().map(|it| it.to_json()));
        self.import("onConflict=skip", &json!({ "configs": configs }))
    }

    /// Replaces an entry that is as it was listed, and returns the node's warnings.
    pub(super) fn replace(
        &self,
        key: &ConfigKey,
        listed: &EntryState,
        record: &VersionRecord,
    ) -> Fallible<Vec<String>> {
        let mut body = record.changes_from(&self.current(key, listed)?, false);
        body["ifMd5"] = listed.md5.as_str().into();
        Ok(self.set(key, &body)?.warnings.into_iter().map(String::from).collect())
    }

    /// Deletes an entry that is as it was listed.
    pub(super) fn delete(&self, key: &ConfigKey, listed: &EntryState) -> Fallible {
        self.current(key, listed)?;
        let path = format!("/api/config/delete?{}&ifMd5={}", key_query(key), listed.md5);
        self.0.nodes.post(&path, &Value::Null).map(drop)
    }

    /// Stores a page of the ledger, unless another sync has changed it.
    pub(super) fn save(&self, key: &ConfigKey, page: &mut LedgerPage<impl LedgerMark>) -> Fallible {
        let body = json!({
            "content": page.content(), "type": "json", "description": PAGE_DESCRIPTION,
            "ifMd5": page.md5, "ifAbsent": page.md5.is_none(),
        });
        page.on_saved(self.set(key, &body)?.md5);
        Ok(())
    }

    /// Fails unless the key may read and write this page of the ledger. It changes nothing.
    pub(super) fn check_page(&self, key: &ConfigKey) -> Fallible {
        self.0.find(key)?;
        let page = json!({
            "namespace": key.namespace(), "group": key.group(), "dataId": key.data_id(), "content": "{}",
        });
        self.import("onConflict=skip&dryRun=true", &json!({ "configs": [page] })).map(drop)
    }

    /// Returns whether the namespace was missing.
    pub(super) fn create_namespace(
        &self,
        id: &str,
        info: &NamespaceInfo,
        is_dry_run: bool,
    ) -> Fallible<bool> {
        let body = json!({ "configs": [], "namespaces": { id: info } });
        Ok(!self.import(&format!("dryRun={is_dry_run}"), &body)?.created_namespaces.is_empty())
    }

    /// The condition of a write covers only the content, so the attributes are compared just before it.
    fn current(&self, key: &ConfigKey, listed: &EntryState) -> Fallible<VersionRecord> {
        let current = self.0.find(key)?.filter(|it| EntryState::of(it) == *listed);
        current.map(VersionRecord::from).ok_or_else(changed_meanwhile)
    }

    fn set(&self, key: &ConfigKey, body: &Value) -> Fallible<EntryWrite> {
        decode(&self.0.nodes.post(&format!("/api/config/set?{}", key_query(key)), body)?)
    }

    fn import(&self, parameters: &str, body: &Value) -> Fallible<ImportReport> {
        decode(&self.0.nodes.post(&format!("/api/configs/import?{parameters}"), body)?)
    }
}

/// The result of one entry of [`TargetWriter::create`].
pub(super) fn creation_result(action: Option<&ImportAction>) -> Fallible {
    let is_stored = matches!(action, Some(ImportAction::Create | ImportAction::Unchanged));
    is_stored.then_some(()).ok_or_else(changed_meanwhile)
}

fn changed_meanwhile() -> StatusError {
    StatusError::Refused("it was changed in the target meanwhile".to_owned())
}
