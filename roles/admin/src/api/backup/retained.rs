//! Finds the credentials that stay valid after a restore, although the backup does not have them.
//!
//! A restore deletes nothing, and empty nodes create the first user again. An operator who expects
//! the keys of the backup must learn of the others.

use std::collections::BTreeMap;
use std::fmt;

use rollcall_core::auth::{ANONYMOUS, AccessKey, NacosTokens, first_user};
use rollcall_core::meta::{MetaCommand, MetaState};
use serde::{Deserialize, Serialize};

use crate::api::keys;

/// A credential that the cluster has and a backup does not.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "kind", content = "name", rename_all = "camelCase")]
pub enum RetainedCredential {
    /// The key that the nodes have created from their configuration.
    FirstUser(String),
    /// Another access key.
    Key(String),
    /// A secret or password of a key that the backup has with other ones.
    Secret(String),
    /// The signing key of Nacos.
    NacosTokens,
}

impl RetainedCredential {
    /// What stays valid besides the keys of a `backup`, once its `commands` are committed.
    pub(super) fn find(
        state: &MetaState,
        backup: &BTreeMap<String, AccessKey>,
        commands: &[MetaCommand],
        now_ms: u64,
    ) -> Vec<Self> {
        let mut keys = AccessKey::all(state);
        // The restore removes this key with its last request.
        keys.retain(|name, key| &**name != ANONYMOUS || *key != keys::temporary_anonymous());
        for command in commands {
            match command {
                MetaCommand::Put { data_info_id: id, value, .. } => {
                    keys.extend(
                        AccessKey::from_stored(id, value).map(|it| (id.data_id().into(), it)),
                    );
                }
                MetaCommand::Remove { data_info_id: id, .. } if AccessKey::is_key_id(id) => {
                    keys.remove(id.data_id());
                }
                _ => {}
            }
        }
        let of_keys = keys.into_iter().filter_map(|(name, key)| match backup.get(&*name) {
            Some(saved) => key.has_secret_beyond(saved, now_ms).then(|| Self::Secret(name.into())),
            None if first_user::is_unchanged(state, &name) => Some(Self::FirstUser(name.into())),
            None => Some(Self::Key(name.into())),
        });
        let has_tokens = NacosTokens::find(state).is_some_and(|it| now_ms < it.until_ms);
        let mut all = Vec::from_iter(of_keys.chain(has_tokens.then_some(Self::NacosTokens)));
        all.sort();
        all
    }

    /// The name of the key, if the backup lacks that key entirely.
    pub fn missing_key(&self) -> Option<&str> {
        match self {
            Self::FirstUser(name) | Self::Key(name) => Some(name),
            Self::Secret(_) | Self::NacosTokens => None,
        }
    }

    /// One warning that names all of them.
    pub fn warning(all: &[Self]) -> Option<String> {
        let names = Vec::from_iter(all.iter().map(Self::to_string)).join(", ");
        (!all.is_empty()).then(|| {
            format!(
                "these credentials are not in the backup, and stay valid: {names}; end those that you do not want with `rollcall access`"
            )
        })
    }
}

impl fmt::Display for RetainedCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FirstUser(name) => write!(f, "key {name} (the first user)"),
            Self::Key(name) => write!(f, "key {name}"),
            Self::Secret(name) => write!(f, "a secret or password of key {name}"),
            Self::NacosTokens => f.write_str("the tokens of Nacos"),
        }
    }
}
