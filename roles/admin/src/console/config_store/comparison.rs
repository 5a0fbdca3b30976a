//! Shows how one state of an entry differs from another, and warns of broken syntax.
//!
//! This can take seconds, so it runs on another thread, for one request at a time.

mod differences;

use std::sync::Arc;

use maud::{Markup, html};
use rollcall_core::gateway::config_store::size_warning;
use rollcall_meta_core::config_store::{ConfigEntry, GrayRule};

use self::differences::differences;
use super::background;
use crate::config_store::record;
use crate::operations::config_checks::syntax;

/// The warnings and the differences.
pub(super) struct Comparison {
    pub(super) markup: Markup,
    pub(super) has_warning: bool,
}

/// Compares two states. `None` stands for no entry.
pub(super) async fn compare(
    old: Option<Arc<ConfigEntry>>,
    new: Option<Arc<ConfigEntry>>,
) -> Comparison {
    let compared = background::run(move || render(old.as_deref(), new.as_deref()));
    compared.await.unwrap_or_else(|_| Comparison {
        markup: html! { p.notice role="alert" { "The node is too busy to compare and check the content. Try again." } },
        has_warning: true,
    })
}

fn render(old: Option<&ConfigEntry>, new: Option<&ConfigEntry>) -> Comparison {
    let is_plain = |it: &ConfigEntry| {
        record::is_encrypted_name(it.key().data_id()) && it.data_key().is_empty()
    };
    let mut warnings = Vec::from_iter(new.and_then(syntax::warning));
    warnings
        .extend(new.and_then(|it| size_warning(it.content())).map(|it| format!("Warning: {it}.")));
    if new.is_some_and(is_plain) {
        warnings.push(
            "Rollcall does not encrypt: this content is stored as shown, without a data key."
                .to_owned(),
        );
    }
    let both = |field: fn(&ConfigEntry) -> &str| [old, new].map(|it| it.map_or("", field));
    let attributes = [
        ("Type", both(ConfigEntry::kind)),
        ("Application", both(ConfigEntry::app)),
        ("Description", both(ConfigEntry::description)),
        ("Tags", both(ConfigEntry::tags)),
        ("Data key", both(ConfigEntry::data_key)),
        ("Addresses", both(|it| it.gray().and_then(GrayRule::beta_addresses).unwrap_or_default())),
    ];
    let [old, new] = both(|it| it.content());
    let markup = html! {
        @for warning in &warnings { p.notice role="alert" { (warning) } }
        @for (name, [old, new]) in attributes { @if old != new { p.description {
            span.soft { (name) ": " } del.went { (old) } " " ins.came { (new) }
        } } }
        @if old == new { p.none { "The content is the same." } } @else { (differences(old, new)) }
    };
    Comparison { markup, has_warning: !warnings.is_empty() }
}
