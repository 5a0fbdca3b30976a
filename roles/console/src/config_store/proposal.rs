//! The editor's steps for a draft: it opens the author's draft or the entry, reviews the text, and submits it.
//!
//! The form's `md5` is the base of the draft. Only its author can declare that it has merged a later change.

use std::sync::Arc;

use hyper::StatusCode;
use maud::{Html, html};
use rollcall_admin::api::ApiCall;
use rollcall_admin::auth::audit::with_detail;
use rollcall_admin::config_store::ConfigEdit;
use rollcall_admin::config_store::drafts::ListedDraft;
use rollcall_base::config_store::aes;
use rollcall_base::http::reply::{self, ApiError, ChangeResult};
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::config_store::{
    ConfigCondition, ConfigEntry, ConfigKey, ConfigPart, Draft,
};
use rollcall_protocol::message;
use rollcall_protocol::message::ToMessage;

use super::comparison::{LineTarget, compare_draft};
use super::draft_page::{other_change, rejection_notice};
use super::drafts::draft_link;
use super::editor::{open, parse_form, respond};
use super::form::EntryForm;
use super::{PROTOCOL, content, textarea};
use crate::namespace_choice::KnownNamespaces;
use crate::texts::{sentence, text, translated};
use crate::{PageContext, link, paths, redirect};

/// What is stored for the entry of a form.
struct Stored {
    exists: bool,
    /// The ordinary version, if the user may read it.
    ordinary: Option<Arc<ConfigEntry>>,
    /// The user's draft, if the user may read it.
    previous: Option<Arc<ConfigEntry>>,
}

impl Stored {
    fn of(context: &PageContext<'_>, key: &ConfigKey) -> Self {
        let previous = context.configs.draft(key, context.credential).ok();
        Self {
            exists: context.configs.has(key, ""),
            ordinary: context.configs.read(key, "").ok(),
            previous: previous.and_then(|it| it.entry.readable().cloned()),
        }
    }

    /// The version from which the editor takes its text.
    fn opened(&self) -> Option<&ConfigEntry> {
        self.previous.as_deref().or(self.ordinary.as_deref())
    }

    fn draft(&self) -> Option<&Draft> {
        self.previous.as_deref()?.draft()
    }

    /// A draft for an existing entry changes only its content.
    fn edit(&self, fields: &EntryForm<'_>) -> Result<ConfigEdit, ApiError> {
        let edit = fields.edit(self.opened())?;
        Ok(match self.exists {
            true => ConfigEdit { kind: None, app: None, description: None, tags: None, ..edit },
            false => edit,
        })
    }
}

/// The editor with the user's draft for an entry, or else with the entry.
pub(super) async fn page(context: &PageContext<'_>, key: &ConfigKey) -> Html {
    let stored = Stored::of(context, key);
    let content = &stored.opened().map(aes::text_of).unwrap_or_default();
    let mut fields =
        EntryForm { content, ..stored.opened().map_or(EntryForm::blank(key), EntryForm::of) };
    fields.is_draft = true;
    if let Some(draft) = stored.draft() {
        (fields.md5, fields.revision, fields.note) = (draft.base(), draft.revision(), draft.note());
    }
    let outdated = outdated_notice(context, fields.md5, stored.ordinary.as_ref()).await;
    let notices = html! {
        @if let Some(draft) = stored.draft() { (rejection_notice(draft.rejection())) }
        (outdated.unwrap_or_default())
    };
    open(context, key, &fields, &notices)
}

/// `POST /console/config/draft/review`.
pub async fn review(context: &PageContext<'_>, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let form = parse_form(&call.request)?;
    let fields = EntryForm { is_draft: true, is_gray: false, ..EntryForm::submitted(&form) };
    let (status, section) = match review_section(context, &fields).await {
        Ok(section) => (StatusCode::OK, section),
        Err(error) => (
            error.status(),
            html! { p.notice role="alert" { (sentence!("proposal.invalid", error = translated(&error))) } },
        ),
    };
    Ok(respond(context, status, &fields, &section))
}

/// `POST /console/config/draft/propose`. The field `reviewed` has the revision that the draft replaces, a
/// hyphen, and its base.
pub async fn submit(context: &PageContext<'_>, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let form = parse_form(&call.request)?;
    let fields = EntryForm { is_draft: true, ..EntryForm::submitted(&form) };
    let reviewed = form.raw("reviewed").and_then(|it| it.split_once('-'));
    let (revision, md5) = reviewed.unwrap_or((fields.revision, fields.md5));
    let response = match propose(context, call, &EntryForm { revision, md5, ..fields }).await {
        Ok(draft) if draft.secrets().is_some() => redirect(
            &(draft_link(paths::CONFIG_DRAFT, draft.entry.key(), &draft.author) + "&done=true"),
        ),
        Ok(_) => redirect(&link(paths::CONFIGS_DRAFTS, &[("done", "true")])),
        Err(error) => {
            let fields = EntryForm { is_gray: false, ..fields };
            let section = html! {
                p.notice role="alert" { (sentence!("proposal.unconfirmed", error = translated(&error))) }
                (review_section(context, &fields).await.unwrap_or_default())
            };
            let response = respond(context, error.status(), &fields, &section);
            reply::with_result(response, ChangeResult::Refused(error.to_message()))
        }
    };
    let detail = fields.key(context.configs).map(|key| format!("entry={key}"));
    Ok(with_detail(response, detail.unwrap_or_default()))
}

