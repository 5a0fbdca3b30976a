//! The page of a draft, and its forms to approve, reject and withdraw it.
//!
//! A form names the revision of the draft and the content of the entry that the page has shown. After a
//! failure, the page is shown again as it is now, with the reviewer's comment.

use std::sync::Arc;

use maud::{Html, html};
use rollcall_admin::api::ApiCall;
use rollcall_admin::auth::audit::with_detail;
use rollcall_admin::config_store::drafts::{ListedDraft, Verdict, outdated_warning};
use rollcall_admin::config_store::versions;
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::{self, ApiError, ChangeResult};
use rollcall_core::limits;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::auth::Permission;
use rollcall_meta_core::config_store::{ConfigEntry, ConfigKey, Draft, GrayRule, Review};
use rollcall_protocol::message;
use rollcall_protocol::message::ToMessage;

use super::comparison::{Comparison, LineTarget, compare_content, compare_draft};
use super::drafts::{draft_link, ending, rejection, state_badge};
use super::editor::{page_of, parse_form, rule_inputs};
use super::form::EntryForm;
use super::{
    PROTOCOL, content, entry_heading, entry_link, form_response, missed_notice, permission_notice,
    proposal_link, textarea, warning_notice,
};
use crate::texts::{sentence, text, translated};
use crate::{PageContext, callers, figures, link, parts, paths, redirect};

/// The entry and the author in the parameters. The author is the user, unless one is named.
fn requested<'a>(context: &PageContext<'a>) -> Result<(ConfigKey, &'a str), ApiError> {
    let author = context.params.raw("author").unwrap_or(context.credential);
    Ok((context.configs.key_in(context.params)?, author))
}

/// `/console/config/draft?namespace=&group=&dataId=&author=`.
pub async fn page(context: &PageContext<'_>) -> Result<Html, ApiError> {
    let (key, author) = requested(context)?;
    let draft = match context.configs.draft(&key, author) {
        Err(ApiError::NoSuchItem { .. }) => {
            return Ok(html! { (heading(context, &key, author)) (gone(context, &key, author)) });
        }
        draft => draft?,
    };
    Ok(html! {
        (heading(context, &key, author))
        @if context.value("done").is_some() { (parts::done_notice(0)) }
        (details(context, &draft, &Params::from_query(None)).await)
    })
}

/// What has become of a draft that no longer exists.
fn gone(context: &PageContext<'_>, key: &ConfigKey, author: &str) -> Html {
    html! {
        p.notice #ended { @match context.configs.draft_end(key, author) {
            Some(end) => (ending(context, &end)),
            None => (text("draft.gone")),
        } }
        p.buttons {
            @if context.configs.may_list(key) { a.button.quiet href=(entry_link(paths::CONFIG, key)) { (text("draft.open_entry")) } }
            a.button.quiet href=(paths::CONFIGS_DRAFTS) { (text("entries.drafts")) }
        }
    }
}

fn heading(context: &PageContext<'_>, key: &ConfigKey, author: &str) -> Html {
    entry_heading(context, key, sentence!("draft.title", author = callers::author(author)))
}

/// `typed` is the form that has failed, or an empty one.
async fn details(context: &PageContext<'_>, draft: &ListedDraft, typed: &Params) -> Html {
    let (key, ordinary) = (draft.entry.key(), &draft.ordinary);
    let shown = match draft.entry.readable() {
        Some(it) => Some((it, changes(context, it, ordinary.clone(), LineTarget::Viewer).await)),
        None => None,
    };
    let reviewed = shown.as_ref().filter(|_| draft.is_awaited);
    html! {
        dl.pairs {
            div { dt { (text("common.state")) } dd { (state_badge(draft)) } }
            div { dt { (text("drafts.submitted")) } dd { (figures::ago(context.now_ms, draft.entry.modified_ms())) } }
            div { dt { (text("common.size")) } dd { (figures::bytes(draft.entry.bytes() as u64)) } }
        }
        @if !draft.note.is_empty() { p.description { (draft.note) } }
        (rejection_notice(draft.rejection.as_ref()))
        @if let Some((entry, comparison)) = &shown {
            @let is_outdated = draft.is_outdated();
            @if draft.is_own && context.configs.may_propose(key) { p.buttons {
                a.button href=(proposal_link(key)) { @if is_outdated { (text("draft.update")) } @else { (text("common.edit")) } }
            } }
            h2 { @if ordinary.is_some() { (text("draft.differences")) } @else { (text("draft.new_content")) } }
            (comparison.markup)
            @if let Some(ordinary) = ordinary.as_ref().filter(|_| is_outdated) { (other_change(context, entry.base().unwrap_or_default(), ordinary).await) }
            details { summary { (text("common.whole_content")) } (content(context, entry, false)) }
        } @else { (permission_notice(context, Permission::ReadConfig)) }
        (withdrawal_form(context, draft))
        @if let Some((entry, it)) = reviewed { (review_form(entry, ordinary.as_deref(), it, typed)) }
        @else { (kept_comment(typed)) }
    }
}

