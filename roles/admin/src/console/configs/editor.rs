//! The form that creates or edits a configuration entry.
//!
//! It saves with compare-and-set. After any failure it is shown again with the user's text.

use maud::{Markup, html};
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::{self, ApiError, ChangeResult};
use rollcall_core::auth::Permission;
use rollcall_core::meta::config::{ConfigCondition, ConfigEntry, ConfigKey, DEFAULT_NAMESPACE};
use rollcall_io::http::{HttpRequest, HttpResponse};

use super::{TITLE, entry_link, heading, permission_notice, textarea};
use crate::auth::audit::with_detail;
use crate::configs::record::{self, DEFAULT_GROUP, KINDS};
use crate::configs::{self, ConfigEdit};
use crate::console::{PageContext, account_menu, html_response, layout, redirect};
use crate::endpoint::console_path;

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
    content: &'a str,
    /// The MD5 of the content that is being replaced. Empty for a new entry.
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
            content: field("content"),
            md5: field("md5"),
        }
    }

    /// Whether a browser returns these fields as they are. An `input` drops line breaks.
    fn is_editable(&self) -> bool {
        let is_plain = |text: &str| !text.contains(['\0', '\r', '\n']);
        let texts = [self.content, self.description];
        texts.into_iter().all(textarea::can_hold) && is_plain(self.app) && is_plain(self.kind)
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
            expected: match self.md5 {
                "" => ConfigCondition::Absent,
                md5 => ConfigCondition::Md5(md5.into()),
            },
        }
    }
}

/// `GET /console/config/edit?namespace=&group=&dataId=`. Without a dataId, it creates an entry.
pub(super) fn page(context: &PageContext<'_>) -> Result<Markup, ApiError> {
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
        return Ok(form(&draft, &html! {}));
    }
    let key = configs::key_in(context.params)?;
    let entry = configs::find(context.node, &key)?;
    let draft = Draft::of(&entry);
    if !context.configs.may_write(&key) {
        refusal(permission_notice(context, Permission::WriteConfig))
    } else if !context.configs.may_read(&key) {
        refusal(permission_notice(context, Permission::ReadConfig))
    } else if !draft.is_editable() {
        refusal(html! { p.notice {
            "This entry has control characters that a browser would change. Use " code { "rollcall config set" } "."
        } })
    } else {
        Ok(form(&draft, &html! {}))
    }
}

/// `POST /console/config/edit`.
pub(crate) async fn save(
    context: &PageContext<'_>,
    request: &HttpRequest,
) -> Result<HttpResponse, ApiError> {
    // The parser's error may quote a part of the body.
    let form = Params::from_form(&request.head.headers, &request.body);
    let form = form.map_err(|_| ApiError::Body {
        why: "is not a valid form".to_owned(),
    })?;
    let draft = Draft::submitted(&form);
    let key = match record::key(draft.namespace, draft.group, draft.data_id) {
        Ok(key) => key,
        Err(why) => return Ok(retry(context, draft, None, &ApiError::Invalid { why })),
    };
    let edit = draft.edit(configs::find(context.node, &key).ok().as_deref());
    let response = match configs::put(context.node, context.configs, &key, edit).await {
        Ok(_) => redirect(&(entry_link(console_path::CONFIG, &key) + "&done=true")),
        Err(error) => retry(context, draft, Some(&key), &error),
    };
    Ok(with_detail(response, format!("entry={key}")))
}

/// The form again. If the entry has changed, the page shows how, and saving again replaces that.
fn retry(
    context: &PageContext<'_>,
    draft: Draft<'_>,
    key: Option<&ConfigKey>,
    error: &ApiError,
) -> HttpResponse {
    let is_edit_conflict = matches!(error, ApiError::Conflict { .. }) && !draft.md5.is_empty();
    let key = key.filter(|key| is_edit_conflict && context.configs.may_read(key));
    let current = key.map(|key| configs::find(context.node, key).ok());
    let (md5, notice) = match &current {
        Some(Some(current)) if current.md5() != draft.md5 => (
            current.md5(),
            html! {
                p.notice role="alert" { "Not saved: someone else has changed this entry. Your text is kept in the form. Saving again replaces their version." }
                details open { summary { "Their version" } pre.content.theirs { (textarea::with_guard(current.content())) } }
            },
        ),
        Some(None) => (
            "",
            html! { p.notice role="alert" { "Not saved: someone else has deleted this entry. Saving again creates it." } },
        ),
        _ => (
            draft.md5,
            html! { p.notice role="alert" { "Saving failed: " (error) } },
        ),
    };
    let content = form(&Draft { md5, ..draft }, &notice);
    let who = account_menu(context);
    let page = layout(TITLE, console_path::CONFIGS, &who, &content);
    let response = html_response(error.status(), page);
    reply::with_result(response, ChangeResult::Refused(error.to_string()))
}

fn form(draft: &Draft<'_>, notice: &Markup) -> Markup {
    let is_new = draft.md5.is_empty();
    let key = record::key(draft.namespace, draft.group, draft.data_id).ok();
    let back = key.filter(|_| !is_new);
    let back = back.map(|key| entry_link(console_path::CONFIG, &key));
    let kinds = KINDS.map(|(kind, _)| kind);
    let is_listed = kinds.contains(&draft.kind) || is_new && draft.kind.is_empty();
    html! {
        (heading(if is_new { "New entry" } else { "Edit entry" }))
        (notice)
        form.editor method="post" action=(console_path::CONFIG_EDIT) autocomplete="off" {
            input type="hidden" name="md5" value=(draft.md5);
            div.fields {
                label { span { "Name (dataId)" } input name="dataId" value=(draft.data_id) required readonly[!is_new]; }
                label { span { "Group" } input name="group" value=(draft.group) required readonly[!is_new]; }
                label { span { "Namespace" } input name="namespace" value=(draft.namespace) required readonly[!is_new]; }
                label { span { "Type" } select name="type" {
                    @if is_new { option value="" { "From the name" } }
                    @if !is_listed {
                        option value=(draft.kind) selected { (draft.kind) }
                    }
                    @for kind in kinds { option value=(kind) selected[kind == draft.kind] { (kind) } }
                } }
                label { span { "Application" } input name="app" value=(draft.app); }
            }
            label { span { "Description" } textarea name="description" rows="2" { (textarea::with_guard(draft.description)) } }
            label { span { "Content" }
                textarea.content name="content" rows="18" required spellcheck="false" autocapitalize="off" {
                    (textarea::with_guard(draft.content))
                }
            }
            p.buttons {
                button { "Save" }
                a.button.quiet href=(back.as_deref().unwrap_or(console_path::CONFIGS)) { "Cancel" }
            }
        }
    }
}
