//! The lists of drafts: those that wait for the user, the user's own, and those of an entry.

use maud::{Html, html};
use rollcall_admin::config_store::drafts::ListedDraft;
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_meta_core::auth::Permission;
use rollcall_meta_core::cluster_settings::draft_ends::DraftEnd;
use rollcall_meta_core::config_store::{ConfigKey, Review};
use rollcall_protocol::message;

use super::comparison::LineTarget;
use super::draft_page::{changes, withdrawal_form};
use super::{entry_link, heading};
use crate::namespaces::Namespace;
use crate::texts::{sentence, text};
use crate::{PageContext, callers, figures, link, parts, paths};

/// The number of waiting drafts on a page. Each has a diff.
const PAGE_ROWS: usize = limits::CONSOLE_PREVIEW_DIFFS_MAX;
/// How long the list of entries tells an author that a draft has ended.
const NEWS_MS: u64 = 86_400_000;

/// The drafts that pass `is_shown`, the oldest first.
fn select(context: &PageContext<'_>, is_shown: impl Fn(&ListedDraft) -> bool) -> Vec<ListedDraft> {
    let mut shown = context.configs.drafts();
    shown.retain(is_shown);
    shown.sort_by_cached_key(|it| it.entry.modified_ms());
    shown
}

/// `/console/configs/drafts?offset=`.
pub async fn page(context: &PageContext<'_>) -> Result<Html, ApiError> {
    let offset = context.value("offset").map_or(Ok(0), str::parse::<usize>).map_err(|_| {
        ApiError::Parameter {
            name: "offset",
            why: message!("list_offset", "must be a number of rows"),
        }
    })?;
    let mut waiting = select(context, |it| it.is_awaited || it.is_own);
    let own = Vec::from_iter(waiting.extract_if(.., |it| it.is_own));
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
        (own_ends(context))
        h2 { (text("drafts.waiting")) " " span.soft { (figures::count(waiting.len() as u64)) } }
        @if waiting.is_empty() { p.none { (text("drafts.none")) } }
        @for draft in waiting.iter().skip(offset).take(PAGE_ROWS) {
            (summary(context, draft, context.node.monotonic() < until).await)
        }
        (parts::pagination(offset > 0, paths::CONFIGS_DRAFTS.to_owned(), next))
    })
}

async fn summary(context: &PageContext<'_>, draft: &ListedDraft, has_time: bool) -> Html {
    html! { @if let Some(entry) = draft.entry.readable() { section.draft {
        h3 { (name(context, draft.entry.key())) }
        p.soft { (sentence!("drafts.proposed_by", author = html! { b { (callers::author(&draft.author)) } }, ago = figures::ago(context.now_ms, entry.modified_ms()))) }
        @if !draft.note.is_empty() { p.description { (draft.note) } }
        @if has_time { (changes(context, entry, draft.ordinary.clone(), LineTarget::Nowhere).await.markup) }
        @else { p.none { (text("drafts.no_time")) } }
        p.buttons { a.button href=(draft_link(paths::CONFIG_DRAFT, draft.entry.key(), &draft.author)) { (text("drafts.review")) } }
    } } }
}

/// The notices on the list of entries: of drafts that wait for the user, and of what has become of the user's own.
pub(super) fn notices(context: &PageContext<'_>) -> Html {
    let drafts = context.configs.drafts();
    let count = drafts.iter().filter(|it| it.is_awaited).count();
    let own = || drafts.iter().filter(|it| it.is_own);
    let mut ends = recent_ends(context, NEWS_MS);
    ends.retain(|it| it.by != it.author);
    let news = [
        (ends.iter().filter(|it| it.is_approved).count(), "drafts.count_approved"),
        (ends.iter().filter(|it| !it.is_approved).count(), "drafts.count_withdrawn"),
        (own().filter(|it| it.rejection.is_some()).count(), "drafts.count_rejected"),
        (
            own().filter(|it| it.rejection.is_none() && it.is_outdated()).count(),
            "drafts.count_outdated",
        ),
    ];
    let news =
        news.into_iter().filter(|it| it.0 > 0).map(|(count, key)| sentence!(key, count = count));
    let news =
        news.reduce(|earlier, next| sentence!("batch.count_list", earlier = earlier, next = next));
    html! {
        @if count > 0 { p.notice #waiting { a href=(paths::CONFIGS_DRAFTS) {
            (sentence!(if count == 1 { "drafts.one_waits" } else { "drafts.many_wait" }, count = figures::count(count as u64)))
        } } }
        @if let Some(counts) = news { p.notice #news { a href=(paths::CONFIGS_DRAFTS) { (sentence!("drafts.news", counts = counts)) } } }
    }
}

fn recent_ends(context: &PageContext<'_>, within_ms: u64) -> Vec<DraftEnd> {
    match context.configs.has_any(Permission::ProposeConfig) && !context.credential.is_empty() {
        true => context.configs.own_draft_ends(context.now_ms.saturating_sub(within_ms)),
        false => Vec::new(),
    }
}

fn own_ends(context: &PageContext<'_>) -> Html {
    let ends = recent_ends(context, limits::DRAFT_END_KEPT_MS);
    html! { @if !ends.is_empty() {
        h2 { (text("drafts.ended")) }
        ul #ended { @for end in ends.iter().take(limits::CONSOLE_ROWS_MAX) { li {
            @if context.configs.may_list(&end.key) { a href=(entry_link(paths::CONFIG, &end.key)) { (name(context, &end.key)) } }
            @else { (name(context, &end.key)) }
            " " (ending(context, end))
        } } }
    } }
}

/// Who has approved or withdrawn a draft, and when.
pub(super) fn ending(context: &PageContext<'_>, end: &DraftEnd) -> Html {
    let (user, when) =
        (html! { b { (callers::author(&end.by)) } }, parts::age(context.now_ms, end.at_ms));
    sentence!(
        if end.is_approved { "drafts.approved_by" } else { "drafts.withdrawn_by" },
        user = user,
        when = when
    )
}

/// The section on the page of an entry, if it has drafts that the user may know of.
pub(super) fn section(context: &PageContext<'_>, key: &ConfigKey) -> Option<Html> {
    let drafts = select(context, |it| it.entry.key() == key);
    (!drafts.is_empty())
        .then(|| html! { h2 { (text("entries.drafts")) } (table(context, &drafts, false)) })
}

fn table(context: &PageContext<'_>, drafts: &[ListedDraft], shows_names: bool) -> Html {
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

fn name(context: &PageContext<'_>, key: &ConfigKey) -> Html {
    html! {
        span.soft { (Namespace::OfConfig.show(context, key.namespace())) "/" (key.group()) "/" } (key.data_id())
    }
}

pub(super) fn state_badge(draft: &ListedDraft) -> Html {
    html! {
        @if draft.rejection.is_none() { span.badge { (text("drafts.state_waiting")) } } @else { span.badge.lacking { (text("drafts.state_rejected")) } }
        @if draft.is_outdated() { " " span.badge.lacking { (text("drafts.state_outdated")) } }
    }
}

/// Who has rejected a draft, and why.
pub(super) fn rejection(review: Option<&Review>) -> Option<Html> {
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