async fn propose(
    context: &PageContext<'_>,
    call: &ApiCall,
    fields: &EntryForm<'_>,
) -> Result<ListedDraft, ApiError> {
    let key = fields.key(context.configs)?;
    let mut edit = Stored::of(context, &key).edit(fields)?;
    // The form of a user who may not read the entry has no MD5.
    edit.origin = context.configs.may_read(&key).then(|| fields.md5.to_owned());
    edit.expected = match fields.revision {
        // A revision is as secret as the content.
        _ if !context.configs.may_read(&key) => ConfigCondition::Any,
        "" => ConfigCondition::Absent,
        revision => ConfigCondition::Revision(revision.into()),
    };
    let note = textarea::restore_line_endings(fields.note, "");
    call.configs.editor(PROTOCOL).propose(&key, edit, &note).await
}

/// What an approval of the text would change, and the buttons that submit it.
async fn review_section(
    context: &PageContext<'_>,
    fields: &EntryForm<'_>,
) -> Result<Html, ApiError> {
    let key = fields.key(context.configs)?;
    context.configs.check_propose(&key)?;
    let note = textarea::restore_line_endings(fields.note.trim(), "");
    ConfigPart::Comment
        .check(note.len())
        .map_err(|it| ApiError::Invalid { why: it.to_message() })?;
    let (stored, may_read) = (Stored::of(context, &key), context.configs.may_read(&key));
    let Stored { ordinary, previous, .. } = &stored;
    let mut edit = if may_read { stored.edit(fields)? } else { fields.edit(None)? };
    let entry =
        edit.prepare_proposal(&key, [ordinary.as_deref(), previous.as_deref()], context.now_ms)?;
    let current_md5 = ordinary.as_ref().map_or("", |it| it.md5());
    if current_md5 == entry.md5() {
        return Err(ApiError::Invalid {
            why: message!("draft_without_change", "{key} already has this content", key),
        });
    }
    let revision = stored.draft().map_or("", Draft::revision);
    let outdated = outdated_notice(context, fields.md5, ordinary.as_ref()).await;
    let comparison = compare_draft(context, ordinary.clone(), entry, LineTarget::Editor).await;
    let unknown = KnownNamespaces::of_entries(context).warning(key.namespace());
    let is_risky = unknown.is_some()
        || outdated.is_some()
        || revision != fields.revision
        || comparison.has_warning;
    Ok(html! {
        @if !may_read { p.notice {
            (text("proposal.unreadable"))
        } }
        @if revision != fields.revision { (replacement_notice(context, &stored)) }
        @if let Some(notice) = &outdated { (notice) }
        div.reviewed {
            h2 { (text("proposal.changes")) }
            (unknown.unwrap_or_default())
            (comparison.markup)
            p.buttons {
                button.grave[is_risky] name="reviewed" value={ (revision) "-" (fields.md5) } formaction=(paths::CONFIG_DRAFT_PROPOSE) {
                    @if is_risky { (text("proposal.submit_anyway")) } @else { (text("proposal.submit")) }
                }
                @if outdated.is_some() {
                    button name="reviewed" value={ (revision) "-" (current_md5) } formaction=(paths::CONFIG_DRAFT_PROPOSE) { (text("proposal.submit_merged")) }
                }
            }
        }
    })
}

/// Tells the author that the stored draft is not the one with which the edit began.
fn replacement_notice(context: &PageContext<'_>, stored: &Stored) -> Html {
    html! { @if let (Some(entry), Some(draft)) = (&stored.previous, stored.draft()) {
        p.notice role="alert" { (text("proposal.replaces")) }
        (rejection_notice(draft.rejection()))
        details { summary { (text("proposal.stored")) } (content(context, entry, true)) }
    } @else {
        p.notice role="alert" { (text("proposal.gone")) }
    } }
}

/// Shows the author how the entry has changed, unless it still has the MD5 `base`.
async fn outdated_notice(
    context: &PageContext<'_>,
    base: &str,
    ordinary: Option<&Arc<ConfigEntry>>,
) -> Option<Html> {
    (ordinary.map_or("", |it| it.md5()) != base).then_some(())?;
    Some(html! { @if let Some(ordinary) = ordinary {
        p.notice role="alert" {
            @if base.is_empty() { (text("proposal.exists")) }
            @else { (text("proposal.changed")) }
        }
        (other_change(context, base, ordinary).await)
    } @else {
        p.notice role="alert" { (text("proposal.deleted")) }
    } })
}
