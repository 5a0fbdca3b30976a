//! The form that creates or edits a config entry, a gray version of one, or a draft.
//!
//! A review shows the differences from the current entry, and publishing replaces only that entry.
//! After a failure the form is shown again with the user's text.

use std::sync::Arc;

use hyper::StatusCode;
use maud::{Html, html};
use rollcall_admin::api::ApiCall;
use rollcall_admin::auth::audit::with_detail;
use rollcall_admin::config_store::gray;
use rollcall_admin::config_store::record::DEFAULT_GROUP;
use rollcall_admin::operations::settings;
use rollcall_base::audit::Event;
use rollcall_base::config_store::aes;
use rollcall_base::config_store::kind::KINDS;
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::{self, ApiError, ChangeResult};
use rollcall_core::limits;
use rollcall_io::http::{HttpRequest, HttpResponse};
use rollcall_meta_core::auth::Permission;
use rollcall_meta_core::config_store::{BETA, ConfigEntry, ConfigKey, PERCENTAGE};
use rollcall_protocol::message;
use rollcall_protocol::message::ToMessage;

use super::comparison::{LineTarget, compare_with};
use super::form::{AS_DRAFT, EntryForm, UNKNOWN_ORIGIN};
use super::gray::gray_link;
use super::{
    PROTOCOL, content, entry_heading, entry_link, form_response, heading, permission_notice,
    proposal, textarea,
};
use crate::namespace_choice::KnownNamespaces;
use crate::texts::{sentence, text, translated};
use crate::{PageContext, SIGN_IN, figures, link, paths, redirect};

/// `GET /console/config/edit?namespace=&group=&dataId=&gray=&release=`. Without a dataId, it creates an
/// entry. With `release=draft`, or for a user who may only propose, it is for a draft. With any other
/// `release`, it starts a gray release.
pub async fn page(context: &PageContext<'_>) -> Result<Html, ApiError> {
    let (configs, wants_draft) = (context.configs, context.value("release") == Some(AS_DRAFT));
    if context.params.raw("dataId").is_none() {
        if !configs.has_any(Permission::ProposeConfig) {
            return Ok(refusal(&permission_notice(context, Permission::WriteConfig)));
        }
        let fields = EntryForm {
            namespace: context.value("namespace").unwrap_or_else(|| configs.home_namespace()),
            group: DEFAULT_GROUP,
            is_draft: wants_draft || !configs.has_any(Permission::WriteConfig),
            ..EntryForm::default()
        };
        return Ok(form(context, &fields, &html! {}));
    }
    let key = context.configs.key_in(context.params)?;
    if !configs.may_propose(&key) {
        return Ok(refusal(&permission_notice(context, Permission::WriteConfig)));
    } else if wants_draft || !configs.may_write(&key) {
        return Ok(proposal::page(context, &key).await);
    }
    let entry = match gray::name_in(context.params)? {
        Some(name) => configs.find(&key, &name)?.readable().cloned(),
        // The browser may have unsaved text for an entry that has been deleted.
        None => context.configs.read(&key, "").ok(),
    };
    let content = &entry.as_deref().map(aes::text_of).unwrap_or_default();
    let mut fields =
        EntryForm { content, ..entry.as_deref().map_or(EntryForm::blank(&key), EntryForm::of) };
    if context.value("release").is_some() {
        fields.origin = fields.origin.or(Some(fields.md5));
        (fields.is_gray, fields.md5) = (true, "");
    }
    let base = if fields.md5.is_empty() { String::new() } else { fields.checksums() };
    fields.base = &base;
    Ok(open(context, &key, &fields, &html! {}))
}

/// The form with stored text, or why the console cannot edit that.
pub(super) fn open(
    context: &PageContext<'_>,
    key: &ConfigKey,
    fields: &EntryForm<'_>,
    notices: &Html,
) -> Html {
    let command =
        if fields.is_draft { "rollcall config draft propose" } else { "rollcall config set" };
    if !context.configs.may_read(key) {
        refusal(&permission_notice(context, Permission::ReadConfig))
    } else if fields.content.len() > limits::CONSOLE_CONFIG_BYTES_MAX {
        refusal(&html! { p.notice { (sentence!("editor.too_large", command = command)) } })
    } else if !fields.is_editable() {
        refusal(&html! { p.notice {
            (sentence!("editor.control_characters", command = command))
        } })
    } else {
        // The editor has the secrets, so that saving cannot store a mask.
        if !fields.content.is_empty() {
            context.configs.disclose(Event::Reveal, key);
        }
        form(context, fields, notices)
    }
}

