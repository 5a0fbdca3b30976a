//! The form that creates or edits a configuration entry.
//!
//! A review shows the differences from the current entry, and publishing replaces only that entry.
//! After a failure the form is shown again with the user's text.

use std::sync::Arc;

use hyper::StatusCode;
use maud::{Markup, html};
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::{self, ApiError, ChangeResult};
use rollcall_core::auth::Permission;
use rollcall_core::limits;
use rollcall_core::meta::config_store::{
    ConfigCondition, ConfigEntry, ConfigKey, DEFAULT_NAMESPACE,
};
use rollcall_io::http::{HttpRequest, HttpResponse};

use super::comparison::compare;
use super::{
    PROTOCOL, TITLE, content, entry_heading, entry_link, heading, permission_notice, textarea,
};
use crate::api::ApiCall;
use crate::auth::audit::with_detail;
use crate::config_store::record::{self, DEFAULT_GROUP, KINDS};
use crate::config_store::{self, ConfigEdit};
use crate::console::{
    PageContext, SIGN_IN, account_menu, figures, html_response, layout, namespaces, paths, redirect,
};

/// The fields of the form.
#[derive(Clone, Copy, Default)]
struct Draft<'a> {
    namespace: &'a str,
    group: &'a str,
    data_id: &'a str,
    /// Empty if it follows from the dataId.
    kind: &'a str,
    app: &'a str,
    description: &'a str,
    /// `None` keeps them.
    tags: Option<&'a str>,
    content: &'a str,
    /// The MD5 of the content that the edit began with. Empty for a new entry.
    md5: &'a str,
}

impl<'a> Draft<'a> {
    fn of(entry: &'a ConfigEntry) -> Self {
        Self {
            namespace: entry.key().namespace(),
            group: entry.key().group(),
            data_id: entry.key().data_id(),
            kind: entry.kind(),
            app: entry.app(),
            description: entry.description(),
            tags: Some(entry.tags()),
            content: entry.content(),
            md5: entry.md5(),
        }
    }

    fn submitted(form: &'a Params) -> Self {
        let field = |name| form.raw(name).unwrap_or_default();
        Self {
            namespace: field("namespace").trim(),
            group: field("group").trim(),
            data_id: field("dataId").trim(),
            kind: field("type"),
            app: field("app"),
            description: field("description"),
            tags: form.raw("tags"),
            content: field("content"),
            md5: field("md5"),
        }
    }

    fn key(&self) -> Result<ConfigKey, ApiError> {
        record::key(self.namespace, self.group, self.data_id)
            .map_err(|why| ApiError::Invalid { why })
    }

    /// Whether a browser returns these fields as they are. An `input` drops line breaks.
    fn is_editable(&self) -> bool {
        let is_plain = |text: &str| !text.contains(['\0', '\r', '\n']);
        let texts = [self.content, self.description];
        texts.into_iter().all(textarea::can_hold)
            && [self.app, self.kind, self.tags.unwrap_or_default()].into_iter().all(is_plain)
    }

    /// The change that this draft makes to the `current` entry.
    fn edit(&self, current: Option<&ConfigEntry>) -> ConfigEdit {
        let original = current.map(Draft::of).unwrap_or_default();
        let description = textarea::restore_line_endings(self.description, original.description);
        ConfigEdit {
            content: textarea::restore_line_endings(self.content, original.content).into(),
            kind: (!self.kind.is_empty()).then(|| self.kind.to_owned()),
            app: Some(self.app.to_owned()),
            description: Some(description),
            tags: self.tags.map(str::to_owned),
            data_key: None,
            expected: match self.md5 {
                "" => ConfigCondition::Absent,
                md5 => ConfigCondition::Md5(md5.into()),
            },
        }
    }
}

