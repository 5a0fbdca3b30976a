//! Builds HTTP responses. Every error is JSON in the result format of SOFARegistry 5.4.2, with a
//! message that gives the cause.

use std::time::Duration;

use hyper::header::{ACCEPT, ALLOW, CONTENT_TYPE, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use hyper::{HeaderMap, StatusCode};
use rollcall_core::meta::Refusal;
use rollcall_io::http::{Body, Interrupted, Response};
use serde::Serialize;

use super::node::{NotProposed, Unanswered};

pub(crate) const JSON: &str = "application/json";
pub(crate) const TEXT: &str = "text/plain";

/// The content types that a route can return, for checking the `Accept` header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Makes {
    Json,
    Text,
    /// Text that is labelled as JSON, as in SOFARegistry 5.4.2, unless the client accepts only
    /// text.
    Either,
    /// The `Accept` header is not checked.
    Anything,
}

impl Makes {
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
pub(super) struct Outcome<'a> {
    pub(super) success: bool,
    pub(super) message: Option<&'a str>,
}

/// The format of `GenericResponse` in SOFARegistry 6.x.
#[derive(Serialize)]
pub(super) struct OutcomeWith<'a, T> {
    pub(super) success: bool,
    pub(super) message: Option<&'a str>,
    pub(super) data: T,
}

