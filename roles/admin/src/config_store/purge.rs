//! Deletes the contents of an entry's versions on all nodes, after a secret was published by mistake.

use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_meta_core::MetaState;
use rollcall_meta_core::cluster_settings::purges::Purges;
use rollcall_meta_core::config_store::{ConfigKey, HistoryCursor};

use super::{ScopedConfigs, versions};
use crate::operations::settings;

/// Purges the entry in the parameters up to the parameter `version`, or else completely. Returns the
/// entry and the last purged version. The route must admit only administrators.
pub async fn perform(
    configs: &ScopedConfigs,
    params: &Params,
) -> Result<(ConfigKey, u64), ApiError> {
    let (node, given) = (&*configs.node, versions::id_in(params, "version")?);
    settings::require_current(node).await?;
    let key = versions::key_in(configs, params).await?;
    configs.check_read(&key)?;
    let cursor = node.configs().cursor();
    // Another node may still have versions that this one has deleted.
    let is_known = configs.has(&key, "") || versions::latest(configs, &key, 1).await?.total > 0;
    let cursor = cursor
        .filter(|_| is_known)
        .ok_or_else(|| ApiError::NoSuchItem { why: versions::no_versions(&key) })?;
    let until = HistoryCursor { last_id: cursor.last_id.min(given.unwrap_or(u64::MAX)), ..cursor };
    let decide = |state: &MetaState| Ok(Purges::command(state, &key, until, node.wall_ms()));
    settings::change(node, decide).await?.map_err(|why| ApiError::Conflict { why })?;
    Ok((key, until.last_id))
}