fn refusal(notice: &Html) -> Html {
    html! { (heading(text("editor.edit_entry"))) (notice) }
}

/// `POST /console/config/review`.
pub async fn review(context: &PageContext<'_>, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let form = parse_form(&call.request)?;
    let fields = EntryForm::submitted(&form);
    let (status, section) = match review_section(context, &fields).await {
        Ok(section) => (StatusCode::OK, section),
        Err(error) => (
            error.status(),
            html! { p.notice role="alert" { (sentence!("editor.invalid", error = translated(&error))) } },
        ),
    };
    Ok(respond(context, status, &fields, &section))
}

/// `POST /console/config/edit`.
pub async fn save(context: &PageContext<'_>, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let form = parse_form(&call.request)?;
    let fields = EntryForm::submitted(&form);
    let key = match fields.key(context.configs) {
        Ok(key) => key,
        Err(error) => return Ok(retry(context, &fields, &error).await),
    };
    let reviewed = EntryForm { md5: form.raw("reviewed").unwrap_or(fields.md5), ..fields };
    let response = match publish(context, call, &key, &reviewed).await {
        Ok(_) if !context.configs.may_list(&key) => {
            redirect(&link(paths::CONFIGS, &[("done", "true")]))
        }
        Ok(entry) => redirect(&(page_of(&key, entry.gray_name()) + "&done=true")),
        Err(error) => retry(context, &fields, &error).await,
    };
    Ok(with_detail(response, format!("entry={key}")))
}

async fn publish(
    context: &PageContext<'_>,
    call: &ApiCall,
    key: &ConfigKey,
    fields: &EntryForm<'_>,
) -> Result<Arc<ConfigEntry>, ApiError> {
    context.configs.check_write(key)?;
    // The form is compared with this replica, and the write fails if the attributes change after that.
    settings::require_current(context.node).await?;
    let [current, base] = stored(context, key, fields)?;
    let seen = call.params.raw("seen").unwrap_or(fields.base);
    if let Some(conflict) = current.as_ref().and_then(|it| fields.conflicts(it, seen).pop()) {
        return Err(ApiError::Conflict { why: conflict.error });
    }
    let mut edit = fields.edit(base.as_deref())?;
    edit.seen = current.filter(|_| fields.writes_attributes());
    Ok(call.configs.editor(PROTOCOL).put(key, edit).await?.0)
}

/// The version that a form replaces, and the one that it is compared with. They differ if it starts a gray
/// release. A user who may not read the entry gets neither.
fn stored(
    context: &PageContext<'_>,
    key: &ConfigKey,
    fields: &EntryForm<'_>,
) -> Result<[Option<Arc<ConfigEntry>>; 2], ApiError> {
    let current = context.configs.read(key, &fields.gray_name()?).ok();
    let base = current.clone().or_else(|| context.configs.read(key, "").ok());
    Ok([current, base])
}

pub(super) fn page_of(key: &ConfigKey, gray_name: &str) -> String {
    match gray_name {
        "" => entry_link(paths::CONFIG, key),
        name => gray_link(paths::CONFIG_GRAY, key, name),
    }
}

pub(super) fn parse_form(request: &HttpRequest) -> Result<Params, ApiError> {
    // The parser's error may quote a part of the body.
    let form = Params::from_form(&request.head.headers, &request.body);
    let form = form.map_err(|_| ApiError::Body {
        why: message!("batch_invalid_form", "is not a valid form"),
    })?;
    // Without the script, a browser adds a carriage return to each line.
    let sizes = form.pairs().map(|(_, it)| it.len() - it.matches("\r\n").count());
    let limit = limits::CONSOLE_CONFIG_BYTES_MAX;
    if sizes.sum::<usize>()
        > limit + limits::CONFIG_HEADER_BYTES_MAX + limits::CONFIG_BETA_ADDRESSES_BYTES_MAX
    {
        let why = message!(
            "editor_too_large",
            "the console edits up to {size}; use `rollcall config set`",
            size = figures::bytes(limit as u64)
        );
        return Err(ApiError::Invalid { why });
    }
    Ok(form)
}

