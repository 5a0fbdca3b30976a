//! Logs one audit line for each configuration entry that a request changes, whatever its port.

use rollcall_admin::{ProposalError, ProposalOutcome};
use rollcall_core::meta::config_store::{ConfigCommand, ConfigStore, ConfigWrite};
use rollcall_core::meta::consensus::NotCommitted;

/// Audits a write. `stores` has this node's entries before and after its batch.
pub(super) fn audit(
    write: &ConfigWrite,
    result: &Result<ProposalOutcome, ProposalError>,
    stores: [&ConfigStore; 2],
) {
    let keys = write.command.keys().count();
    let (outcome, is_partial) = match result {
        Ok(it) if it.applied.changed_configs() > 0 => {
            ("applied", it.applied.changed_configs() < keys)
        }
        Err(ProposalError::NotCommitted(NotCommitted::Unknown) | ProposalError::NoResponse(_)) => {
            ("unknown", false)
        }
        _ => return,
    };
    let action = match write.command {
        ConfigCommand::Put { .. } | ConfigCommand::PutAll { .. } => "publish",
        ConfigCommand::Remove { .. } | ConfigCommand::RemoveIf { .. } => "delete",
    };
    let (author, [before, after]) = (&write.context.author, stores);
    for key in write.command.keys().filter(|key| !is_partial || before.get(key) != after.get(key)) {
        tracing::info!(
            target: "rollcall::admin::audit",
            action,
            namespace = key.namespace(),
            group = key.group(),
            data_id = key.data_id(),
            key = author.name.as_str(),
            peer = author.address.map(tracing::field::display),
            protocol = author.protocol.as_str(),
            outcome,
            "config change"
        );
    }
}
