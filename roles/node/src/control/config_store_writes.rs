//! Commits clients' changes of config entries, and reads their history.

use std::sync::Arc;

use rollcall_admin::operations::audit::audit_change;
use rollcall_admin::operations::config_checks::{warnings, with_base};
use rollcall_admin::{AdminNode, ProposalError, ProposalOutcome};
use rollcall_base::messages::ClientConfigWrite;
use rollcall_core::access::Caller;
use rollcall_core::config_store::ConfigOutcome;
use rollcall_meta_core::MetaRefusal;
use rollcall_meta_core::auth::closed::is_closed;
use rollcall_meta_core::config_store::{
    ConfigAuthor, ConfigCommand, ConfigCondition, ConfigEntry, ConfigKey, ConfigRefusal,
    ConfigVersion, ConfigWrite, VersionPage, VersionQuery,
};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::Control;

impl Control {
    /// Commits a write that the guard has allowed. An operator's change also counts as an admin change.
    pub(super) async fn write_for_client(
        &self,
        write: ClientConfigWrite,
    ) -> Result<ConfigOutcome, Refusal> {
        let ClientConfigWrite { caller, command, kept, memory: _memory } = write;
        let (command, kept) = with_base(self, command, kept, None).await;
        let write = ConfigWrite::new(command.clone(), self.author(&caller), self.wall_ms());
        let result = self.write_config(write.keeping(kept)).await;
        if has_changed(&result) {
            self.on_client_change(&caller, &command);
        }
        outcome_of(result)
    }

    /// Creates each entry unless it exists. The writes share their commits.
    pub(super) async fn create_for_client(
        &self,
        caller: &Caller,
        entries: Vec<Arc<ConfigEntry>>,
    ) -> Vec<Result<ConfigOutcome, Refusal>> {
        let queued = entries.into_iter().map(|entry| {
            let (written, expected) = (Arc::clone(&entry), ConfigCondition::Absent);
            let put = ConfigCommand::Put { entry: written, expected };
            (entry, self.write_config(ConfigWrite::new(put, self.author(caller), self.wall_ms())))
        });
        let (queued, mut created, mut outcomes) = (Vec::from_iter(queued), Vec::new(), Vec::new());
        for (entry, pending) in queued {
            let result = pending.await;
            created.extend(has_changed(&result).then_some(entry));
            outcomes.push(outcome_of(result));
        }
        if !created.is_empty() {
            let command = ConfigCommand::PutAll { entries: created, overwrite: false };
            self.on_client_change(caller, &command);
        }
        outcomes
    }

    /// Removes entries. The writes share their commits, so some may succeed although one fails.
    pub(super) async fn remove_for_client(
        &self,
        caller: &Caller,
        keys: Vec<ConfigKey>,
    ) -> Result<(), Refusal> {
        let queued = keys.into_iter().map(|key| {
            let command = ConfigCommand::Remove { key };
            let write = ConfigWrite::new(command.clone(), self.author(caller), self.wall_ms());
            (command, self.write_config(write))
        });
        let mut outcome = Ok(());
        for (command, pending) in Vec::from_iter(queued) {
            let result = pending.await;
            if has_changed(&result) {
                self.on_client_change(caller, &command);
            }
            outcome = outcome.and(outcome_of(result).map(drop));
        }
        outcome
    }

    fn is_audited(&self, caller: &Caller) -> bool {
        caller.is_operator && is_closed(&self.settings.state())
    }

    fn author(&self, caller: &Caller) -> ConfigAuthor {
        let keyless = if self.is_audited(caller) { "operator" } else { "" };
        ConfigAuthor {
            name: caller.principal.as_ref().map_or(keyless, |it| &it.name).into(),
            address: Some(caller.peer.ip().to_canonical()),
            protocol: caller.protocol.as_str().into(),
        }
    }

    fn on_client_change(&self, caller: &Caller, command: &ConfigCommand) {
        warnings::log(self, command);
        if self.is_audited(caller) {
            let (action, params) = describe(command);
            audit_change(action, &params, &audited_name(caller), Some(caller.peer), None);
        }
    }

    pub(super) async fn versions_for_client(
        &self,
        query: VersionQuery,
    ) -> Result<VersionPage, Refusal> {
        self.config_versions(query).await.map_err(unavailable)
    }

    pub(super) async fn version_for_client(
        &self,
        id: u64,
    ) -> Result<Option<Box<ConfigVersion>>, Refusal> {
        Ok(self.config_version(id).await.map_err(unavailable)?.map(Box::new))
    }
}

fn has_changed(result: &Result<ProposalOutcome, ProposalError>) -> bool {
    result.as_ref().is_ok_and(|it| it.applied.changed_configs() > 0)
}

fn outcome_of(result: Result<ProposalOutcome, ProposalError>) -> Result<ConfigOutcome, Refusal> {
    match result {
        Ok(_) => Ok(ConfigOutcome::Written),
        Err(ProposalError::Refused(MetaRefusal::Config(refusal))) => match refusal {
            ConfigRefusal::Conflict => Ok(ConfigOutcome::Conflict),
            refusal => Err(refusal.into()),
        },
        Err(error) => Err(unavailable(error)),
    }
}

fn unavailable(error: impl ToString) -> Refusal {
    Refusal::new(RefusalKind::Unavailable, error.to_string())
}

/// How the audit log names an operator on a client port.
pub(super) fn audited_name(caller: &Caller) -> String {
    let protocol = caller.protocol.as_str();
    match &caller.principal {
        Some(principal) => format!("key {} over {protocol}", principal.name),
        None => format!("operator over {protocol}"),
    }
}

/// The action and the parameters for the audit log, which never gets content.
fn describe(command: &ConfigCommand) -> (&'static str, String) {
    let action = match command {
        ConfigCommand::Remove { .. } => "remove config entry",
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
