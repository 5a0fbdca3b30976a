//! The HTTP requests that remove and clone entries, which they select by the ids in a list.

use rollcall_base::http::reply;
use rollcall_core::config_store::IdSelection;
use rollcall_core::limits;
use rollcall_io::http::HttpResponse;
use rollcall_protocol::http::parameters::number;
use rollcall_protocol::refusal::Refusal;
use serde::Deserialize;
use serde_json::{Value, json};

use super::ConfigStoreHandler;
use super::archives::{EMPTY, checked, ids, policy};
use super::responses::success_response;
use crate::config_store::{CloneItem, CloneRequest};
use crate::nacos::http::{RoutedRequest, malformed};
use crate::nacos::versions::ApiVersion;

/// Nacos's code for a clone without entries.
const NOTHING_SELECTED: u32 = 100_006;

/// An element of the body of a clone. The aliases are the names of the v3 admin API.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct CloneElement {
    /// A number, or a string as in the lists.
    #[serde(alias = "configId")]
    cfg_id: Value,
    #[serde(alias = "targetGroupName")]
    group: Option<String>,
    #[serde(alias = "targetDataId")]
    data_id: Option<String>,
}

impl ConfigStoreHandler {
    pub(super) async fn remove_by_ids(
        &self,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        self.configs.remove_configs(request.caller, IdSelection::new(ids(request)?)?).await?;
        Ok(match request.call.version() {
            ApiVersion::V1 => reply::json(&json!({"code": 200, "message": null, "data": true})),
            _ => success_response(&true.into()),
        })
    }

    pub(super) async fn clone_by_ids(
        &self,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        // No other parameter stands in for this one: consoles also send the namespace of the source.
        let target = match request.call.version() {
            ApiVersion::V1 => "tenant",
            _ if request.is_v3_console() => "targetNamespaceId",
            _ => "namespaceId",
        };
        let namespace = request.form.raw(target).map(str::trim);
        let namespace =
            namespace.ok_or_else(|| malformed(format!("parameter {target} is required")))?;
        let clone = CloneRequest {
            items: parse_items(&request.http.body)?,
            namespace: checked(namespace)?,
            policy: policy(request)?,
            checks_names: self.checks_names.get(),
        };
        if clone.items.is_empty() {
            let failure =
                self.failure(request, NOTHING_SELECTED, &malformed("no entry is selected"));
            return Self::import_response(failure, None).await;
        }
        let outcome = self.configs.clone_configs(request.caller, clone).await?;
        if outcome.is_empty() {
            let why = malformed("no entry that you may read has one of these ids");
            return Self::import_response(self.failure(request, EMPTY, &why), None).await;
        }
        let result = match request.call.version() {
            ApiVersion::V1 => (200, "Clone Completed Successfully".to_owned()),
            _ => (0, "success".to_owned()),
        };
        Self::import_response(result, Some(outcome)).await
    }
}

fn parse_items(body: &[u8]) -> Result<Vec<CloneItem>, Refusal> {
    let limit = limits::HTTP_BODY_BYTES_MAX;
    if body.len() > limit {
        return Err(malformed(format!("body of {} bytes: limit is {limit}", body.len())));
    }
    // The parser's error may quote a part of the body.
    let elements: Vec<Option<CloneElement>> = serde_json::from_slice(body).map_err(|_| {
        malformed("the body of a clone must be a JSON array of objects with cfgId or configId")
    })?;
    let name = |text: Option<String>| text.filter(|it| !it.trim().is_empty());
    let items = elements.into_iter().flatten().map(|CloneElement { cfg_id, group, data_id }| {
        let id = match cfg_id {
            Value::String(text) => number("id", &text).ok(),
            other => other.as_u64(),
        };
        let id = id.ok_or_else(|| malformed("the id of an entry must be a positive integer"))?;
        Ok(CloneItem { id, group: name(group), data_id: name(data_id) })
    });
    items.collect()
}
