//! The audit log: one line for each admin change and each denied request.
//!
//! Credentials are redacted, and stored values are masked because they may be secrets.
//! Unauthenticated clients can cause denials, so those lines are rate-limited by reason.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use rollcall_base::audit;
use rollcall_base::audit::{AuditLine, Event, Outcome};
use rollcall_base::config::redaction::{redact, redact_json, redact_value};
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::{ApiError, ChangeResult, ChangeWarnings};
use rollcall_core::access::Protocol;
use rollcall_core::limits;
use rollcall_io::http::{HttpRequest, HttpResponse, RequestHead};
use rollcall_io::log_limit::LogLimiter;
use rollcall_protocol::message::ToMessage;
use serde_json::Value;

use super::access::AdminGrant;
use super::route_policy::RoutePolicy;
use crate::Role;
use crate::config_store::{ScopedConfigs, literal_key_in};
use crate::operations::audit::{AuditRecord, remember, truncated};

/// The number of lines per denial reason in each `REFUSAL_LOG_PERIOD`.
const REFUSAL_LOG_LINES: u32 = 30;
/// The period of the rate limit on denial lines.
const REFUSAL_LOG_PERIOD: Duration = Duration::from_secs(60);

/// Logs rejected requests.
#[derive(Default)]
pub struct AuditLog {
    refusals: RefCell<BTreeMap<String, LogLimiter>>,
}

impl AuditLog {
    /// Logs a rejected request: as a warning if its credentials or host name were the cause,
    /// otherwise at debug level. `user` returns the authenticated user, or the name that a proxy has sent.
    pub fn log_rejection(
        &self,
        role: Role,
        head: &RequestHead,
        peer: SocketAddr,
        error: &ApiError,
        user: impl FnOnce() -> Option<String>,
    ) {
        let (method, path, status) = (&head.method, head.uri.path(), error.status().as_u16());
        let (ApiError::Unauthorized { why }
        | ApiError::Forbidden { why }
        | ApiError::Misdirected { why }) = error
        else {
            tracing::debug!(target: "rollcall::refusals", role = role.as_str(), %method, path, %peer, problem = %error, "HTTP request failed");
            return;
        };
        let mut refusals = self.refusals.borrow_mut();
        let limiter = refusals
            .entry(why.key().unwrap_or_default().to_owned())
            .or_insert_with(|| LogLimiter::new(REFUSAL_LOG_LINES, REFUSAL_LOG_PERIOD));
        let (user, object) = (user().unwrap_or_default(), object_of(head));
        let line = line(Event::Refusal, &user, peer, path, &object, Outcome::Refused);
        if let Some(suppressed) = limiter.allow() {
            let params = truncated(format_params(&Params::from_query(head.uri.query())));
            audit!(warn, line, role = role.as_str(), %method, path, asked = params, %peer, status, why = why.as_str(), unsaid = suppressed, "HTTP request refused");
        } else if !user.is_empty() {
            // One caller must not hide the refusals of another.
            line.log_once(&object);
        }
    }
}

/// The fields of a line about a request to this path of an admin port.
pub fn line<'a>(
    event: Event,
    user: &'a str,
    peer: SocketAddr,
    path: &str,
    object: &'a dyn std::fmt::Display,
    outcome: Outcome,
) -> AuditLine<'a> {
    let protocol = if path.starts_with("/console") { "console" } else { Protocol::Admin.as_str() };
    AuditLine { event, user, address: Some(peer.ip()), protocol, object, outcome }
}

/// The config entry that a request names, or else its path.
fn object_of(head: &RequestHead) -> String {
    let (path, params) = (head.uri.path(), Params::from_query(head.uri.query()));
    let entry = literal_key_in(&params).ok().filter(|_| path.contains("/config"));
    entry.map_or_else(|| truncated(path.to_owned()), |it| it.to_string())
}

/// Logs the content that a response shows.
pub fn log_disclosures(request: &HttpRequest, configs: &ScopedConfigs, user: &str) {
    let HttpRequest { head, peer, .. } = request;
    for (event, object) in configs.take_disclosed() {
        line(event, user, *peer, head.uri.path(), &object, Outcome::Allowed).log();
    }
}

