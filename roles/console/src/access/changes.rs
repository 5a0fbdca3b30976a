//! Turns the forms for users and roles into changes. One that can narrow access has a page with its dry run.

use maud::{Html, html};
use rollcall_admin::api::ApiCall;
use rollcall_admin::auth::audit::with_detail;
use rollcall_admin::operations::access::plan::RoleEdit;
use rollcall_admin::operations::access::{self, AccessChange, AccessOutcome, ChangeOptions};
use rollcall_base::config::MaskedString;
use rollcall_base::config::redaction::redact_echo;
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::{self, ApiError, ChangeResult, ChangeWarnings};
use rollcall_io::host::random_bytes;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::auth::{AccessKey, AdminRole, Pattern, RolePermissions, closed};
use rollcall_protocol::message::ToMessage;

use super::scope::ScopeFields;
use super::{admin_role_name, forms, patterns, permission, role_link, user_link};
use crate::shown::Shown;
use crate::texts::{sentence, text, translated};
use crate::{Frame, PageContext, effects, figures, password, paths, redirect, with_parameter};

/// The fields that select what a change concerns, and the page to return to.
const SUBJECTS: [&str; 8] =
    ["user", "role", "resource", "access", "may", "permission", "pattern", "back"];

/// A change of users or roles that the console offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessAction {
    AddUser,
    RemoveUser,
    SetPassword,
    AddRole,
    RemoveRole,
    Grant,
    Revoke,
    Bind,
    Unbind,
    SetAdminRole,
    AddPattern,
    RemovePattern,
}

impl AccessAction {
    /// Those with a [`confirmation`].
    pub const NARROWING: [Self; 7] = [
        Self::RemoveUser,
        Self::SetPassword,
        Self::RemoveRole,
        Self::Revoke,
        Self::Unbind,
        Self::SetAdminRole,
        Self::RemovePattern,
    ];
    pub const ADDING: [Self; 5] =
        [Self::AddUser, Self::AddRole, Self::Grant, Self::Bind, Self::AddPattern];

    /// The path of both the confirmation page (GET) and the change (POST).
    pub fn path(self) -> &'static str {
        match self {
            Self::AddUser => "/console/users/add",
            Self::RemoveUser => "/console/users/remove",
            Self::SetPassword => "/console/users/password",
            Self::AddRole => "/console/roles/add",
            Self::RemoveRole => "/console/roles/remove",
            Self::Grant => "/console/roles/grant",
            Self::Revoke => "/console/roles/revoke",
            Self::Bind => "/console/roles/bind",
            Self::Unbind => "/console/roles/unbind",
            Self::SetAdminRole => "/console/roles/admin-role",
            Self::AddPattern => "/console/roles/add-pattern",
            Self::RemovePattern => "/console/roles/remove-pattern",
        }
    }

    fn title(self) -> &'static str {
        match self {
            Self::AddUser => text("access.create_user"),
            Self::RemoveUser => text("access.remove_user"),
            Self::SetPassword => text("access.reset_password"),
            Self::AddRole => text("access.create_role"),
            Self::RemoveRole => text("access.remove_role"),
            Self::Grant => text("access.add_permission"),
            Self::Revoke => text("access.revoke_permission"),
            Self::Bind => text("access.bind_role"),
            Self::Unbind => text("access.unbind_role"),
            Self::SetAdminRole => text("access.set_admin_role"),
            Self::AddPattern => text("access.add_pattern"),
            Self::RemovePattern => text("access.remove_pattern"),
        }
    }

    fn change(self, fields: &Params) -> Result<AccessChange, ApiError> {
        let field = |name| {
            Some(trimmed(fields, name)).filter(|it| !it.is_empty()).ok_or(ApiError::missing(name))
        };
        let (user, role) =
            (|| field("user").map(str::to_owned), || field("role").map(str::to_owned));
        Ok(match self {
            Self::AddUser => AccessChange::AddUser {
                name: user()?,
                password: password::new_password(fields)?,
                roles: role().into_iter().collect(),
            },
            Self::RemoveUser => AccessChange::RemoveUser { name: user()? },
            Self::SetPassword => AccessChange::SetPassword {
                name: user()?,
                password: password::new_password(fields)?,
            },
            Self::AddRole => AccessChange::AddRole {
                name: role()?,
                permissions: RolePermissions {
                    may: admin_role(fields)?,
                    ..RolePermissions::default()
                },
            },
            Self::SetAdminRole => AccessChange::EditRole {
                name: role()?,
                edit: RoleEdit::SetAdminRole(admin_role(fields)?),
            },
            Self::AddPattern => {
                let (permission, _) = patterns::permission(fields)?;
                AccessChange::EditRole {
                    name: role()?,
                    edit: RoleEdit::AddPattern(permission, patterns::parse(fields, permission)?),
                }
            }
            Self::RemovePattern => {
                let (permission, _) = patterns::permission(fields)?;
                AccessChange::EditRole {
                    name: role()?,
                    edit: RoleEdit::RemovePattern(permission, field("pattern")?.into()),
                }
            }
            Self::RemoveRole => AccessChange::RemoveRole { name: role()? },
            Self::Grant => {
                AccessChange::Grant { role: role()?, permission: permission::parse(fields)? }
            }
            Self::Revoke => AccessChange::Revoke {
                role: role()?,
                resource: fields.raw("resource").unwrap_or_default().into(),
                action: field("access")?.into(),
            },
            Self::Bind => AccessChange::Bind { user: user()?, role: role()?, creates_role: false },
            Self::Unbind => AccessChange::Unbind { user: user()?, role: role()? },
        })
    }

    /// The page that offers the change, or the one that shows its result.
    fn page(self, fields: &Params, is_done: bool) -> String {
        match (self, is_done) {
            (Self::AddUser, false) | (Self::RemoveUser, true) => paths::USERS.to_owned(),
            (Self::AddRole, false) | (Self::RemoveRole, true) => paths::ROLES.to_owned(),
            (
                Self::AddUser | Self::RemoveUser | Self::SetPassword | Self::Bind | Self::Unbind,
                _,
            ) if trimmed(fields, "back") != "role" => user_link(trimmed(fields, "user")),
            _ => role_link(trimmed(fields, "role")),
        }
    }
}

