//! Keeps a restored key from inheriting the roles of another key with its name.
//!
//! A restore can take several requests, so each key of a backup names its roles.

use std::collections::BTreeMap;

use rollcall_meta_core::auth::{AccessKey, AccessRole};
use rollcall_meta_core::{MetaCommand, MetaState};
use rollcall_protocol::model::names::DataInfoId;

use crate::operations::access::plan;

/// Whether the name passes to other holders when the `saved` key is stored as `value`.
pub(super) fn changes_holder(
    state: &MetaState,
    id: &DataInfoId,
    saved: &AccessKey,
    value: &str,
) -> bool {
    let (Some(existing), Some(restored)) =
        (AccessKey::find(state, id.data_id()), AccessKey::from_stored(id, value))
    else {
        return true;
    };
    let keeps_secret =
        restored.born_ms == existing.born_ms && restored.password_hash == existing.password_hash;
    !keeps_secret && !existing.has_generation(saved.generation())
}

/// Removes each of these keys from the roles that it does not have in the backup, unless the `commands`
/// of the restore replace that role.
pub(super) fn unbind(
    state: &MetaState,
    saved_roles: &BTreeMap<String, Vec<String>>,
    commands: &[MetaCommand],
) -> Vec<MetaCommand> {
    let changes = state.roles().iter().filter_map(|(name, role)| {
        let is_inherited = |key: &str| {
            saved_roles.get(key).is_some_and(|saved| !saved.iter().any(|it| it == name))
        };
        let mut kept = role.members.iter().any(|it| is_inherited(it)).then(|| role.clone())?;
        kept.members.retain(|it| !is_inherited(it));
        let id = AccessRole::id(name);
        let is_restored = commands.iter().any(|it| it.value_id() == Some(&id));
        (!is_restored).then(|| plan::role_command(state, name, &kept))
    });
    changes.collect()
}
