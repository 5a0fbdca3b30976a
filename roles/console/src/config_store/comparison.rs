//! Shows how one state of an entry differs from another, and warns of broken syntax.
//!
//! This can take seconds, so it runs on another thread, for one request at a time.

mod differences;

use std::sync::Arc;

use maud::{Html, html};
use rollcall_admin::config_store::drafts::side_effects;

use rollcall_admin::config_store::warnings::of_content;
use rollcall_admin::operations::config_checks::syntax;
use rollcall_base::config_store::aes;
use rollcall_base::config_store::secrets::MASK;
use rollcall_core::config_store::size_warning;
use rollcall_meta_core::config_store::{ConfigEntry, GrayRule};

use self::differences::{DIFF_COMMAND, differences};
use super::disclosure::Disclosure;
use super::{background, viewer, warning_notice};
use crate::PageContext;
use crate::language::Language;
use crate::texts::{sentence, text, translated};

/// The warnings and the differences.
pub(super) struct Comparison {
    pub(super) markup: Html,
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
    context: &PageContext<'_>,
    old: Option<Arc<ConfigEntry>>,
    new: Option<Arc<ConfigEntry>>,
) -> Comparison {
    compare_with(context, old, new, LineTarget::Nowhere).await
}

/// Like [`compare`], for a page that also shows the new content.
pub(super) async fn compare_with(
    context: &PageContext<'_>,
    old: Option<Arc<ConfigEntry>>,
    new: Option<Arc<ConfigEntry>>,
    target: LineTarget,
) -> Comparison {
    let disclosure = disclosure(context, old.as_deref().or(new.as_deref()));
    in_background(move || render([old.as_deref(), new.as_deref()], target, false, &disclosure))
        .await
}

/// Like [`compare_with`], for what the approval of a draft publishes. A cut diff counts as a warning.
pub(super) async fn compare_draft(
    context: &PageContext<'_>,
    old: Option<Arc<ConfigEntry>>,
    new: ConfigEntry,
    target: LineTarget,
) -> Comparison {
    let disclosure = disclosure(context, Some(&new));
    in_background(move || render([old.as_deref(), Some(&new)], target, true, &disclosure)).await
}

fn disclosure(context: &PageContext<'_>, entry: Option<&ConfigEntry>) -> Disclosure {
    entry
        .map_or_else(|| Disclosure::without_record(context), |it| Disclosure::of(context, it.key()))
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
pub(super) async fn compare_content(
    context: &PageContext<'_>,
    old: &ConfigEntry,
    new: &ConfigEntry,
) -> Html {
    let (disclosure, [old, new]) =
        (Disclosure::of(context, new.key()), [old, new].map(Clone::clone));
    let (language, compare) = (Language::current(), move || {
        masked_differences([&old, &new].map(aes::text_of), DIFF_COMMAND, &disclosure).0
    });
    let compared = background::run(move || language.during(compare)).await;
    compared.unwrap_or_else(|error| html! { p.notice role="alert" { (translated(error)) } })
}

/// Like [`differences`], with the secrets as the page shows them.
fn masked_differences(
    [old, new]: [Arc<str>; 2],
    command: &str,
    disclosure: &Disclosure,
) -> (Html, bool) {
    if old == new {
        return (html! { p.none { (text("diff.same")) } }, false);
    }
    let [old, new] = disclosure.compared(old, new);
    let (diff, is_cut) = differences(&old, &new, command);
    let diff = diff.into_string();
    let has_mask = diff.contains(MASK);
    // The change may be in the blanks around a secret, and so not be shown.
    (
        html! { (disclosure.notice(old == new || has_mask)) (Html::from_already_escaped(diff)) },
        is_cut,
    )
}

/// The percentage of a gray version, such as `10%`, or an empty text.
pub(super) fn percentage(entry: &ConfigEntry) -> &str {
    entry.gray().filter(|it| it.percent().is_some()).map_or("", GrayRule::expression)
}

fn syntax_notice(entry: &ConfigEntry, target: LineTarget, disclosure: &Disclosure) -> Option<Html> {
    let warning = syntax::warning(entry)?;
    let warning = if disclosure.is_masked() { warning.masked(entry) } else { warning };
    let reason = translated(&warning.text);
    let link = warning.line.and_then(|line| match target {
        LineTarget::Nowhere => None,
        LineTarget::Editor => Some(("#text".to_owned(), line)),
        LineTarget::Viewer => Some((viewer::line_link(entry, line)?, line)),
    });
    Some(html! { p.notice role="alert" {
        (reason) @if let Some((href, line)) = link { " " a href=(href) data-line=(line) { (sentence!("diff.go_to_line", line = line)) } }
    } })
}

fn render(
    [old, new]: [Option<&ConfigEntry>; 2],
    target: LineTarget,
    is_draft: bool,
    disclosure: &Disclosure,
) -> Comparison {
    let syntax = new.and_then(|it| syntax_notice(it, target, disclosure));
    let too_large = new.and_then(|it| size_warning(it.content()));
    let mut warnings = Vec::from_iter(too_large.map(warning_notice));
    warnings.extend(new.into_iter().flat_map(of_content).map(warning_notice));
    if let Some(new) = new.filter(|_| is_draft) {
        warnings.extend(side_effects::warnings(old, new).into_iter().map(warning_notice));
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
    let command = if is_draft { "rollcall config draft show" } else { DIFF_COMMAND };
    let texts = [old, new].map(|it| it.map(aes::text_of).unwrap_or_default());
    let (diff, is_cut) = masked_differences(texts, command, disclosure);
    let markup = html! {
        @if let Some(notice) = &syntax { (notice) }
        @for warning in &warnings { (warning) }
        @for (label, [old, new]) in attributes { @if old != new { p.description {
            @let [old, new] = [old, new].map(|it| if label == "diff.data_key" && disclosure.is_masked() && !it.is_empty() { MASK } else { it });
            span.soft { (text(label)) " " } del.went { (old) } " " ins.came { (new) }
        } } }
        (diff)
    };
    let has_warning = syntax.is_some() || !warnings.is_empty() || (is_draft && is_cut);
    Comparison { markup, has_warning, is_done: true }
}