fn admin_role(fields: &Params) -> Result<AdminRole, ApiError> {
    let may = fields.value("may").map_or(Ok(AdminRole::Nothing), str::parse);
    may.map_err(|why| ApiError::Parameter { name: "may", why })
}

/// The state of the user and the role that a form names. It has no secret.
fn state(context: &PageContext<'_>, fields: &Params) -> Shown {
    let (settings, user) = (context.node.meta(), trimmed(fields, "user"));
    let key = AccessKey::find(&settings, user)
        .map(|it| (it.generation(), it.born_ms, it.power().as_str()));
    let roles = Vec::from_iter(settings.roles().names_of(user));
    let role = settings
        .roles()
        .find(trimmed(fields, "role"))
        .and_then(|it| serde_json::to_string(it).ok());
    Shown::of((key, roles, role))
}

fn trimmed<'a>(fields: &'a Params, name: &str) -> &'a str {
    fields.raw(name).unwrap_or_default().trim()
}

/// The page that names the clients that a change would cut off, and asks for confirmation.
pub async fn confirmation(
    context: &PageContext<'_>,
    call: &ApiCall,
    action: AccessAction,
) -> HttpResponse {
    let fields = context.params;
    let form = confirmation_form(context, action, fields);
    let outcome = match dry_run(context, call, action).await {
        Ok(outcome) => outcome,
        Err(error) => return failure(context, action, fields, &error, &html! {}),
    };
    let content = html! { section.ask {
        h1 { (sentence!("access.question", action = action.title())) }
        (subject(context, action, fields))
        @if outcome.cut_offs.is_empty() { p { (text("access.no_cut_off")) } }
        (effects::list(&[outcome.cut_offs, outcome.warnings].concat()))
        (form)
    } };
    Frame::USERS.titled(text("common.confirm")).render(context, &content)
}

async fn dry_run(
    context: &PageContext<'_>,
    call: &ApiCall,
    action: AccessAction,
) -> Result<AccessOutcome, ApiError> {
    let change = match action {
        // Any other password cuts off the same clients.
        AccessAction::SetPassword => AccessChange::SetPassword {
            name: trimmed(context.params, "user").into(),
            password: MaskedString::new(u128::from_le_bytes(random_bytes()).to_string()),
        },
        _ => action.change(context.params)?,
    };
    let options = ChangeOptions { is_dry_run: true, anyway: false };
    Ok(access::change(context.node, &call.access, &change, options).await?)
}

fn subject(context: &PageContext<'_>, action: AccessAction, fields: &Params) -> Html {
    let [user, role, resource, access, _, _, pattern, _] =
        SUBJECTS.map(|name| trimmed(fields, name));
    let (members, may) = context
        .node
        .meta()
        .roles()
        .find(role)
        .map_or((0, AdminRole::Nothing), |it| (it.members.len(), it.permissions.may));
    let key = if members == 1 { "access.member_count_one" } else { "access.member_count_many" };
    let members = sentence!(key, count = figures::count(members as u64));
    let (user, role) = (html! { b { (user) } }, html! { b { (role) } });
    let whole_role = html! { (role) span.soft { (members) } };
    html! {
        p.subject { @match action {
            AccessAction::RemoveRole => { (whole_role) }
            AccessAction::Revoke => { (sentence!("access.revoke_subject", permission = html! { code { (resource) " " (access) } }, role = whole_role)) }
            AccessAction::Unbind => { (sentence!("access.unbind_subject", role = role, user = user)) }
            AccessAction::RemovePattern => {
                @let title = patterns::permission(fields).map_or("", |it| it.1);
                (sentence!("access.revoke_subject", permission = html! { (title) " " code { (translated(Pattern::from(pattern))) } }, role = whole_role))
            }
            AccessAction::SetAdminRole => {
                @let [before, after] = [may, admin_role(fields).unwrap_or(may)].map(|it| html! { b { (admin_role_name(it)) } });
                (sentence!("access.admin_role_subject", before = before, after = after, role = whole_role))
            }
            _ => { (user) }
        } }
        @if action == AccessAction::SetPassword { p { (text("access.reset_password_effect")) } }
    }
}

