//! The changes of Nacos clients, which a data core passes to the control executor.

use std::rc::Rc;
use std::sync::Arc;

use rollcall_base::admin_api::import_report::ImportAction;
use rollcall_base::messages::control::{ConfigClient, ImportedBatch};
use rollcall_core::access::Caller;
use rollcall_core::config_store::ConfigOutcome;
use rollcall_meta_core::auth::closed::is_closed;
use rollcall_meta_core::config_store::{
    ConfigAuthor, ConfigCommand, ConfigCondition, ConfigEntry, ConfigKey, ConfigRefusal,
    KeptAttributes,
};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::editor::WriteError;
use super::import::{CheckedImport, Consent, ImportWriter};
use super::{ConfigEditor, ConfigNode, ScopedConfigs, sdk_size, warnings};
use crate::operations::audit::{audit_change, audited_name};

/// The editor and the importer, with the results that a Nacos client expects.
pub struct ClientEditor {
    pub(crate) configs: ScopedConfigs,
    caller: Caller,
    /// An operator's change also counts as an admin change.
    is_audited: bool,
}

impl ClientEditor {
    pub fn new(node: Rc<dyn ConfigNode>, ConfigClient { caller, rights }: ConfigClient) -> Self {
        let is_audited = caller.is_operator && is_closed(&node.meta());
        let keyless = if is_audited { "operator" } else { "" };
        let author = ConfigAuthor {
            name: caller.principal.as_ref().map_or(keyless, |it| &it.name).into(),
            address: Some(caller.peer.ip().to_canonical()),
            ..ConfigAuthor::default()
        };
        Self { configs: ScopedConfigs::new(node, rights, author, false), caller, is_audited }
    }

    pub(crate) fn editor(&self) -> ConfigEditor<'_> {
        self.configs.editor(self.caller.protocol.as_str())
    }

    /// Publishes or removes one entry or gray version.
    pub async fn write(
        &self,
        command: ConfigCommand,
        kept: KeptAttributes,
    ) -> Result<ConfigOutcome, Refusal> {
        let editor = self.editor();
        let write = editor.publication(command, kept, None).await;
        let command = write.command.clone();
        self.finish(&command, editor.queue(write).await)
    }

    /// Removes entries. The writes share their commits, so some may succeed although one fails.
    pub async fn remove(&self, keys: Vec<ConfigKey>) -> Result<(), Refusal> {
        let (editor, mut outcome) = (self.editor(), Ok(()));
        let removal = |key| ConfigCommand::RemoveWithGray { key, expected: ConfigCondition::Any };
        let commands = keys.into_iter().map(removal);
        let queued = commands.map(|it| (editor.queue(editor.write(it.clone())), it));
        for (pending, command) in Vec::from_iter(queued) {
            outcome = outcome.and(self.finish(&command, pending.await).map(drop));
        }
        outcome
    }

    /// Stores one batch of an import.
    pub async fn import(
        &self,
        entries: Vec<Arc<ConfigEntry>>,
        on_conflict: ImportAction,
    ) -> ImportedBatch {
        sdk_size::check(&entries).map_err(|why| (0, Refusal::new(RefusalKind::TooLarge, why)))?;
        let checked = CheckedImport::new(&self.configs, entries, on_conflict, Consent::Nacos);
        let mut checked = checked.map_err(|error| (0, WriteError::from(error).into()))?;
        let (entries, result) = ImportWriter::new(&self.editor(), &mut checked).run().await;
        let stored = entries.len();
        if stored > 0 {
            self.on_change(&ConfigCommand::PutAll { entries, overwrite: true });
        }
        result.map(|()| checked.report.actions).map_err(|error| (stored, error.into()))
    }

    fn finish(
        &self,
        command: &ConfigCommand,
        result: Result<usize, WriteError>,
    ) -> Result<ConfigOutcome, Refusal> {
        match result {
            Ok(0) => {}
            Ok(_) => self.on_change(command),
            Err(WriteError::Refused(ConfigRefusal::Conflict)) => {
                return Ok(ConfigOutcome::Conflict);
            }
            Err(error) => return Err(error.into()),
        }
        Ok(ConfigOutcome::Written)
    }

    fn on_change(&self, command: &ConfigCommand) {
        warnings::log(&self.configs.node.configs(), command);
        if self.is_audited {
            let (action, params) = describe(command);
            audit_change(action, &params, &audited_name(&self.caller), Some(&self.caller), None);
        }
    }
}

/// The action and the parameters for the audit log, which never gets content.
fn describe(command: &ConfigCommand) -> (&'static str, String) {
    let action = match command {
        ConfigCommand::RemoveWithGray { .. } => "remove config entry",
        ConfigCommand::Gray { .. } => "stop gray release",
        ConfigCommand::Put { entry, .. } if entry.gray().is_some() => "publish gray release",
        ConfigCommand::PutAll { entries, .. } => {
            return ("import config entries", format!("entries={}", entries.len()));
        }
        _ => "publish config entry",
    };
    let params = command.keys().map(|key| {
        let (namespace, group, data_id) = (key.namespace(), key.group(), key.data_id());
        format!("namespace={namespace}&group={group}&dataId={data_id}")
    });
    (action, params.collect())
}
