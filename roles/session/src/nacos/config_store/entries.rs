//! Reads and writes one config entry over HTTP.

use std::sync::Arc;

use bytes::Bytes;
use hyper::StatusCode;
use hyper::header::HeaderValue;
use rollcall_base::http::reply;
use rollcall_core::config_store::{ChosenVersion, ConfigOutcome, kind_of};
use rollcall_io::http::{HttpResponse, http_date};
use rollcall_meta_core::config_store::ConfigEntry;
use rollcall_protocol::refusal::Refusal;
use serde_json::{Value, json};

use super::responses::{
    RESOURCE_NOT_FOUND, coded_response, success_response, summary, text_response, uncached,
    unless_empty,
};
use super::{CONFLICT, ConfigOperation, ConfigStoreHandler, NOT_FOUND, json_body, parameters};
use crate::nacos::http::RoutedRequest;
use crate::nacos::versions::{ApiVersion, NacosHttpResult};

const RESOURCE_CONFLICT: (u32, &str) = (20_005, "resource conflict");

/// A missing entry and a failed compare-and-set are ordinary results, so they are not counted as
/// refusals.
impl ConfigStoreHandler {
    fn find_config(
        &self,
        request: &RoutedRequest<'_>,
    ) -> Result<Option<Arc<ConfigEntry>>, Refusal> {
        self.configs.find_config(request.caller, &parameters::name(request), "")
    }

    pub(super) async fn get_config(
        &self,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        let (api, not_found) = (request.call.version(), StatusCode::NOT_FOUND);
        let (grant, name) = (self.configs.config_grant(request.caller), parameters::name(request));
        let (client, tag) = (parameters::gray_client(request), parameters::text(request, "tag"));
        let Some(version) =
            self.configs.read_config((request.caller, &grant), &name, &client, tag)?
        else {
            return Ok(uncached(match api {
                ApiVersion::V1 => text_response(not_found, format!("{NOT_FOUND}\n")),
                ApiVersion::V2 => coded_response(not_found, RESOURCE_NOT_FOUND, Some(NOT_FOUND)),
                ApiVersion::V3 => coded_response(StatusCode::OK, RESOURCE_NOT_FOUND, None),
            }));
        };
        let entry = &version.entry;
        let content = Arc::clone(entry.content());
        let response = match api {
            ApiVersion::V1 => uncached(text_response(
                StatusCode::OK,
                Bytes::from_owner(Arc::<[u8]>::from(content)),
            )),
            ApiVersion::V2 => {
                json_body::respond(true, async move |out| out.string(&content).await).await?
            }
            ApiVersion::V3 => {
                let fields = json!({
                    "resultCode": 200,
                    "errorCode": 0,
                    "success": true,
                    "message": null,
                    "requestId": null,
                    "contentType": version.kind(),
                    "md5": entry.md5(),
                    "lastModified": entry.modified_ms(),
                    "encryptedDataKey": entry.data_key(),
                    "tag": version.tag(),
                    "beta": version.is_beta(),
                });
                return with_content(api, fields, content).await;
            }
        };
        Ok(with_headers(response, &version))
    }

    pub(super) async fn describe_config(
        &self,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        let api = request.call.version();
        let Some(entry) = self.find_config(request)? else {
            return Ok(uncached(match api {
                ApiVersion::V1 => text_response(StatusCode::OK, ""),
                _ if request.is_v3_console() => success_response(&Value::Null),
                _ => coded_response(StatusCode::NOT_FOUND, RESOURCE_NOT_FOUND, Some(NOT_FOUND)),
            }));
        };
        let mut fields = summary(api, &entry);
        fields["encryptedDataKey"] = entry.data_key().into();
        for unknown in ["createUser", "createIp"] {
            fields[unknown] = Value::Null;
        }
        if api == ApiVersion::V1 {
            for unstored in ["use", "effect", "schema"] {
                fields[unstored] = Value::Null;
            }
        }
        with_content(api, fields, Arc::clone(entry.content())).await
    }

    pub(super) fn config_catalog(
        &self,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        let data = self.find_config(request)?.map(|entry| {
            json!({
                "createTime": entry.created_ms(),
                "modifyTime": entry.modified_ms(),
                "desc": unless_empty(entry.description()),
                "type": kind_of(&entry),
                "configTags": unless_empty(entry.tags()),
                "createUser": null,
                "createIp": null,
                "use": null,
                "effect": null,
                "schema": null,
            })
        });
        Ok(uncached(reply::json(&json!({"code": 200, "message": null, "data": data}))))
    }

    /// Publishes, annotates or removes an entry.
    pub(super) async fn write_config(
        &self,
        operation: ConfigOperation,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        let (configs, caller) = (&self.configs, request.caller);
        let outcome = if operation == ConfigOperation::Publish {
            configs
                .publish_config(caller, parameters::publish(request), self.checks_names.get())
                .await?
        } else if operation == ConfigOperation::Annotate {
            let (name, description) = (parameters::name(request), request.form.raw("desc"));
            match configs
                .annotate_config(caller, &name, description, parameters::tags(request))
                .await?
            {
                Some(outcome) => outcome,
                None => {
                    return Ok(coded_response(
                        StatusCode::NOT_FOUND,
                        RESOURCE_NOT_FOUND,
                        Some(NOT_FOUND),
                    ));
                }
            }
        } else {
            let gray = parameters::text(request, "tag");
            configs.remove_config(caller, &parameters::name(request), gray).await?
        };
        let failed = StatusCode::INTERNAL_SERVER_ERROR;
        Ok(match (outcome, request.call.version()) {
            (ConfigOutcome::Written, _) => request.respond(NacosHttpResult::json("true")),
            (ConfigOutcome::Conflict, ApiVersion::V1) => text_response(failed, CONFLICT),
            (ConfigOutcome::Conflict, _) => {
                coded_response(failed, RESOURCE_CONFLICT, Some(CONFLICT))
            }
        })
    }
}

async fn with_content(
    api: ApiVersion,
    fields: Value,
    content: Arc<str>,
) -> Result<HttpResponse, Refusal> {
    json_body::respond(api != ApiVersion::V1, async move |out| {
        out.object(&fields, &[("content", &content)]).await
    })
    .await
}

fn with_headers(mut response: HttpResponse, version: &ChosenVersion) -> HttpResponse {
    let entry = &version.entry;
    let modified = http_date(entry.modified_ms());
    let headers = [
        ("content-md5", entry.md5()),
        ("config-type", version.kind()),
        ("last-modified", &modified),
        ("encrypted-data-key", entry.data_key()),
    ];
    let beta = version.is_beta().then_some(("isbeta", "true"));
    let gray = beta.or(version.tag().map(|tag| ("tag", tag)));
    for (name, value) in headers.into_iter().chain(gray) {
        // A format that an operator has set need not be a valid header value.
        if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
            response.headers_mut().insert(name, value);
        }
    }
    response
}
