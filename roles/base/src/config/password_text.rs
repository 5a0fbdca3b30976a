//! The rule for a chosen password.

use rollcall_core::limits;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

/// Checks that a key can have this password. The error is the rule.
pub fn check_password(password: &str) -> Result<(), Message> {
    let limit = limits::PASSWORD_BYTES_MAX;
    if password.trim().is_empty() || password.len() > limit || password.contains(char::is_control) {
        return Err(message!("rule_of_passwords", "must be one line of 1 to {limit} bytes", limit));
    }
    Ok(())
}