fn confirmation_form(context: &PageContext<'_>, action: AccessAction, fields: &Params) -> Html {
    html! { form.stacked method="post" action=(state(context, fields).bind(action.path())) {
        @for name in SUBJECTS { @if let Some(value) = fields.raw(name) { input type="hidden" name=(name) value=(value); } }
        @if action == AccessAction::SetPassword { (password::new_fields()) }
        button.grave { (action.title()) }
        a.button.quiet href=(action.page(fields, false)) { (text("common.cancel")) }
    } }
}

/// Makes the change in a form. Its body is not logged, so the response names its subjects for the audit log.
pub async fn submit(
    context: &PageContext<'_>,
    call: &ApiCall,
    action: AccessAction,
) -> Result<HttpResponse, ApiError> {
    let fields = password::parse_form(&call.request)?;
    let response = match apply(context, call, action, &fields).await {
        Ok(outcome) => success(context, action, &fields, outcome),
        Err(error) => {
            let form = match action {
                AccessAction::AddUser => {
                    let is_first =
                        !context.requires_keys && !closed::is_closed(&context.node.meta());
                    forms::add_user(context, &fields, is_first)
                }
                AccessAction::AddRole => forms::add_role(&fields),
                AccessAction::Grant => permission::form(
                    &ScopeFields::new(context).await,
                    trimmed(&fields, "role"),
                    &fields,
                ),
                AccessAction::AddPattern => patterns::form(
                    &ScopeFields::new(context).await,
                    trimmed(&fields, "role"),
                    &fields,
                ),
                AccessAction::SetPassword => confirmation_form(context, action, &fields),
                _ => html! {},
            };
            failure(context, action, &fields, &error, &form)
        }
    };
    let logged = [
        "user",
        "role",
        "may",
        "resource",
        "permission",
        "pattern",
        "namespace",
        "otherNamespace",
        "group",
        "kind",
        "name",
        "access",
        "anyway",
    ];
    let logged = fields.pairs().filter(|(name, value)| logged.contains(name) && !value.is_empty());
    let logged: Vec<_> =
        logged.map(|(name, value)| format!("{name}={}", value.escape_debug())).collect();
    Ok(with_detail(response, logged.join("&")))
}

async fn apply(
    context: &PageContext<'_>,
    call: &ApiCall,
    action: AccessAction,
    fields: &Params,
) -> Result<AccessOutcome, ApiError> {
    Shown::check(context, async || Ok(state(context, fields))).await?;
    let change = action.change(fields)?;
    if matches!(action, AccessAction::Grant | AccessAction::AddPattern) {
        ScopeFields::new(context).await.check(fields)?;
    }
    let anyway = action == AccessAction::AddUser && fields.value("anyway").is_some();
    let options = ChangeOptions { is_dry_run: false, anyway };
    Ok(access::change(context.node, &call.access, &change, options).await?)
}

fn success(
    context: &PageContext<'_>,
    action: AccessAction,
    fields: &Params,
    outcome: AccessOutcome,
) -> HttpResponse {
    let page = with_parameter(&action.page(fields, true), "done", "true");
    let lines: Vec<_> = outcome.warnings.into_iter().chain(outcome.cut_offs).collect();
    let mut response = redirect(&effects::remember(context, &page, &lines));
    response.extensions_mut().insert(ChangeWarnings(lines));
    reply::with_result(response, ChangeResult::Applied(outcome.affected))
}

fn failure(
    context: &PageContext<'_>,
    action: AccessAction,
    fields: &Params,
    error: &ApiError,
    form: &Html,
) -> HttpResponse {
    let content = html! { section.ask {
        h1 { (action.title()) }
        p.notice role="alert" { (sentence!("access.failed", error = redact_echo(&translated(error)))) }
        (form)
        p { a href=(action.page(fields, false)) { (text("access.back")) } }
    } };
    reply::with_result(
        Frame::USERS.render_with(error.status(), context, &content),
        ChangeResult::Refused(error.to_message()),
    )
}
