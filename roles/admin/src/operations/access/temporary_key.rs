//! The key `anonymous` that keeps an open registry open until a restore has stored all its keys.
//!
//! Keys are committed one by one, so the first would lock out the clients of the others. The temporary key
//! lasts only while the restore makes progress: every node removes one that was left behind.

use std::rc::Rc;
use std::time::Duration;

use rollcall_base::audit;
use rollcall_base::audit::{AuditLine, Event, Outcome};
use rollcall_base::http::access::AccessPolicy;
use rollcall_io::executor::rt;
use rollcall_meta_core::auth::{ANONYMOUS, AccessKey, AdminRole, Pattern, closed, is_access_id};
use rollcall_meta_core::{MetaCommand, MetaState};
use rollcall_protocol::model::names::DataInfoId;

use super::writer;
use crate::node::AdminNode;
use crate::operations::settings;

/// Its versions are negative, so that its removal differs from one by an operator.
const FIRST_VERSION: i64 = -(1 << 32);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A restore counts as interrupted after this many checks without a change of any key or role.
const IDLE_CHECKS_MAX: u32 = 3;

/// No key of an operator has its creation time.
fn template() -> AccessKey {
    let everything = || vec![Pattern::from("*")];
    AccessKey::new(everything(), everything(), AdminRole::Nothing, 0)
        .with_config(everything(), everything())
}

pub(crate) fn is_temporary(name: &str, key: &AccessKey) -> bool {
    name == ANONYMOUS && key.born_ms == 0 && *key == template().with_secrets_of(key)
}

/// Whether a stored value is the temporary key.
pub(crate) fn is_stored_in(id: &DataInfoId, value: &str) -> bool {
    id.data_id() == ANONYMOUS
        && AccessKey::from_stored(id, value).is_some_and(|it| is_temporary(ANONYMOUS, &it))
}

/// Whether the last value under this name was the temporary key.
pub(crate) fn was_last(meta: &MetaState, name: &str) -> bool {
    name == ANONYMOUS && meta.provided(&AccessKey::id(name)).is_some_and(|it| it.version < 0)
}

/// The version of the temporary key, if it exists.
fn version(meta: &MetaState) -> Option<i64> {
    AccessKey::find(meta, ANONYMOUS).filter(|it| is_temporary(ANONYMOUS, it))?;
    meta.provided(&AccessKey::id(ANONYMOUS)).map(|it| it.version)
}

/// The command that removes the temporary key, if it exists.
pub fn removal(meta: &MetaState) -> Option<MetaCommand> {
    Some(MetaCommand::Remove { data_info_id: AccessKey::id(ANONYMOUS), version: version(meta)? })
}

/// The commands of one request of a restore, with those that create and end the temporary key.
pub(crate) fn enclose(
    meta: &MetaState,
    access: &AccessPolicy,
    mut commands: Vec<MetaCommand>,
    has_more_keys: bool,
) -> Vec<MetaCommand> {
    let id = AccessKey::id(ANONYMOUS);
    let is_key = |it: &&MetaCommand| matches!(it, MetaCommand::Put { data_info_id, .. } if AccessKey::is_key_id(data_info_id));
    let must_open = !access.requires_keys
        && !closed::is_closed(meta)
        && commands.iter().filter(is_key).count() > usize::from(!has_more_keys);
    let next = || meta.provided(&id).map_or(FIRST_VERSION, |it| it.version.saturating_add(1));
    let Some(version) = must_open.then(next).or_else(|| version(meta)) else {
        return commands;
    };
    let mut keys = Vec::new();
    if must_open {
        let mut key = template();
        if !was_last(meta, ANONYMOUS) {
            key.follow_removal(meta, ANONYMOUS);
        }
        keys.push(MetaCommand::Put { data_info_id: id.clone(), version, value: key.value() });
    }
    let mut last =
        (!has_more_keys).then(|| MetaCommand::Remove { data_info_id: id.clone(), version });
    let is_access = |it: &mut MetaCommand| matches!(it, MetaCommand::Put { data_info_id, .. } if is_access_id(data_info_id));
    for command in commands.extract_if(.., is_access) {
        match command {
            MetaCommand::Put { data_info_id, version: own, value } if data_info_id == id => {
                let version = own.max(version.saturating_add(1));
                last = Some(MetaCommand::Put { data_info_id, version, value });
            }
            other => keys.push(other),
        }
    }
    keys.into_iter().chain(last).chain(commands).collect()
}

/// Shows that a restore is still running, although it commits no key.
pub async fn renew(node: &dyn AdminNode) {
    let data_info_id = AccessKey::id(ANONYMOUS);
    let value = node.meta().value(&data_info_id).map(Into::into);
    let version = version(&node.meta());
    if let Some((version, value)) = version.zip(value) {
        let version = version.saturating_add(1);
        // After a failure, the registry only closes before the last key is stored.
        let _ = node.propose(MetaCommand::Put { data_info_id, version, value }).await;
    }
}

/// Removes the temporary key, if it exists. After a failure, [`watch`] tries again.
pub async fn remove(node: &dyn AdminNode) {
    let Some(removal) = removal(&node.meta()) else {
        return;
    };
    if writer::propose(node, vec![removal]).await.is_ok() {
        let (event, outcome) = (Event::Change, Outcome::Applied);
        let line = AuditLine {
            event,
            user: "automatic",
            address: None,
            protocol: "",
            object: &"key anonymous",
            outcome,
        };
        audit!(
            warn,
            line,
            "removed the temporary key anonymous of an interrupted restore; run the restore again"
        );
    }
}

/// Removes the temporary key whenever its restore has stopped.
pub async fn watch(node: Rc<dyn AdminNode>) {
    let (mut seen, mut idle_checks) = (None, 0);
    loop {
        rt::sleep_aligned(CHECK_INTERVAL).await;
        let current = progress(&node.meta());
        idle_checks = if current.is_some() && current == seen { idle_checks + 1 } else { 0 };
        seen = current;
        if idle_checks >= IDLE_CHECKS_MAX {
            // This node may only have missed the progress.
            if settings::catch_up(&*node).await.is_ok() && progress(&node.meta()) == seen {
                remove(&*node).await;
            }
            idle_checks = IDLE_CHECKS_MAX;
        }
    }
}

/// A number that changes with every key and role, while the temporary key exists.
fn progress(meta: &MetaState) -> Option<i64> {
    version(meta)?;
    let values = meta.values_in(AccessKey::id("").group());
    let versions = values.filter_map(|(id, _)| Some(meta.provided(id)?.version));
    Some(versions.fold(0, i64::wrapping_add))
}
