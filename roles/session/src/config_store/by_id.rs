//! Removes and clones the entries that a client selects by their ids.
//!
//! The entries for which the caller has no permission are never examined, so their ids are unknown ones.

use std::collections::BTreeSet;
use std::sync::Arc;

use rollcall_base::admin_api::import_report::ImportAction;
use rollcall_base::messages::control::RemoveConfigs;
use rollcall_core::access::{Caller, ConfigGrant};
use rollcall_core::config_store::IdSelection;
use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_meta_core::auth::Permission::{self, ReadConfig, WriteConfig};
use rollcall_meta_core::config_store::{ConfigEntry, ConfigKey};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::{ClientConfigs, ImportOutcome};
use crate::transfers::off_core;

/// A request to copy entries into one namespace.
pub(crate) struct CloneRequest<'a> {
    pub(crate) items: Vec<CloneItem>,
    pub(crate) namespace: &'a str,
    pub(crate) policy: ImportAction,
    /// Whether a name that the request chooses is checked as Nacos checks it.
    pub(crate) checks_names: bool,
}

/// One entry to copy. The copy keeps a name that is `None`.
pub(crate) struct CloneItem {
    pub(crate) id: u64,
    pub(crate) group: Option<String>,
    pub(crate) data_id: Option<String>,
}

impl ClientConfigs {
    /// Removes the entries with these ids, if the caller may write all of them.
    pub(crate) async fn remove_configs(
        &self,
        caller: &Caller,
        mut ids: IdSelection,
    ) -> Result<(), Refusal> {
        let (grant, client) = (self.config_grant(caller), self.client(caller));
        self.guard.borrow().check_any_config(&grant, WriteConfig)?;
        self.find_ids(caller, &grant, &[ReadConfig, WriteConfig], &mut ids).await?;
        ids.keys()
            .try_for_each(|key| self.guard.borrow().check_config(&grant, WriteConfig, key))?;
        let request = RemoveConfigs(Box::new(client), ids.keys().cloned().collect());
        self.control.write_config(request).await?
    }

    /// Copies the entries that the caller may read, if it may write all copies.
    pub(crate) async fn clone_configs(
        &self,
        caller: &Caller,
        request: CloneRequest<'_>,
    ) -> Result<ImportOutcome, Refusal> {
        let (grant, client) = (self.config_grant(caller), self.client(caller));
        self.guard.borrow().check_any_config(&grant, WriteConfig)?;
        let mut ids = IdSelection::new(request.items.iter().map(|it| it.id))?;
        let _permit = self.archives.acquire(caller.peer.ip()).await?;
        self.find_ids(caller, &grant, &[ReadConfig], &mut ids).await?;
        let targets = self.clone_targets(&grant, &request, ids)?;
        // The copies share the contents, but compute their MD5s.
        let copies = off_core(move || {
            let copies = targets.into_iter().map(|(key, source)| {
                let (content, attributes) = (Arc::clone(source.content()), source.attributes());
                ConfigEntry::new(key, content, attributes.clone(), 0)?
                    .with_data_key(source.data_key())
            });
            copies.collect::<Result<_, _>>()
        });
        self.store_import(client, copies.await??, request.policy, Vec::new()).await
    }

    /// The key of each copy, with its source.
    fn clone_targets(
        &self,
        grant: &ConfigGrant,
        request: &CloneRequest<'_>,
        mut found: IdSelection,
    ) -> Result<Vec<(ConfigKey, Arc<ConfigEntry>)>, Refusal> {
        let namespace = self.resolve_namespace(request.namespace);
        let (mut targets, mut keys) = (Vec::new(), BTreeSet::new());
        for CloneItem { id, group, data_id } in &request.items {
            let Some(source) = found.take(*id) else {
                continue;
            };
            let names = (source.key().group(), source.key().data_id());
            let chosen =
                (group.as_deref().unwrap_or(names.0), data_id.as_deref().unwrap_or(names.1));
            let key = ConfigKey::new(namespace, chosen.0, chosen.1)?;
            self.guard.borrow().check_config(grant, WriteConfig, &key)?;
            if request.checks_names && chosen != names {
                self.check_new_name(&key)?;
            }
            if !keys.insert(key.clone()) {
                let message = format!("several entries would be cloned to {key}");
                return Err(Refusal::new(RefusalKind::Malformed, message));
            }
            targets.push((key, source));
        }
        Ok(targets)
    }

    /// Looks for the ids among the entries for which the caller has one of the permissions.
    async fn find_ids(
        &self,
        caller: &Caller,
        grant: &ConfigGrant,
        permissions: &[Permission],
        ids: &mut IdSelection,
    ) -> Result<(), Refusal> {
        // The ids may come from the list of a node that is ahead of this one.
        self.control.catch_up(caller.peer.ip()).await?;
        let _permit = self.control.read_permit(caller.peer.ip()).await?;
        let (guard, store) = (self.guard.borrow().clone(), self.configs());
        let rights = guard.config_rights(grant);
        for (entry, number) in store.iter().zip(1_usize..) {
            if permissions.iter().any(|it| rights.allows(*it, entry.key())) {
                ids.offer(entry)?;
            }
            if number.is_multiple_of(limits::QUERY_ROWS_MAX) {
                rt::yield_now().await;
            }
        }
        Ok(())
    }
}
