//! Keeps a restore from bringing back the keys, secrets and roles that were ended after the backup.

use std::collections::BTreeSet;

use rollcall_base::admin_api::backup::SkippedCredential;
use rollcall_meta_core::MetaState;
use rollcall_meta_core::auth::{AccessKey, AccessRole};
use rollcall_protocol::model::names::DataInfoId;

use super::BackupValue;
use crate::operations::access::temporary_key;

/// Takes what was ended out of the `values` of a request, and returns it. `skipped_keys` names the keys that
/// the other requests of the restore skip.
pub(super) fn skip(
    state: &MetaState,
    values: &mut Vec<BackupValue>,
    mut skipped_keys: BTreeSet<String>,
) -> Vec<SkippedCredential> {
    let mut skipped = Vec::new();
    values.retain_mut(|value| {
        let (id, name) = (value.id(), value.data_id.clone());
        let Some(saved) = AccessKey::from_stored(&id, &value.data) else {
            let is_ended = AccessRole::is_role_id(&id) && is_removed(state, &id);
            skipped.extend(is_ended.then_some(SkippedCredential::Role(name)));
            return !is_ended;
        };
        let existing = AccessKey::find(state, &name);
        if is_removed(state, &id)
            || existing.as_ref().is_some_and(|it| it.follows_removal_of(&saved))
        {
            skipped_keys.insert(name.clone());
            skipped.push(SkippedCredential::Key(name));
            return false;
        }
        if let Some(existing) = existing.filter(|it| it.has_replaced_secret_of(&saved)) {
            value.data = saved.with_secrets_of(&existing).value().to_string();
            skipped.push(SkippedCredential::Secret(name));
        }
        true
    });
    for value in values.iter_mut().filter(|_| !skipped_keys.is_empty()) {
        drop_bindings(state, value, &skipped_keys);
    }
    skipped.sort();
    skipped
}

fn is_removed(state: &MetaState, id: &DataInfoId) -> bool {
    state.provided(id).is_some_and(|it| it.value.is_none())
        && !(AccessKey::is_key_id(id) && temporary_key::was_last(state, id.data_id()))
}

/// Keeps a later key with the name of a skipped one from gaining the roles of that key.
fn drop_bindings(state: &MetaState, value: &mut BackupValue, skipped_keys: &BTreeSet<String>) {
    let Some(mut role) = AccessRole::from_stored(&value.id(), &value.data) else {
        return;
    };
    let (current, count) = (state.roles().find(&value.data_id), role.members.len());
    role.members.retain(|name| {
        !skipped_keys.contains(&**name) || current.is_some_and(|it| it.members.contains(name))
    });
    if role.members.len() < count {
        value.data = role.value().to_string();
    }
}