/// What publishing the form would change, and the button that does it.
async fn review_section(
    context: &PageContext<'_>,
    fields: &EntryForm<'_>,
) -> Result<Html, ApiError> {
    let key = fields.key(context.configs)?;
    context.configs.check_write(&key)?;
    let [current, base] = stored(context, &key, fields)?;
    let gray_name = fields.gray_name()?;
    let exists = context.configs.has(&key, &gray_name);
    if exists && fields.md5.is_empty() {
        let version = fields.edit(None)?.to_entry(&key, None, context.now_ms)?;
        return Err(ApiError::Conflict {
            why: message!("entry_exists", "config entry {entry} already exists", entry = version),
        });
    }
    if exists || context.configs.has(&key, "") {
        context.configs.check_read(&key)?;
    }
    let mut edit = fields.edit(base.as_deref())?;
    edit.seal(&key, base.as_deref().as_slice())?;
    let entry = edit.to_entry(&key, base.as_deref(), context.now_ms)?;
    let conflicts =
        current.as_ref().map(|it| fields.conflicts(it, fields.base)).unwrap_or_default();
    let seen = current.as_deref().map(|it| EntryForm::of(it).checksums()).unwrap_or_default();
    let md5 = current.as_ref().map_or("", |it| it.md5());
    // The entry has the form's content if only the response to a publish was lost.
    let is_conflict = md5 != fields.md5 && md5 != entry.md5();
    let ordinary_md5 = base.as_ref().map_or("", |it| it.md5());
    let is_outdated = current.is_none() && fields.origin.is_some_and(|it| it != ordinary_md5);
    let missed = super::missed_notice(context, &entry);
    let comparison = compare_with(context, base, Some(Arc::new(entry)), LineTarget::Editor).await;
    let unknown = KnownNamespaces::of_entries(context).warning(key.namespace());
    let is_risky = unknown.is_some()
        || is_conflict
        || is_outdated
        || !conflicts.is_empty()
        || comparison.has_warning;
    Ok(html! {
        @if is_conflict { @if let Some(current) = &current {
            p.notice role="alert" { (text("editor.changed")) }
            details open { summary { (text("editor.their_version")) } (content(context, current, true)) }
        } @else {
            p.notice role="alert" { (text("editor.deleted")) }
        } }
        @if is_outdated {
            p.notice role="alert" { (text("editor.outdated")) }
        }
        @for conflict in conflicts {
            p.notice role="alert" { (text(conflict.notice_key)) }
        }
        div.reviewed {
            h2 { (text("editor.changes")) }
            (unknown.unwrap_or_default())
            (missed)
            (comparison.markup)
            p.buttons { button.grave[is_risky] name="reviewed" value=(md5) formaction={ (paths::CONFIG_EDIT) "?seen=" (seen) } {
                @if is_risky { (text("editor.publish_anyway")) } @else { (text("editor.publish")) }
            } }
        }
    })
}

/// The form again, with the error and a review against the entry as it is now.
async fn retry(
    context: &PageContext<'_>,
    fields: &EntryForm<'_>,
    error: &ApiError,
) -> HttpResponse {
    let review = review_section(context, fields).await.unwrap_or_default();
    let section = html! { p.notice role="alert" { (sentence!("editor.unconfirmed", error = translated(error))) } (review) };
    let response = respond(context, error.status(), fields, &section);
    reply::with_result(response, ChangeResult::Refused(error.to_message()))
}

pub(super) fn respond(
    context: &PageContext<'_>,
    status: StatusCode,
    fields: &EntryForm<'_>,
    review: &Html,
) -> HttpResponse {
    form_response(context, status, &form(context, fields, review))
}

fn form(context: &PageContext<'_>, fields: &EntryForm<'_>, review: &Html) -> Html {
    let is_new = fields.md5.is_empty() && fields.revision.is_empty() && !fields.is_gray;
    let key = fields.key(context.configs).ok().filter(|_| !is_new);
    let gray_name = fields.gray_name().ok().filter(|_| !fields.md5.is_empty()).unwrap_or_default();
    let back = key.as_ref().map(|key| page_of(key, &gray_name));
    let title = match (fields.is_gray, fields.md5) {
        _ if fields.is_draft && fields.revision.is_empty() => text("editor.propose_change"),
        _ if fields.is_draft => text("editor.edit_draft"),
        (false, _) => text("editor.edit_entry"),
        (true, "") => text("editor.start_gray"),
        (true, _) => text("editor.edit_gray"),
    };
    let (new_title, target) = match fields.is_draft {
        true => (text("editor.propose_entry"), paths::CONFIG_DRAFT_REVIEW),
        false => (text("editor.new_entry"), paths::CONFIG_REVIEW),
    };
    html! {
        @if let Some(key) = &key { (entry_heading(context, key, title)) } @else { (heading(new_title)) }
        p.notice #restored hidden { (text("editor.restored")) " " span {} button.quiet type="button" { (text("editor.discard")) } }
        form.editor method="post" action={ (target) "#review" } autocomplete="off" {
            input type="hidden" name="md5" value=(fields.md5);
            input type="hidden" name="base" value=(fields.base);
            @if fields.is_gray { (rule_fields(fields, &gray_name)) }
            @else if fields.is_draft { (draft_fields(context, fields)) }
            @else { (attribute_fields(context, fields)) }
            (textarea::content_field(fields.content, fields.kind))
            p.buttons {
                button { (text("editor.review")) }
                a.button.quiet href=(back.as_deref().unwrap_or(paths::CONFIGS)) { (text("common.cancel")) }
            }
            section #review { (review) }
            p.notice #failure role="alert" hidden {
                @let sign_in = html! { a href=(SIGN_IN) target="_blank" { (text("common.sign_in_from_another_tab")) } };
                span {} " " (sentence!("editor.retry", sign_in = sign_in))
            }
        }
    }
}