/// What a handler adds to the audit line of its change.
#[derive(Clone)]
struct ChangeDetail(String);

/// Attaches a text for the audit line, in place of a body that must not be logged.
pub fn with_detail(mut response: HttpResponse, detail: String) -> HttpResponse {
    let detail = ChangeDetail(truncated(redact(&detail)));
    response.extensions_mut().insert(detail);
    response
}

/// An admin change in progress, which is logged when it finishes or is dropped.
pub struct AuditEntry {
    role: Role,
    grant: AdminGrant,
    path: String,
    object: String,
    params: String,
    peer: SocketAddr,
    is_logged: bool,
}

/// Logs a change whose client disconnected before the outcome was known.
impl Drop for AuditEntry {
    fn drop(&mut self) {
        if !self.is_logged {
            let (role, grant) = (self.role.as_str(), &self.grant);
            let Self { path, params, peer, .. } = &*self;
            audit!(warn, self.line(Outcome::Unknown), role, path, asked = params, %peer, right = %grant, "admin change with unknown outcome: the client disconnected");
        }
    }
}

impl AuditEntry {
    pub fn new(
        role: Role,
        route: RoutePolicy,
        grant: AdminGrant,
        request: &HttpRequest,
        params: &Params,
    ) -> Self {
        // Masking would miss a configuration file or a secret that was sent as the whole body.
        let text = if route.carries_configs()
            || route.carries_secrets
            || request.body.len() > limits::HTTP_BODY_BYTES_MAX
        {
            format_params(params)
        } else {
            format_request(request, params)
        };
        Self {
            role,
            grant,
            path: request.head.uri.path().to_owned(),
            object: object_of(&request.head),
            params: truncated(text),
            peer: request.peer,
            is_logged: false,
        }
    }

    fn line(&self, outcome: Outcome) -> AuditLine<'_> {
        line(Event::Change, self.grant.user(), self.peer, &self.path, &self.object, outcome)
    }

    /// Logs the outcome, and records it for the console.
    pub fn finish(
        mut self,
        outcome: &Result<HttpResponse, ApiError>,
        is_dry_run: bool,
        at_ms: u64,
    ) {
        self.is_logged = true;
        if let Ok(response) = outcome
            && let Some(ChangeDetail(detail)) = response.extensions().get()
        {
            self.params = format!("{} {detail}", self.params).trim().to_owned();
        }
        let result = match outcome {
            Ok(response) => response.extensions().get::<ChangeResult>().cloned(),
            Err(error) => Some(ChangeResult::Refused(error.to_message())),
        };
        let warnings = outcome.as_ref().ok().and_then(|it| it.extensions().get::<ChangeWarnings>());
        let warnings = warnings.map(|it| it.0.clone()).unwrap_or_default();
        let Self { role, grant, path, params, peer, .. } = &self;
        let record = AuditRecord {
            at_ms,
            path: path.clone(),
            params: params.clone(),
            caller: format!("{grant} from {}", peer.ip()),
            refused: match &result {
                Some(ChangeResult::Refused(why)) => Some(why.clone()),
                _ => None,
            },
            warnings,
        };
        let role = role.as_str();
        let met = match result {
            Some(ChangeResult::Refused(why)) => {
                let why = redact(&why);
                audit!(warn, self.line(Outcome::Refused), role, path, asked = params, %peer, right = %grant, applied = false, why, "admin change");
                return remember(record);
            }
            _ if is_dry_run => {
                return audit!(info, self.line(Outcome::DryRun), role, path, asked = params, %peer, right = %grant, applied = false, "admin change");
            }
            Some(ChangeResult::Applied(affected)) => Some(affected),
            None => None,
        };
        audit!(info, self.line(Outcome::Applied), role, path, asked = params, %peer, right = %grant, applied = true, met, "admin change");
        for warning in &record.warnings {
            audit!(warn, self.line(Outcome::Applied), path, %peer, right = %grant, "{warning}");
        }
        remember(record);
    }
}

