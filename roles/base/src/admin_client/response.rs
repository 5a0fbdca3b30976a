//! The HTTP response of a node, and the one place that decides whether it is a refusal.
//!
//! A body reaches a command only through [`AdminResponse::accept`], so no command can take an error for its result.

use hyper::header::{HeaderMap, WARNING};
use rollcall_core::limits;
use serde::Deserialize;
use serde_json::Value;
use ureq::Body;
use ureq::http::Response;

use super::AdminClient;
use super::error::{Error, quoted};
use crate::admin_client::port_hint::PortHint;

/// The longest response that is read: room for a backup of the largest settings and
/// config entries, in which a byte may take six.
const RESPONSE_BYTES_MAX: u64 =
    6 * (limits::SETTINGS_BYTES_MAX + limits::CONFIG_STORE_BYTES_MAX) as u64;
/// How many warnings of one response are kept.
const WARNINGS_MAX: usize = 4;
/// Where a command takes its credentials from.
const TOKEN_VARIABLE: &str = "ROLLCALL__ADMIN__TOKEN";

/// A complete response.
#[derive(Debug)]
pub struct AdminResponse {
    /// The HTTP status code.
    pub status: u16,
    body: String,
    /// The texts of the `Warning` headers.
    pub warnings: Vec<String>,
    /// Where the node serves the paths that this port does not.
    pub(super) hint: Option<PortHint>,
    /// The port in `hint`, if the node could not be reached there.
    pub(super) unreached_port: Option<u16>,
}

/// The fields in which a node reports a failure. They may have any type, so that a malformed failure is still a failure.
#[derive(Default, Deserialize)]
struct FailureFields {
    success: Option<Value>,
    message: Option<Value>,
    code: Option<Value>,
}

impl AdminResponse {
    /// Reads the body of a response from the peer at `at`.
    pub(super) fn read(at: &str, response: Response<Body>) -> Result<Self, Error> {
        let (head, body) = response.into_parts();
        let bytes = body.into_with_config().limit(RESPONSE_BYTES_MAX).read_to_vec();
        let status = head.status.as_u16();
        let body = match String::from_utf8(bytes.map_err(|error| Error::of_http(at, error))?) {
            Ok(body) => body,
            Err(_) if status == 200 => {
                return Err(Error::NotANode(at.to_owned(), "the response is not UTF-8".to_owned()));
            }
            Err(_) => String::new(),
        };
        let (warnings, hint) = (warnings(&head.headers), PortHint::find(&head.headers));
        Ok(Self { status, body, warnings, hint, unreached_port: None })
    }

    /// The body, if the node carried out the request for `path`. Otherwise an error that says what to do.
    pub fn accept(self, client: &AdminClient, path: &str) -> Result<String, Error> {
        let success = self.failure_fields().success;
        if self.status == 200 && success.is_none_or(|it| it == true) {
            return Ok(self.body);
        }
        if let Some(port) = self.unreached_port {
            return Err(Error::Refused(format!(
                "{} does not serve this command, and the node's session HTTP port, {port}, cannot be reached at that host; use --http to name it",
                client.address
            )));
        }
        Err(refusal(client, path, self.status, self.message()))
    }

    /// The node's explanation of a failure.
    pub fn message(&self) -> Option<String> {
        let message = self.failure_fields().message?;
        message.as_str().filter(|it| !it.trim().is_empty()).map(quoted)
    }

    /// Whether the node has failed the request with one of these codes.
    pub fn has_code(&self, codes: &[&str]) -> bool {
        self.failure_fields().code.is_some_and(|code| codes.iter().any(|it| code == *it))
    }

    /// Whether the path is served, and its object does not exist.
    pub fn lacks_object(&self) -> bool {
        self.status == 404 && self.message().is_some() && !self.has_code(&["no_such_path"])
    }

    /// The start of the body, for an error.
    pub fn excerpt(&self) -> String {
        quoted(self.body.trim())
    }

    fn failure_fields(&self) -> FailureFields {
        if self.body.trim_start().starts_with('{') {
            serde_json::from_str(&self.body).unwrap_or_default()
        } else {
            FailureFields::default()
        }
    }
}

/// The texts of the `Warning` headers that a node adds to the head of a response.
fn warnings(headers: &HeaderMap) -> Vec<String> {
    let values =
        headers.get_all(WARNING).iter().filter_map(|it| str::from_utf8(it.as_bytes()).ok());
    let texts = values.filter_map(|value| value.strip_prefix("299 - \"")?.strip_suffix('"'));
    texts.take(WARNINGS_MAX).map(quoted).collect()
}

/// The error for a refused request. `message` is the node's own explanation.
fn refusal(client: &AdminClient, path: &str, status: u16, message: Option<String>) -> Error {
    let at = &client.address;
    let detail = match &message {
        Some(message) => format!("HTTP {status}: {message}"),
        None => format!("HTTP {status}"),
    };
    let credentials =
        format!("set {TOKEN_VARIABLE} to the admin token, or to NAME:SECRET of an access key");
    let port = if path.starts_with("/api/") {
        "an admin HTTP port of a node, such as 9615"
    } else {
        "the session HTTP port of a node, 9603 by default"
    };
    Error::Refused(match (status, client.token.is_some(), message) {
        (200 | 400 | 409, _, Some(message)) => message,
        (300..=399, ..) => {
            format!("{at}: redirects are not followed ({detail}); use --http to name {port}")
        }
        (401, false, _) => format!("authentication required: {credentials} ({detail})"),
        (401, true, _) => {
            format!(
                "authentication failed: check {TOKEN_VARIABLE}, [admin] token or the token file ({detail})"
            )
        }
        (403, false, _) => format!("permission denied: {credentials} ({detail})"),
        (403, true, _) => format!(
            "permission denied: check the token or access key in {TOKEN_VARIABLE} and its permissions ({detail})"
        ),
        (404 | 405 | 501, ..) => {
            format!("{at} does not serve this command ({detail}); use --http to name {port}")
        }
        (503, ..) => {
            let why = format!("{at} is unavailable ({detail}); retry, or use another node");
            return Error::Unavailable(why);
        }
        (500.., ..) => format!("{at} failed the request ({detail}); check the node's log"),
        _ => format!("{at} refused the request ({detail}); check the node's log"),
    })
}
