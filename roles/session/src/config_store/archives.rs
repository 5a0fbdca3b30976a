//! Exports and imports entries as zip files, each on a thread of its own.

use std::io::Cursor;
use std::sync::Arc;

use bytes::Bytes;
use rollcall_base::config_store::archive::{
    self, ArchiveError, Export, ExportFormat, UnlistedFiles,
};
use rollcall_base::config_store::transfer::{ImportMemory, export_body};
use rollcall_base::messages::control::CreateConfigs;
use rollcall_core::access::Caller;
use rollcall_core::config_store::{ConfigOutcome, ImportPlan, ImportPolicy};
use rollcall_io::clock::Clock;
use rollcall_io::http::HttpBody;
use rollcall_meta_core::auth::Permission;
use rollcall_meta_core::config_store::ConfigKey;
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
    pub(crate) policy: ImportPolicy,
}

/// What an import has done.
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
        let _permit = self.archives.acquire(caller.peer.ip()).await?;
        // An entry that only this node still has must not be reported as existing.
        if upload.policy != ImportPolicy::Overwrite {
            self.control.catch_up(caller.peer.ip()).await?;
        }
        let policy = upload.policy;
        let (guard, store, now_ms) =
            (self.guard.borrow().clone(), self.configs(), Clock::now().wall_ms);
        let mut memory = ImportMemory::new(Arc::clone(&self.transfer_memory));
        let planned = off_core(move || {
            let Export { entries, mut invalid, warnings, .. } = unpack(&upload, &mut memory)?;
            entries.iter().try_for_each(|it| guard.check_config(&grant, permission, it.key()))?;
            invalid.extend(warnings);
            let plan = ImportPlan::new(&store, entries, policy, now_ms);
            Ok::<_, ImportFailure>((plan, invalid, memory))
        });
        let (plan, unrecognized, _unpacked) = planned.await??;
        Ok(self.store_import(caller, plan, policy, unrecognized).await?)
    }

    /// Carries out a plan whose entries the caller may write.
    pub(super) async fn store_import(
        &self,
        caller: &Caller,
        plan: ImportPlan,
        policy: ImportPolicy,
        unrecognized: Vec<String>,
    ) -> Result<ImportOutcome, Refusal> {
        let measured = off_core(move || {
            let report_bytes = report_memory_bytes(&plan.skipped, &unrecognized);
            (plan, unrecognized, report_bytes)
        });
        let (mut plan, unrecognized, report_bytes) = measured.await?;
        // A refusal after the writes would hide that they have happened.
        let memory = self.reserve(TransferKind::Response, report_bytes).await?;
        let mut written = 0;
        self.carry_out(caller, &mut plan, policy, &mut written).await.map_err(|it| {
            let message = format!("the import stopped after {written} entries: {}", it.message);
            Refusal::new(it.kind, message)
        })?;
        let ImportPlan { failed, skipped, .. } = plan;
        Ok(ImportOutcome { written, failed, skipped, unrecognized, memory })
    }

    /// Sends the writes of a plan, and records their results in it and in `written`.
    async fn carry_out(
        &self,
        caller: &Caller,
        plan: &mut ImportPlan,
        policy: ImportPolicy,
        written: &mut usize,
    ) -> Result<(), Refusal> {
        for (command, kept) in std::mem::take(&mut plan.overwrites) {
            let count = command.keys().count();
            self.write_config(caller, command, kept, TransferReservation::default()).await?;
            *written += count;
        }
        while let Some(entries) = plan.creations.pop_front() {
            let request = CreateConfigs(Box::new(caller.clone()), entries.clone());
            let mut result = Ok(());
            for (entry, outcome) in entries.iter().zip(self.control.write_config(request).await?) {
                match outcome {
                    Ok(ConfigOutcome::Written) => *written += 1,
                    Ok(ConfigOutcome::Conflict) => plan.on_exists(entry.key().clone(), policy),
                    Err(refusal) => result = result.and(Err(refusal)),
                }
            }
            result?;
        }
        Ok(())
    }
}

/// The memory of a report, whose names exist twice while it is encoded.
fn report_memory_bytes(skipped: &[ConfigKey], unrecognized: &[String]) -> usize {
    let keys = skipped.iter().map(|it| it.group().len() + it.data_id().len());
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
