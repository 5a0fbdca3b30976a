//! Wraps and sends the answers to tools.

use hyper::StatusCode;
use rollcall_base::config::redaction::redact_echo;
use rollcall_base::http::reply;
use rollcall_base::messages::catalog::{CatalogBody, ToolErrorCode};
use rollcall_io::http::HttpResponse;
use rollcall_protocol::nacos::tools::ToolApi;
use rollcall_protocol::refusal::Refusal;
use serde_json::{Value, json};

use crate::cluster_queries::catalog_response;

/// What surrounds the data of a response.
#[derive(Clone, Copy)]
pub(super) enum Wrapper {
    None,
    /// That of some v1 paths.
    Rest,
    /// That of v2 and v3.
    Result,
}

impl Wrapper {
    /// The usual one of an API.
    pub(super) fn of(api: ToolApi) -> Self {
        match api {
            ToolApi::V1 => Self::None,
            ToolApi::V2 | ToolApi::V3 => Self::Result,
        }
    }

    pub(super) fn rest_in_v1(api: ToolApi) -> Self {
        match api {
            ToolApi::V1 => Self::Rest,
            ToolApi::V2 | ToolApi::V3 => Self::Result,
        }
    }

    fn parts(self) -> [&'static str; 2] {
        match self {
            Self::None => ["", ""],
            Self::Rest => [r#"{"code":200,"message":null,"data":"#, "}"],
            Self::Result => [r#"{"code":0,"message":"success","data":"#, "}"],
        }
    }

    pub(super) fn value(self, data: &Value) -> HttpResponse {
        let [head, tail] = self.parts();
        reply::typed(reply::JSON, format!("{head}{data}{tail}"))
    }

    pub(super) async fn body(self, listing: CatalogBody) -> HttpResponse {
        catalog_response(listing, self.parts()).await
    }
}

/// The response that Nacos has for an error, unless it is the usual one for that kind of refusal.
pub(super) fn error(api: ToolApi, code: ToolErrorCode, refusal: &Refusal) -> Option<HttpResponse> {
    use ToolErrorCode::*;
    let (bad, missing) = (StatusCode::BAD_REQUEST, StatusCode::NOT_FOUND);
    let (status, code, message) = match (api, code) {
        (ToolApi::V1, InvalidNamespace | NamespaceExists) => return Some(reply::json(&false)),
        (ToolApi::V1, _) => return None,
        (_, ParameterMissing) => (bad, 10_000, "parameter missing"),
        (_, ServiceExists) => (bad, 21_007, "service already exist"),
        (ToolApi::V2, NoService) => (missing, 21_008, "service not exist"),
        (ToolApi::V3, NoService) => (bad, 21_008, "service not exist"),
        (_, ServiceNotEmpty) => (bad, 21_009, "service delete failure"),
        (_, InvalidNamespace) | (ToolApi::V2, NamespaceExists) => {
            (bad, 22_000, "illegal namespace")
        }
        (_, NoNamespace) => (missing, 22_001, "namespace not exist"),
        (ToolApi::V3, NamespaceExists) => (bad, 22_002, "namespace already exist"),
        (_, InvalidState) => (bad, 23_000, "illegal state"),
    };
    let body = json!({"code": code, "message": message, "data": redact_echo(&refusal.message)});
    Some(reply::json_with(status, &body))
}
