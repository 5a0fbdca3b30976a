//! The lists of drafts: those that wait for the user, the user's own, and those of an entry.

use maud::{Markup, html};
use rollcall_admin::config_store::drafts::ListedDraft;
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_meta_core::config_store::{ConfigKey, Review};

use super::comparison::LineTarget;
use super::draft_page::{changes, withdrawal_form};
use super::heading;
use crate::namespaces::Namespace;
use crate::texts::{sentence, text};
use crate::{PageContext, callers, figures, link, parts, paths};

/// The number of waiting drafts on a page. Each has a diff.
const PAGE_ROWS: usize = limits::CONSOLE_PREVIEW_DIFFS_MAX;

/// The drafts that pass `is_shown`, the oldest first.
fn select(context: &PageContext<'_>, is_shown: impl Fn(&ListedDraft) -> bool) -> Vec<ListedDraft> {
    let mut shown = context.configs.drafts();
    shown.retain(is_shown);
    shown.sort_by_key(|it| it.entry.modified_ms());
    shown
}

/// `/console/configs/drafts?offset=`.
pub async fn page(context: &PageContext<'_>) -> Result<Markup, ApiError> {
    let offset = context.value("offset").map_or(Ok(0), str::parse::<usize>).map_err(|_| {
        ApiError::Parameter { name: "offset", why: "must be a number of rows".to_owned() }
    })?;
    let (waiting, own) = (select(context, |it| it.is_awaited), select(context, |it| it.is_own));
    // The list shrinks with each review.
    let offset = if offset < waiting.len() { offset } else { 0 };
    let until = context.node.monotonic() + limits::CONFIG_ANALYSIS_TIMEOUT;
    let next = Some(offset + PAGE_ROWS).filter(|it| *it < waiting.len());
    let next = next.map(|it| link(paths::CONFIGS_DRAFTS, &[("offset", &it.to_string())]));
    Ok(html! {
        (heading(text("entries.drafts")))
        @if context.value("done").is_some() { (parts::done_notice(0)) }
        @if !own.is_empty() {
            h2 { (text("drafts.own")) " " span.soft { (own.len()) } }
            (table(context, &own, true))
        }
        h2 { (text("drafts.waiting")) " " span.soft { (figures::count(waiting.len() as u64)) } }
        @if waiting.is_empty() { p.none { (text("drafts.none")) } }
        @for draft in waiting.iter().skip(offset).take(PAGE_ROWS) {
            (summary(context, draft, context.node.monotonic() < until).await)
        }
        (parts::pagination(offset > 0, paths::CONFIGS_DRAFTS.to_owned(), next))
    })
}

async fn summary(context: &PageContext<'_>, draft: &ListedDraft, has_time: bool) -> Markup {
    html! { @if let Some(entry) = draft.entry.readable() { section.draft {
        h3 { (name(context, draft.entry.key())) }
        p.soft { (sentence!("drafts.proposed_by", author = html! { b { (callers::author(&draft.author)) } }, ago = figures::ago(context.now_ms, entry.modified_ms()))) }
        @if !draft.note.is_empty() { p.description { (draft.note) } }
        @if has_time { (changes(context, entry, draft.ordinary.clone(), LineTarget::Nowhere).await.markup) }
        @else { p.none { (text("drafts.no_time")) } }
        p.buttons { a.button href=(draft_link(paths::CONFIG_DRAFT, draft.entry.key(), &draft.author)) { (text("drafts.review")) } }
    } } }
}

/// The notice on the list of entries, if drafts wait for the user.
pub(super) fn waiting_notice(context: &PageContext<'_>) -> Markup {
    let count = select(context, |it| it.is_awaited).len();
    html! { @if count > 0 { p.notice #waiting { a href=(paths::CONFIGS_DRAFTS) {
        (sentence!(if count == 1 { "drafts.one_waits" } else { "drafts.many_wait" }, count = figures::count(count as u64)))
    } } } }
}

/// The section on the page of an entry, if it has drafts that the user may know of.
pub(super) fn section(context: &PageContext<'_>, key: &ConfigKey) -> Option<Markup> {
    let drafts = select(context, |it| it.entry.key() == key);
    (!drafts.is_empty())
        .then(|| html! { h2 { (text("entries.drafts")) } (table(context, &drafts, false)) })
}

fn table(context: &PageContext<'_>, drafts: &[ListedDraft], shows_names: bool) -> Markup {
    html! { div.wide { table #drafts {
        thead { tr {
            th scope="col" { @if shows_names { (text("common.entry")) } @else { (text("drafts.author")) } }
            @for key in ["common.state", "drafts.note", "drafts.submitted"] { th scope="col" { (text(key)) } }
            th scope="col" { span.unseen { (text("common.actions")) } }
        } }
        tbody { @for draft in drafts { tr {
            th scope="row" { @if shows_names { (name(context, draft.entry.key())) } @else { (callers::author(&draft.author)) } }
            td { (state_badge(draft)) }
            td.metadata {
                (draft.note)
                @if let Some(it) = rejection(draft.rejection.as_ref()) { div.excerpt { (it) } }
            }
            td.soft { (figures::ago(context.now_ms, draft.entry.modified_ms())) }
            td.actions { @if draft.secrets().is_some() {
                a href=(draft_link(paths::CONFIG_DRAFT, draft.entry.key(), &draft.author)) {
                    @if draft.is_awaited { (text("drafts.review")) } @else { (text("drafts.open")) }
                }
            } @else { (withdrawal_form(context, draft)) } }
        } } }
    } } }
}

fn name(context: &PageContext<'_>, key: &ConfigKey) -> Markup {
    html! {
        span.soft { (Namespace::OfConfig.show(context, key.namespace())) "/" (key.group()) "/" } (key.data_id())
    }
}

pub(super) fn state_badge(draft: &ListedDraft) -> Markup {
    html! { @if draft.rejection.is_none() { span.badge { (text("drafts.state_waiting")) } } @else { span.badge.lacking { (text("drafts.state_rejected")) } } }
}

/// Who has rejected a draft, and why.
pub(super) fn rejection(review: Option<&Review>) -> Option<Markup> {
    let review = review?;
    let reviewer = html! { b { (callers::author(&review.reviewer)) } };
    Some(match review.comment.is_empty() {
        true => sentence!("drafts.rejected_by", reviewer = reviewer),
        false => {
            sentence!(
                "drafts.rejected_with_comment",
                reviewer = reviewer,
                comment = &*review.comment
            )
        }
    })
}

pub(super) fn draft_link(path: &str, key: &ConfigKey, author: &str) -> String {
    let [namespace, group, data_id] = [key.namespace(), key.group(), key.data_id()];
    link(
        path,
        &[("namespace", namespace), ("group", group), ("dataId", data_id), ("author", author)],
    )
}
