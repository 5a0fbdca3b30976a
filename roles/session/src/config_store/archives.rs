//! Exports and imports entries as zip files, each on a thread of its own.

use std::io::Cursor;
use std::sync::Arc;

use bytes::Bytes;
use rollcall_base::admin_api::import_report::ImportAction;
use rollcall_base::audit::Event;
use rollcall_base::config_store::archive::{
    self, ArchiveError, Export, ExportFormat, UnlistedFiles,
};
use rollcall_base::config_store::transfer::{ImportMemory, export_body};
use rollcall_base::messages::control::{ConfigClient, ImportConfigs};
use rollcall_core::access::Caller;
use rollcall_io::clock::Clock;
use rollcall_io::http::HttpBody;
use rollcall_meta_core::auth::Permission;
use rollcall_meta_core::config_store::{ConfigEntry, ConfigKey, in_batches};
use rollcall_protocol::nacos::Form;
use rollcall_protocol::refusal::Refusal;
use rollcall_protocol::support::transfer_memory::{TransferKind, TransferReservation};

use super::{ClientConfigs, FoundConfigs};
use crate::transfers::off_core;

/// The JSON around one name in the report of an import.
const REPORT_ITEM_BYTES: usize = 32;
/// The longest escape in JSON.
const JSON_ESCAPE_BYTES: usize = 6;

/// A request to import the zip file in a multipart form.
pub(crate) struct ImportUpload {
    pub(crate) content_type: Vec<u8>,
    pub(crate) body: Bytes,
    pub(crate) namespace: String,
    /// What happens to an entry that exists.
    pub(crate) policy: ImportAction,
}

/// What an import has done.
#[derive(Default)]
pub(crate) struct ImportOutcome {
    pub(crate) written: usize,
    pub(crate) failed: Option<ConfigKey>,
    pub(crate) skipped: Vec<ConfigKey>,
    /// What else is left out, each as `NAME: reason`.
    pub(crate) unrecognized: Vec<String>,
    /// The memory for a response that names all of these.
    pub(crate) memory: TransferReservation,
}

impl ImportOutcome {
    /// Whether the import had no entry.
    pub(crate) fn is_empty(&self) -> bool {
        self.written == 0 && self.failed.is_none() && self.skipped.is_empty()
    }
}

/// Why an import has failed.
pub(crate) enum ImportFailure {
    Unusable(ArchiveError),
    Refused(Refusal),
}

impl From<Refusal> for ImportFailure {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl ClientConfigs {
    /// A zip file of the entries that a search found, which is compressed while it is sent.
    pub(crate) async fn export_configs(
        &self,
        caller: &Caller,
        found: FoundConfigs,
        format: ExportFormat,
    ) -> Result<HttpBody, Refusal> {
        let permit = self.archives.acquire(caller.peer.ip()).await?;
        let namespace = found.entries.first().map_or("", |it| it.key().namespace());
        let object = format!("{namespace}/*/* ({} entries)", found.entries.len());
        super::audit_line(Event::Export, caller, &object).log();
        export_body(&self.transfer_memory, found.entries, format, Box::new(permit)).await
    }

    /// Stores the entries of a zip file, if the caller may write all of them.
    pub(crate) async fn import_configs(
        &self,
        caller: &Caller,
        upload: ImportUpload,
    ) -> Result<ImportOutcome, ImportFailure> {
        let (grant, permission) = (self.config_grant(caller), Permission::WriteConfig);
        self.guard.borrow().check_any_config(&grant, permission)?;
        let client = self.client(caller);
        let _permit = self.archives.acquire(caller.peer.ip()).await?;
        // The entries are compared with those of this node.
        self.control.catch_up(caller.peer.ip()).await?;
        let (policy, guard) = (upload.policy, self.guard.borrow().clone());
        let mut memory = ImportMemory::new(Arc::clone(&self.transfer_memory));
        let unpacked = off_core(move || {
            let Export { entries, mut invalid, warnings, .. } = unpack(&upload, &mut memory)?;
            entries.iter().try_for_each(|it| guard.check_config(&grant, permission, it.key()))?;
            invalid.extend(warnings);
            Ok::<_, ImportFailure>((entries, invalid, memory))
        });
        let (entries, unrecognized, _memory) = unpacked.await??;
        Ok(self
            .store_import(
                client,
                entries,
                policy,
                unrecognized.into_iter().map(String::from).collect(),
            )
            .await?)
    }