/// What an approval changes, with all warnings. The user must have the permission to read the entry.
pub(super) async fn changes(
    context: &PageContext<'_>,
    entry: &ConfigEntry,
    ordinary: Option<Arc<ConfigEntry>>,
    target: LineTarget,
) -> Comparison {
    let published = entry.promoted(ordinary.as_deref(), context.now_ms);
    let notices = html! {
        @if let Some(warning) = outdated_warning(entry, ordinary.as_deref()) { (warning_notice(warning)) }
        (missed_notice(context, &published))
    };
    let Comparison { markup, has_warning, is_done } =
        compare_draft(context, ordinary, published, target).await;
    let has_warning = has_warning || !notices.clone().into_string().is_empty();
    Comparison { markup: html! { (notices) (markup) }, has_warning, is_done }
}

/// How an entry has changed since it had the MD5 `base`, or its content if the history does not have that.
pub(super) async fn other_change(
    context: &PageContext<'_>,
    base: &str,
    current: &ConfigEntry,
) -> Html {
    let key = current.key();
    let listed = versions::latest(context.configs, key, limits::CONSOLE_ROWS_MAX)
        .await
        .unwrap_or_default()
        .versions;
    let change = listed.iter().find(|it| it.before.as_ref().is_some_and(|it| it.md5 == base));
    let loaded = match change {
        Some(it) => versions::load(context.configs, key, Some(it.id)).await.ok(),
        None => None,
    };
    html! { details #theirs open {
        @if let Some(before) = loaded.as_ref().and_then(|it| it.version.before.as_ref()) {
            summary { (text("draft.other_change")) } (compare_content(context, before, current).await)
        } @else { summary { (text("draft.current_content")) } (content(context, current, true)) }
    } }
}

pub(super) fn rejection_notice(review: Option<&Review>) -> Html {
    html! { @if let Some(it) = rejection(review) { p.notice.description { (it) } } }
}

/// It offers no approval of changes that the page does not show.
fn review_form(
    entry: &ConfigEntry,
    ordinary: Option<&ConfigEntry>,
    shown: &Comparison,
    typed: &Params,
) -> Html {
    let (key, author) = (entry.key(), entry.draft().map_or("", Draft::author));
    html! {
        h2 { (text("draft.your_review")) }
        form.stacked #verdict method="post" action=(draft_link(paths::CONFIG_DRAFT_APPROVE, key, author)) autocomplete="off" {
            input type="hidden" name="revision" value=[entry.draft().map(Draft::revision)];
            input type="hidden" name="md5" value=(ordinary.map_or("", ConfigEntry::md5));
            label { span { (text("draft.comment")) }
                textarea name="comment" rows="2" { (textarea::with_guard(typed.raw("comment").unwrap_or_default())) }
            }
            @if shown.is_done {
                p { (text("draft.select_clients")) }
                (rule_inputs(&EntryForm::submitted(typed), ""))
            }
            // The Enter key presses the first button, which must not publish to all clients.
            p.buttons {
                @if shown.is_done {
                    button.grave[shown.has_warning] name="release" value="gray" { (text("draft.approve_gray")) }
                    button.grave[shown.has_warning] name="release" value="all" { (text("draft.approve_all")) }
                }
                button.quiet formaction=(draft_link(paths::CONFIG_DRAFT_REJECT, key, author)) formnovalidate { (text("draft.reject")) }
            }
        }
    }
}

/// The comment of a review that can no longer be given.
fn kept_comment(typed: &Params) -> Html {
    html! { @if let Some(comment) = typed.raw("comment").filter(|it| !it.is_empty()) {
        h2 { (text("draft.your_comment")) }
        p.description { (comment) }
    } }
}

