//! Audits the changes that clients make, and keeps the latest changes of any origin for the console.

use std::cell::RefCell;
use std::collections::VecDeque;

use rollcall_base::audit;
use rollcall_base::audit::{AuditLine, Event, Outcome};
use rollcall_base::config::redaction::redact;
use rollcall_core::access::Caller;
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_protocol::message::{Message, ToMessage};

/// The maximum length of the parameters in one line.
pub(crate) const PARAMS_BYTES_MAX: usize = 1 << 10;

/// The record of an attempted admin change, which the console shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditRecord {
    pub at_ms: u64,
    pub path: String,
    pub params: String,
    pub caller: String,
    /// The reason, if the change was refused.
    pub refused: Option<Message>,
    /// The ways in which the change left the registry more open.
    pub warnings: Vec<Message>,
}

thread_local! {
    /// The latest changes. All are audited on the control executor, which also serves the console.
    static RECENT_CHANGES: RefCell<VecDeque<AuditRecord>> = RefCell::default();
}

/// The latest changes that were made through this node, oldest first.
pub fn recent_changes() -> VecDeque<AuditRecord> {
    RECENT_CHANGES.with_borrow(VecDeque::clone)
}

pub fn remember(mut record: AuditRecord) {
    for text in [&mut record.path, &mut record.params, &mut record.caller] {
        *text = redact(text);
    }
    for message in record.refused.iter_mut().chain(&mut record.warnings) {
        let redacted = redact(message);
        if *message != redacted {
            *message = redacted.into_message();
        }
    }
    RECENT_CHANGES.with_borrow_mut(|changes| {
        if changes.len() >= limits::CONSOLE_EVENTS_MAX {
            changes.pop_front();
        }
        changes.push_back(record);
    });
}

/// Audits a change that did not come through an admin port. Call it on the control executor.
/// `author` describes the `caller`, which is `None` for what the node does by itself.
pub fn audit_change(
    action: &str,
    params: &str,
    author: &str,
    caller: Option<&Caller>,
    refused: Option<&Message>,
) {
    audit_change_with_warnings(action, params, author, caller, refused.map_or(Ok(Vec::new()), Err));
}

/// Like [`audit_change`], with the warnings about an applied change or the reason for its refusal.
pub(crate) fn audit_change_with_warnings(
    action: &str,
    params: &str,
    author: &str,
    caller: Option<&Caller>,
    outcome: Result<Vec<Message>, &Message>,
) {
    let refused = outcome.as_ref().err().copied();
    let warnings = outcome.unwrap_or_default();
    let params = truncated(redact(params));
    let peer = caller.map(|it| it.peer);
    let from = peer.map(tracing::field::display);
    let line = AuditLine {
        event: Event::Change,
        user: caller.map_or(author, Caller::user),
        address: peer.map(|it| it.ip()),
        protocol: caller.map_or("", |it| it.protocol.as_str()),
        object: &params,
        outcome: if refused.is_some() { Outcome::Refused } else { Outcome::Applied },
    };
    match refused {
        Some(why) => audit!(
            warn,
            line,
            path = action,
            asked = params,
            peer = from,
            right = author,
            applied = false,
            why = why.as_str(),
            "admin change"
        ),
        None => audit!(
            info,
            line,
            path = action,
            asked = params,
            peer = from,
            right = author,
            applied = true,
            "admin change"
        ),
    }
    for warning in &warnings {
        audit!(warn, line, path = action, peer = from, right = author, "{warning}");
    }
    remember(AuditRecord {
        at_ms: Clock::now().wall_ms,
        path: action.to_owned(),
        params,
        caller: peer
            .map_or_else(|| author.to_owned(), |peer| format!("{author} from {}", peer.ip())),
        refused: refused.cloned(),
        warnings,
    });
}

pub(crate) fn truncated(mut text: String) -> String {
    if text.len() > PARAMS_BYTES_MAX {
        let end = text.floor_char_boundary(PARAMS_BYTES_MAX);
        let more = text.len() - end;
        text.truncate(end);
        text.push_str(&format!("… and {more} more bytes"));
    }
    text
}

/// How the audit log names an operator on a client port.
pub fn audited_name(caller: &Caller) -> String {
    let protocol = caller.protocol.as_str();
    match &caller.principal {
        Some(principal) => format!("key {} over {protocol}", principal.name),
        None => format!("operator over {protocol}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_change_is_dropped() {
        (0..1_000)
            .for_each(|number| audit_change("override", &number.to_string(), "token", None, None));

        let changes = recent_changes();
        assert_eq!(changes.len(), limits::CONSOLE_EVENTS_MAX);
        assert_eq!(changes.back().map(|it| &*it.params), Some("999"));
    }
}
