//! Keeps what a deleted namespace leaves behind from the next team that gets its id.
//!
//! Its entries and services stay, as in Nacos, and keep it listed. Everything that the list does not show ends.

use std::convert::Infallible;

use rollcall_core::persistent::WriteStep;
use rollcall_meta_core::cluster_settings::deleted_namespaces::DeletedNamespaces;
use rollcall_meta_core::config_store::DEFAULT_NAMESPACE;
use rollcall_meta_core::{MetaState, namespaces};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::ConfigEditor;
use crate::node::AdminNode;
use crate::operations::settings::{self, UpdateError};

/// Prepares the removal of a namespace. The default one cannot be removed.
pub(crate) async fn before_removal(
    node: &dyn AdminNode,
    namespace: &str,
    editor: &ConfigEditor<'_>,
) -> Result<(), Refusal> {
    if namespace == DEFAULT_NAMESPACE {
        return Ok(());
    }
    settings::catch_up(node).await.map_err(unavailable)?;
    editor.remove_leftovers(namespace).await?;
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