/// It takes two clicks, because the history does not keep drafts.
pub(super) fn withdrawal_form(context: &PageContext<'_>, draft: &ListedDraft) -> Html {
    html! { @if context.configs.may_propose(draft.entry.key()) { details {
        summary { (text("draft.ask_withdraw")) }
        form method="post" action=(draft_link(paths::CONFIG_DRAFT_WITHDRAW, draft.entry.key(), &draft.author)) {
            @if let Some(draft) = draft.secrets() { input type="hidden" name="revision" value=(draft.revision()); }
            p { (text("draft.withdraw_effect")) }
            p { button.grave { (text("draft.withdraw")) } }
        }
    } } }
}

/// What a form does to a draft.
#[derive(Clone, Copy)]
pub enum DraftAction {
    Approve,
    Reject,
    Withdraw,
}

/// `POST /console/config/draft/{approve,reject,withdraw}?namespace=&group=&dataId=&author=`.
pub async fn submit(
    context: &PageContext<'_>,
    call: &ApiCall,
    action: DraftAction,
) -> Result<HttpResponse, ApiError> {
    let (key, author) = requested(context)?;
    let form = parse_form(&call.request)?;
    let comment = textarea::restore_line_endings(form.raw("comment").unwrap_or_default(), "");
    let editor = call.configs.editor(PROTOCOL);
    let decide = async || {
        let verdict = || -> Result<_, ApiError> {
            Ok(Verdict {
                key: &key,
                author,
                revision: form.required("revision")?,
                comment: &comment,
            })
        };
        match action {
            DraftAction::Approve => {
                let (verdict, rule) = (verdict()?, chosen_rule(&form)?);
                let page = page_of(&key, rule.as_ref().map_or("", GrayRule::name));
                editor.approve_draft(&verdict, form.raw("md5"), rule).await?;
                return Ok(page + "&done=true");
            }
            DraftAction::Reject => editor.reject_draft(&verdict()?).await?,
            DraftAction::Withdraw => {
                editor.withdraw_draft(&key, author, form.raw("revision")).await?;
            }
        }
        Ok(link(paths::CONFIGS_DRAFTS, &[("done", "true")]))
    };
    Ok(match decide().await {
        Ok(page) => with_detail(redirect(&page), rule_detail(&form)),
        Err(error) => retry(context, (&key, author), &form, &error).await,
    })
}

/// The rule of an approval. The button and the fields must agree, so that content for a few clients never
/// reaches all.
fn chosen_rule(form: &Params) -> Result<Option<GrayRule>, ApiError> {
    let fields = EntryForm { is_gray: true, ..EntryForm::submitted(form) };
    let inputs = [fields.gray_percent, fields.beta_ips.trim(), fields.gray_tag];
    match form.raw("release") {
        Some("all") if inputs == [""; 3] => Ok(None),
        Some("all") => Err(ApiError::Invalid {
            why: message!(
                "draft_clear_rule",
                "to approve for all clients, clear the percentage, the addresses and the tag"
            ),
        }),
        _ => Ok(fields.edit(None)?.gray),
    }
}

/// The audit log omits the form, so this names the clients of an approval.
fn rule_detail(form: &Params) -> String {
    let rule = chosen_rule(form).ok().flatten().filter(|_| form.raw("release").is_some());
    rule.map(|it| format!("gray={} rule={}", it.name(), it.expression())).unwrap_or_default()
}

async fn retry(
    context: &PageContext<'_>,
    (key, author): (&ConfigKey, &str),
    form: &Params,
    error: &ApiError,
) -> HttpResponse {
    let page = html! {
        (heading(context, key, author))
        p.notice role="alert" { (sentence!("draft.unconfirmed", error = translated(error))) }
        @if let Ok(draft) = context.configs.draft(key, author) {
            (details(context, &draft, form).await)
        } @else {
            (gone(context, key, author))
            (kept_comment(form))
        }
    };
    let response = form_response(context, error.status(), &page);
    reply::with_result(response, ChangeResult::Refused(error.to_message()))
}

#[cfg(test)]
mod tests {
    use rollcall_meta_core::config_store::ConfigAttributes;

    use super::*;

    #[test]
    fn a_draft_that_was_not_compared_can_only_be_rejected() {
        let key = ConfigKey::new("", "G", "a").expect("a key");
        let entry = ConfigEntry::new(key, "1".into(), ConfigAttributes::default(), 0);
        let draft = entry.expect("an entry").into_draft("ann", "", "").expect("a draft");

        let buttons = [true, false].map(|is_done| {
            let shown = Comparison { markup: html! {}, has_warning: true, is_done };
            let form = review_form(&draft, None, &shown, &Params::from_query(None)).into_string();
            [">Approve", ">Reject"].map(|it| form.matches(it).count())
        });

        assert_eq!(buttons, [[2, 1], [0, 1]]);
    }
}
