//! The admin API for configuration entries.

use std::sync::Arc;

use hyper::header::{CACHE_CONTROL, HeaderValue};
use rollcall_base::http::reply::{self, ApiError, GenericResponse};
use rollcall_core::limits;
use rollcall_core::meta::config::{ConfigCondition, ConfigEntry};
use rollcall_io::http::HttpResponse;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::ApiCall;
use crate::auth::audit::with_detail;
use crate::configs::import::{self, ImportAction};
use crate::configs::record::{self, ConfigRecord};
use crate::configs::search::ConfigSearch;
use crate::configs::{self, ConfigEdit};
use crate::node::AdminNode;
use crate::settings;

const KEY_PARAMETERS: [&str; 3] = ["namespace", "group", "dataId"];

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct EntryJson<'a> {
    namespace: &'a str,
    group: &'a str,
    data_id: &'a str,
    #[serde(rename = "type")]
    kind: &'a str,
    app: &'a str,
    description: &'a str,
    bytes: usize,
    created_ms: u64,
    modified_ms: u64,
    /// Only for those who may read the content, because a short one can be found from its MD5.
    #[serde(skip_serializing_if = "Option::is_none")]
    md5: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content: Option<&'a str>,
}

impl<'a> EntryJson<'a> {
    fn without_content(entry: &'a ConfigEntry, may_read: bool) -> Self {
        let key = entry.key();
        Self {
            namespace: key.namespace(),
            group: key.group(),
            data_id: key.data_id(),
            kind: entry.kind(),
            app: entry.app(),
            description: entry.description(),
            bytes: entry.content().len(),
            created_ms: entry.created_ms(),
            modified_ms: entry.modified_ms(),
            md5: may_read.then(|| entry.md5()),
            content: None,
        }
    }
}

#[derive(Serialize)]
struct ListJson<'a> {
    configs: Vec<EntryJson<'a>>,
    next: Option<&'a str>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct SetRequest {
    content: Arc<str>,
    #[serde(rename = "type")]
    kind: Option<String>,
    app: Option<String>,
    description: Option<String>,
    if_md5: Option<String>,
    #[serde(default)]
    if_absent: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ImportRequest {
    configs: Vec<ConfigRecord>,
}

/// `GET /api/config?namespace=&group=&dataId=`.
pub(crate) fn show(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    check_parameters(call, &KEY_PARAMETERS)?;
    let key = configs::key_in(&call.params)?;
    call.configs.check_read(&key)?;
    let entry = configs::find(node, &key)?;
    let mut response = reply::json(&EntryJson {
        content: Some(entry.content()),
        ..EntryJson::without_content(&entry, true)
    });
    let no_store = HeaderValue::from_static("no-store");
    response.headers_mut().insert(CACHE_CONTROL, no_store);
    Ok(response)
}

/// `GET /api/configs?namespace=&group=&named=&after=&limit=`.
pub(crate) async fn list(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let most = limits::CONFIG_REQUEST_ENTRIES_MAX;
    let limit = call.params.value("limit").map_or(Ok(most), str::parse);
    let limit = limit.ok().filter(|limit| (1..=most).contains(limit));
    let limit = limit.ok_or_else(|| ApiError::Parameter {
        name: "limit",
        why: format!("must be from 1 to {most}"),
    })?;
    let search = ConfigSearch::from_params(&call.params)?;
    let found = search.run(node, &call.configs, limit).await;
    let entries = found.entries.iter();
    let entries = entries.map(|it| EntryJson::without_content(it, call.configs.may_read(it.key())));
    Ok(reply::json(&ListJson {
        configs: entries.collect(),
        next: found.next.as_deref(),
    }))
}

/// `POST /api/config/set?namespace=&group=&dataId=`.
pub(crate) async fn set(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    check_parameters(call, &KEY_PARAMETERS)?;
    let key = configs::key_in(&call.params)?;
    let request: SetRequest = body(call)?;
    let expected = match (request.if_md5, request.if_absent) {
        (None, false) => ConfigCondition::Any,
        (None, true) => ConfigCondition::Absent,
        (Some(md5), false) => ConfigCondition::Md5(md5.to_ascii_lowercase().as_str().into()),
        (Some(_), true) => {
            let why = "must not have both ifMd5 and ifAbsent".to_owned();
            return Err(ApiError::Body { why });
        }
    };
    let edit = ConfigEdit {
        content: request.content,
        kind: request.kind,
        app: request.app,
        description: request.description,
        expected,
    };
    let stored = configs::put(node, &call.configs, &key, edit).await?;
    let data = json!({ "md5": stored.entry.md5(), "changed": stored.is_changed });
    let detail = format!("bytes={}", stored.entry.content().len());
    Ok(with_detail(success(data), detail))
}

/// `POST /api/config/delete?namespace=&group=&dataId=`.
pub(crate) async fn delete(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    check_parameters(call, &KEY_PARAMETERS)?;
    configs::remove(node, &call.configs, &configs::key_in(&call.params)?).await?;
    Ok(reply::success())
}

/// `POST /api/configs/import?onConflict=&dryRun=`.
pub(crate) async fn import(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    check_parameters(call, &["onConflict", "dryRun"])?;
    let on_conflict = match call.params.value("onConflict") {
        None | Some("abort") => ImportAction::Abort,
        Some("skip") => ImportAction::Skip,
        Some("overwrite") => ImportAction::Overwrite,
        Some(_) => {
            let (name, why) = ("onConflict", "must be abort, skip or overwrite".to_owned());
            return Err(ApiError::Parameter { name, why });
        }
    };
    let is_dry_run = call.params.boolean("dryRun")?.unwrap_or_default();
    let ImportRequest { configs: records } = body(call)?;
    let (count, most) = (records.len(), limits::CONFIG_REQUEST_ENTRIES_MAX);
    if count > most {
        let why = format!("has {count} entries: limit is {most}");
        return Err(ApiError::Body { why });
    }
    let entries = record::to_entries(&records, node.wall_ms());
    let entries = entries.map_err(|why| ApiError::Invalid { why })?;
    let detail = import::audit_detail(&entries);
    // The report compares the entries with those of this node.
    settings::require_current(node).await?;
    let report = if is_dry_run {
        import::check(node, &call.configs, &entries, on_conflict)?
    } else {
        import::store(node, &call.configs, entries, on_conflict).await?
    };
    Ok(with_detail(success(report), detail))
}

/// Refuses other parameters. Ignoring Nacos's `tenant` or `casMd5` would act on the wrong entry, or
/// without the condition.
fn check_parameters(call: &ApiCall, known: &[&str]) -> Result<(), ApiError> {
    if call.params.pairs().all(|(name, _)| known.contains(&name)) {
        return Ok(());
    }
    let why = format!("unknown parameter; this path takes {}", known.join(", "));
    Err(ApiError::Invalid { why })
}

fn body<T: DeserializeOwned>(call: &ApiCall) -> Result<T, ApiError> {
    reply::check_type(call.headers(), reply::JSON)?;
    serde_json::from_slice(&call.request.body).map_err(|error| ApiError::Body {
        why: format!("is not valid: {}", record::without_value(&error)),
    })
}

fn success(data: impl Serialize) -> HttpResponse {
    reply::json(&GenericResponse {
        success: true,
        message: None,
        data,
    })
}
