//! Writes the entries of an import, each with its own condition and its own result.
//!
//! The writes of a batch are queued together, so they share their commits.

use std::sync::Arc;

use rollcall_base::admin_api::import_report::ImportAction::{
    Abort, Create, Overwrite, Skip, Unchanged,
};
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_meta_core::config_store::{
    ConfigCommand, ConfigCondition, ConfigEntry, ConfigRefusal, ConfigWrite, KeptAttributes,
    in_batches,
};
use rollcall_protocol::message;

use super::{CheckedImport, Consent, completed, conflict};
use crate::config_store::ConfigEditor;
use crate::config_store::editor::WriteError;
use crate::operations::settings;

pub(in crate::config_store) struct ImportWriter<'a> {
    editor: &'a ConfigEditor<'a>,
    import: &'a mut CheckedImport,
    edits_left: usize,
    stored: Vec<Arc<ConfigEntry>>,
}

/// An entry that is not written yet.
struct PlannedWrite {
    /// Its position in the import.
    index: usize,
    /// The entry that it was compared with.
    seen: Option<Arc<ConfigEntry>>,
}

impl<'a> ImportWriter<'a> {
    pub(in crate::config_store) fn new(
        editor: &'a ConfigEditor<'a>,
        import: &'a mut CheckedImport,
    ) -> Self {
        let edits_left = match import.consent {
            Consent::Preview => limits::CONFIG_IMPORT_EDITS_MAX,
            Consent::Policy | Consent::Nacos => 0,
        };
        Self { editor, import, edits_left, stored: Vec::new() }
    }

    /// Returns the entries that were stored, also before an error.
    pub(in crate::config_store) async fn run(
        mut self,
    ) -> (Vec<Arc<ConfigEntry>>, Result<(), WriteError>) {
        let CheckedImport { entries, report, store, .. } = &*self.import;
        let is_written = |index: &usize| matches!(report.actions[*index], Create | Overwrite);
        let planned = (0..entries.len())
            .filter(is_written)
            .map(|index| PlannedWrite { index, seen: store.counterpart(&entries[index]).cloned() });
        let planned = Vec::from_iter(planned);
        let batches = in_batches(planned.iter().map(|it| Arc::clone(&entries[it.index])));
        let mut planned = planned.into_iter();
        for batch in batches {
            if let Err(error) = self.write_batch(planned.by_ref().take(batch.len()).collect()).await
            {
                return (self.stored, Err(error));
            }
        }
        (self.stored, Ok(()))
    }

    async fn write_batch(&mut self, mut planned: Vec<PlannedWrite>) -> Result<(), WriteError> {
        for attempt in 1..=limits::CONFIG_IMPORT_ATTEMPTS_MAX {
            let current = self.compare_again(planned)?;
            planned = self.commit(current, attempt == limits::CONFIG_IMPORT_ATTEMPTS_MAX).await?;
            if planned.is_empty() {
                return Ok(());
            }
            settings::require_current(self.editor.node).await?;
        }
        match self.compare_again(planned)?.first() {
            Some(write) => Err(changed(&self.import.entries[write.index]).into()),
            None => Ok(()),
        }
    }

    /// Decides again about the entries that have changed, and returns those that are still to be written.
    fn compare_again(&mut self, planned: Vec<PlannedWrite>) -> Result<Vec<PlannedWrite>, ApiError> {
        let (store, rights) = (self.editor.node.configs().clone(), self.editor.configs);
        let mut remaining = Vec::new();
        for PlannedWrite { index, seen } in planned {
            let entry = &self.import.entries[index];
            let current = store.counterpart(entry);
            let is_as_seen = match (current, &seen) {
                (Some(current), Some(seen)) => current.has_same_value(seen),
                (current, seen) => current.is_none() && seen.is_none(),
            };
            if is_as_seen {
                remaining.push(PlannedWrite { index, seen });
                continue;
            }
            self.import.complete(rights, index, &store);
            let entry = &self.import.entries[index];
            let action = self.import.decide(rights, current, entry);
            match action {
                Unchanged | Skip => {}
                Abort if self.import.consent == Consent::Nacos => {}
                _ if self.import.consent == Consent::Preview => return Err(changed(entry)),
                Abort => return Err(ApiError::Conflict { why: conflict(rights, entry) }),
                Create | Overwrite => {
                    remaining.push(PlannedWrite { index, seen: current.cloned() })
                }
            }
            self.import.report.actions[index] = action;
        }
        Ok(remaining)
    }

    /// Returns the writes whose condition has failed.
    async fn commit(
        &mut self,
        planned: Vec<PlannedWrite>,
        is_last_attempt: bool,
    ) -> Result<Vec<PlannedWrite>, WriteError> {
        let editor = self.editor;
        let queued = planned.iter().map(|it| editor.queue(self.write(it, is_last_attempt)));
        let (queued, mut conflicts, mut result) = (Vec::from_iter(queued), Vec::new(), Ok(()));
        for (write, pending) in planned.into_iter().zip(queued) {
            let entry = &self.import.entries[write.index];
            match pending.await {
                Ok(0) if editor.configs.may_read(entry.key()) => {
                    self.import.report.actions[write.index] = Unchanged;
                }
                Ok(_) => self.stored.push(Arc::clone(entry)),
                Err(WriteError::Refused(ConfigRefusal::Conflict)) => conflicts.push(write),
                Err(error) => result = result.and(Err(error)),
            }
        }
        result.map(|()| conflicts)
    }

    fn write(&mut self, planned: &PlannedWrite, is_last_attempt: bool) -> ConfigWrite {
        let omitted = self.import.omitted[planned.index];
        let entry =
            completed(&self.import.entries[planned.index], omitted, &self.editor.node.configs());
        let mut expected = ConfigCondition::still(planned.seen.as_deref());
        let (mut kept, mut seen) = (KeptAttributes { data_key: false, ..omitted }, None);
        match &planned.seen {
            _ if self.import.consent == Consent::Nacos && self.import.on_conflict == Overwrite => {
                expected = ConfigCondition::Any;
            }
            // The policy allows replacing any content, and a busy entry must not fail the import.
            Some(_) if is_last_attempt && self.import.consent == Consent::Policy => {
                expected = ConfigCondition::Any;
            }
            Some(current) => {
                kept = KeptAttributes::same_in(current, &entry);
                if !kept.keeps_all() && self.edits_left > 0 {
                    self.edits_left -= 1;
                    seen = Some(Arc::clone(current));
                }
            }
            None => {}
        }
        let put = ConfigCommand::Put { entry, expected };
        ConfigWrite { seen, ..self.editor.write(put).keeping(kept) }
    }
}

fn changed(entry: &ConfigEntry) -> ApiError {
    let why = message!(
        "import_conflict",
        "config entry {entry} has changed meanwhile, so it was not written",
        entry
    );
    ApiError::Conflict { why }
}
