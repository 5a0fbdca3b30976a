//! Commits clients' changes of persistent instances and service settings.

use std::cell::{Cell, RefCell, RefMut};

use rollcall_admin::{AdminNode, ProposalError, audit_change, overrides};
use rollcall_base::runtime::messages::StoreRequest;
use rollcall_core::auth::AccessKey;
use rollcall_core::gateway::stored::{Author, StoredChange, StoredWrite, StoredWriter, WriteStep};
use rollcall_core::gateway::{Refusal, RefusalKind};
use rollcall_core::limits;
use rollcall_core::meta::MetaRefusal;

use super::Control;
use super::config_writes::audited_name;

/// The writer, and the version of the access keys that it has loaded.
#[derive(Default)]
pub(super) struct StoredWrites {
    writer: RefCell<StoredWriter>,
    keys_version: Cell<Option<u64>>,
}

impl Control {
    /// Commits a change. An operator's is audited if it can affect what other keys have stored.
    pub(super) async fn store(&self, request: StoreRequest) -> Result<(), Refusal> {
        let write = StoredWrite {
            author: Author {
                principal: request.caller.principal.clone(),
                is_operator: request.caller.is_operator,
                local_to: request.is_local.then(|| self.node_id()),
            },
            address: request.caller.peer.ip(),
            change: request.change,
        };
        self.check_list_room(&write).await?;
        self.commit_stored(&write).await?;
        if write.author.is_operator
            && AccessKey::any_exists(&self.settings.state())
            && let Some((action, params)) = describe(&write.change)
        {
            let who = audited_name(&request.caller);
            audit_change(action, &params, &who, Some(request.caller.peer), None);
        }
        Ok(())
    }

    /// Refuses an instance that would be stored but never listed.
    async fn check_list_room(&self, write: &StoredWrite) -> Result<(), Refusal> {
        let growth = self.writer().list_growth(write, &self.settings.state());
        if growth == 0 || overrides::has_room(self, &write.change.service(), growth).await {
            return Ok(());
        }
        let message = "with this instance, the list of the service would exceed its size limit; \
                       see [session] list_bytes_max";
        Err(Refusal::new(RefusalKind::TooLarge, message))
    }

    async fn commit_stored(&self, write: &StoredWrite) -> Result<(), Refusal> {
        let mut is_caught_up = self.member.get().is_none();
        for _ in 0..limits::STORED_WRITE_STEPS_MAX {
            let (command, is_last) = match self.next_step(write) {
                Ok(WriteStep::Finish(command)) => (command, true),
                Ok(WriteStep::Prepare(command)) => (command, false),
                // The client's previous write may have gone through another node.
                _ if !is_caught_up => (StoredWriter::barrier(), false),
                Ok(WriteStep::Done) => return Ok(()),
                Err(refusal) => {
                    if matches!(refusal.kind, RefusalKind::Busy | RefusalKind::TooLarge) {
                        self.refused_settings.update(|count| count + 1);
                    }
                    return Err(refusal);
                }
            };
            match self.propose(command).await {
                // A removal of nothing proves only that this node has now seen every earlier write.
                Ok(it) if is_last && (is_caught_up || it.applied.provided.is_some()) => {
                    return Ok(());
                }
                Ok(_) | Err(ProposalError::Refused(MetaRefusal::NotNewer { .. })) => {}
                Err(error) if error.is_over_limit() => {
                    return Err(Refusal::new(RefusalKind::Busy, error.to_string()));
                }
                Err(error) => {
                    return Err(Refusal::new(RefusalKind::Unavailable, error.to_string()));
                }
            }
            is_caught_up = true;
        }
        let message = "too many concurrent changes of this instance or service; retry";
        Err(Refusal::new(RefusalKind::Busy, message))
    }

    fn next_step(&self, write: &StoredWrite) -> Result<WriteStep, Refusal> {
        self.writer().step(write, &self.settings.state())
    }

    /// The writer, with the current access keys.
    fn writer(&self) -> RefMut<'_, StoredWriter> {
        let mut writer = self.stored.writer.borrow_mut();
        let keys_version = Some(self.settings.keys_version());
        if self.stored.keys_version.replace(keys_version) != keys_version {
            writer.reload_keys(&self.settings.state());
        }
        writer
    }
}

/// The action and the parameters for the audit log. A registration replaces only the caller's own
/// instance, and has none.
fn describe(change: &StoredChange) -> Option<(&'static str, String)> {
    let (action, instance) = match change {
        StoredChange::Register(_) => return None,
        StoredChange::Deregister(it) => ("remove persistent instance", Some(&it.instance)),
        StoredChange::Edit(it, _) => ("change persistent instance", Some(&it.instance)),
        StoredChange::EditSettings(..) => ("change service settings", None),
        StoredChange::RemoveSettings(_) => ("remove service settings", None),
    };
    let service = change.service();
    let (name, group, tenant) = (service.data_id(), service.group(), service.instance_id());
    let address = instance.map(|it| format!("ip={}&port={}&", it.ip, it.port));
    let address = address.unwrap_or_default();
    Some((
        action,
        format!("{address}service={name}&group={group}&instanceId={tenant}"),
    ))
}
