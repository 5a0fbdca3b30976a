//! The parts that the HTTP responses of the configuration service share.

use bytes::Bytes;
use hyper::StatusCode;
use hyper::header::{CACHE_CONTROL, EXPIRES, HeaderValue, PRAGMA};
use rollcall_base::http::reply;
use rollcall_core::config_store::{entry_id, kind_of};
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::config_store::ConfigEntry;
use serde_json::{Value, json};

use crate::nacos::versions::ApiVersion;

/// Text in UTF-8. Content always has this type, so that a browser never runs an HTML entry.
const UTF8_TEXT: &str = "text/plain;charset=UTF-8";
pub(super) const RESOURCE_NOT_FOUND: (u32, &str) = (20_004, "resource not found");

/// Nacos has null for an attribute that is not set.
pub(super) fn unless_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

pub(super) fn text_response(status: StatusCode, body: impl Into<Bytes>) -> HttpResponse {
    let mut response = reply::typed(UTF8_TEXT, body);
    *response.status_mut() = status;
    response
}

/// A successful v2 or v3 response.
pub(super) fn success_response(data: &Value) -> HttpResponse {
    reply::json(&json!({"code": 0, "message": "success", "data": data}))
}

/// A failed v2 or v3 response.
pub(super) fn coded_response(
    status: StatusCode,
    (code, message): (u32, &str),
    data: Option<&str>,
) -> HttpResponse {
    reply::json_with(status, &json!({"code": code, "message": message, "data": data}))
}

/// Forbids caching, with the headers that Nacos sends.
pub(super) fn uncached(mut response: HttpResponse) -> HttpResponse {
    let headers = [
        (PRAGMA, "no-cache"),
        (EXPIRES, "Thu, 01 Jan 1970 00:00:00 GMT"),
        (CACHE_CONTROL, "no-cache,no-store"),
    ];
    let headers = headers.map(|(name, value)| (name, HeaderValue::from_static(value)));
    response.headers_mut().extend(headers);
    response
}

/// The fields that every description of an entry has, without its content.
pub(super) fn summary(api: ApiVersion, entry: &ConfigEntry) -> Value {
    let key = entry.key();
    let mut fields = json!({
        "id": entry_id(key).to_string(),
        "dataId": key.data_id(),
        "md5": entry.md5(),
        "type": kind_of(entry),
        "appName": entry.app(),
        "desc": unless_empty(entry.description()),
        "configTags": unless_empty(entry.tags()),
        "createTime": entry.created_ms(),
        "modifyTime": entry.modified_ms(),
    });
    if api == ApiVersion::V3 {
        fields["namespaceId"] = key.namespace().into();
        fields["groupName"] = key.group().into();
    } else {
        fields["tenant"] = key.tenant().into();
        fields["group"] = key.group().into();
        fields["encryptedDataKey"] = entry.data_key().into();
        fields["lastModified"] = entry.modified_ms().into();
    }
    fields
}
