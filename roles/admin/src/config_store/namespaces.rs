//! Renames and deletes a namespace. Neither changes its entries or its services.

use rollcall_base::http::reply::ApiError;
use rollcall_meta_core::{MetaState, namespaces};
use rollcall_protocol::message;
use rollcall_protocol::message::ToMessage;
use rollcall_protocol::nacos::tools::namespaces::NamespaceInfo;

use super::import::check_namespaces;
use super::{ConfigEditor, namespace_reuse};
use crate::operations::settings;

impl ConfigEditor<'_> {
    /// Sets the display name and the description. A namespace that is only in use gets created.
    pub async fn rename_namespace(&self, id: &str, info: &NamespaceInfo) -> Result<(), ApiError> {
        check_namespaces(self.configs, &[(id.to_owned(), info.clone())])?;
        if !namespaces::is_created(&self.node.meta(), id) {
            namespaces::check_new_id(id)
                .map_err(|why| ApiError::Invalid { why: why.to_message() })?;
        }
        let prepared = namespace_reuse::before_creation(self.node, id).await;
        prepared.map_err(|error| ApiError::Unavailable { why: error.to_message() })?;
        let decide = |state: &MetaState| {
            Ok(namespaces::put_command(state, id, info).map(Some).map_err(|full| full.to_message()))
        };
        settings::change(self.node, decide).await?.map_err(|why| ApiError::Conflict { why })
    }

    /// Deletes it as the Nacos API does.
    pub async fn remove_namespace(&self, id: &str) -> Result<(), ApiError> {
        if !self.configs.may_change_namespaces() {
            return Err(NAMESPACES_DENIED);
        }
        namespace_reuse::before_removal(self.node, id, self).await?;
        let decide = |state: &MetaState| Ok(Ok(Some(namespaces::remove_command(state, id))));
        settings::change(self.node, decide).await?.map_err(|why| ApiError::Conflict { why })
    }
}

/// The refusal of a caller that may not change namespaces.
pub const NAMESPACES_DENIED: ApiError = ApiError::Forbidden {
    why: message!(
        "namespace_change_needs_administer",
        "changing a namespace needs the admin token or the role administer"
    ),
};
