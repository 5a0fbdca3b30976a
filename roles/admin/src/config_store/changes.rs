//! The changes of all entries after a position in the history, for a caller that must miss none.

use rollcall_base::admin_api::config_store::HistoryPosition;
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_meta_core::config_store::{VersionQuery, VersionSummary};
use rollcall_protocol::message;

use super::ScopedConfigs;
use super::search::ConfigSearch;

/// The next part of the history.
pub struct NextChanges {
    /// Those that the caller may read, oldest first.
    pub versions: Vec<VersionSummary>,
    pub position: HistoryPosition,
    pub has_more: bool,
    /// This node lacks a version of this part, which may be of any entry.
    pub is_incomplete: bool,
}

/// Without a position, it returns only the current one.
pub async fn after(
    configs: &ScopedConfigs,
    names: &ConfigSearch<'_>,
    known: Option<HistoryPosition>,
) -> Result<NextChanges, ApiError> {
    let node = &*configs.node;
    if node.cluster().is_some_and(|it| it.leader.is_none() || !it.is_up_to_date) {
        let why = message!(
            "node_cut_off",
            "this node is cut off from its cluster, and may lack recent changes"
        );
        return Err(ApiError::Unavailable { why });
    }
    let (history, last_id) = node.configs().cursor().map_or((0, 0), |it| (it.history, it.last_id));
    let start = match known {
        None => last_id,
        // This node may be behind the one that the caller has asked before.
        Some(known) if known.history == history => known.version,
        Some(known) => known.version.min(node.meta().shared_history(known.history)),
    };
    let end = last_id.min(start.saturating_add(limits::CONFIG_VERSIONS_PAGE_MAX as u64)).max(start);
    let page = async |includes_former| {
        let (below, limit) = (end.checked_add(1), (end - start) as usize);
        let query = VersionQuery { below, limit, includes_former, ..VersionQuery::default() };
        let mut versions = match limit {
            0 => Vec::new(),
            _ => node.config_versions(query).await?.versions,
        };
        versions.retain(|it| it.id > start);
        Ok::<_, ApiError>(versions)
    };
    let mut versions = page(true).await?;
    let is_incomplete =
        (versions.len() as u64) < end - start || known.is_some_and(|it| it.version > start);
    if !configs.may_read_all() {
        versions = page(false).await?;
    }
    versions.retain(|it| names.matches(&it.key) && configs.may_read(&it.key));
    versions.reverse();
    let position = HistoryPosition { history, version: end };
    Ok(NextChanges { versions, position, has_more: end < last_id, is_incomplete })
}
