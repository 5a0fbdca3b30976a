//! Keeps the clients that have logged in with a generated secret while its key was missing.
//!
//! Such a login is known only by the id of its password. A key with a chosen password has that id.
//! For a generated secret, the restore computes it before the key takes effect.

use rollcall_base::auth::passwords::hash_password;
use rollcall_base::http::access::AccessPolicy;
use rollcall_cluster::link::Secret;
use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_meta_core::auth::{ANONYMOUS, AccessKey, derive_secret, password_salt};
use rollcall_meta_core::{MetaCommand, MetaState};

use crate::node::AdminNode;
use crate::operations::access::plan::ReplacedValues;
use crate::operations::access::{AccessError, effects, temporary_key};

/// The commands to commit for one request of a restore: with the logins linked to the keys that they create,
/// and enclosed by the temporary key. Hashing is slow, so it is skipped unless the keys would cut off a client.
pub(super) async fn link(
    node: &dyn AdminNode,
    access: &AccessPolicy,
    mut commands: Vec<MetaCommand>,
    has_more_keys: bool,
    is_dry_run: bool,
) -> Result<Vec<MetaCommand>, AccessError> {
    let enclose = |commands| temporary_key::enclose(&node.meta(), access, commands, has_more_keys);
    let has_new_keys = commands.iter().any(|it| new_key(&node.meta(), it).is_some());
    if let Some(root) = access.root_secret.as_ref().filter(|_| has_new_keys) {
        let (replaced, planned) =
            (ReplacedValues::by(&node.meta(), &commands), enclose(commands.clone()));
        if !effects::foresee(node, access, &planned).await.is_empty() {
            add_links(node, root, &mut commands, is_dry_run).await;
        }
        replaced.check_current(&node.meta(), &planned)?;
    }
    Ok(enclose(commands))
}

async fn add_links(
    node: &dyn AdminNode,
    root: &Secret,
    commands: &mut [MetaCommand],
    is_dry_run: bool,
) {
    let (until, now_ms) = (node.monotonic() + limits::RESTORE_LINK_TIME_MAX, node.wall_ms());
    let renew = async || {
        if !is_dry_run {
            temporary_key::renew(node).await;
        }
    };
    renew().await;
    for command in commands.iter_mut().take_while(|_| node.monotonic() < until) {
        let key = new_key(&node.meta(), command);
        let (Some(mut key), MetaCommand::Put { data_info_id, value, .. }) = (key, command) else {
            continue;
        };
        let name = data_info_id.data_id();
        for born_ms in Vec::from_iter(key.generated_secrets(now_ms)) {
            let (secret, salt) = (derive_secret(root, name, born_ms), password_salt(root, name));
            let hash = rt::on_thread(move || hash_password(secret.as_bytes(), salt)).await;
            if hash
                .flatten()
                .is_some_and(|it| key.link_login(born_ms, key.password_id(root, &it), now_ms))
            {
                *value = key.value();
            }
            renew().await;
        }
    }
}

/// The key that a command creates, if clients can log in with it.
fn new_key(state: &MetaState, command: &MetaCommand) -> Option<AccessKey> {
    let MetaCommand::Put { data_info_id: id, value, .. } = command else {
        return None;
    };
    let is_new = || id.data_id() != ANONYMOUS && state.value(id).is_none();
    AccessKey::from_stored(id, value).filter(|_| is_new())
}
