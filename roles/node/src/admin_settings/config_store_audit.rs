//! Logs one audit line for each config entry that a request changes, whatever its port.

use rollcall_admin::{ProposalError, ProposalOutcome};
use rollcall_base::audit;
use rollcall_base::audit::{AuditLine, Event, Outcome};
use rollcall_core::config_store::size_warning;
use rollcall_meta_core::config_store::{
    ConfigCommand, ConfigKey, ConfigStore, ConfigWrite, DraftChange, GrayChange,
};
use rollcall_meta_core::consensus::NotCommitted;

/// Audits a write. `stores` has this node's entries before and after its batch.
pub(super) fn audit(
    write: &ConfigWrite,
    result: &Result<ProposalOutcome, ProposalError>,
    stores: [&ConfigStore; 2],
) {
    let keys = write.command.keys().count();
    let (outcome, is_partial) = match result {
        Ok(it) if it.applied.changed_configs() > 0 => {
            (Outcome::Applied, it.applied.changed_configs() < keys)
        }
        Err(ProposalError::NotCommitted(NotCommitted::Unknown) | ProposalError::NoResponse(_)) => {
            (Outcome::Unknown, false)
        }
        _ => return,
    };
    for entry in write.command.entries() {
        if let Some(why) = size_warning(entry.content()) {
            tracing::warn!(target: "rollcall::control", %entry, why = why.as_str(), "config entry is too large for SDKs");
        }
    }
    let (action, changed) = describe(&write.command);
    let draft_author = match &write.command {
        ConfigCommand::Draft { author, .. } => Some(author.as_str()),
        _ => None,
    };
    let (author, [before, after]) = (&write.context.author, stores);
    let is_changed = |id: &(_, _)| !is_partial || before.find(*id) != after.find(*id);
    for (key, gray) in changed.into_iter().filter(is_changed) {
        let (user, protocol) = (author.name.as_str(), author.interface());
        audit!(
            info,
            AuditLine {
                event: Event::Change,
                user,
                address: author.address,
                protocol,
                object: key,
                outcome
            },
            action,
            namespace = key.namespace(),
            group = key.group(),
            data_id = key.data_id(),
            gray = Some(gray).filter(|it| !it.is_empty()),
            draft_author,
            key = author.name.as_str(),
            peer = author.address.map(tracing::field::display),
            "config change"
        );
    }
}

/// The action, and the key and the gray name of each version that it may change.
fn describe(command: &ConfigCommand) -> (&'static str, Vec<(&ConfigKey, &str)>) {
    let entries = command.entries().iter().map(|it| it.id());
    match command {
        ConfigCommand::Put { entry, .. } if entry.draft().is_some() => {
            ("propose", vec![(entry.key(), "")])
        }
        ConfigCommand::Draft { key, change, .. } => match &**change {
            DraftChange::Withdraw => ("withdraw", vec![(key, "")]),
            DraftChange::Reject(_) => ("reject", vec![(key, "")]),
            DraftChange::Approve { rule, .. } => {
                ("approve", vec![(key, rule.as_ref().map_or("", |it| it.name()))])
            }
        },
        ConfigCommand::Put { .. } | ConfigCommand::PutAll { .. } => ("publish", entries.collect()),
        ConfigCommand::Remove { key }
        | ConfigCommand::RemoveIf { key, .. }
        | ConfigCommand::RemoveWithGray { key, .. } => ("delete", vec![(key, "")]),
        ConfigCommand::Gray { key, name, change, .. } => {
            let action = match change {
                GrayChange::Stop => "stop",
                GrayChange::Widen { .. } | GrayChange::Raise(_) => "widen",
                GrayChange::Promote { .. } => "promote",
            };
            (action, vec![(key, name.as_str())])
        }
    }
}
