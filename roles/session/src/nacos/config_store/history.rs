//! The history API of Nacos.
//!
//! Its record of an update (`U`) or a deletion (`D`) has the content that was replaced. Only that of
//! a creation (`I`) has the content that was written.

use hyper::StatusCode;
use rollcall_base::http::time::utc;
use rollcall_core::config_store::kind_of;
use rollcall_core::limits;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::config_store::{ConfigEntry, ConfigVersion, VersionQuery, VersionSummary};
use rollcall_protocol::refusal::Refusal;
use serde_json::{Value, json};

use super::beta::rule_json;
use super::lists::page_start;
use super::responses::{RESOURCE_NOT_FOUND, coded_response, text_response, uncached, unless_empty};
use super::{ConfigOperation, ConfigStoreHandler, json_body, parameters};
use crate::nacos::http::{RoutedRequest, malformed};
use crate::nacos::versions::ApiVersion;

/// The names of the content, the MD5, the data key and the other attributes of one side of a change.
type SideNames = [&'static str; 4];

const RECORDED: SideNames = ["content", "md5", "encryptedDataKey", "extInfo"];
const BEFORE: SideNames =
    ["originalContent", "originalMd5", "originalEncryptedDataKey", "originalExtInfo"];
const AFTER: SideNames =
    ["updatedContent", "updatedMd5", "updatedEncryptedDataKey", "updateExtInfo"];

impl ConfigStoreHandler {
    pub(super) async fn list_versions(
        &self,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        let (api, mut page) = (request.call.version(), parameters::page(request)?);
        page.size = page.size.min(limits::CONFIG_VERSIONS_PAGE_MAX);
        let query = VersionQuery {
            skip: (page.number - 1).saturating_mul(page.size),
            limit: page.size,
            ..VersionQuery::default()
        };
        let found =
            self.configs.config_versions(request.caller, &parameters::name(request), query).await?;
        json_body::respond(api != ApiVersion::V1, async move |out| {
            out.raw(&(page_start(page, found.total) + "[")).await;
            for (index, version) in found.versions.iter().enumerate() {
                let mut fields = record(api, version);
                if api != ApiVersion::V3 {
                    for omitted in ["content", "encryptedDataKey", "extInfo"] {
                        fields[omitted] = Value::Null;
                    }
                }
                out.raw(if index == 0 { "" } else { "," }).await;
                out.object(&fields, &[]).await;
            }
            out.raw("]}").await;
        })
        .await
    }

    pub(super) async fn get_version(
        &self,
        operation: ConfigOperation,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        let id = match operation {
            // Its parameter `id` identifies the entry, which the name does too.
            ConfigOperation::Previous => None,
            _ => Some(request.form.number("nid").map_err(malformed)?.unwrap_or_default()),
        };
        let api = request.call.version();
        let found =
            self.configs.config_version(request.caller, &parameters::name(request), id).await?;
        let Some((version, memory)) = found.filter(|(it, _)| id.is_some() || it.before.is_some())
        else {
            return Ok(uncached(match api {
                ApiVersion::V1 => text_response(StatusCode::OK, ""),
                _ => coded_response(
                    StatusCode::NOT_FOUND,
                    RESOURCE_NOT_FOUND,
                    Some("config history not exist"),
                ),
            }));
        };
        json_body::respond(api != ApiVersion::V1, async move |out| {
            let _memory = memory;
            let mut fields = record(api, &version.summary());
            let contents = add_sides(&mut fields, &version, operation);
            out.object(&fields, &contents).await;
        })
        .await
    }
}

/// The fields that every record has.
fn record(api: ApiVersion, version: &VersionSummary) -> Value {
    let (key, recorded) = (&version.key, version.before.as_ref().or(version.after.as_ref()));
    let operation = match (&version.before, &version.after) {
        (None, _) => "I",
        (Some(_), Some(_)) => "U",
        (Some(_), None) => "D",
    };
    let mut fields = json!({
        "id": version.id.to_string(),
        "dataId": key.data_id(),
        "appName": recorded.map(|it| &it.app),
        "md5": recorded.map(|it| &it.md5),
        "srcIp": version.author.address,
        "srcUser": unless_empty(&version.author.name),
        "opType": operation,
        "publishType": if version.gray_name.is_empty() { "formal" } else { "gray" },
        "grayName": version.gray_name,
    });
    if api == ApiVersion::V3 {
        fields["namespaceId"] = key.namespace().into();
        fields["groupName"] = key.group().into();
        fields["type"] = Value::Null;
        fields["createTime"] = version.at_ms.into();
        fields["modifyTime"] = version.at_ms.into();
    } else {
        let time = utc(version.at_ms).replace('Z', "+00:00");
        fields["tenant"] = key.tenant().into();
        fields["group"] = key.group().into();
        fields["lastId"] = (-1).into();
        fields["createdTime"] = time.as_str().into();
        fields["lastModifiedTime"] = time.into();
    }
    fields
}

/// Adds the attributes of the sides that an operation shows, and returns the fields for their content.
fn add_sides<'a>(
    fields: &mut Value,
    version: &'a ConfigVersion,
    operation: ConfigOperation,
) -> Vec<(&'static str, &'a str)> {
    let (before, after) = (version.before.as_deref(), version.after.as_deref());
    let sides = if operation == ConfigOperation::VersionSides {
        fields["id"] = version.id.into();
        vec![(BEFORE, before), (AFTER, after)]
    } else {
        vec![(RECORDED, before.or(after))]
    };
    let mut contents = Vec::new();
    for ([content, md5, data_key, attributes], entry) in sides {
        fields[md5] = entry.map_or("", ConfigEntry::md5).into();
        fields[data_key] = entry.map_or("", ConfigEntry::data_key).into();
        fields[attributes] = entry.map(ext_info).unwrap_or_default().into();
        contents.push((content, entry.map_or("", |it| &**it.content())));
    }
    contents
}

/// The attributes that a tool needs for a rollback, as JSON in a string.
fn ext_info(entry: &ConfigEntry) -> String {
    let rule = entry.gray().map(rule_json).unwrap_or_default();
    let all = [
        ("type", kind_of(entry)),
        ("config_tags", entry.tags()),
        ("c_desc", entry.description()),
        ("gray_name", entry.gray_name()),
        ("gray_rule", &rule),
    ];
    Value::from_iter(all.into_iter().filter(|(_, it)| !it.is_empty())).to_string()
}
