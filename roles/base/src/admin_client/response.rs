//! The HTTP response of a node, and the one place that decides whether it is a refusal.
//!
//! A body reaches a command only through [`AdminResponse::accept`], so no command can take an error for its result.

use std::io::{self, ErrorKind, Read};

use rollcall_core::limits;
use rollcall_protocol::http;
use serde::Deserialize;
use serde_json::Value;

use super::AdminClient;
use super::error::{Error, quoted};
use crate::admin_client::port_hint::PortHint;

/// The longest response that is read: room for a backup of the largest settings and
/// config entries, in which a byte may take six.
const RESPONSE_BYTES_MAX: usize = 6 * (limits::SETTINGS_BYTES_MAX + limits::CONFIG_STORE_BYTES_MAX);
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
}

impl AdminResponse {
    /// Reads until the peer at `at` closes the connection.
    pub(super) fn read(at: &str, stream: impl Read) -> Result<Self, Error> {
        let mut bytes = Vec::new();
        let mut stream = stream.take(RESPONSE_BYTES_MAX as u64 + 1);
        let failure = stream.read_to_end(&mut bytes).err();
        if bytes.is_empty() {
            let why = "connection closed without a response";
            let closed = || io::Error::new(ErrorKind::UnexpectedEof, why);
            let error = failure.map_or_else(closed, name_timeout);
            return Err(Error::Unreached(at.to_owned(), error));
        }
        if bytes.len() > RESPONSE_BYTES_MAX {
            let why = format!("the response is larger than {RESPONSE_BYTES_MAX} bytes");
            return Err(Error::NotANode(at.to_owned(), why));
        }
        Self::parse(at, bytes, failure.is_none())
    }

    fn parse(at: &str, mut bytes: Vec<u8>, is_closed_cleanly: bool) -> Result<Self, Error> {
        let not_a_node = |why: &str| Error::NotANode(at.to_owned(), why.to_owned());
        let incomplete = || {
            let why = format!("{at}: incomplete response; retry, or check the node's log");
            Error::Unavailable(why)
        };
        if !bytes.starts_with(b"HTTP/") {
            return Err(not_a_node("the response is not HTTP"));
        }
        let response = http::parse_response(&bytes).ok_or_else(incomplete)?;
        let status = response.status;
        let status = status.ok_or_else(|| not_a_node("the response has no HTTP status"))?;
        let body = match response.content_length {
            _ if status == 304 => Some(&[][..]),
            // A node that refuses a request without reading its body may reset the connection after a complete response.
            Some(length) => response.body.get(..length),
            None => is_closed_cleanly.then_some(response.body),
        };
        // A backup can take hundreds of megabytes, so the body is not copied.
        let (start, length) = (bytes.len() - response.body.len(), body.map(<[u8]>::len));
        let hint = PortHint::find(&bytes[..start]);
        let warnings = warnings(&bytes[..start]);
        bytes.drain(..start);
        bytes.truncate(length.ok_or_else(incomplete)?);
        let body = match String::from_utf8(bytes) {
            Ok(body) => body,
            Err(_) if status == 200 => return Err(not_a_node("the response is not UTF-8")),
            Err(_) => String::new(),
        };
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
fn warnings(head: &[u8]) -> Vec<String> {
    let head = String::from_utf8_lossy(head);
    let headers = head.lines().filter_map(|line| line.split_once(':'));
    let values = headers.filter(|(name, _)| name.eq_ignore_ascii_case("warning"));
    let texts =
        values.filter_map(|(_, value)| value.trim().strip_prefix("299 - \"")?.strip_suffix('"'));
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

/// A socket reports its timeout as "resource temporarily unavailable", which would mislead.
pub(super) fn name_timeout(error: io::Error) -> io::Error {
    match error.kind() {
        ErrorKind::WouldBlock => io::Error::new(ErrorKind::TimedOut, "request timed out"),
        _ => error,
    }
}
