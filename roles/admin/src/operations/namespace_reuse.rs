//! Keeps what a deleted namespace leaves behind from the next team that gets its id.
//!
//! Its entries and services stay, as in Nacos, and keep it listed. Everything that the list does not show ends.

use std::convert::Infallible;

use rollcall_core::access::Caller;
use rollcall_core::persistent::WriteStep;
use rollcall_meta_core::auth::{AdminRole, EffectiveKey};
use rollcall_meta_core::cluster_settings::deleted_namespaces::DeletedNamespaces;
use rollcall_meta_core::config_store::{
    ConfigAuthor, ConfigCommand, ConfigCondition, ConfigStore, ConfigWrite, DEFAULT_NAMESPACE,
    DraftChange,
};
use rollcall_meta_core::{MetaState, namespaces};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::settings::{self, UpdateError};
use crate::node::AdminNode;

/// Prepares the removal of a namespace. The default one cannot be removed.
pub(crate) async fn before_removal(
    node: &dyn AdminNode,
    namespace: &str,
    caller: &Caller,
) -> Result<(), Refusal> {
    if namespace == DEFAULT_NAMESPACE {
        return Ok(());
    }
    settings::catch_up(node).await.map_err(unavailable)?;
    let commands = unlisted_leftovers(node.meta().configs(), namespace);
    let name = caller.principal.as_ref().map_or("", |it| &it.name);
    let role = EffectiveKey::find(&node.meta(), name).map(|key| key.power());
    if !commands.is_empty() && role == Some(AdminRole::Operate) {
        let message = format!(
            "permission denied: removing the namespace {namespace} removes its drafts and gray versions, which needs the role administer"
        );
        return Err(Refusal::new(RefusalKind::Denied, message));
    }
    let author = ConfigAuthor {
        name: name.into(),
        address: Some(caller.peer.ip().to_canonical()),
        protocol: caller.protocol.as_str().into(),
    };
    for command in commands {
        let write = ConfigWrite::new(command, author.clone(), node.wall_ms());
        node.write_config(write).await.map_err(unavailable)?;
    }
    let cut = |state: &MetaState| {
        WriteStep::Finish(DeletedNamespaces::before_removal(state, namespace, node.wall_ms()))
    };
    commit(node, cut).await.map_err(unavailable)
}

pub(crate) fn unavailable(error: impl Into<UpdateError>) -> Refusal {
    error.into().to_refusal(RefusalKind::Unavailable)
}

/// Prepares the creation of a namespace.
pub(crate) async fn before_creation(
    node: &dyn AdminNode,
    namespace: &str,
) -> Result<(), UpdateError> {
    settings::catch_up(node).await?;
    let cut = |state: &MetaState| {
        DeletedNamespaces::before_creation(state, &namespaces::id(namespace), node.wall_ms())
    };
    if cut(&node.meta()).is_none() {
        return Ok(());
    }
    commit(node, |state| cut(state).into()).await
}

async fn commit(
    node: &dyn AdminNode,
    decide: impl Fn(&MetaState) -> WriteStep,
) -> Result<(), UpdateError> {
    settings::update(node, |state| Ok::<_, Infallible>(decide(state))).await.map(drop)
}

/// The commands that remove the drafts of a namespace, and its gray versions that belong to no entry.
fn unlisted_leftovers(store: &ConfigStore, namespace: &str) -> Vec<ConfigCommand> {
    let drafts = store.iter_drafts().filter(|it| it.key().namespace() == namespace);
    let withdrawals = drafts.filter_map(|entry| {
        Some(ConfigCommand::Draft {
            key: entry.key().clone(),
            author: entry.draft()?.author().into(),
            expected: ConfigCondition::Any,
            change: Box::new(DraftChange::Withdraw),
        })
    });
    let gray = store.iter_gray().map(|it| it.key());
    let mut keys: Vec<_> =
        gray.filter(|key| key.namespace() == namespace && store.get(key).is_none()).collect();
    keys.dedup();
    let removals = keys.into_iter().map(|key| ConfigCommand::RemoveWithGray {
        key: key.clone(),
        expected: ConfigCondition::still(None),
    });
    withdrawals.chain(removals).collect()
}
