//! What the author of a change should know, whichever way the change arrives.
//!
//! No warning depends on stored content that the author may not read.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rollcall_core::config_store::size_warning;
use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_meta_core::config_store::{ConfigCommand, ConfigEntry, ConfigKey, ConfigStore};
use rollcall_protocol::encoding::saved_text::BYTE_ORDER_MARK;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

use super::ScopedConfigs;
use super::record::is_encrypted_name;
use crate::node::LargeResponsePermit;
use crate::operations::config_checks::{background, syntax};

thread_local! {
    /// Clients have their own, so that they cannot keep operators waiting.
    static CLIENT_CHECK: LargeResponsePermit = LargeResponsePermit::default();
}

impl ScopedConfigs {
    /// All warnings about writing these entries. They may quote the content, so they must not reach a log.
    pub async fn warnings(&self, entries: &[Arc<ConfigEntry>]) -> Vec<Message> {
        let mut warnings = self.warnings_without_syntax(entries);
        let checked: Vec<_> = entries.iter().filter(|it| syntax::has_check(it)).cloned().collect();
        if checked.is_empty() {
            return warnings;
        }
        match background::run(move || of_syntax(&checked, limits::CONFIG_ANALYSIS_TIMEOUT)).await {
            Ok(found) => warnings.extend(found),
            Err(_) => {
                warnings.push(message!("syntax_busy", "the node is too busy to check the syntax"))
            }
        }
        warnings
    }

    /// The warnings that take no time and quote no content.
    pub fn warnings_without_syntax(&self, entries: &[Arc<ConfigEntry>]) -> Vec<Message> {
        let mut warnings = Vec::new();
        for entry in entries {
            warnings.extend(size_warning(entry.content()).map(|why| Message::about(entry, why)));
            warnings.extend(self.missed_clients(entry));
            warnings.extend(of_content(entry).map(|why| Message::about(entry, why)));
        }
        warnings
    }

    /// A warning if a version does not reach all the clients that its author may expect.
    pub fn missed_clients(&self, entry: &ConfigEntry) -> Option<Message> {
        let key = entry.key();
        (self.may_list(key) || self.may_propose(key)).then_some(())?;
        missed_clients(&self.node.configs(), entry, self.may_read(key))
    }
}

/// What keeps clients from using plain content as its author means it.
pub fn of_content(entry: &ConfigEntry) -> impl Iterator<Item = Message> {
    let findings = [
        (
            entry.content().starts_with(BYTE_ORDER_MARK),
            message!(
                "content_byte_order_mark",
                "the content starts with a byte order mark, which Java reads as part of the first key; save it as UTF-8 without one"
            ),
        ),
        (
            is_encrypted_name(entry.key().data_id()),
            message!(
                "content_unencrypted",
                "this cipher-* entry has no data key, so its content is stored as it is"
            ),
        ),
    ];
    let is_plain = entry.data_key().is_empty();
    findings.into_iter().filter_map(move |(is_found, why)| (is_found && is_plain).then_some(why))
}

/// No further check begins after `time_max`.
fn of_syntax(entries: &[Arc<ConfigEntry>], time_max: Duration) -> Vec<Message> {
    let (began, mut entries, mut warnings) = (Instant::now(), entries.iter(), Vec::new());
    for entry in entries.by_ref() {
        warnings
            .extend(syntax::warning(entry).map(|it| Message::about(entry, it.masked(entry).text)));
        if began.elapsed() >= time_max {
            break;
        }
    }
    if let count @ 1.. = entries.len() {
        warnings.push(message!(
            "syntax_out_of_time",
            "entries whose syntax was not checked for lack of time: {count}",
            count
        ));
    }
    warnings
}

fn missed_clients(store: &ConfigStore, entry: &ConfigEntry, may_read: bool) -> Option<Message> {
    match entry.gray() {
        None => gray_clients(store, entry.key(), may_read.then(|| entry.md5())),
        Some(rule) => rule.first_text().map(|text| message!("gray_address_is_text", "{entry}: {text:?} is not an IP address, and matches only a client that declares exactly this text", entry, text)),
    }
}

/// Names the gray versions of an entry, apart from those with the MD5 of its ordinary content.
fn gray_clients(store: &ConfigStore, key: &ConfigKey, md5: Option<&str>) -> Option<Message> {
    let others = store.gray_versions(key).filter(|it| Some(it.md5()) != md5);
    let names: Vec<_> = others.map(|it| it.gray_name()).collect();
    let (count, names) = (names.len(), names.join(", "));
    match count {
        0 => None,
        1 => Some(message!(
            "gray_misses_change",
            "{key}: the clients of the gray version {names} do not get this change",
            key,
            names
        )),
        _ => Some(message!(
            "grays_miss_change",
            "{key}: the clients of the gray versions {names} do not get this change",
            key,
            names
        )),
    }
}

/// Logs the warnings about a command of a Nacos client, whose response has no room for them. The
/// syntax is not checked while that of an earlier command is, so a client never waits.
pub(super) fn log(store: &ConfigStore, command: &ConfigCommand) {
    let entries = command.entries();
    for why in entries.iter().filter_map(|it| missed_clients(store, it, true)) {
        tracing::warn!(target: "rollcall::control", why = why.as_str(), "config change misses some clients");
    }
    for entry in entries {
        for why in of_content(entry) {
            tracing::warn!(target: "rollcall::control", %entry, why = why.as_str(), "clients may misread a config entry");
        }
    }
    let mut checked: Vec<_> = entries.iter().filter(|it| syntax::has_check(it)).cloned().collect();
    let permit = CLIENT_CHECK.with(LargeResponsePermit::take);
    let Some(permit) = permit.filter(|_| !checked.is_empty()) else {
        return;
    };
    rt::spawn(async move {
        let broken = rt::on_thread_with(syntax::thread_builder(), move || {
            checked.retain(|it| syntax::is_broken(it));
            checked
        });
        for entry in broken.await.unwrap_or_default() {
            tracing::warn!(target: "rollcall::control", %entry, "config entry has a syntax error");
        }
        drop(permit);
    });
}

#[cfg(test)]
mod tests {
    use rollcall_meta_core::config_store::ConfigAttributes;

    use super::*;

    #[test]
    fn the_entries_of_a_request_share_the_time_for_syntax_checks() {
        let key = ConfigKey::new("", "G", "a.json").expect("a key");
        let entry = ConfigEntry::new(key, "{".into(), ConfigAttributes::default(), 0);
        let entry = Arc::new(entry.expect("an entry"));
        let entries = vec![entry; 3];

        assert_eq!(of_syntax(&entries, Duration::MAX).len(), 3);
        let hurried = of_syntax(&entries, Duration::ZERO);
        assert_eq!(hurried[1..], ["entries whose syntax was not checked for lack of time: 2"]);
    }
}