/// `GET /console/config/edit?namespace=&group=&dataId=`. Without a dataId, it creates an entry.
pub(crate) async fn page(context: &PageContext<'_>) -> Result<Markup, ApiError> {
    let refusal = |notice: Markup| Ok(html! { (heading("Edit entry")) (notice) });
    if context.params.raw("dataId").is_none() {
        if !context.configs.has_any(Permission::WriteConfig) {
            return refusal(permission_notice(context, Permission::WriteConfig));
        }
        let draft = Draft {
            namespace: context.value("namespace").unwrap_or(DEFAULT_NAMESPACE),
            group: DEFAULT_GROUP,
            ..Draft::default()
        };
        return Ok(form(context, &draft, &html! {}));
    }
    let key = config_store::key_in(context.params)?;
    let entry = config_store::find(context.node, &key).ok();
    // The browser may have a draft of an entry that has been deleted.
    let blank = Draft {
        namespace: key.namespace(),
        group: key.group(),
        data_id: key.data_id(),
        ..Draft::default()
    };
    let draft = entry.as_deref().map_or(blank, Draft::of);
    if !context.configs.may_write(&key) {
        refusal(permission_notice(context, Permission::WriteConfig))
    } else if !context.configs.may_read(&key) {
        refusal(permission_notice(context, Permission::ReadConfig))
    } else if draft.content.len() > limits::CONSOLE_CONFIG_BYTES_MAX {
        refusal(
            html! { p.notice { "This entry is too large for the console. Use " code { "rollcall config set" } "." } },
        )
    } else if !draft.is_editable() {
        refusal(html! { p.notice {
            "This entry has control characters that a browser would change. Use " code { "rollcall config set" } "."
        } })
    } else {
        Ok(form(context, &draft, &html! {}))
    }
}

/// `POST /console/config/review`.
pub(crate) async fn review(
    context: &PageContext<'_>,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let form = parse_form(&call.request)?;
    let draft = Draft::submitted(&form);
    let (status, section) = match review_section(context, &draft).await {
        Ok(section) => (StatusCode::OK, section),
        Err(error) => (
            error.status(),
            html! { p.notice role="alert" { "This cannot be published: " (error) } },
        ),
    };
    Ok(respond(context, status, &draft, &section))
}

/// `POST /console/config/edit`.
pub(crate) async fn save(
    context: &PageContext<'_>,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let form = parse_form(&call.request)?;
    let draft = Draft::submitted(&form);
    let key = match draft.key() {
        Ok(key) => key,
        Err(error) => return Ok(retry(context, &draft, &error).await),
    };
    let md5 = form.raw("reviewed").unwrap_or(draft.md5);
    let edit = Draft { md5, ..draft }.edit(config_store::find(context.node, &key).ok().as_deref());
    let response = match call.config_editor(context.node, PROTOCOL).put(&key, edit).await {
        Ok(_) => redirect(&(entry_link(paths::CONFIG, &key) + "&done=true")),
        Err(error) => retry(context, &draft, &error).await,
    };
    Ok(with_detail(response, format!("entry={key}")))
}

fn parse_form(request: &HttpRequest) -> Result<Params, ApiError> {
    // The parser's error may quote a part of the body.
    let form = Params::from_form(&request.head.headers, &request.body);
    let form = form.map_err(|_| ApiError::Body { why: "is not a valid form".to_owned() })?;
    // Without the script, a browser adds a carriage return to each line.
    let sizes = form.pairs().map(|(_, it)| it.len() - it.matches("\r\n").count());
    let limit = limits::CONSOLE_CONFIG_BYTES_MAX;
    if sizes.sum::<usize>() > limit + limits::CONFIG_HEADER_BYTES_MAX {
        let why = format!(
            "the console edits up to {}; use `rollcall config set`",
            figures::bytes(limit as u64)
        );
        return Err(ApiError::Invalid { why });
    }
    Ok(form)
}

