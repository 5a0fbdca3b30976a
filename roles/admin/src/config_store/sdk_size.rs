//! Keeps imports from storing an entry that SDKs cannot receive.

use std::sync::Arc;

use rollcall_core::config_store::size_warning;
use rollcall_meta_core::config_store::ConfigEntry;
use rollcall_protocol::message::Message;

/// Names the first such entry. A restore skips this check, because an earlier release may have stored one.
pub fn check(entries: &[Arc<ConfigEntry>]) -> Result<(), Message> {
    entries.iter().try_for_each(|entry| match size_warning(entry.content()) {
        Some(why) => Err(Message::about(entry, why)),
        None => Ok(()),
    })
}
