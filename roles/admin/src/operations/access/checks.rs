//! The reasons to refuse a change of keys or roles that are the same for every kind of change.

use rollcall_base::http::access::AccessPolicy;
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_meta_core::MetaCommand;
use rollcall_meta_core::auth::{ANONYMOUS, AccessKey, closed};
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::nacos::credentials::is_issued_token;

use super::administrators::Demotion;
use super::error::AccessError;
use super::{effects, plan};
use crate::node::AdminNode;
use crate::operations::public_names;
use crate::queries::gather;

pub(super) const NO_ROOT_SECRET: Message = message!(
    "no_cluster_secret",
    "access keys are derived from the cluster secret, and this cluster has none; set [cluster] secret_file"
);

/// Why this key cannot be stored. The node's settings must be current.
pub(crate) async fn obstacle(
    node: &dyn AdminNode,
    access: &AccessPolicy,
    name: &str,
    key: &AccessKey,
    anyway: bool,
) -> Result<Option<Message>, ApiError> {
    let refuse = |why| Ok(Some(why));
    if access.root_secret.is_none() {
        return refuse(NO_ROOT_SECRET);
    }
    if !key.is_plain() && name == ANONYMOUS {
        return refuse(message!(
            "anonymous_has_no_password",
            "the key anonymous stands for clients without credentials, so it has no password and cannot be rotated"
        ));
    }
    if !key.propose_config.is_empty() && name == ANONYMOUS {
        return refuse(message!(
            "anonymous_cannot_propose",
            "the key anonymous cannot propose, because a draft records its author; give the permission to users or their role"
        ));
    }
    if AccessKey::find(&node.meta(), name).is_some() {
        return Ok(None);
    }
    if is_issued_token(name) || !public_names::admit(access, &node.meta(), name) {
        return refuse(message!(
            "key_name_is_public",
            "a key name is public, and must not contain a secret"
        ));
    }
    let is_first = !closed::is_closed(&node.meta());
    if is_first && name != ANONYMOUS && !access.requires_keys && !anyway {
        // Scripts rely on the exit code, so the clients of other nodes cause only a warning.
        let connections = gather::counts(node).await?.connections;
        let clients = connections + gather::lease_clients(node).await?.len() as u64;
        if clients > 0 {
            let put = plan::put_key(&node.meta(), name, key);
            let lines = effects::foresee(node, access, &[put]).await;
            let why = message!(
                "first_key_locks_out",
                "adding the first key locks out clients without a key, and {clients} clients are connected; first add a key named {name} with their permissions, or pass --anyway",
                clients,
                name = ANONYMOUS
            );
            return refuse(lines.into_iter().fold(why, Message::followed_by));
        }
    }
    let limit = limits::ACCESS_KEYS_MAX;
    let is_full = node.meta().count_in(AccessKey::id("").group()) >= limit;
    Ok(is_full.then(|| message!("key_limit", "the limit of {limit} access keys is reached", limit)))
}

/// Checks the commands of one step.
pub fn check(
    node: &dyn AdminNode,
    commands: &[MetaCommand],
    anyway: bool,
) -> Result<(), AccessError> {
    let demotion = Demotion::by(&node.meta(), commands).filter(|_| !anyway);
    demotion.and_then(|it| it.lockout()).map_or(Ok(()), Err)
}
