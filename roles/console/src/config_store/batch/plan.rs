//! What storing a batch would do, by the checks of `rollcall config import`.

use std::hash::{DefaultHasher, Hash, Hasher};

use rollcall_admin::config_store::import::{self, CheckedImport, Consent};
use rollcall_admin::config_store::{ScopedConfigs, sdk_size};
use rollcall_admin::operations::settings;
use rollcall_base::admin_api::import_report::{ImportAction, ImportReport};
use rollcall_base::http::reply::ApiError;
use rollcall_meta_core::namespaces;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

use super::{BatchFields, EntryBatch};
use crate::PageContext;

/// A batch that the user may write, compared with the store.
pub(super) struct BatchPlan {
    /// Its namespaces are only those to create.
    pub(super) batch: EntryBatch,
    pub(super) checked: CheckedImport,
    /// Why the batch cannot be stored.
    pub(super) obstacles: Vec<Message>,
    pub(super) checksum: String,
}

impl BatchPlan {
    pub(super) async fn new(
        context: &PageContext<'_>,
        mut batch: EntryBatch,
        fields: &BatchFields,
    ) -> Result<Self, ApiError> {
        let PageContext { node, configs, .. } = *context;
        sdk_size::check(&batch.entries).map_err(|why| ApiError::Invalid { why })?;
        let check = async |entries| {
            settings::require_current(node).await?;
            CheckedImport::new(configs, entries, fields.on_conflict, Consent::Preview)
        };
        let taken = check(batch.entries.clone()).await?.taken();
        batch.warnings.extend(configs.warnings(&taken).await);
        // The warnings can take seconds. A change during them must end in a new preview, before any write.
        let checked = check(batch.entries.clone()).await?;
        batch.warnings.extend(checked.report.uncompared_note());
        let obstacles = obstacles(&batch, &checked.report, fields);
        keep_new_namespaces(context, &mut batch)?;
        let checksum = checksum(&batch, &checked, configs);
        Ok(Self { batch, checked, obstacles, checksum })
    }

    /// Checks that the batch can be stored, and that the user has seen this plan.
    pub(super) fn check_reviewed(&self, checksum: &str) -> Result<(), ApiError> {
        let why = match self.obstacles.first() {
            Some(why) => why.clone(),
            None if checksum == self.checksum => return Ok(()),
            None => message!(
                "batch_changed",
                "the entries have changed since the preview; check the new one"
            ),
        };
        Err(ApiError::Conflict { why })
    }
}

fn keep_new_namespaces(context: &PageContext<'_>, batch: &mut EntryBatch) -> Result<(), ApiError> {
    if context.configs.may_change_namespaces() {
        let mut new = import::check_namespaces(context.configs, &batch.namespaces)?;
        new.sort();
        batch.namespaces.retain(|(id, _)| new.binary_search(id).is_ok());
        return Ok(());
    }
    let settings = context.node.meta();
    let new = batch
        .namespaces
        .drain(..)
        .filter(|(id, _)| !(context.sees_namespace(id) && namespaces::is_created(&settings, id)));
    batch.warnings.extend(new.map(|(id, _)| {
        message!(
            "batch_no_display_name",
            "namespace {id} gets no display name, because you may not create namespaces",
            id
        )
    }));
    Ok(())
}

fn obstacles(batch: &EntryBatch, report: &ImportReport, fields: &BatchFields) -> Vec<Message> {
    if batch.entries.is_empty() && batch.namespaces.is_empty() {
        return vec![message!("batch_no_entries", "the files have no entry to import")];
    }
    let mut obstacles = Vec::new();
    if !batch.invalid.is_empty() && !fields.skips_invalid {
        obstacles.push(message!(
            "batch_invalid",
            "some entries are invalid; correct them, or choose to skip them"
        ));
    }
    if report.actions.contains(&ImportAction::Abort) {
        obstacles.push(message!(
            "batch_conflicts",
            "some entries exist and differ; choose to keep or to overwrite them"
        ));
    }
    obstacles.extend(report.lack_of_room());
    obstacles
}

/// Covers what is written and what it replaces. It detects changes, and grants nothing.
fn checksum(batch: &EntryBatch, checked: &CheckedImport, configs: &ScopedConfigs) -> String {
    let mut hasher = DefaultHasher::new();
    checked.hash(configs, &mut hasher);
    for (id, info) in &batch.namespaces {
        (id, &info.name, &info.description).hash(&mut hasher);
    }
    format!("{:016x}", hasher.finish())
}
