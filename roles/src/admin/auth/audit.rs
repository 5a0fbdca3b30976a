//! The audit log: one line for each admin change and each denied request.
//!
//! Stored values are masked, because they may be secrets. Unauthenticated clients can cause
//! denials, so those lines are rate-limited by reason.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use rollcall_io::http::{Request, RequestHead, Response};
use rollcall_io::seldom::Seldom;
use serde_json::Value;

use super::access::Right;
use crate::admin::Role;
use crate::admin::params::Params;
use crate::admin::reply::{Came, Problem};

/// The number of lines per denial reason in each `REFUSAL_LOG_PERIOD`.
const REFUSALS_TOLD: u32 = 30;
/// The period of the rate limit on denial lines.
const REFUSALS_TOLD_IN: Duration = Duration::from_secs(60);
/// The maximum length of the parameters in one line.
const ASKED_BYTES_MAX: usize = 1 << 10;

/// Logs rejected requests.
#[derive(Default)]
pub(in crate::admin) struct Audit {
    refusals: RefCell<BTreeMap<&'static str, Seldom>>,
}

impl Audit {
    /// Logs a rejected request: as a warning if its credentials or host name were the cause,
    /// otherwise at debug level.
    pub(in crate::admin) fn refused(
        &self,
        role: Role,
        head: &RequestHead,
        peer: SocketAddr,
        problem: &Problem,
    ) {
        let (method, path, status) = (&head.method, head.uri.path(), problem.status().as_u16());
        let (Problem::Unauthorized { why }
        | Problem::Forbidden { why }
        | Problem::Misdirected { why }) = problem
        else {
            tracing::debug!(target: "rollcall::admin::audit", role = role.as_str(), %method, path, %peer, %problem, "HTTP request failed");
            return;
        };
        let mut refusals = self.refusals.borrow_mut();
        let seldom = refusals
            .entry(why)
            .or_insert_with(|| Seldom::new(REFUSALS_TOLD, REFUSALS_TOLD_IN));
        if let Some(unsaid) = seldom.pass() {
            let asked = shortened(of_pairs(&Params::of_query(head.uri.query())));
            tracing::warn!(target: "rollcall::admin::audit", role = role.as_str(), %method, path, asked, %peer, status, why, unsaid, "HTTP request refused");
        }
    }
}

/// The record of an attempted admin change, which the console shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Changed {
    pub(crate) at_ms: u64,
    pub(crate) path: String,
    pub(crate) asked: String,
    pub(crate) by: String,
    /// The reason, if the change was refused.
    pub(crate) refused: Option<String>,
}

/// An admin change in progress, which is logged when it finishes or is dropped.
pub(in crate::admin) struct Entry {
    role: Role,
    right: Right,
    path: String,
    asked: String,
    peer: SocketAddr,
    is_told: bool,
}

/// Logs a change whose client disconnected before the outcome was known.
impl Drop for Entry {
    fn drop(&mut self) {
        if !self.is_told {
            let (role, right) = (self.role.as_str(), &self.right);
            let Self {
                path, asked, peer, ..
            } = self;
            tracing::warn!(target: "rollcall::admin::audit", role, path, asked, %peer, %right, "admin change with unknown outcome: the client disconnected");
        }
    }
}

impl Entry {
    pub(in crate::admin) fn of(
        role: Role,
        right: Right,
        request: &Request,
        params: &Params,
    ) -> Self {
        Self {
            role,
            right,
            path: request.head.uri.path().to_owned(),
            asked: shortened(what_is_asked(request, params)),
            peer: request.peer,
            is_told: false,
        }
    }

