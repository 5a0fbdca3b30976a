//! Commits clients' changes of persistent instances and service settings.

use std::cell::{Cell, RefCell, RefMut};

use rollcall_admin::operations::audit::{audit_change, audited_name};
use rollcall_admin::operations::{overrides, settings};
use rollcall_base::messages::PersistentRequest;
use rollcall_core::access::Principal;
use rollcall_core::persistent::{Author, PersistentEditor, PersistentUpdate, PersistentWrite};
use rollcall_meta_core::auth::Proof;
use rollcall_meta_core::auth::closed::is_closed;
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::Control;

/// The writer, and the version of the access keys that it has loaded.
#[derive(Default)]
pub(super) struct PersistentWrites {
    writer: RefCell<PersistentEditor>,
    keys_version: Cell<Option<u64>>,
}

impl Control {
    /// Commits a change. An operator's is audited if it can affect what other keys have stored.
    pub(super) async fn store(&self, request: PersistentRequest) -> Result<(), Refusal> {
        // What is stored belongs to the key, and outlasts a change of its secret.
        let lasting = |it: &Principal| it.clone().with_proof(Proof::Lasting);
        let write = PersistentWrite {
            author: Author {
                principal: request.caller.principal.as_ref().map(lasting),
                login: request.caller.login.as_deref().map(lasting).map(Into::into),
                is_operator: request.caller.is_operator,
                local_to: request.is_local.then(|| self.node_id()),
            },
            address: request.caller.peer.ip(),
            change: request.change,
        };
        self.check_list_room(&write).await?;
        self.commit_persistent(&write).await?;
        if write.author.is_operator
            && is_closed(&self.settings.state())
            && let Some((action, params)) = describe(&write.change)
        {
            let who = audited_name(&request.caller);
            audit_change(action, &params, &who, Some(&request.caller), None);
        }
        if let Some(member) = self.member.get() {
            // The client's next read then includes the change.
            member.await_owner(&write.change.service()).await;
        }
        Ok(())
    }

    /// Refuses an instance that would be stored but never listed.
    async fn check_list_room(&self, write: &PersistentWrite) -> Result<(), Refusal> {
        let growth = self.writer().list_growth(write, &self.settings.state());
        if growth == 0 || overrides::has_room(self, &write.change.service(), growth).await {
            return Ok(());
        }
        let message = "with this instance, the list of the service would exceed its size limit; \
                       see [session] list_bytes_max";
        Err(Refusal::new(RefusalKind::TooLarge, message))
    }

    async fn commit_persistent(&self, write: &PersistentWrite) -> Result<(), Refusal> {
        let updated = settings::update(self, |state| self.writer().step(write, state)).await;
        let decided = updated.map_err(|error| error.to_refusal(RefusalKind::Busy))?;
        decided.map(drop).inspect_err(|refusal| {
            if matches!(refusal.kind, RefusalKind::Busy | RefusalKind::TooLarge) {
                self.refused_settings.update(|count| count + 1);
            }
        })
    }

    /// The writer, with the current access keys and memory limit.
    fn writer(&self) -> RefMut<'_, PersistentEditor> {
        let mut writer = self.persistent.writer.borrow_mut();
        writer.set_memory(self.settings.instance_memory());
        let keys_version = Some(self.settings.keys_version());
        if self.persistent.keys_version.replace(keys_version) != keys_version {
            writer.reload_keys(&self.settings.state());
        }
        writer
    }
}

/// The action and the parameters for the audit log. A registration replaces only the caller's own
/// instance, and has none.
fn describe(change: &PersistentUpdate) -> Option<(&'static str, String)> {
    let (action, instance) = match change {
        PersistentUpdate::Register(_) => return None,
        PersistentUpdate::Deregister(it) => ("remove persistent instance", Some(&it.instance)),
        PersistentUpdate::Edit(it, _) => ("change persistent instance", Some(&it.instance)),
        PersistentUpdate::EditSettings(..) => ("change service settings", None),
        PersistentUpdate::RemoveSettings(_) => ("remove service settings", None),
    };
    let service = change.service();
    let (name, group, tenant) = (service.data_id(), service.group(), service.instance_id());
    let address = instance.map(|it| format!("ip={}&port={}&", it.ip, it.port));
    let address = address.unwrap_or_default();
    Some((action, format!("{address}service={name}&group={group}&instanceId={tenant}")))
}
