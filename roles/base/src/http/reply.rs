//! Builds HTTP responses. Every error is JSON in the result format of SOFARegistry 5.4.2, with a
//! message that gives the cause.

use std::time::Duration;

use hyper::header::{ACCEPT, ALLOW, CONTENT_TYPE, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use hyper::{HeaderMap, StatusCode};
use rollcall_io::http::{HttpBody, HttpResponse, Interrupted};
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use serde::Serialize;

use crate::config::redaction::{redact, redact_echo};

/// The content type of JSON.
pub const JSON: &str = "application/json";
/// The content type of plain text.
pub const TEXT: &str = "text/plain";

/// The content types that a route can return, for checking the `Accept` header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Produces {
    /// Only [`JSON`].
    Json,
    /// Only [`TEXT`].
    Text,
    /// Text that is labelled as JSON, as in SOFARegistry 5.4.2, unless the client accepts only
    /// text.
    Either,
    /// The `Accept` header is not checked.
    Anything,
}

impl Produces {
    fn types(self) -> &'static [&'static str] {
        match self {
            Self::Json => &[JSON],
            Self::Text => &[TEXT],
            Self::Either => &[JSON, TEXT],
            Self::Anything => &[],
        }
    }
}

/// The format of `Result` and `CommonResponse` in SOFARegistry 5.4.2.
#[derive(Serialize)]
pub struct CommonResponse<'a> {
    /// Whether the request succeeded.
    pub success: bool,
    /// The reason for a failure, or a note on the result.
    pub message: Option<&'a str>,
}

/// A [`CommonResponse`] for a failure, with the key of its message.
#[derive(Serialize)]
struct Failure<'a> {
    success: bool,
    message: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<&'a str>,
}

/// The format of `GenericResponse` in SOFARegistry 6.x.
#[derive(Serialize)]
pub struct GenericResponse<'a, T> {
    /// Whether the request succeeded.
    pub success: bool,
    /// The reason for a failure, or a note on the result.
    pub message: Option<&'a str>,
    /// The result.
    pub data: T,
}

/// Why a request failed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.to_message())]
pub enum ApiError {
    /// No route of this port matches the path.
    NotFound {
        /// The requested path.
        path: String,
    },
    /// The route exists, but the item that the request names does not.
    NoSuchItem {
        /// The message for the client.
        why: Message,
    },
    /// The current state does not allow the change.
    Conflict {
        /// The message for the client.
        why: Message,
    },
    /// The path does not support the method.
    MethodNotAllowed {
        /// The value of the `Allow` header.
        allow: String,
    },
    /// The client accepts none of the route's content types.
    NotAcceptable {
        /// The content types that the route can return.
        available: &'static [&'static str],
    },
    /// The body has the wrong content type.
    UnsupportedType {
        /// The content type that the route reads.
        expected: &'static str,
    },
    /// A parameter is missing or invalid.
    Parameter {
        /// The parameter's name.
        name: &'static str,
        /// The rest of the message, such as "is missing".
        why: Message,
    },
    /// The request is invalid as a whole.
    Invalid {
        /// The message for the client.
        why: Message,
    },
    /// The body is invalid.
    Body {
        /// The rest of the message, after "request body".
        why: Message,
    },
    /// The credentials are missing or wrong.
    Unauthorized {
        /// The message for the client.
        why: Message,
    },
    /// The caller may not make this request.
    Forbidden {
        /// The message for the client.
        why: Message,
    },
    /// The request names a host other than this node.
    Misdirected {
        /// The message for the client.
        why: Message,
    },
    /// The client's address has sent too many wrong secrets.
    TooManyAttempts {
        /// The time until the next attempt is allowed.
        wait: Duration,
    },
    /// The node cannot serve the request at the moment.
    Unavailable {
        /// The message for the client.
        why: Message,
    },
}

impl ToMessage for ApiError {
    fn to_message(&self) -> Message {
        match self {
            Self::NotFound { path } => {
                message!("no_such_path", "no such path on this port: {path}", path)
            }
            Self::NoSuchItem { why }
            | Self::Conflict { why }
            | Self::Invalid { why }
            | Self::Unauthorized { why }
            | Self::Forbidden { why }
            | Self::Misdirected { why }
            | Self::Unavailable { why } => why.clone(),
            Self::MethodNotAllowed { allow } => {
                message!("wrong_method", "method not allowed; allowed methods: {allow}", allow)
            }
            Self::NotAcceptable { available } => message!(
                "not_acceptable",
                "this path returns {available}; change the Accept header",
                available = available.join(" or ")
            ),
            Self::UnsupportedType { expected } => {
                message!("wrong_content_type", "the Content-Type must be {expected}", expected)
            }
            Self::Parameter { name, why } => {
                message!("parameter", "parameter {name} {why}", name, why)
            }
            Self::Body { why } => message!("request_body", "request body {why}", why),
            Self::TooManyAttempts { wait } => Refusal::throttled(*wait).message,
        }
    }
}

