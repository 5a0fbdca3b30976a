//! The admin API for config entries.

pub mod drafts;
pub mod gray;
pub mod history;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_base::admin_api::change::ChangeResponse;
use rollcall_base::admin_api::config_store::{
    EntryDescription, EntryExport, EntryPage, EntryWrite,
};
use rollcall_base::admin_api::envelope::Envelope;
use rollcall_base::admin_api::import_report::{ImportAction, ImportReport};
use rollcall_base::audit::Event;
use rollcall_base::http::json_stream::JsonStream;
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::{self, ApiError};
use rollcall_core::access::Protocol;
use rollcall_core::limits;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::auth::Permission;
use rollcall_meta_core::config_store::{ConfigEntry, DEFAULT_NAMESPACE, Percent, address_list};
use rollcall_meta_core::namespaces::is_alias;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::nacos::tools::namespaces::NamespaceInfo;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::ApiCall;
use super::chunked::{self, TimerPacing};
use crate::auth::audit::with_detail;
use crate::config_store::export::{self, ExportOmissions, ExportSelection};
use crate::config_store::import::{self, CheckedImport, Consent, reviews};
use crate::config_store::record::{self, ConfigRecord};
use crate::config_store::search::ConfigSearch;
use crate::config_store::{self, ConfigEdit, ConfigEditor, ListedEntry, ScopedConfigs, content};
use crate::operations::settings;

