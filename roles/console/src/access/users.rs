//! The list of users, and the page of one. Keys with a generated secret are listed too, because they can have roles.

use maud::{Html, html};
use rollcall_admin::operations::access::AccessError;
use rollcall_admin::queries::keys::current_guard;
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_meta_core::MetaState;
use rollcall_meta_core::auth::{ANONYMOUS, AccessKey, EffectiveKey, Permission};
use rollcall_protocol::message::ToMessage;

use super::changes::AccessAction;
use super::{
    admin_role_badge, await_change, done_notice, forms, list_heading, name, permission_list,
    role_link, user_link,
};
use crate::paging::List;
use crate::parts::pane;
use crate::texts::{sentence, text};
use crate::{PageContext, link, paths};

const USERS: List = List::new("users", "usersOffset");
const ROLES: List = List::new("roles", "rolesOffset");

/// `/console/users?users=&usersOffset=`.
pub async fn list(context: &PageContext<'_>) -> Result<Html, ApiError> {
    await_change(context).await?;
    let meta_state = context.node.meta();
    let guard = current_guard(&meta_state, false);
    let names = guard.keys().names();
    let count = names.len();
    let table = USERS.show(context, names, ToString::to_string, |shown| html! { div.wide { table {
        thead { tr { @for title in ["access.name", "common.roles", "common.admin_role", "access.credential"] { th scope="col" { (text(title)) } } } }
        tbody { @for name in shown { (row(&meta_state, name)) } }
    } } })?;
    Ok(html! {
        (list_heading(context))
        (pane(text("common.users"), Some(count), &table))
        (pane(text("access.new_user"), None, &forms::add_user(context, &Params::default(), false)))
    })
}

fn row(meta_state: &MetaState, name: &str) -> Html {
    html! { @if let Some(key) = EffectiveKey::find(meta_state, name) { tr {
        th scope="row" { a href=(user_link(name)) { (name) } }
        td.metadata { @for (index, role) in meta_state.roles().names_of(name).enumerate() {
            @if index > 0 { ", " } a href=(role_link(role)) { (role) }
        } }
        td { (admin_role_badge(key.power())) }
        td.soft { (credential(name, &key)) }
    } } }
}

fn credential(name: &str, key: &AccessKey) -> &'static str {
    match key.password_hash {
        Some(_) => text("access.credential_password"),
        None if name == ANONYMOUS => text("common.none"),
        None => text("access.credential_generated"),
    }
}

/// `/console/user?user=`.
pub async fn show(context: &PageContext<'_>) -> Result<Html, ApiError> {
    await_change(context).await?;
    let (user, meta_state) = (name(context, "user")?, context.node.meta());
    let key = EffectiveKey::find(&meta_state, user).ok_or_else(|| ApiError::NoSuchItem {
        why: AccessError::UnknownUser(user.to_owned()).to_message(),
    })?;
    let roles: Vec<_> = meta_state.roles().names_of(user).collect();
    let count = roles.len();
    let roles = ROLES.show(context, roles, ToString::to_string, |shown| html! { div.wide { table {
        thead { tr { th scope="col" { (text("access.role")) } th scope="col" { span.unseen { (text("common.actions")) } } } }
        tbody { @for role in shown { tr {
            th scope="row" { a href=(role_link(role)) { (role) } }
            td.actions { a href=(link(AccessAction::Unbind.path(), &[("user", user), ("role", role)])) { (text("access.unbind_link")) span.unseen { " " (role) } } }
        } } }
    } } })?;
    let permissions = html! {
        p.soft { (text("access.user_permissions")) }
        (permission_list(Permission::ALL.map(|it| key.patterns(it)), key.power()))
    };
    let action = |action: AccessAction| link(action.path(), &[("user", user)]);
    Ok(html! {
        p.path { a href=(paths::USERS) { (text("common.users")) } }
        h1.name { (user) }
        (done_notice(context))
        p.controls {
            span.soft { (sentence!("access.credential_is", kind = credential(user, &key))) }
            @if key.password_hash.is_some() { a href=(action(AccessAction::SetPassword)) { (text("access.reset_password_link")) } }
            a href=(action(AccessAction::RemoveUser)) { (text("access.remove_user_link")) }
        }
        (pane(text("common.roles"), Some(count), &html! { (roles) (forms::bind_role(context, user)) }))
        (pane(text("access.permissions"), None, &permissions))
    })
}
