//! Reads and writes one configuration entry over HTTP.

use std::sync::Arc;

use bytes::Bytes;
use hyper::StatusCode;
use hyper::header::HeaderValue;
use rollcall_base::http::reply;
use rollcall_core::gateway::Refusal;
use rollcall_core::gateway::config::{ConfigOutcome, kind_of};
use rollcall_core::meta::config::ConfigEntry;
use rollcall_io::http::{HttpResponse, http_date};
use serde_json::{Value, json};

use crate::nacos::Nacos;
use crate::nacos::http::RoutedRequest;
use crate::nacos::versions::{ApiVersion, NacosHttpResult};

use super::responses::{coded_response, success_response, summary, text_response, uncached};
use super::{CONFLICT, ConfigOperation, NOT_FOUND, parameters};

const RESOURCE_NOT_FOUND: (u32, &str) = (20_004, "resource not found");
const RESOURCE_CONFLICT: (u32, &str) = (20_005, "resource conflict");

/// A missing entry and a failed compare-and-set are ordinary results, so they are not counted as
/// refusals.
impl Nacos {
    fn find_config(
        &self,
        request: &RoutedRequest<'_>,
    ) -> Result<Option<Arc<ConfigEntry>>, Refusal> {
        let grant = self.gateway.config_grant(request.caller);
        self.gateway.read_config(&grant, &parameters::name(request))
    }

    pub(super) fn get_config(&self, request: &RoutedRequest<'_>) -> Result<HttpResponse, Refusal> {
        let not_found = StatusCode::NOT_FOUND;
        Ok(uncached(
            match (request.call.version(), self.find_config(request)?) {
                (ApiVersion::V1, None) => text_response(not_found, format!("{NOT_FOUND}\n")),
                (ApiVersion::V2, None) => {
                    coded_response(not_found, RESOURCE_NOT_FOUND, Some(NOT_FOUND))
                }
                (ApiVersion::V3, None) => coded_response(StatusCode::OK, RESOURCE_NOT_FOUND, None),
                (ApiVersion::V1, Some(entry)) => {
                    let content = Arc::<[u8]>::from(Arc::clone(entry.content()));
                    with_headers(
                        text_response(StatusCode::OK, Bytes::from_owner(content)),
                        &entry,
                    )
                }
                (ApiVersion::V2, Some(entry)) => {
                    with_headers(success_response(&Value::from(&**entry.content())), &entry)
                }
                (ApiVersion::V3, Some(entry)) => success_response(&json!({
                    "resultCode": 200,
                    "errorCode": 0,
                    "success": true,
                    "message": null,
                    "requestId": null,
                    "content": &**entry.content(),
                    "contentType": kind_of(&entry),
                    "md5": entry.md5(),
                    "lastModified": entry.modified_ms(),
                    "encryptedDataKey": "",
                    "tag": null,
                    "beta": false,
                })),
            },
        ))
    }

    pub(super) fn describe_config(
        &self,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        let api = request.call.version();
        let fields = self.find_config(request)?.map(|entry| {
            let mut fields = summary(api, &entry);
            fields["content"] = Value::from(&**entry.content());
            fields["desc"] = Some(entry.description()).filter(|it| !it.is_empty()).into();
            fields["encryptedDataKey"] = "".into();
            for unknown in ["createUser", "createIp", "configTags"] {
                fields[unknown] = Value::Null;
            }
            fields
        });
        Ok(uncached(match (api, fields) {
            (ApiVersion::V1, Some(fields)) => reply::json(&fields),
            (ApiVersion::V1, None) => text_response(StatusCode::OK, ""),
            (_, Some(fields)) => success_response(&fields),
            (_, None) => coded_response(StatusCode::NOT_FOUND, RESOURCE_NOT_FOUND, Some(NOT_FOUND)),
        }))
    }

    /// Publishes or removes an entry.
    pub(super) async fn write_config(
        &self,
        operation: ConfigOperation,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        let (gateway, caller) = (&self.gateway, request.caller);
        let outcome = if operation == ConfigOperation::Publish {
            gateway
                .publish_config(caller, parameters::publish(request))
                .await?
        } else {
            gateway
                .remove_config(caller, &parameters::name(request))
                .await?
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

fn with_headers(mut response: HttpResponse, entry: &ConfigEntry) -> HttpResponse {
    let modified = http_date(entry.modified_ms());
    let headers = [
        ("content-md5", entry.md5()),
        ("config-type", kind_of(entry)),
        ("last-modified", &modified),
    ];
    for (name, value) in headers {
        // A format that an operator has set need not be a valid header value.
        if let Ok(value) = HeaderValue::from_str(value) {
            response.headers_mut().insert(name, value);
        }
    }
    response
}