impl ApiError {
    /// The error for a missing parameter.
    pub fn missing(name: &'static str) -> Self {
        Self::Parameter { name, why: message!("parameter_missing", "is missing") }
    }

    /// The HTTP status of the response.
    pub fn status(&self) -> StatusCode {
        match self {
            Self::NotFound { .. } | Self::NoSuchItem { .. } => StatusCode::NOT_FOUND,
            Self::Conflict { .. } => StatusCode::CONFLICT,
            Self::MethodNotAllowed { .. } => StatusCode::METHOD_NOT_ALLOWED,
            Self::NotAcceptable { .. } => StatusCode::NOT_ACCEPTABLE,
            Self::UnsupportedType { .. } => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::Parameter { .. } | Self::Invalid { .. } | Self::Body { .. } => {
                StatusCode::BAD_REQUEST
            }
            Self::Unauthorized { .. } => StatusCode::UNAUTHORIZED,
            Self::Forbidden { .. } => StatusCode::FORBIDDEN,
            Self::Misdirected { .. } => StatusCode::MISDIRECTED_REQUEST,
            Self::TooManyAttempts { .. } => StatusCode::TOO_MANY_REQUESTS,
            Self::Unavailable { .. } => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    /// The JSON response, with credentials redacted and the headers that its status requires.
    pub fn into_response(self) -> HttpResponse {
        let whole = self.to_message();
        let key = match &self {
            Self::Parameter { why, .. } | Self::Body { why } => why.key(),
            _ => whole.key(),
        };
        let code = key.unwrap_or(RefusalKind::from_http_status(self.status().as_u16()).as_str());
        let outcome = Failure { success: false, message: &redact_echo(&whole), code: Some(code) };
        let mut response = json_with(self.status(), &outcome);
        let header = match &self {
            Self::MethodNotAllowed { allow } => {
                HeaderValue::from_str(allow).ok().map(|value| (ALLOW, value))
            }
            Self::Unauthorized { .. } => {
                Some((WWW_AUTHENTICATE, HeaderValue::from_static("Bearer")))
            }
            Self::TooManyAttempts { wait } => Some((RETRY_AFTER, (wait.as_secs() + 1).into())),
            _ => None,
        };
        if let Some((name, value)) = header {
            response.headers_mut().insert(name, value);
        }
        response
    }

    /// The response to an OPTIONS request: 204 with the allowed methods if the path exists.
    pub fn into_options(self) -> HttpResponse {
        let path_exists = matches!(self, Self::MethodNotAllowed { .. });
        let mut response = self.into_response();
        if path_exists {
            *response.status_mut() = StatusCode::NO_CONTENT;
            *response.body_mut() = HttpBody::empty();
            response.headers_mut().remove(CONTENT_TYPE);
        }
        response
    }
}

/// The refusal of a request that the admin server has already authorized.
impl From<Refusal> for ApiError {
    fn from(refusal: Refusal) -> Self {
        let why = refusal.message;
        match refusal.kind {
            RefusalKind::Busy | RefusalKind::Unavailable | RefusalKind::Throttled => {
                Self::Unavailable { why }
            }
            RefusalKind::Malformed
            | RefusalKind::TooLarge
            | RefusalKind::NotFound
            | RefusalKind::Denied => Self::Invalid { why },
        }
    }
}

impl From<Interrupted> for ApiError {
    fn from(interrupted: Interrupted) -> Self {
        Self::Unavailable { why: interrupted.0 }
    }
}

/// A response with a complete body.
pub fn typed(content_type: &'static str, body: impl Into<bytes::Bytes>) -> HttpResponse {
    typed_body(content_type, HttpBody::whole(body))
}

/// A response whose body may be streamed.
pub fn typed_body(content_type: &'static str, body: HttpBody) -> HttpResponse {
    let mut response = HttpResponse::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// A plain text response with status 200.
pub fn text(body: impl Into<bytes::Bytes>) -> HttpResponse {
    typed(TEXT, body)
}

/// A JSON response with status 200.
pub fn json(value: &impl Serialize) -> HttpResponse {
    json_with(StatusCode::OK, value)
}

/// A JSON response with the given status.
pub fn json_with(status: StatusCode, value: &impl Serialize) -> HttpResponse {
    let body = serde_json::to_vec(value).expect("strings, numbers and lists always serialize");
    let mut response = typed(JSON, body);
    *response.status_mut() = status;
    response
}

/// `{"success":true,"message":null}`: the response to a successful change on the meta port.
pub fn success() -> HttpResponse {
    json(&CommonResponse { success: true, message: None })
}

/// The response to a valid but refused request: status 200, as in SOFARegistry, with the reason.
pub fn refused(why: Message) -> HttpResponse {
    let outcome = Failure { success: false, message: &redact(&why), code: why.key() };
    with_result(json(&outcome), ChangeResult::Refused(why))
}

/// The result of a change, attached to its response. A response without one means that the change
/// was applied and affected no clients.
#[derive(Clone)]
pub enum ChangeResult {
    /// Applied to this many connections and recovered publishers awaiting their client.
    Applied(u64),
    /// Refused for this reason, which may repeat a credential.
    Refused(Message),
}

/// The ways in which a change left the registry more open, attached to its response.
#[derive(Clone)]
pub struct ChangeWarnings(pub Vec<Message>);

/// The service that a change concerned, attached to its response. The console returns to its page.
#[derive(Clone)]
pub struct ChangedService(pub DataInfoId);

/// Attaches the result for the audit log and the console. It is not sent to the client.
pub fn with_result(mut response: HttpResponse, result: ChangeResult) -> HttpResponse {
    response.extensions_mut().insert(result);
    response
}

/// Checks that the client accepts the route's content type. Without an `Accept` header it accepts
/// all.
pub fn check_accept(headers: &HeaderMap, produces: Produces) -> Result<(), ApiError> {
    let types = produces.types();
    let is_accepted = |header: &HeaderValue| {
        let text = header.to_str().unwrap_or("*/*");
        text.split(',').any(|range| types.iter().any(|media_type| range_covers(range, media_type)))
    };
    let mut accepts = headers.get_all(ACCEPT).iter().peekable();
    if types.is_empty() || accepts.peek().is_none() || accepts.any(is_accepted) {
        return Ok(());
    }
    Err(ApiError::NotAcceptable { available: types })
}

/// Whether the client does not accept JSON.
pub fn wants_text(headers: &HeaderMap) -> bool {
    check_accept(headers, Produces::Json).is_err()
}

/// Whether a media range such as `text/*;q=0.8` covers a type.
fn range_covers(range: &str, media_type: &str) -> bool {
    let mut parts = range.split(';').map(str::trim);
    let media_range = parts.next().unwrap_or_default();
    let is_refused = parts.any(|part| matches!(part, "q=0" | "q=0.0" | "q=0.00" | "q=0.000"));
    let covers = match media_range.split_once('/') {
        Some(("*", "*")) => true,
        Some((kind, "*")) => media_type
            .split('/')
            .next()
            .is_some_and(|media_type| media_type.eq_ignore_ascii_case(kind)),
        _ => media_range.eq_ignore_ascii_case(media_type),
    };
    covers && !is_refused
}

/// Checks the request's `Content-Type`. A request without one passes.
pub fn check_type(headers: &HeaderMap, expected: &'static str) -> Result<(), ApiError> {
    let Some(given) = headers.get(CONTENT_TYPE) else {
        return Ok(());
    };
    let given = given.to_str().unwrap_or_default().split(';').next().unwrap_or_default().trim();
    if given.eq_ignore_ascii_case(expected) {
        Ok(())
    } else {
        Err(ApiError::UnsupportedType { expected })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_accepted(accept: &str, produces: Produces) -> bool {
        let mut headers = HeaderMap::new();
        headers.insert(ACCEPT, accept.parse().expect("a header value"));
        check_accept(&headers, produces).is_ok()
    }

    #[test]
    fn the_accept_header_is_respected() {
        assert!(is_accepted("*/*", Produces::Json));
        assert!(is_accepted("text/html, application/json;q=0.5", Produces::Json));
        assert!(is_accepted("text/*", Produces::Text));
        assert!(is_accepted("text/html,*/*;q=0.8", Produces::Text));
        assert!(!is_accepted("text/html", Produces::Json));
        assert!(!is_accepted("application/json;q=0", Produces::Json));
        assert!(is_accepted("text/html", Produces::Anything));
    }
}
