//! The versions of the Nacos HTTP API.
//!
//! A response of the v2 or v3 API is the v1 response in an envelope:
//!
//! ```text
//! {"code":0,"message":"success","data":…}
//! ```

use bytes::Bytes;
use hyper::StatusCode;
use rollcall_base::config::redaction::redact_echo;
use rollcall_base::http::reply;
use rollcall_io::http::HttpResponse;
use serde::{Deserialize, Serialize};

use crate::http_error::HttpError;

/// The v1 code for a heartbeat of an unknown instance. The client then registers it again.
pub(super) const HEARTBEAT_UNKNOWN: u32 = 20_404;
/// The same in v2 and v3, where it also answers a query for an instance that does not exist.
const NO_INSTANCE: (u32, &str) = (21_003, "instance not found");
/// A successful [`Envelope`] up to its data, for data that is already encoded.
const SUCCESS_PREFIX: &[u8] = br#"{"code":0,"message":"success","data":"#;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ApiVersion {
    V1,
    V2,
    V3,
}

/// The format in which a request is answered.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NacosHttpCall {
    api: ApiVersion,
    /// Whether a missing resource is an instance.
    is_about_instance: bool,
}

/// A v1 response, before it is wrapped.
pub(super) struct NacosHttpResult {
    pub(super) status: StatusCode,
    pub(super) is_json: bool,
    pub(super) body: Bytes,
}

impl NacosHttpResult {
    /// The response to a write.
    pub(super) fn ok() -> Self {
        Self::text("ok")
    }

    pub(super) fn text(body: impl Into<Bytes>) -> Self {
        Self { status: StatusCode::OK, is_json: false, body: body.into() }
    }

    pub(super) fn json(body: impl Into<Bytes>) -> Self {
        Self { is_json: true, ..Self::text(body) }
    }
}

impl From<HttpError> for NacosHttpResult {
    fn from(HttpError(status, message): HttpError) -> Self {
        Self { status, ..Self::text(message) }
    }
}

#[derive(Serialize)]
struct Envelope<'a, T> {
    code: u32,
    message: &'a str,
    data: T,
}

impl NacosHttpCall {
    /// The format of the route with this path.
    pub(super) fn of(path: &str) -> Self {
        let api = if path.starts_with("/nacos/v2/") {
            ApiVersion::V2
        } else if path.starts_with("/nacos/v3/") && path != "/nacos/v3/auth/user/login" {
            ApiVersion::V3
        } else {
            ApiVersion::V1
        };
        Self { api, is_about_instance: path.ends_with("/instance") }
    }

    pub(super) fn version(&self) -> ApiVersion {
        self.api
    }

    /// Chooses a field's name: `first` in v1, `later` in v2 and v3.
    pub(super) fn field_name(&self, first: &'static str, later: &'static str) -> &'static str {
        match self.api {
            ApiVersion::V1 => first,
            ApiVersion::V2 | ApiVersion::V3 => later,
        }
    }

    /// Renders a response in the client's API version.
    pub(super) fn response(&self, result: NacosHttpResult) -> HttpResponse {
        let NacosHttpResult { status, is_json, mut body } = result;
        if !status.is_success() {
            body = redact_echo(&String::from_utf8_lossy(&body)).into();
        }
        let kind = if is_json { reply::JSON } else { reply::TEXT };
        let mut response = match (self.api, status) {
            (ApiVersion::V1, _) => reply::typed(kind, body),
            (_, StatusCode::OK) => wrap(is_json, &body),
            _ => {
                let (code, message) = self.failure(status);
                let data = String::from_utf8_lossy(&body);
                reply::json(&Envelope { code, message, data })
            }
        };
        *response.status_mut() = status;
        response
    }

    fn failure(&self, status: StatusCode) -> (u32, &'static str) {
        match status {
            StatusCode::BAD_REQUEST | StatusCode::PAYLOAD_TOO_LARGE => {
                (20_002, "parameter validate error")
            }
            StatusCode::FORBIDDEN | StatusCode::TOO_MANY_REQUESTS => (10_001, "access denied"),
            StatusCode::NOT_FOUND if self.is_about_instance => NO_INSTANCE,
            StatusCode::NOT_FOUND => (20_004, "resource not found"),
            _ => (30_000, "server error"),
        }
    }
}

fn wrap(is_json: bool, body: &[u8]) -> HttpResponse {
    if is_json {
        reply::typed(reply::JSON, [SUCCESS_PREFIX, body, b"}"].concat())
    } else {
        success(String::from_utf8_lossy(body))
    }
}

/// The v1 response to a heartbeat.
#[derive(Deserialize)]
struct HeartbeatResult {
    code: u32,
}

/// Renders the v1 result of a heartbeat for a v3 client.
pub(super) fn v3_heartbeat_response(result: &NacosHttpResult) -> HttpResponse {
    match serde_json::from_slice(&result.body) {
        Ok(HeartbeatResult { code: HEARTBEAT_UNKNOWN }) => {
            let (code, message) = NO_INSTANCE;
            reply::json(&Envelope { code, message, data: () })
        }
        _ => success("ok"),
    }
}

fn success(data: impl Serialize) -> HttpResponse {
    reply::json(&Envelope { code: 0, message: "success", data })
}
