//! The versions of the Nacos HTTP API.
//!
//! The v2 API, the v3 client API and the v3 admin API for instances offer the operations of v1 under other paths. Requests are
//! translated to v1, and each response is wrapped:
//!
//! ```text
//! {"code":0,"message":"success","data":…}
//! ```

use bytes::Bytes;
use hyper::StatusCode;
use rollcall_core::protocol::nacos::{Form, service_info};
use rollcall_io::http::HttpResponse;
use serde::{Deserialize, Serialize};

use crate::admin::reply;
use crate::session::gateway::HttpError;

use super::routes::{HEARTBEAT, INSTANCE_LIST, LOGIN};

/// The v1 code for a heartbeat of an unknown instance. The client then registers it again.
pub(super) const HEARTBEAT_UNKNOWN: u32 = 20_404;
/// The same in v2 and v3, where it also answers a query for an instance that does not exist.
const NO_INSTANCE: (u32, &str) = (21_003, "instance not found");
/// A successful [`Envelope`] up to its data, for data that is already encoded.
const SUCCESS_PREFIX: &[u8] = br#"{"code":0,"message":"success","data":"#;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ApiVersion {
    V1,
    V2,
    V3,
}

/// A request translated to v1, and the version that the client used.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NacosHttpCall {
    api: ApiVersion,
    pub(super) method: String,
    pub(super) path: String,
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
        Self {
            status: StatusCode::OK,
            is_json: false,
            body: body.into(),
        }
    }

    pub(super) fn json(body: impl Into<Bytes>) -> Self {
        Self {
            is_json: true,
            ..Self::text(body)
        }
    }
}

impl From<HttpError> for NacosHttpResult {
    fn from(HttpError(status, message): HttpError) -> Self {
        Self {
            status,
            ..Self::text(message)
        }
    }
}

#[derive(Serialize)]
struct Envelope<'a, T> {
    code: u32,
    message: &'a str,
    data: T,
}

impl NacosHttpCall {
    /// Translates a method and a path to v1.
    pub(super) fn parse(method: &str, path: &str, form: &Form) -> Self {
        let later = [
            (ApiVersion::V2, "/nacos/v2"),
            (ApiVersion::V3, "/nacos/v3/client"),
        ];
        let mut later = later.into_iter();
        let matched = later.find_map(|(api, prefix)| Some((api, path.strip_prefix(prefix)?)));
        let of_admin = path.strip_prefix("/nacos/v3/admin");
        let of_admin =
            of_admin.filter(|it| it.starts_with("/ns/instance") || *it == "/ns/health/instance");
        let is_heartbeat = method == "POST" && form.boolean("heartBeat") == Ok(Some(true));
        let (api, method, path) = match matched.or(of_admin.map(|rest| (ApiVersion::V3, rest))) {
            Some((ApiVersion::V3, "/ns/instance")) if is_heartbeat => {
                (ApiVersion::V3, "PUT", HEARTBEAT.to_owned())
            }
            Some((api, rest)) => (api, method, format!("/nacos/v1{rest}")),
            None if path == "/nacos/v3/auth/user/login" => {
                (ApiVersion::V1, method, LOGIN.to_owned())
            }
            None => (ApiVersion::V1, method, path.to_owned()),
        };
        Self {
            api,
            method: method.to_owned(),
            path,
        }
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
        let NacosHttpResult {
            status,
            is_json,
            body,
        } = result;
        let kind = if is_json { reply::JSON } else { reply::TEXT };
        let mut response = match (self.api, status) {
            (ApiVersion::V1, _) => reply::typed(kind, body),
            (_, StatusCode::OK) => self.wrap(is_json, &body),
            _ => {
                let (code, message) = self.failure(status);
                let data = String::from_utf8_lossy(&body);
                reply::json(&Envelope {
                    code,
                    message,
                    data,
                })
            }
        };
        *response.status_mut() = status;
        response
    }

    fn wrap(&self, is_json: bool, body: &[u8]) -> HttpResponse {
        if !is_json {
            return success(String::from_utf8_lossy(body));
        }
        let data = match (self.api, self.path.as_str()) {
            (ApiVersion::V3, HEARTBEAT) => return heartbeat_response(body),
            // Nacos 3 clients get the instances without the service around them.
            (ApiVersion::V3, INSTANCE_LIST) => service_info::hosts(body).unwrap_or(body),
            _ => body,
        };
        reply::typed(reply::JSON, [SUCCESS_PREFIX, data, b"}"].concat())
    }

    fn failure(&self, status: StatusCode) -> (u32, &'static str) {
        match status {
            StatusCode::BAD_REQUEST | StatusCode::PAYLOAD_TOO_LARGE => {
                (20_002, "parameter validate error")
            }
            StatusCode::FORBIDDEN | StatusCode::TOO_MANY_REQUESTS => (10_001, "access denied"),
            StatusCode::NOT_FOUND if self.path.ends_with("/instance") => NO_INSTANCE,
            StatusCode::NOT_FOUND => (20_004, "resource not found"),
            _ => (30_000, "server error"),
        }
    }
}

/// The response to a heartbeat. It comes from the home node of the instance, which may be a peer.
#[derive(Deserialize)]
struct HeartbeatResult {
    code: u32,
}

fn heartbeat_response(json: &[u8]) -> HttpResponse {
    match serde_json::from_slice(json) {
        Ok(HeartbeatResult {
            code: HEARTBEAT_UNKNOWN,
        }) => {
            let (code, message) = NO_INSTANCE;
            reply::json(&Envelope {
                code,
                message,
                data: (),
            })
        }
        _ => success("ok"),
    }
}

fn success(data: impl Serialize) -> HttpResponse {
    reply::json(&Envelope {
        code: 0,
        message: "success",
        data,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(method: &str, path: &str, form: &[(&str, &str)]) -> (ApiVersion, String, String) {
        let NacosHttpCall { api, method, path } =
            NacosHttpCall::parse(method, path, &Form::new(form.iter().copied()));
        (api, method, path)
    }

    #[test]
    fn later_versions_translate_to_v1() {
        let instance = "/nacos/v1/ns/instance";
        let beat = [("heartBeat", "true")];
        for (method, path, form, translated) in [
            (
                "POST",
                instance,
                &beat[..],
                (ApiVersion::V1, "POST", instance),
            ),
            (
                "POST",
                "/nacos/v2/ns/instance",
                &[],
                (ApiVersion::V2, "POST", instance),
            ),
            (
                "DELETE",
                "/nacos/v3/client/ns/instance",
                &[],
                (ApiVersion::V3, "DELETE", instance),
            ),
            (
                "POST",
                "/nacos/v3/client/ns/instance",
                &beat,
                (ApiVersion::V3, "PUT", "/nacos/v1/ns/instance/beat"),
            ),
            (
                "GET",
                "/nacos/v20",
                &[],
                (ApiVersion::V2, "GET", "/nacos/v10"),
            ),
        ] {
            let (api, as_method, as_path) = translated;
            let expected = (api, as_method.to_owned(), as_path.to_owned());
            assert_eq!(call(method, path, form), expected);
        }
    }
}