const KEY_PARAMETERS: [&str; 3] = ["namespace", "group", "dataId"];
/// The command that marks its writes in the history, with the parameter `via`.
const IMPORT_COMMAND: &str = "import-nacos";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DeleteRequest {
    if_md5: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct SetRequest {
    #[serde(deserialize_with = "content::deserialize")]
    content: Arc<str>,
    #[serde(rename = "type")]
    kind: Option<String>,
    app: Option<String>,
    description: Option<String>,
    tags: Option<String>,
    encrypted_data_key: Option<String>,
    #[serde(default)]
    encrypt: bool,
    beta_ips: Option<String>,
    gray_tag: Option<String>,
    gray_percent: Option<Percent>,
    if_md5: Option<String>,
    #[serde(default)]
    if_absent: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ImportRequest {
    configs: Vec<ConfigRecord>,
    #[serde(default)]
    namespaces: BTreeMap<String, NamespaceInfo>,
}

/// `GET /api/config?namespace=&group=&dataId=&gray=`.
pub async fn show(configs: &ScopedConfigs, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    check_key_parameters(call, &["gray"])?;
    let key = configs.key_in(&call.params)?;
    let gray_name = config_store::gray::name_in(&call.params)?.unwrap_or_default();
    let entry = configs.read(&key, &gray_name)?;
    configs.disclose(Event::Read, &key);
    chunked::respond(async move |out| write_entry(out, &entry).await).await
}

async fn write_entry(out: &mut JsonStream<TimerPacing>, entry: &ConfigEntry) {
    let fields = EntryDescription {
        encrypted_data_key: entry.data_key().to_owned(),
        ..EntryDescription::without_content(entry, true)
    };
    out.object(&fields, &[("content", entry.content())]).await;
}

/// `GET /api/configs?namespace=&group=&named=&after=&limit=`.
pub async fn list(configs: &ScopedConfigs, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let most = limits::CONFIG_REQUEST_ENTRIES_MAX;
    let limit = limit_in(&call.params, most, most)?;
    let search = ConfigSearch::from_params(configs, &call.params)?;
    let found = search.run(configs, limit).await;
    chunked::respond(async move |out| {
        let entries = found.entries.iter().map(ListedEntry::describe);
        let envelope = Envelope::of(&EntryPage::<()> { configs: Vec::new(), next: found.next });
        out.values(&envelope.head, entries).await;
        out.raw(&envelope.tail).await;
    })
    .await
}

/// `GET /api/configs/export?namespace=&group=`: the readable entries of one namespace at one moment.
pub async fn export(configs: &ScopedConfigs, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    check_parameters(call, &["namespace", "group"])?;
    let ExportSelection { namespace, group, entries, omitted, is_stale } =
        export::select(configs, &call.params).await?;
    export::disclose(configs, &namespace, &group);
    chunked::respond(async move |out| {
        out.raw(&Envelope::of(&EntryExport::<()>::default()).head).await;
        chunked::write_records(out, entries.iter().map(|it| ConfigRecord::copy_of(it))).await;
        let ExportOmissions { unreadable, elsewhere, gray } = omitted;
        let export =
            EntryExport::<()> { configs: Vec::new(), unreadable, elsewhere, gray, stale: is_stale };
        out.raw(&Envelope::of(&export).tail).await;
    })
    .await
}

/// `GET /api/config/listeners?namespace=&group=&dataId=`.
pub async fn listeners(configs: &ScopedConfigs, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    check_parameters(call, &KEY_PARAMETERS)?;
    let key = configs.key_in(&call.params)?;
    Ok(reply::json(&configs.listeners(&key).await?))
}

/// `POST /api/config/set?namespace=&group=&dataId=`.
pub async fn set(configs: &ScopedConfigs, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    check_key_parameters(call, &["via"])?;
    let key = configs.key_in(&call.params)?;
    let request: SetRequest = body(call)?;
    let rule = beta_addresses(call, request.beta_ips.as_deref()).and_then(|it| {
        record::gray_rule(it.as_deref(), request.gray_tag.as_deref(), request.gray_percent)
    });
    let edit = ConfigEdit {
        gray: rule.map_err(|why| ApiError::Invalid { why })?,
        content: request.content,
        kind: request.kind,
        app: request.app,
        description: request.description,
        tags: request.tags,
        origin: None,
        seen: None,
        is_plain_text: request.encrypt,
        data_key: request.encrypted_data_key,
        expected: config_store::condition(request.if_md5.as_deref(), request.if_absent)?,
    };
    let (entry, changed) = editor(call)?.put(&key, edit).await?;
    let warnings = warnings_of(call, std::slice::from_ref(&entry)).await;
    let data = EntryWrite { md5: entry.md5().to_owned(), changed, warnings };
    let detail = format!("bytes={}", entry.content().len());
    Ok(with_detail(success(data), detail))
}

/// The given addresses, or those in the header with which Nacos takes them.
fn beta_addresses(call: &ApiCall, given: Option<&str>) -> Result<Option<String>, Message> {
    // An import copies a rule as it is, so that the rule selects the same clients as in Nacos.
    let parse = |it: &str| if is_from_nacos(call) { Ok(it.to_owned()) } else { address_list(it) };
    let mut addresses = given.map(parse).transpose()?;
    for header in call.headers().get_all("betaIps") {
        let listed = address_list(&String::from_utf8_lossy(header.as_bytes()))?;
        if addresses.as_ref().is_some_and(|it| *it != listed) {
            return Err(message!(
                "beta_addresses_twice",
                "the request has betaIps twice, with different addresses"
            ));
        }
        addresses = Some(listed);
    }
    Ok(addresses)
}

/// The parameter `grayPercent`. An empty one is an error, so that content for a few clients never reaches all.
fn percent_in(params: &Params) -> Result<Option<Percent>, ApiError> {
    let percent = params.raw("grayPercent").map(str::parse::<Percent>).transpose();
    let why = message!("parameter_percentage", "must be a whole number from 1 to 100");
    percent.map_err(|_| ApiError::Parameter { name: "grayPercent", why })
}

fn is_from_nacos(call: &ApiCall) -> bool {
    call.params.value("via") == Some(IMPORT_COMMAND)
}

/// An import from Nacos does not wait for a check of content that is in use already.
async fn warnings_of(call: &ApiCall, entries: &[Arc<ConfigEntry>]) -> Vec<Message> {
    match is_from_nacos(call) {
        true => call.configs.warnings_without_syntax(entries),
        false => call.configs.warnings(entries).await,
    }
}

/// `POST /api/config/delete?namespace=&group=&dataId=&ifMd5=`. As for `set`, the body may have the condition.
pub async fn delete(configs: &ScopedConfigs, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    check_key_parameters(call, &["ifMd5", "via"])?;
    // A repeated request for the last entry of an alias must not reach the default namespace.
    let key = config_store::versions::key_in(configs, &call.params).await?;
    // Any other body is ignored.
    let in_body = match str::from_utf8(&call.request.body) {
        Ok(text) if text.contains("ifMd5") => body::<DeleteRequest>(call)?.if_md5,
        _ => None,
    };
    let md5 = call.params.raw("ifMd5").or(in_body.as_deref());
    editor(call)?.remove(&key, md5).await?;
    Ok(reply::success())
}

/// `POST /api/configs/import?onConflict=&dryRun=&restore=`.
pub async fn import(configs: &ScopedConfigs, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    check_parameters(call, &["onConflict", "dryRun", "restore", "via"])?;
    let on_conflict = match call.params.value("onConflict") {
        None | Some("abort") => ImportAction::Abort,
        Some("skip") => ImportAction::Skip,
        Some("overwrite") => ImportAction::Overwrite,
        Some(_) => {
            let (name, why) =
                ("onConflict", message!("batch_policy", "must be abort, skip or overwrite"));
            return Err(ApiError::Parameter { name, why });
        }
    };
    let is_dry_run = call.take_dry_run()?;
    let ImportRequest { configs: mut records, namespaces } = body(call)?;
    let namespaces = Vec::from_iter(namespaces);
    let (count, most) = (records.len() + namespaces.len(), limits::CONFIG_REQUEST_ENTRIES_MAX);
    if count > most {
        let why =
            message!("batch_entry_count", "has {count} entries: limit is {most}", count, most);
        return Err(ApiError::Body { why });
    }
    // The report compares the entries with those of this node.
    settings::require_current(&*call.node).await?;
    match call.params.boolean("restore")? {
        Some(true) => reviews::check_restore(call.admin_role)?,
        _ => reviews::exclude(&mut records)?,
    }
    let default_aliases = resolve_namespaces(call, &mut records);
    let entries = record::to_entries(&records, call.node.wall_ms());
    let entries = entries.map_err(|why| ApiError::Invalid { why })?;
    if call.params.boolean("restore")? != Some(true) {
        crate::config_store::sdk_size::check(&entries).map_err(|why| ApiError::Invalid { why })?;
    }
    let mut detail = import::audit_detail(&entries);
    for (id, _) in &namespaces {
        detail.extend([" namespace=", id]);
    }
    let mut created_namespaces = import::check_namespaces(configs, &namespaces)?;
    let omitted = records.iter().map(ConfigRecord::omitted).collect();
    let mut checked =
        CheckedImport::with_omitted(configs, entries, omitted, on_conflict, Consent::Policy)?;
    if !is_dry_run {
        checked.store(&editor(call)?).await?;
        created_namespaces = import::create_namespaces(configs, &namespaces).await?;
    }
    let mut warnings = warnings_of(call, &checked.taken()).await;
    if is_dry_run {
        warnings.extend(reviews::limit_warning(configs, &checked));
    }
    let report = ImportReport { created_namespaces, default_aliases, warnings, ..checked.report };
    Ok(with_detail(success(report), detail))
}

/// Replaces the aliases of the default namespace, and returns them. An entry from a backup, which
/// has its times, or from Nacos keeps its namespace, because its source may have both entries. That hides the
/// default namespace from all clients that use the alias, so it needs the permission to write every entry.
fn resolve_namespaces(call: &ApiCall, records: &mut [ConfigRecord]) -> Vec<String> {
    let (configs, mut aliases) = (&call.configs, BTreeSet::new());
    let may_keep = configs.covers_all(Permission::WriteConfig, None);
    let is_kept =
        |record: &ConfigRecord| may_keep && (record.created_ms.is_some() || is_from_nacos(call));
    for record in records.iter_mut().filter(|it| !is_kept(it)) {
        let id = &record.namespace;
        if is_alias(id) && configs.resolve(id) == DEFAULT_NAMESPACE {
            aliases.insert(std::mem::replace(&mut record.namespace, DEFAULT_NAMESPACE.to_owned()));
        }
    }
    aliases.into_iter().collect()
}

fn editor(call: &ApiCall) -> Result<ConfigEditor<'_>, ApiError> {
    match call.params.value("via") {
        None => Ok(call.configs.editor(Protocol::Admin.as_str())),
        Some(IMPORT_COMMAND) => Ok(call.configs.editor(IMPORT_COMMAND)),
        Some(_) => Err(ApiError::Parameter {
            name: "via",
            why: message!("parameter_via", "must be {command}", command = IMPORT_COMMAND),
        }),
    }
}

fn limit_in(params: &Params, default: usize, most: usize) -> Result<usize, ApiError> {
    let limit = params.value("limit").map_or(Ok(default), str::parse);
    let limit = limit.ok().filter(|limit| (1..=most).contains(limit));
    limit.ok_or_else(|| ApiError::Parameter {
        name: "limit",
        why: message!("parameter_range_from", "must be from 1 to {most}", most),
    })
}

fn check_key_parameters(call: &ApiCall, others: &[&str]) -> Result<(), ApiError> {
    check_parameters(call, &[&KEY_PARAMETERS[..], others].concat())
}

/// Refuses other parameters. Ignoring Nacos's `tenant` or `casMd5` would act on the wrong entry, or
/// without the condition.
fn check_parameters(call: &ApiCall, known: &[&str]) -> Result<(), ApiError> {
    if call.params.pairs().all(|(name, _)| known.contains(&name)) {
        return Ok(());
    }
    let why = message!(
        "parameter_unknown",
        "unknown parameter; this path takes {known}",
        known = known.join(", ")
    );
    Err(ApiError::Invalid { why })
}

/// Checks a request that has its key and `others` in the URL.
fn check_change(call: &ApiCall, others: &[&str]) -> Result<(), ApiError> {
    check_key_parameters(call, others)?;
    check_no_body(call)
}

/// Ignoring a version or a condition in the body would change something else than the caller means.
fn check_no_body(call: &ApiCall) -> Result<(), ApiError> {
    if matches!(call.request.body.trim_ascii(), b"" | b"{}") {
        return Ok(());
    }
    Err(ApiError::Body {
        why: message!("body_not_empty", "must be empty; this path takes parameters in the URL"),
    })
}

fn body<T: DeserializeOwned>(call: &ApiCall) -> Result<T, ApiError> {
    reply::check_type(call.headers(), reply::JSON)?;
    serde_json::from_slice(&call.request.body).map_err(|error| ApiError::Body {
        why: message!(
            "body_invalid",
            "is not valid: {error}",
            error = record::without_value(&error)
        ),
    })
}

fn success(data: impl Serialize) -> HttpResponse {
    reply::json(&ChangeResponse::confirmed(Some(data), Vec::new()))
}
