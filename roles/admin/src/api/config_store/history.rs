//! The admin API for the versions of config entries.

use rollcall_base::admin_api::config_store::{
    ApprovalSummary, ChangePage, ContentSummary, EntryChange, EntryRollback, HistoryPosition,
    VersionPage, VersionRow,
};
use rollcall_base::admin_api::envelope::Envelope;
use rollcall_base::audit::Event;
use rollcall_base::http::reply::{self, ApiError};
use rollcall_core::limits;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::auth::Permission;
use rollcall_meta_core::config_store::{EntrySummary, VersionSummary};

use super::{
    check_change, check_key_parameters, check_parameters, editor, limit_in, success, write_entry,
};
use crate::api::{ApiCall, chunked};
use crate::auth::audit::with_detail;
use crate::config_store::rollback::Rollback;
use crate::config_store::search::ConfigSearch;
use crate::config_store::versions::{self, VersionSearch};
use crate::config_store::{READ_DENIED, ScopedConfigs, changes, purge};
use crate::operations::settings;

const DEFAULT_LIMIT: usize = 100;

/// `GET /api/config/history?namespace=&group=&dataId=&named=&deleted=&below=&limit=`.
pub async fn list(configs: &ScopedConfigs, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    check_key_parameters(call, &["named", "deleted", "below", "limit"])?;
    let limit = limit_in(&call.params, DEFAULT_LIMIT, limits::CONFIG_VERSIONS_PAGE_MAX)?;
    let search = VersionSearch::from_params(configs, &call.params).await?;
    search.check(configs)?;
    let is_stale = search.below.is_none() && settings::may_be_stale(&*call.node).await;
    let found = search.run(configs, limit).await?;
    chunked::respond(async move |out| {
        let summary =
            |side: &EntrySummary| ContentSummary { md5: side.md5.clone(), bytes: side.bytes };
        let rows = found.versions.iter().map(|version| VersionRow {
            purged: version.is_purged(),
            change: describe(version),
            before: version.before.as_ref().map(summary),
            after: version.after.as_ref().map(summary),
        });
        let page = VersionPage::<()> { versions: Vec::new(), next: found.next, stale: is_stale };
        let envelope = Envelope::of(&page);
        out.values(&envelope.head, rows).await;
        out.raw(&envelope.tail).await;
    })
    .await
}

/// `GET /api/config/version?namespace=&group=&dataId=&version=`.
pub async fn show(configs: &ScopedConfigs, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    check_key_parameters(call, &["version"])?;
    let key = versions::key_in(configs, &call.params).await?;
    let id = versions::id_in(&call.params, "version")?;
    configs.check_read(&key)?;
    let is_applied = id.is_some_and(|id| id <= versions::last_id(configs));
    let is_stale = !is_applied && settings::may_be_stale(&*call.node).await;
    let loaded = versions::load(configs, &key, id).await?;
    configs.disclose(Event::Read, &key);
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
pub async fn roll_back(configs: &ScopedConfigs, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    check_change(call, &["version", "before", "ifMd5", "ifAbsent"])?;
    let rollback = Rollback::from_params(configs, &call.params).await?;
    let (target, is_changed) = rollback.perform(&editor(call)?).await?;
    let warnings = super::warnings_of(call, std::slice::from_ref(&target.entry)).await;
    let data = EntryRollback {
        version: target.id,
        before: target.is_before,
        md5: target.entry.md5().to_owned(),
        changed: is_changed,
        gray: target.entry.gray_name().to_owned(),
        warnings,
    };
    Ok(with_detail(success(data), format!("to {target}")))
}

/// `GET /api/config/changes?namespace=&group=&after=`.
pub async fn follow(configs: &ScopedConfigs, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    check_parameters(call, &["namespace", "group", "after"])?;
    configs.has_any(Permission::ReadConfig).then_some(()).ok_or(READ_DENIED)?;
    let after = call.params.raw("after").map(|it| HistoryPosition::try_from(it.to_owned()));
    let after = after.transpose().map_err(|why| ApiError::Parameter { name: "after", why })?;
    let names = ConfigSearch::of_names(configs, &call.params);
    let next = changes::after(configs, &names, after).await?;
    Ok(reply::json(&ChangePage {
        changes: next.versions.iter().map(describe).collect(),
        position: next.position,
        more: next.has_more,
        incomplete: next.is_incomplete,
    }))
}

/// `POST /api/config/purge?namespace=&group=&dataId=&version=`.
pub async fn purge(configs: &ScopedConfigs, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    check_change(call, &["version"])?;
    let (_, last_id) = purge::perform(configs, &call.params).await?;
    Ok(with_detail(reply::success(), format!("up to version {last_id}")))
}

fn describe(version: &VersionSummary) -> EntryChange {
    let VersionSummary { key, author, .. } = version;
    EntryChange {
        version: version.id,
        namespace: key.namespace().to_owned(),
        group: key.group().to_owned(),
        data_id: key.data_id().to_owned(),
        time_ms: version.at_ms,
        action: versions::action(version).to_owned(),
        gray: version.gray_name.to_string(),
        key: author.name.to_string(),
        address: author.address,
        protocol: author.interface().to_owned(),
        approval: version.approval.as_ref().map(|it| ApprovalSummary {
            author: it.author.to_string(),
            approver: it.review.reviewer.to_string(),
            comment: it.review.comment.to_string(),
        }),
    }
}