/// What publishing the draft would change, and the button that does it.
async fn review_section(context: &PageContext<'_>, draft: &Draft<'_>) -> Result<Markup, ApiError> {
    let key = draft.key()?;
    context.configs.check_write(&key)?;
    let current = config_store::find(context.node, &key).ok();
    if current.is_some() {
        if draft.md5.is_empty() {
            let why = format!("configuration entry {key} already exists");
            return Err(ApiError::Conflict { why });
        }
        context.configs.check_read(&key)?;
    }
    let entry =
        draft.edit(current.as_deref()).to_entry(&key, current.as_deref(), context.now_ms)?;
    let md5 = current.as_ref().map_or("", |it| it.md5());
    // The entry has the draft's content if only the response to a publish was lost.
    let is_conflict = md5 != draft.md5 && md5 != entry.md5();
    let comparison = compare(current.clone(), Some(Arc::new(entry))).await;
    let is_risky = is_conflict || comparison.has_warning;
    Ok(html! {
        @if is_conflict { @if let Some(current) = &current {
            p.notice role="alert" { "Since you began, someone else has changed this entry. Publishing replaces their version." }
            details open { summary { "Their version" } (content(current, true)) }
        } @else {
            p.notice role="alert" { "Since you began, someone else has deleted this entry. Publishing creates it again." }
        } }
        div.reviewed {
            h2 { "Changes to publish" }
            (comparison.markup)
            p.buttons { button.grave[is_risky] name="reviewed" value=(md5) formaction=(paths::CONFIG_EDIT) {
                @if is_risky { "Publish anyway" } @else { "Publish" }
            } }
        }
    })
}

/// The form again, with the error and a review against the entry as it is now.
async fn retry(context: &PageContext<'_>, draft: &Draft<'_>, error: &ApiError) -> HttpResponse {
    let review = review_section(context, draft).await.unwrap_or_default();
    let section = html! { p.notice role="alert" { "Publishing failed: " (error) ". Your text is kept in the form." } (review) };
    let response = respond(context, error.status(), draft, &section);
    reply::with_result(response, ChangeResult::Refused(error.to_string()))
}

fn respond(
    context: &PageContext<'_>,
    status: StatusCode,
    draft: &Draft<'_>,
    review: &Markup,
) -> HttpResponse {
    // The address of a POST is no page to return to after signing in.
    let who = account_menu(&PageContext { page: paths::CONFIGS, ..*context });
    html_response(status, layout(TITLE, paths::CONFIGS, &who, &form(context, draft, review)))
}

fn form(context: &PageContext<'_>, draft: &Draft<'_>, review: &Markup) -> Markup {
    let is_new = draft.md5.is_empty();
    let key = draft.key().ok().filter(|_| !is_new);
    let back = key.as_ref().map(|key| entry_link(paths::CONFIG, key));
    let kinds = KINDS.map(|(kind, _)| kind);
    let is_listed = kinds.contains(&draft.kind) || is_new && draft.kind.is_empty();
    html! {
        @if let Some(key) = &key { (entry_heading(context, key, "Edit entry")) } @else { (heading("New entry")) }
        p.notice #restored hidden { "Your unpublished draft is restored." button.quiet type="button" { "Discard draft" } }
        form.editor method="post" action={ (paths::CONFIG_REVIEW) "#review" } autocomplete="off" {
            input type="hidden" name="md5" value=(draft.md5);
            @if is_new { datalist #namespaces { (namespaces::suggestions(context)) } }
            div.fields {
                label { span { "Name (dataId)" } input name="dataId" value=(draft.data_id) required readonly[!is_new]; }
                label { span { "Group" } input name="group" value=(draft.group) required readonly[!is_new]; }
                label { span { "Namespace id" } input name="namespace" list="namespaces" value=(draft.namespace) required readonly[!is_new]; }
                label { span { "Type" } select name="type" {
                    @if is_new { option value="" { "From the name" } }
                    @if !is_listed {
                        option value=(draft.kind) selected { (draft.kind) }
                    }
                    @for kind in kinds { option value=(kind) selected[kind == draft.kind] { (kind) } }
                } }
                label { span { "Application" } input name="app" value=(draft.app); }
                label { span { "Tags" } input name="tags" value=[draft.tags]; }
            }
            label { span { "Description" } textarea name="description" rows="2" { (textarea::with_guard(draft.description)) } }
            label { span { "Content" }
                textarea.content name="content" rows="18" required spellcheck="false" autocapitalize="off" {
                    (textarea::with_guard(draft.content))
                }
            }
            p.buttons {
                button { "Review changes" }
                a.button.quiet href=(back.as_deref().unwrap_or(paths::CONFIGS)) { "Cancel" }
            }
            section #review { (review) }
            p.notice #failure role="alert" hidden {
                span {} " Your text is kept in the form. If needed, "
                a href=(SIGN_IN) target="_blank" { "sign in from another tab" } ", and then try again."
            }
        }
    }
}
