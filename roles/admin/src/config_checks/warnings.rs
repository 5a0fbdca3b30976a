//! What the author of a change should know, whichever way the change arrives.

use std::sync::Arc;

use rollcall_core::gateway::config_store::size_warning;
use rollcall_core::meta::config_store::{ConfigCommand, ConfigEntry, ConfigKey, ConfigStore};
use rollcall_io::executor::rt;

use super::{background, syntax};
use crate::node::{AdminNode, LargeResponsePermit};

thread_local! {
    /// Clients have their own, so that they cannot keep operators waiting.
    static CLIENT_CHECK: LargeResponsePermit = LargeResponsePermit::default();
}

/// All warnings about writing these entries. They may quote the content, so they must not reach a log.
pub(crate) async fn of(node: &dyn AdminNode, entries: &[Arc<ConfigEntry>]) -> Vec<String> {
    let mut warnings = without_syntax(node, entries);
    let checked: Vec<_> = entries.iter().filter(|it| syntax::has_check(it)).cloned().collect();
    if checked.is_empty() {
        return warnings;
    }
    let findings = background::run(move || {
        let found = checked.iter().filter_map(|it| Some(format!("{it}: {}", syntax::warning(it)?)));
        found.collect::<Vec<_>>()
    });
    match findings.await {
        Ok(found) => warnings.extend(found),
        Err(_) => warnings.push("the node is too busy to check the syntax".to_owned()),
    }
    warnings
}

/// The warnings that take no time and quote no content.
pub(crate) fn without_syntax(node: &dyn AdminNode, entries: &[Arc<ConfigEntry>]) -> Vec<String> {
    let mut warnings = Vec::new();
    for entry in entries {
        warnings.extend(size_warning(entry.content()).map(|why| format!("{entry}: {why}")));
        warnings.extend(missed_clients(node, entry));
    }
    warnings
}

/// A warning if a version does not reach all the clients that its author may expect.
pub(crate) fn missed_clients(node: &dyn AdminNode, entry: &ConfigEntry) -> Option<String> {
    match entry.gray() {
        None => gray_clients(node.meta().configs(), entry.key(), entry.md5()),
        Some(rule) => rule.first_text().map(|text| format!(
            "{entry}: {text:?} is not an IP address, and matches only a client that declares exactly this text"
        )),
    }
}

/// Names the gray versions whose clients do not get the ordinary content with this MD5.
fn gray_clients(store: &ConfigStore, key: &ConfigKey, md5: &str) -> Option<String> {
    let others = store.gray_versions(key).filter(|it| it.md5() != md5);
    let names: Vec<_> = others.map(|it| it.gray_name()).collect();
    let noun = if names.len() == 1 { "version" } else { "versions" };
    (!names.is_empty()).then(|| {
        format!("{key}: the clients of the gray {noun} {} do not get this change", names.join(", "))
    })
}

/// Logs the warnings about a command of a Nacos client, whose response has no room for them. The
/// syntax is not checked while that of an earlier command is, so a client never waits.
pub fn log(node: &dyn AdminNode, command: &ConfigCommand) {
    let removal = match command {
        ConfigCommand::Remove { key } => gray_clients(node.meta().configs(), key, ""),
        _ => None,
    };
    let entries = command.entries();
    for why in entries.iter().filter_map(|it| missed_clients(node, it)).chain(removal) {
        tracing::warn!(target: "rollcall::control", why, "config change misses some clients");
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
