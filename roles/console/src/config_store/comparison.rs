//! Shows how one state of an entry differs from another, and warns of broken syntax.
//!
//! This can take seconds, so it runs on another thread, for one request at a time.

mod differences;

use std::sync::Arc;

use maud::{Markup, html};
use rollcall_admin::config_store::drafts::side_effects;

use rollcall_admin::config_store::warnings::of_content;
use rollcall_admin::operations::config_checks::syntax;
use rollcall_core::config_store::size_warning;
use rollcall_meta_core::config_store::{ConfigEntry, GrayRule};

use self::differences::{DIFF_COMMAND, differences};
use super::{background, viewer, warning_notice};
use crate::language::Language;
use crate::texts::{message, sentence, text};

/// The warnings and the differences.
pub(super) struct Comparison {
    pub(super) markup: Markup,
    pub(super) has_warning: bool,
    /// False if the node was too busy to compare.
    pub(super) is_done: bool,
}

/// Where the page shows the new content, so that a syntax warning can link to its line.
#[derive(Clone, Copy)]
pub(super) enum LineTarget {
    Nowhere,
    Editor,
    Viewer,
}

/// Compares two states. `None` stands for no entry.
pub(super) async fn compare(
    old: Option<Arc<ConfigEntry>>,
    new: Option<Arc<ConfigEntry>>,
) -> Comparison {
    compare_with(old, new, LineTarget::Nowhere).await
}

/// Like [`compare`], for a page that also shows the new content.
pub(super) async fn compare_with(
    old: Option<Arc<ConfigEntry>>,
    new: Option<Arc<ConfigEntry>>,
    target: LineTarget,
) -> Comparison {
    in_background(move || render(old.as_deref(), new.as_deref(), target, false)).await
}

/// Like [`compare_with`], for what the approval of a draft publishes. A cut diff counts as a warning.
pub(super) async fn compare_draft(
    old: Option<Arc<ConfigEntry>>,
    new: ConfigEntry,
    target: LineTarget,
) -> Comparison {
    in_background(move || render(old.as_deref(), Some(&new), target, true)).await
}

async fn in_background(compare: impl FnOnce() -> Comparison + Send + 'static) -> Comparison {
    let language = Language::current();
    background::run(move || language.during(compare)).await.unwrap_or_else(|_| Comparison {
        markup: html! { p.notice role="alert" { (text("diff.busy")) } },
        has_warning: true,
        is_done: false,
    })
}

/// The differences of the content alone, without a check.
pub(super) async fn compare_content(old: &ConfigEntry, new: &ConfigEntry) -> Markup {
    let [old, new] = [old, new].map(|it| Arc::clone(it.content()));
    let (language, compare) =
        (Language::current(), move || differences(&old, &new, DIFF_COMMAND).0);
    let compared = background::run(move || language.during(compare)).await;
    compared.unwrap_or_else(|error| html! { p.notice role="alert" { (message(error)) } })
}

/// The percentage of a gray version, such as `10%`, or an empty text.
pub(super) fn percentage(entry: &ConfigEntry) -> &str {
    entry.gray().filter(|it| it.percent().is_some()).map_or("", GrayRule::expression)
}

fn syntax_notice(entry: &ConfigEntry, target: LineTarget) -> Option<Markup> {
    let warning = syntax::warning(entry)?;
    let link = warning.line.and_then(|line| match target {
        LineTarget::Nowhere => None,
        LineTarget::Editor => Some(("#text".to_owned(), line)),
        LineTarget::Viewer => Some((viewer::line_link(entry, line)?, line)),
    });
    Some(html! { p.notice role="alert" {
        (message(&warning)) @if let Some((href, line)) = link { " " a href=(href) data-line=(line) { (sentence!("diff.go_to_line", line = line)) } }
    } })
}

fn render(
    old: Option<&ConfigEntry>,
    new: Option<&ConfigEntry>,
    target: LineTarget,
    is_draft: bool,
) -> Comparison {
    let syntax = new.and_then(|it| syntax_notice(it, target));
    let too_large = new.and_then(|it| size_warning(it.content()));
    let mut warnings = Vec::from_iter(too_large.map(warning_notice));
    warnings.extend(new.into_iter().flat_map(of_content).map(warning_notice));
    if let Some(new) = new.filter(|_| is_draft) {
        warnings.extend(side_effects::warnings(old, new).iter().map(warning_notice));
    }
    let both = |field: fn(&ConfigEntry) -> &str| [old, new].map(|it| it.map_or("", field));
    let attributes = [
        ("diff.type", both(ConfigEntry::kind)),
        ("diff.application", both(ConfigEntry::app)),
        ("diff.description", both(ConfigEntry::description)),
        ("diff.tags", both(ConfigEntry::tags)),
        ("diff.data_key", both(ConfigEntry::data_key)),
        (
            "diff.addresses",
            both(|it| it.gray().and_then(GrayRule::beta_addresses).unwrap_or_default()),
        ),
        ("diff.percentage", both(percentage)),
    ];
    let [old, new] = both(|it| it.content());
    let command = if is_draft { "rollcall config draft show" } else { DIFF_COMMAND };
    let (diff, is_cut) = match old == new {
        true => (html! { p.none { (text("diff.same")) } }, false),
        false => differences(old, new, command),
    };
    let markup = html! {
        @if let Some(notice) = &syntax { (notice) }
        @for warning in &warnings { (warning) }
        @for (label, [old, new]) in attributes { @if old != new { p.description {
            span.soft { (text(label)) " " } del.went { (old) } " " ins.came { (new) }
        } } }
        (diff)
    };
    let has_warning = syntax.is_some() || !warnings.is_empty() || (is_draft && is_cut);
    Comparison { markup, has_warning, is_done: true }
}
