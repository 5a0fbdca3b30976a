//! The parts of Nacos that Rollcall lacks, and the failure of a call to one of them.
//!
//! The failure has the call's own response type, because SDKs take `ErrorResponse` for a broken connection.

use std::borrow::Cow;

use super::GrpcMessage;
use super::response::failure;

/// The Nacos code for "not implemented". SDKs take 404 for an absent item, and keep polling it.
pub const NOT_IMPLEMENTED: u16 = 501;
/// A longer name is no request type of an SDK.
const TYPE_BYTES_MAX: usize = 64;

/// Why a request type is not supported.
pub(super) fn reason(request_type: &str) -> &'static str {
    match request_type {
        "LockOperationRequest" => "Rollcall has no distributed locks",
        "ConfigChangeClusterSyncRequest" | "ServerLoaderInfoRequest" | "ServerReloadRequest" => {
            "a Rollcall node cannot join a Nacos cluster"
        }
        _ => "Rollcall does not implement this part of Nacos",
    }
}

/// Encodes the failure of a call whose type is not supported.
pub fn response(request_type: &str, request_id: &str, message: &str) -> GrpcMessage {
    failure(&response_type(request_type), request_id, NOT_IMPLEMENTED, message, &())
}

/// Nacos names a response after its request, so the rule also serves the types of later SDKs.
fn response_type(request_type: &str) -> Cow<'static, str> {
    let is_name = |it: &&str| (1..=TYPE_BYTES_MAX).contains(&it.len());
    match request_type.strip_suffix("Request").filter(is_name) {
        Some(name) => format!("{name}Response").into(),
        None => "ErrorResponse".into(),
    }
}

/// Whether an HTTP path belongs to the AI registry, of which Rollcall serves only a part.
pub fn is_ai_path(path: &str) -> bool {
    let api = path.strip_prefix("/nacos/v3/").and_then(|it| it.split_once('/'));
    api.is_some_and(|(_, resource)| resource.starts_with("ai/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_no_request_type_gets_the_general_response() {
        assert_eq!(response_type("QuerySkillRequest"), "QuerySkillResponse");
        for name in ["", "Request", "Query", &format!("{}Request", "x".repeat(65))] {
            assert_eq!(response_type(name), "ErrorResponse", "{name}");
        }
    }
}
