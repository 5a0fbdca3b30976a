//! Commits clients' changes of config entries, and reads their history.

use rollcall_admin::audit::audit_change;
use rollcall_admin::config_checks::{warnings, with_base};
use rollcall_admin::{AdminNode, ProposalError};
use rollcall_base::messages::ClientConfigWrite;
use rollcall_core::auth::AccessKey;
use rollcall_core::gateway::config_store::ConfigOutcome;
use rollcall_core::gateway::{Caller, Refusal, RefusalKind};
use rollcall_core::meta::MetaRefusal;
use rollcall_core::meta::config_store::{
    ConfigAuthor, ConfigCommand, ConfigRefusal, ConfigVersion, ConfigWrite, VersionPage,
    VersionQuery,
};

use super::Control;

impl Control {
    /// Commits a write that the guard has allowed. An operator's change also counts as an admin change.
    pub(super) async fn write_for_client(
        &self,
        write: ClientConfigWrite,
    ) -> Result<ConfigOutcome, Refusal> {
        let ClientConfigWrite { caller, command, kept, memory: _memory } = write;
        let is_audited = caller.is_operator && AccessKey::any_exists(&self.settings.state());
        let audited = is_audited.then(|| describe(&command));
        let keyless = if is_audited { "operator" } else { "" };
        let author = ConfigAuthor {
            name: caller.principal.as_ref().map_or(keyless, |it| &it.name).into(),
            address: Some(caller.peer.ip().to_canonical()),
            protocol: caller.protocol.as_str().into(),
        };
        let (command, kept) = with_base(self, command, kept, None).await;
        let write = ConfigWrite::new(command.clone(), author, self.wall_ms()).keeping(kept);
        match self.write_config(write).await {
            Ok(outcome) => {
                if outcome.applied.changed_configs() > 0 {
                    warnings::log(self, &command);
                }
                if let Some((action, params)) = audited
                    && outcome.applied.changed_configs() > 0
                {
                    let who = audited_name(&caller);
                    audit_change(action, &params, &who, Some(caller.peer), None);
                }
                Ok(ConfigOutcome::Written)
            }
            Err(ProposalError::Refused(MetaRefusal::Config(refusal))) => match refusal {
                ConfigRefusal::Conflict => Ok(ConfigOutcome::Conflict),
                refusal => Err(refusal.into()),
            },
            Err(error) => Err(unavailable(error)),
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