fn attribute_fields(context: &PageContext<'_>, fields: &EntryForm<'_>) -> Html {
    let (is_new, kinds) = (fields.md5.is_empty(), KINDS.map(|(kind, _)| kind));
    let is_named = !is_new || !fields.revision.is_empty();
    let is_listed = kinds.contains(&fields.kind) || is_new && fields.kind.is_empty();
    html! {
        div.fields {
            label { span { (text("editor.data_id")) } input name="dataId" value=(fields.data_id) required readonly[is_named]; }
            label { span { (text("common.entries_group")) } input name="group" value=(fields.group) required readonly[is_named]; }
            @if is_named { label { span { (text("common.namespace_id")) } input name="namespace" value=(fields.namespace) readonly; } }
            @else { (KnownNamespaces::of_entries(context).fields(fields.namespace, None)) }
            label { span { (text("common.type")) } select name="type" {
                @if is_new { option value="" { (text("editor.type_from_name")) } }
                @if !is_listed {
                    option value=(fields.kind) selected { (fields.kind) }
                }
                @for kind in kinds { option value=(kind) selected[kind == fields.kind] { (kind) } }
            } }
            label { span { (text("entry.application")) } input name="app" value=(fields.app); }
            label { span { (text("entry.tags")) } input name="tags" value=[fields.tags]; }
        }
        label { span { (text("common.description")) } textarea name="description" rows="2" { (textarea::with_guard(fields.description)) } }
    }
}

/// The fields of a gray version. `name` is empty for a new one; an existing one cannot change its name.
fn rule_fields(fields: &EntryForm<'_>, name: &str) -> Html {
    let key =
        [("dataId", fields.data_id), ("group", fields.group), ("namespace", fields.namespace)];
    html! {
        @for (field, value) in key { input type="hidden" name=(field) value=(value); }
        input type="hidden" name="origin" value=(fields.origin.unwrap_or(UNKNOWN_ORIGIN));
        input type="hidden" name="release" value=(if name.is_empty() { "gray" } else { name });
        @if name.is_empty() { p { (text("editor.select_clients")) } }
        (rule_inputs(fields, name))
    }
}

/// The inputs for the rule of the gray version with this name, or for any rule if that is empty.
pub(super) fn rule_inputs(fields: &EntryForm<'_>, name: &str) -> Html {
    html! { div.fields {
        @if name.is_empty() || name == PERCENTAGE { label {
            span { (text("editor.percent")) }
            input type="number" name="grayPercent" min="1" max="100" value=(fields.gray_percent) required[name == PERCENTAGE];
        } }
        @if name.is_empty() || name == BETA { label {
            span { (text("editor.addresses")) } input name="betaIps" value=(fields.beta_ips) required[name == BETA];
        } }
        @if ![BETA, PERCENTAGE].contains(&name) { label { span { (text("common.tag")) } input name="grayTag" value=(fields.gray_tag) readonly[!name.is_empty()]; } }
    } }
}

/// A draft changes only the content of an existing entry. The form has the attributes in any case, because
/// the entry may be created or deleted during the edit.
fn draft_fields(context: &PageContext<'_>, fields: &EntryForm<'_>) -> Html {
    html! {
        input type="hidden" name="release" value=(AS_DRAFT);
        input type="hidden" name="revision" value=(fields.revision);
        p { (text("editor.needs_approval")) }
        div.stacked hidden[!fields.md5.is_empty()] { (attribute_fields(context, fields)) }
        label { span { (text("editor.note")) } textarea name="note" rows="2" { (textarea::with_guard(fields.note)) } }
    }
}
