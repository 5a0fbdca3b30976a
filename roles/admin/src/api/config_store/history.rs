//! The admin API for the versions of config entries.

use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_core::meta::config_store::VersionSummary;
use rollcall_io::http::HttpResponse;
use serde_json::{Value, json};

use super::{check_key_parameters, check_no_body, editor, limit_in, success, write_entry};
use crate::api::{ApiCall, chunked};
use crate::auth::audit::with_detail;
use crate::config_store::rollback::Rollback;
use crate::config_store::versions::{self, VersionSearch};
use crate::node::AdminNode;
use crate::settings;

const DEFAULT_LIMIT: usize = 100;

/// `GET /api/config/history?namespace=&group=&dataId=&named=&deleted=&below=&limit=`.
pub(crate) async fn list(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    check_key_parameters(call, &["named", "deleted", "below", "limit"])?;
    let limit = limit_in(&call.params, DEFAULT_LIMIT, limits::CONFIG_VERSIONS_PAGE_MAX)?;
    let search = VersionSearch::from_params(node, &call.params).await?;
    search.check(&call.configs)?;
    let is_stale = search.below.is_none() && settings::may_be_stale(node).await;
    let found = search.run(node, &call.configs, limit).await?;
    chunked::respond(async move |out| {
        let rows = found.versions.iter().map(|version| {
            let mut row = describe(version);
            for (name, side) in [("before", &version.before), ("after", &version.after)] {
                row[name] =
                    side.as_ref().map(|it| json!({ "md5": it.md5, "bytes": it.bytes })).into();
            }
            row
        });
        out.values("{\"versions\":[", rows).await;
        out.raw(&format!("],\"next\":{},\"stale\":{is_stale}}}", json!(found.next))).await;
    })
    .await
}

/// `GET /api/config/version?namespace=&group=&dataId=&version=`.
pub(crate) async fn show(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    check_key_parameters(call, &["version"])?;
    let key = versions::key_in(node, &call.params).await?;
    let id = versions::id_in(&call.params, "version")?;
    call.configs.check_read(&key)?;
    let is_applied = id.is_some_and(|id| id <= versions::last_id(node));
    let is_stale = !is_applied && settings::may_be_stale(node).await;
    let loaded = versions::load(node, &call.configs, &key, id).await?;
    chunked::respond(async move |out| {
        let version = &loaded.version;
        out.open_object(&describe(&version.summary()));
        for (name, side) in [("before", &version.before), ("after", &version.after)] {
            out.raw(&format!(",\"{name}\":")).await;
            match side {
                Some(entry) => write_entry(out, entry).await,
                None => out.raw("null").await,
            }
        }
        out.raw(&format!(",\"stale\":{is_stale}}}")).await;
        // The response holds the permit until here.
        drop(loaded);
    })
    .await
}

/// `POST /api/config/rollback?namespace=&group=&dataId=&version=&before=&ifMd5=&ifAbsent=`.
pub(crate) async fn roll_back(
    node: &dyn AdminNode,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    check_key_parameters(call, &["version", "before", "ifMd5", "ifAbsent"])?;
    check_no_body(call)?;
    let rollback = Rollback::from_params(node, &call.params).await?;
    let (target, is_changed) = rollback.perform(&editor(node, call)?).await?;
    let warnings = super::warnings_of(node, call, std::slice::from_ref(&target.entry)).await;
    let data = json!({
        "version": target.id, "before": target.is_before, "md5": target.entry.md5(), "changed": is_changed,
        "gray": target.entry.gray_name(), "warnings": warnings,
    });
    Ok(with_detail(success(data), format!("to {target}")))
}

fn describe(version: &VersionSummary) -> Value {
    let VersionSummary { key, author, .. } = version;
    json!({
        "version": version.id, "namespace": key.namespace(), "group": key.group(), "dataId": key.data_id(),
        "timeMs": version.at_ms, "action": versions::action(version), "gray": version.gray_name,
        "key": author.name, "address": author.address, "protocol": author.protocol,
    })
}
