//! Finds the credentials that stay valid after a restore, although the backup does not have them.
//!
//! A restore deletes nothing, and empty nodes create the first user again. An operator who expects
//! the keys of the backup must learn of the others.

use std::collections::BTreeMap;

use rollcall_base::admin_api::backup::{RetainedCredential, SkippedCredential};
use rollcall_meta_core::auth::{AccessKey, NacosTokens, first_user};
use rollcall_meta_core::{MetaCommand, MetaState};

use crate::operations::access::temporary_key;

/// What stays valid besides the keys of a `backup`, once its `commands` are committed.
pub(super) fn find(
    state: &MetaState,
    backup: &BTreeMap<String, AccessKey>,
    skipped: &[SkippedCredential],
    commands: &[MetaCommand],
    now_ms: u64,
) -> Vec<RetainedCredential> {
    let mut keys = AccessKey::all(state);
    // The restore removes this key with its last request.
    keys.retain(|name, key| !temporary_key::is_temporary(name, key));
    for command in commands {
        match command {
            MetaCommand::Put { data_info_id: id, value, .. } => {
                keys.extend(AccessKey::from_stored(id, value).map(|it| (id.data_id().into(), it)));
            }
            MetaCommand::Remove { data_info_id: id, .. } if AccessKey::is_key_id(id) => {
                keys.remove(id.data_id());
            }
            _ => {}
        }
    }
    // These have their own warning.
    for name in skipped.iter().filter_map(SkippedCredential::key_name) {
        keys.remove(name);
    }
    let of_keys = keys.into_iter().filter_map(|(name, key)| match backup.get(&*name) {
        Some(saved) => {
            key.has_secret_beyond(saved, now_ms).then(|| RetainedCredential::Secret(name.into()))
        }
        None if first_user::is_unchanged(state, &name) => {
            Some(RetainedCredential::FirstUser(name.into()))
        }
        None => Some(RetainedCredential::Key(name.into())),
    });
    let has_tokens = NacosTokens::find(state).is_some_and(|it| now_ms < it.until_ms);
    let mut all =
        Vec::from_iter(of_keys.chain(has_tokens.then_some(RetainedCredential::NacosTokens)));
    all.sort();
    all
}