/// Why a request failed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Problem {
    #[error("no such path on this port: {path}")]
    NotFound { path: String },
    #[error("method not allowed; allowed methods: {allow}")]
    MethodNotAllowed { allow: String },
    #[error("this path returns {}; change the Accept header", .makes.join(" or "))]
    NotAcceptable { makes: &'static [&'static str] },
    #[error("the Content-Type must be {takes}")]
    UnsupportedType { takes: &'static str },
    #[error("parameter {name} {why}")]
    Parameter { name: &'static str, why: String },
    #[error("{why}")]
    Invalid { why: String },
    #[error("request body {why}")]
    Body { why: String },
    #[error("{why}")]
    Unauthorized { why: &'static str },
    #[error("{why}")]
    Forbidden { why: &'static str },
    #[error("{why}")]
    Misdirected { why: &'static str },
    #[error("too many failed authentication attempts from this address; try again in {} s", .wait.as_secs() + 1)]
    TooOften { wait: Duration },
    #[error("{why}")]
    Unavailable { why: String },
}

impl Problem {
    pub(crate) fn missing(name: &'static str) -> Self {
        Self::Parameter {
            name,
            why: "is missing".into(),
        }
    }

    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::NotFound { .. } => StatusCode::NOT_FOUND,
            Self::MethodNotAllowed { .. } => StatusCode::METHOD_NOT_ALLOWED,
            Self::NotAcceptable { .. } => StatusCode::NOT_ACCEPTABLE,
            Self::UnsupportedType { .. } => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::Parameter { .. } | Self::Invalid { .. } | Self::Body { .. } => {
                StatusCode::BAD_REQUEST
            }
            Self::Unauthorized { .. } => StatusCode::UNAUTHORIZED,
            Self::Forbidden { .. } => StatusCode::FORBIDDEN,
            Self::Misdirected { .. } => StatusCode::MISDIRECTED_REQUEST,
            Self::TooOften { .. } => StatusCode::TOO_MANY_REQUESTS,
            Self::Unavailable { .. } => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    pub(super) fn into_response(self) -> Response {
        let message = self.to_string();
        let outcome = Outcome {
            success: false,
            message: Some(&message),
        };
        let mut response = json_with(self.status(), &outcome);
        let header = match &self {
            Self::MethodNotAllowed { allow } => HeaderValue::from_str(allow)
                .ok()
                .map(|value| (ALLOW, value)),
            Self::Unauthorized { .. } => {
                Some((WWW_AUTHENTICATE, HeaderValue::from_static("Bearer")))
            }
            Self::TooOften { wait } => Some((RETRY_AFTER, (wait.as_secs() + 1).into())),
            _ => None,
        };
        if let Some((name, value)) = header {
            response.headers_mut().insert(name, value);
        }
        response
    }

    /// The response to an OPTIONS request: 204 with the allowed methods if the path exists.
    pub(super) fn into_options(self) -> Response {
        let is_known = matches!(self, Self::MethodNotAllowed { .. });
        let mut response = self.into_response();
        if is_known {
            *response.status_mut() = StatusCode::NO_CONTENT;
            *response.body_mut() = Body::empty();
            response.headers_mut().remove(CONTENT_TYPE);
        }
        response
    }
}

impl From<Unanswered> for Problem {
    fn from(unanswered: Unanswered) -> Self {
        Self::Unavailable {
            why: unanswered.to_string(),
        }
    }
}

impl From<Interrupted> for Problem {
    fn from(interrupted: Interrupted) -> Self {
        Self::Unavailable {
            why: interrupted.to_string(),
        }
    }
}

/// A response with a complete body.
pub(crate) fn typed(content_type: &'static str, body: impl Into<bytes::Bytes>) -> Response {
    typed_body(content_type, Body::whole(body))
}

pub(crate) fn typed_body(content_type: &'static str, body: Body) -> Response {
    let mut response = Response::new(body);
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

pub(crate) fn text(body: impl Into<bytes::Bytes>) -> Response {
    typed(TEXT, body)
}

pub(crate) fn json(value: &impl Serialize) -> Response {
    json_with(StatusCode::OK, value)
}

pub(crate) fn json_with(status: StatusCode, value: &impl Serialize) -> Response {
    let body = serde_json::to_vec(value).expect("strings, numbers and lists always serialize");
    let mut response = typed(JSON, body);
    *response.status_mut() = status;
    response
}

/// `{"success":true,"message":null}`: the response to a successful change on the meta port.
pub(super) fn success() -> Response {
    json(&Outcome {
        success: true,
        message: None,
    })
}

/// The response to a valid but refused request: status 200, as in SOFARegistry, with the reason.
pub(super) fn refused(why: &str) -> Response {
    let outcome = Outcome {
        success: false,
        message: Some(why),
    };
    with_note(json(&outcome), Came::Refused(why.to_owned()))
}

/// The result of a change, attached to its response. A response without one means that the change
/// was applied and affected no clients.
#[derive(Clone)]
pub(crate) enum Came {
    /// Applied to this many connections and recovered publishers awaiting their client.
    Met(u64),
    /// Refused for this reason.
    Refused(String),
}

/// Attaches the result for the audit log and the console. It is not sent to the client.
pub(super) fn with_note(mut response: Response, came: Came) -> Response {
    response.extensions_mut().insert(came);
    response
}

/// Splits the result of a proposal: a refusal becomes a normal response, and any other failure an
/// error.
pub(super) fn of_command<T>(result: Result<T, NotProposed>) -> Result<Result<T, Refusal>, Problem> {
    match result {
        Ok(applied) => Ok(Ok(applied)),
        Err(NotProposed::Refused(refusal)) => Ok(Err(refusal)),
        Err(NotProposed::NotStored(why)) => Err(Problem::Unavailable { why }),
        Err(NotProposed::NotCommitted(why)) => Err(Problem::Unavailable {
            why: why.to_string(),
        }),
        Err(NotProposed::Unanswered(unanswered)) => Err(unanswered.into()),
    }
}

/// Checks that the client accepts the route's content type. Without an `Accept` header it accepts
/// all.
pub(super) fn check_accept(headers: &HeaderMap, makes: Makes) -> Result<(), Problem> {
    let types = makes.types();
    let is_wanted = |header: &HeaderValue| {
        let text = header.to_str().unwrap_or("*/*");
        text.split(',')
            .any(|range| types.iter().any(|made| takes(range, made)))
    };
    let mut accepts = headers.get_all(ACCEPT).iter().peekable();
    if types.is_empty() || accepts.peek().is_none() || accepts.any(is_wanted) {
        return Ok(());
    }
    Err(Problem::NotAcceptable { makes: types })
}

/// Whether the client does not accept JSON.
pub(super) fn wants_text(headers: &HeaderMap) -> bool {
    check_accept(headers, Makes::Json).is_err()
}

/// Whether a media range such as `text/*;q=0.8` covers a type.
fn takes(range: &str, made: &str) -> bool {
    let mut parts = range.split(';').map(str::trim);
    let wanted = parts.next().unwrap_or_default();
    let is_refused = parts.any(|part| matches!(part, "q=0" | "q=0.0" | "q=0.00" | "q=0.000"));
    let covers = match wanted.split_once('/') {
        Some(("*", "*")) => true,
        Some((kind, "*")) => made
            .split('/')
            .next()
            .is_some_and(|made| made.eq_ignore_ascii_case(kind)),
        _ => wanted.eq_ignore_ascii_case(made),
    };
    covers && !is_refused
}

/// Checks the request's `Content-Type`. A request without one passes.
pub(super) fn check_type(headers: &HeaderMap, takes: &'static str) -> Result<(), Problem> {
    let Some(given) = headers.get(CONTENT_TYPE) else {
        return Ok(());
    };
    let given = given
        .to_str()
        .unwrap_or_default()
        .split(';')
        .next()
        .unwrap_or_default()
        .trim();
    if given.eq_ignore_ascii_case(takes) {
        Ok(())
    } else {
        Err(Problem::UnsupportedType { takes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_accepted(accept: &str, makes: Makes) -> bool {
        let mut headers = HeaderMap::new();
        headers.insert(ACCEPT, accept.parse().expect("a header value"));
        check_accept(&headers, makes).is_ok()
    }

    #[test]
    fn what_a_client_accepts_is_respected() {
        assert!(is_accepted("*/*", Makes::Json));
        assert!(is_accepted(
            "text/html, application/json;q=0.5",
            Makes::Json
        ));
        assert!(is_accepted("text/*", Makes::Text));
        assert!(is_accepted("text/html,*/*;q=0.8", Makes::Text));
        assert!(!is_accepted("text/html", Makes::Json));
        assert!(!is_accepted("application/json;q=0", Makes::Json));
        assert!(is_accepted("text/html", Makes::Anything));
    }
}
