//! A client's request to listen to config entries, checked against the guard.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use rollcall_meta_core::auth::Permission;
use rollcall_meta_core::config_store::{ConfigEntry, ConfigKey, ConfigStore, GrayClient};
use rollcall_meta_core::namespaces::DEFAULT_ALIASES;
use rollcall_protocol::nacos::config_store::{ConfigName, ListenedConfig};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::key_in;
use crate::access::{Caller, ConfigGrant, Guard};
use crate::limits;

/// The MD5 of no bytes. Some SDKs send it for an entry that does not exist.
const EMPTY_MD5: &str = "d41d8cd98f00b204e9800998ecf8427e";

/// An entry with the client's spelling of its namespace. An SDK recognizes a notification only if
/// that spells the default namespace as the SDK does.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListenKey {
    /// The entry.
    pub key: ConfigKey,
    pub(super) spelling: Spelling,
}

/// How a client writes a namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Spelling {
    AsStored,
    Omitted,
    /// One of [`DEFAULT_ALIASES`], with a bit for each capital letter.
    Alias {
        index: u8,
        capitals: u8,
    },
}

impl Spelling {
    /// Exceeds every [`Self::number`].
    pub(super) const COUNT: u64 = 256;

    fn of(given: &str, stored: &str) -> Self {
        match DEFAULT_ALIASES.iter().position(|it| it.eq_ignore_ascii_case(given)) {
            _ if given == stored => Self::AsStored,
            None => Self::Omitted,
            Some(index) => Self::Alias {
                index: index as u8,
                capitals: given
                    .bytes()
                    .rfold(0, |bits, it| 2 * bits + u8::from(it.is_ascii_uppercase())),
            },
        }
    }

    pub(super) fn number(self) -> u64 {
        match self {
            Self::AsStored => 0,
            Self::Omitted => 1,
            Self::Alias { index, capitals } => 64 * u64::from(index + 1) + u64::from(capitals),
        }
    }

    fn apply(self, stored: &str) -> String {
        match self {
            Self::AsStored => stored.to_owned(),
            Self::Omitted => String::new(),
            Self::Alias { index, capitals } => {
                let letters = DEFAULT_ALIASES[usize::from(index)].char_indices();
                letters
                    .map(|(at, it)| match capitals & (1 << at) {
                        0 => it,
                        _ => it.to_ascii_uppercase(),
                    })
                    .collect()
            }
        }
    }
}

impl ListenKey {
    /// Checks the name that a client gives an entry.
    pub fn of(store: &ConfigStore, name: &ConfigName) -> Result<Self, Refusal> {
        let key = key_in(store, name)?;
        let spelling = Spelling::of(name.tenant.trim(), key.namespace());
        Ok(Self { key, spelling })
    }

    /// The name as the client spells it.
    pub fn name(&self) -> ConfigName {
        ConfigName {
            data_id: self.key.data_id().to_owned(),
            group: self.key.group().to_owned(),
            tenant: self.spelling.apply(self.key.namespace()),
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
    /// Whether the client has content, and the store no version at all.
    pub(super) is_missing: bool,
}

/// A request, compared with the entries at one moment.
#[derive(Debug)]
pub struct ListenRequest {
    pub(super) grant: ConfigGrant,
    pub(super) peer: SocketAddr,
    pub(super) client: GrayClient,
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
        client: &GrayClient,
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
            let key = match ListenKey::of(store, name) {
                Ok(key) => key,
                Err(invalid) => {
                    partial_refusal.get_or_insert(invalid);
                    continue;
                }
            };
            let checked = guard.check_config(&grant, Permission::ReadConfig, &key.key);
            listens.push(RequestedListen {
                is_allowed: checked.is_ok(),
                is_missing: !normalized(md5).is_empty()
                    && store.versions(&key.key).next().is_none(),
                is_current: normalized(md5) == md5_for(client, store.versions(&key.key)),
                key,
            });
            partial_refusal = partial_refusal.or(checked.err().filter(|_| store.is_used()));
        }
        match partial_refusal {
            Some(refusal) if !listens.iter().any(|it| it.is_allowed) => Err(refusal),
            partial_refusal => {
                let (peer, client) = (caller.peer, client.clone());
                Ok(Self { grant, peer, client, listens, partial_refusal })
            }
        }
    }

    /// Leaves the client its content of the missing entries that the store has never had. Their absence is no
    /// deletion, and an SDK that reads them erases what may be the last copy.
    pub fn ignore_absence(&mut self, never_stored: &BTreeSet<ConfigKey>) {
        for listen in self.listens.iter_mut().filter(|it| it.is_missing) {
            listen.is_current |= never_stored.contains(&listen.key.key);
        }
    }

    /// The entries that the client may read and whose content it does not have.
    pub fn changed(&self) -> Vec<ConfigName> {
        let listens = self.listens.iter();
        let changed = listens.filter(|it| it.is_allowed && !it.is_current);
        changed.map(|it| it.key.name()).collect()
    }
}

/// The MD5 of a client's version of an entry. It is empty if that is missing or empty.
pub(super) fn md5_for<'a>(
    client: &GrayClient,
    versions: impl IntoIterator<Item = &'a Arc<ConfigEntry>>,
) -> &'a str {
    client.choose(versions).map_or("", |entry| normalized(entry.md5()))
}

pub(super) fn normalized(md5: &str) -> &str {
    if md5 == EMPTY_MD5 { "" } else { md5 }
}

pub(super) fn too_many_for_client() -> Refusal {
    let limit = limits::CONFIG_LISTENS_PER_CLIENT_MAX;
    let message = format!("too many configuration listeners on one connection: limit is {limit}");
    Refusal::new(RefusalKind::TooLarge, message)
}