/// The query and body parameters of a request, formatted for the log.
fn format_request(request: &HttpRequest, params: &Params) -> String {
    let texts = [format_params(params), format_body(&request.body)];
    let texts = texts.into_iter().filter(|text| !text.is_empty());
    texts.collect::<Vec<_>>().join(" ")
}

fn format_body(body: &[u8]) -> String {
    if let Ok(mut value) = serde_json::from_slice::<Value>(body) {
        mask(&mut value);
        redact_json(&mut value);
        return value.to_string();
    }
    match std::str::from_utf8(body) {
        // Malformed JSON, XML and multipart forms cannot be masked, so none of them is shown.
        Ok(form) if !form.trim_start().starts_with(['{', '[', '<', '-']) => {
            format_params(&Params::from_query(Some(form)))
        }
        _ => format!("unparsable body of {} bytes", body.len()),
    }
}

/// The request fields that hold a stored value or config entries. A hash gives away a short content,
/// and the comment of a review may quote it.
const VALUE_FIELDS: [&str; 9] = [
    "containing",
    "note",
    "data",
    "content",
    "configs",
    "ifMd5",
    "replacesMd5",
    "revision",
    "comment",
];

/// Hides stored values at any depth: a backup nests them in a list. The parser bounds the depth.
fn mask(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            for name in VALUE_FIELDS {
                if let Some(stored) = fields.get_mut(name) {
                    *stored = "***".into();
                }
            }
            fields.values_mut().for_each(mask);
        }
        Value::Array(values) => values.iter_mut().for_each(mask),
        _ => (),
    }
}

fn format_params(params: &Params) -> String {
    let pairs = params.pairs().map(|(name, value)| {
        if VALUE_FIELDS.contains(&name) {
            format!("{name}=***")
        } else {
            // The console's metadata form sends the name of `value` in `key`.
            let key = params.value("key").filter(|_| name == "value");
            let (name, value) = (redact(name), redact_value(key.unwrap_or(name), value));
            // Escaping prevents forged log lines.
            format!("{}={}", name.escape_debug(), value.escape_debug())
        }
    });
    pairs.collect::<Vec<_>>().join("&")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operations::audit::PARAMS_BYTES_MAX;

    #[test]
    fn parameters_are_shown_and_stored_values_are_not() {
        let put = br#"{"dataId":"a","version":1,"data":"s3cret"}"#;

        assert_eq!(format_body(put), r#"{"dataId":"a","version":1,"data":"***"}"#);
        assert_eq!(format_body(b"ips=10.0.0.7;10.0.0.8"), "ips=10.0.0.7;10.0.0.8");
        assert_eq!(format_body(b"ips=10.0.0.7&app=pay"), "ips=10.0.0.7&app=pay");
        assert_eq!(format_body(b"data=s3cret&x=1"), "data=***&x=1");
        assert_eq!(format_body(b""), "");
        let backup = br#"{"values":[{"dataId":"a","data":"s3cret"}]}"#;
        assert_eq!(format_body(backup), r#"{"values":[{"dataId":"a","data":"***"}]}"#);
        for broken in [&put[..put.len() - 1], b"[\"data\", \"s3cret", b"\xff s3cret"] {
            assert!(!format_body(broken).contains("s3cret"));
        }
    }

    #[test]
    fn credentials_in_a_body_are_redacted() {
        for body in [
            "%70assword=a+%26+s3cret",
            "password%3Ds3cret",
            "key=db.password&value=s3cret",
            r#"{"a":{"accessToken":["s3cret"]}}"#,
            "--b\r\nContent-Disposition: form-data; name=password\r\n\r\ns3cret",
        ] {
            assert!(!format_body(body.as_bytes()).contains("s3cret"), "{body}");
        }
    }

    #[test]
    fn parameters_cannot_forge_log_lines_or_flood_the_log() {
        let forged = format_body(b"ips=1%0a2026-01-01 INFO forged");
        let long = truncated("x".repeat(1 << 20));

        assert!(!forged.contains('\n'), "{forged}");
        assert!(long.len() < PARAMS_BYTES_MAX + 50, "{}", long.len());
    }
}
