//! A client's request to listen to configuration entries, checked against the guard.

use crate::auth::Permission;
use crate::gateway::{Caller, ConfigGrant, Guard, Refusal, RefusalKind};
use crate::limits;
use crate::meta::config::{ConfigKey, ConfigStore};
use crate::protocol::nacos::config::{ConfigName, ListenedConfig};

use super::key_of;

/// The MD5 of no bytes. Some SDKs send it for an entry that does not exist.
const EMPTY_MD5: &str = "d41d8cd98f00b204e9800998ecf8427e";

/// An entry with the client's spelling of its namespace. An SDK recognizes a notification only if
/// that spells the default namespace as the SDK does.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListenKey {
    /// The entry.
    pub key: ConfigKey,
    /// Whether the client left the namespace empty.
    pub(super) omits_namespace: bool,
}

impl ListenKey {
    /// Checks the name that a client gives an entry.
    pub fn of(name: &ConfigName) -> Result<Self, Refusal> {
        Ok(Self {
            key: key_of(name)?,
            omits_namespace: name.tenant.trim().is_empty(),
        })
    }

    /// The name as the client spells it.
    pub fn name(&self) -> ConfigName {
        let tenant = (!self.omits_namespace).then(|| self.key.namespace());
        ConfigName {
            data_id: self.key.data_id().to_owned(),
            group: self.key.group().to_owned(),
            tenant: tenant.unwrap_or_default().to_owned(),
        }
    }
}

/// One entry of a request.
#[derive(Debug)]
pub(super) struct RequestedListen {
    pub(super) key: ListenKey,
    pub(super) is_allowed: bool,
    /// Whether the client has the current content.
    pub(super) is_current: bool,
}

/// A request, compared with the entries at one moment.
#[derive(Debug)]
pub struct ListenRequest {
    pub(super) grant: ConfigGrant,
    pub(super) listens: Vec<RequestedListen>,
    /// Why the client will not be notified of some of the entries.
    pub partial_refusal: Option<Refusal>,
}

impl ListenRequest {
    /// Checks a request. It is refused only if none of its entries can be served, because an SDK
    /// sends all of an application's listeners in one request. Until the first entry is stored, a
    /// missing permission is not reported.
    pub fn new(
        caller: &Caller,
        listened: &[ListenedConfig],
        guard: &Guard,
        store: &ConfigStore,
    ) -> Result<Self, Refusal> {
        if listened.len() > limits::CONFIG_LISTENS_PER_CLIENT_MAX {
            return Err(too_many_for_client());
        }
        let grant = guard.config_grant(caller);
        let (mut listens, mut partial_refusal) = (Vec::new(), None);
        for ListenedConfig { name, md5 } in listened {
            let key = match ListenKey::of(name) {
                Ok(key) => key,
                Err(invalid) => {
                    partial_refusal.get_or_insert(invalid);
                    continue;
                }
            };
            let checked = guard.check_config(&grant, Permission::ReadConfig, &key.key);
            listens.push(RequestedListen {
                is_allowed: checked.is_ok(),
                is_current: normalized(md5) == md5_of(store, &key.key),
                key,
            });
            partial_refusal = partial_refusal.or(checked.err().filter(|_| store.is_used()));
        }
        match partial_refusal {
            Some(refusal) if !listens.iter().any(|it| it.is_allowed) => Err(refusal),
            partial_refusal => Ok(Self {
                grant,
                listens,
                partial_refusal,
            }),
        }
    }

    /// The entries that the client may read and whose content it does not have.
    pub fn changed(&self) -> Vec<ConfigName> {
        let listens = self.listens.iter();
        let changed = listens.filter(|it| it.is_allowed && !it.is_current);
        changed.map(|it| it.key.name()).collect()
    }
}

/// The MD5 of an entry. It is empty if the entry is missing or empty.
pub(super) fn md5_of<'a>(store: &'a ConfigStore, key: &ConfigKey) -> &'a str {
    store.get(key).map_or("", |entry| normalized(entry.md5()))
}

fn normalized(md5: &str) -> &str {
    if md5 == EMPTY_MD5 { "" } else { md5 }
}

pub(super) fn too_many_for_client() -> Refusal {
    let limit = limits::CONFIG_LISTENS_PER_CLIENT_MAX;
    let message = format!("too many configuration listeners on one connection: limit is {limit}");
    Refusal::new(RefusalKind::TooLarge, message)
}
