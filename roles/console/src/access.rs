//! The administrators' pages for users and roles.

pub mod changes;
mod forms;
mod patterns;
mod permission;
pub mod roles;
mod scope;
pub mod users;

use maud::{Html, html};
use rollcall_admin::operations::settings::require_current;
use rollcall_base::http::reply::ApiError;
use rollcall_meta_core::auth::{AdminRole, Pattern};

use super::texts::{text, translated};
use super::{PageContext, effects, link, parts, paths};

/// Behind a balancer, the page after a change may come from a node that lacks it.
async fn await_change(context: &PageContext<'_>) -> Result<(), ApiError> {
    if context.value("done").is_some() {
        require_current(context.node).await?;
    }
    Ok(())
}

/// The name in a parameter. Unlike other values, it may be `null`.
fn name<'a>(context: &PageContext<'a>, parameter: &'static str) -> Result<&'a str, ApiError> {
    context.params.raw(parameter).ok_or(ApiError::missing(parameter))
}

fn user_link(name: &str) -> String {
    link(paths::USER, &[("user", name)])
}

fn role_link(name: &str) -> String {
    link(paths::ROLE, &[("role", name)])
}

/// The top of the two lists.
fn list_heading(context: &PageContext<'_>) -> Html {
    html! {
        h1 { (text("access.title")) }
        (done_notice(context))
        nav.tabs aria-label=(text("common.lists")) { @for (path, title) in [(paths::USERS, "common.users"), (paths::ROLES, "common.roles")] {
            a href=(path) aria-current=[(path == context.path()).then_some("page")] { (text(title)) }
        } }
    }
}

fn done_notice(context: &PageContext<'_>) -> Html {
    html! { @if context.value("done").is_some() { (parts::done_notice(0)) (effects::recall(context)) } }
}

fn admin_role_name(role: AdminRole) -> &'static str {
    match role {
        AdminRole::Nothing => text("access.option_none"),
        AdminRole::Read => text("access.admin_role_read"),
        AdminRole::Operate => text("access.admin_role_operate"),
        AdminRole::Administer => text("access.admin_role_administer"),
    }
}

pub(super) fn admin_role_badge(role: AdminRole) -> Html {
    html! { @if role > AdminRole::Nothing { span.badge { (admin_role_name(role)) } } }
}

/// The patterns of [all permissions](rollcall_meta_core::auth::Permission::ALL), and the admin role.
fn permission_list(patterns: [&[Pattern]; 5], may: AdminRole) -> Html {
    html! { dl.pairs {
        @for (title, patterns) in patterns::TITLES.into_iter().zip(patterns) { div {
            dt { (text(title)) }
            @for pattern in patterns { dd { code { (translated(pattern)) } } }
            @if patterns.is_empty() { dd.soft { (text("access.no_pattern")) } }
        } }
        div { dt { (text("common.admin_role")) } dd { @if may > AdminRole::Nothing { (admin_role_badge(may)) } @else { span.soft { (text("common.none")) } } } }
    } }
}