    /// Passes the entries to the importer of the control executor, one batch at a time.
    pub(super) async fn store_import(
        &self,
        client: ConfigClient,
        entries: Vec<ConfigEntry>,
        policy: ImportAction,
        unrecognized: Vec<String>,
    ) -> Result<ImportOutcome, Refusal> {
        let now_ms = Clock::now().wall_ms;
        let prepared = off_core(move || {
            let skippable = if policy == ImportAction::Overwrite { &[] } else { &entries[..] };
            let report_bytes = report_memory_bytes(skippable, &unrecognized);
            let entries = entries.into_iter().map(|it| Arc::new(it.with_times(now_ms, now_ms)));
            (in_batches(entries), unrecognized, report_bytes)
        });
        let (batches, unrecognized, report_bytes) = prepared.await?;
        // A refusal after the writes would hide that they have happened.
        let memory = self.reserve(TransferKind::Response, report_bytes).await?;
        let mut outcome = ImportOutcome { unrecognized, memory, ..ImportOutcome::default() };
        for batch in batches {
            let actions = if outcome.failed.is_some() {
                Ok(vec![ImportAction::Skip; batch.len()])
            } else {
                let request = ImportConfigs(Box::new(client.clone()), batch.clone(), policy);
                self.control.write_config(request).await.unwrap_or_else(|it| Err((0, it)))
            };
            let actions = actions.map_err(|(stored, it)| {
                let written = outcome.written + stored;
                Refusal::new(
                    it.kind,
                    format!("the import stopped after {written} entries: {}", it.message),
                )
            })?;
            for (entry, action) in batch.iter().zip(actions) {
                match action {
                    ImportAction::Abort if outcome.failed.is_none() => {
                        outcome.failed = Some(entry.key().clone())
                    }
                    ImportAction::Abort | ImportAction::Skip => {
                        outcome.skipped.push(entry.key().clone())
                    }
                    _ => outcome.written += 1,
                }
            }
        }
        Ok(outcome)
    }
}

/// The memory of a report, whose names exist twice while it is encoded.
fn report_memory_bytes(skipped: &[ConfigEntry], unrecognized: &[String]) -> usize {
    let keys = skipped.iter().map(|it| it.key().group().len() + it.key().data_id().len());
    let lines = unrecognized.iter().map(|line| {
        let escaped = line.bytes().filter(|it| matches!(it, ..b' ' | b'"' | b'\\'));
        line.len() + escaped.count() * JSON_ESCAPE_BYTES
    });
    keys.chain(lines).map(|bytes| 2 * (REPORT_ITEM_BYTES + bytes)).sum()
}

/// A form without a file is an empty export.
fn unpack(upload: &ImportUpload, memory: &mut ImportMemory) -> Result<Export, ImportFailure> {
    let Some(zip) = Form::file(&upload.content_type, &upload.body, "file") else {
        return Ok(Export::default());
    };
    memory.add(zip.len().saturating_add(archive::directory_memory_bytes(zip)))?;
    let mut reserved = Ok(());
    let export = archive::read_within(
        Cursor::new(zip),
        &upload.namespace,
        UnlistedFiles::Skip,
        &mut |bytes| {
            reserved = memory.add(bytes);
            reserved.is_ok()
        },
    );
    reserved?;
    export.map_err(ImportFailure::Unusable)
}