    /// Logs the outcome and returns its record.
    pub(in crate::admin) fn tell(
        mut self,
        outcome: &Result<Response, Problem>,
        at_ms: u64,
    ) -> Changed {
        self.is_told = true;
        let came = match outcome {
            Ok(response) => response.extensions().get::<Came>().cloned(),
            Err(problem) => Some(Came::Refused(problem.to_string())),
        };
        let Self {
            role,
            right,
            path,
            asked,
            peer,
            ..
        } = &self;
        let changed = Changed {
            at_ms,
            path: path.clone(),
            asked: asked.clone(),
            by: format!("{right} from {}", peer.ip()),
            refused: match &came {
                Some(Came::Refused(why)) => Some(why.clone()),
                _ => None,
            },
        };
        let role = role.as_str();
        match came {
            Some(Came::Refused(why)) => {
                tracing::warn!(target: "rollcall::admin::audit", role, path, asked, %peer, %right, applied = false, why, "admin change");
            }
            Some(Came::Met(met)) => {
                tracing::info!(target: "rollcall::admin::audit", role, path, asked, %peer, %right, applied = true, met, "admin change");
            }
            None => {
                tracing::info!(target: "rollcall::admin::audit", role, path, asked, %peer, %right, applied = true, "admin change");
            }
        }
        changed
    }
}

/// The query and body parameters of a request, formatted for the log.
fn what_is_asked(request: &Request, params: &Params) -> String {
    let texts = [of_pairs(params), of_body(&request.body)];
    let texts = texts.into_iter().filter(|text| !text.is_empty());
    texts.collect::<Vec<_>>().join(" ")
}

fn of_body(body: &[u8]) -> String {
    if let Ok(mut value) = serde_json::from_slice::<Value>(body) {
        mask(&mut value);
        return value.to_string();
    }
    match std::str::from_utf8(body) {
        // Malformed JSON cannot be masked, so none of it is shown.
        Ok(form) if !form.trim_start().starts_with(['{', '[']) => {
            of_pairs(&Params::of_query(Some(form)))
        }
        _ => format!("unparsable body of {} bytes", body.len()),
    }
}

/// The request field that holds a stored value.
const STORED: &str = "data";

/// Hides stored values at any depth: a backup nests them in a list. The parser bounds the depth.
fn mask(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            if let Some(stored) = fields.get_mut(STORED) {
                *stored = "***".into();
            }
            fields.values_mut().for_each(mask);
        }
        Value::Array(values) => values.iter_mut().for_each(mask),
        _ => (),
    }
}

fn of_pairs(params: &Params) -> String {
    let pairs = params.pairs().map(|(name, value)| {
        if name == STORED {
            format!("{name}=***")
        } else {
            // Escaping prevents forged log lines.
            format!("{}={}", name.escape_debug(), value.escape_debug())
        }
    });
    pairs.collect::<Vec<_>>().join("&")
}

fn shortened(mut text: String) -> String {
    if text.len() > ASKED_BYTES_MAX {
        let end = text.floor_char_boundary(ASKED_BYTES_MAX);
        let more = text.len() - end;
        text.truncate(end);
        text.push_str(&format!("… and {more} more bytes"));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_shown_and_stored_values_are_not() {
        let put = br#"{"dataId":"a","version":1,"data":"s3cret"}"#;

        assert_eq!(of_body(put), r#"{"dataId":"a","version":1,"data":"***"}"#);
        assert_eq!(of_body(b"ips=10.0.0.7;10.0.0.8"), "ips=10.0.0.7;10.0.0.8");
        assert_eq!(of_body(b"ips=10.0.0.7&app=pay"), "ips=10.0.0.7&app=pay");
        assert_eq!(of_body(b"data=s3cret&x=1"), "data=***&x=1");
        assert_eq!(of_body(b""), "");
        let backup = br#"{"values":[{"dataId":"a","data":"s3cret"}]}"#;
        assert_eq!(
            of_body(backup),
            r#"{"values":[{"dataId":"a","data":"***"}]}"#
        );
        for broken in [
            &put[..put.len() - 1],
            b"[\"data\", \"s3cret",
            b"\xff s3cret",
        ] {
            assert!(!of_body(broken).contains("s3cret"));
        }
    }

    #[test]
    fn nobody_writes_lines_of_the_log_or_fills_it() {
        let forged = of_body(b"ips=1%0a2026-01-01 INFO forged");
        let long = shortened("x".repeat(1 << 20));

        assert!(!forged.contains('\n'), "{forged}");
        assert!(long.len() < ASKED_BYTES_MAX + 50, "{}", long.len());
    }
}
