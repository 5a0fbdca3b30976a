//! Reads the versions of an entry for a caller that may read the entry.

use rollcall_base::messages::control::{ListConfigVersions, ReadConfigVersion};
use rollcall_core::access::Caller;
use rollcall_core::limits;
use rollcall_meta_core::auth::Permission;
use rollcall_meta_core::config_store::{ConfigVersion, VersionPage, VersionQuery};
use rollcall_protocol::nacos::config_store::ConfigName;
use rollcall_protocol::refusal::Refusal;
use rollcall_protocol::support::transfer_memory::{TransferKind, TransferReservation};

use super::{ClientConfigs, audit_read};

impl ClientConfigs {
    /// The versions of the entry `name` that `query` selects.
    pub(crate) async fn config_versions(
        &self,
        caller: &Caller,
        name: &ConfigName,
        query: VersionQuery,
    ) -> Result<VersionPage, Refusal> {
        let (grant, key) = (self.config_grant(caller), self.resolve_key(name)?);
        self.guard.borrow().check_config(&grant, Permission::ReadConfig, &key)?;
        let request = ListConfigVersions(Box::new(VersionQuery { key: Some(key), ..query }));
        self.control.read(caller.peer.ip(), request).await?
    }

    /// The entry's version with this id, or else the latest one of its ordinary content, and the memory that it takes.
    pub(crate) async fn config_version(
        &self,
        caller: &Caller,
        name: &ConfigName,
        id: Option<u64>,
    ) -> Result<Option<(ConfigVersion, TransferReservation)>, Refusal> {
        let query = VersionQuery {
            below: id.map(|it| it.saturating_add(1)),
            limit: if id.is_some() { 1 } else { limits::CONFIG_VERSIONS_PAGE_MAX },
            ..VersionQuery::default()
        };
        let found = self.config_versions(caller, name, query).await?.versions;
        let Some(found) =
            found.iter().find(|it| id.map_or(it.gray_name.is_empty(), |id| it.id == id))
        else {
            return Ok(None);
        };
        let bytes = found.before.iter().chain(&found.after).map(|it| it.bytes).sum();
        let memory = self.reserve(TransferKind::Response, bytes).await?;
        audit_read(caller, &found.key);
        let version = self.control.read(caller.peer.ip(), ReadConfigVersion(found.id)).await??;
        Ok(version.filter(|it| it.key == found.key).map(|it| (*it, memory)))
    }
}
