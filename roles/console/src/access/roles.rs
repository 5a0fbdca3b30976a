//! The list of roles, and the page of one with its permissions and members.

use maud::{Html, html};
use rollcall_admin::operations::access::AccessError;
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_meta_core::auth::{AccessRole, NacosPermission};
use rollcall_protocol::message::ToMessage;

use super::changes::AccessAction;
use super::scope::ScopeFields;
use super::{
    admin_role_badge, await_change, done_notice, forms, list_heading, name, patterns, permission,
    role_link, user_link,
};
use crate::paging::List;
use crate::parts::pane;
use crate::texts::text;
use crate::{PageContext, figures, link, paths};

const ROLES: List = List::new("roles", "rolesOffset");
const MEMBERS: List = List::new("users", "usersOffset");
const PERMISSIONS: List = List::new("permissions", "permissionsOffset");

/// `/console/roles?roles=&rolesOffset=`.
pub async fn list(context: &PageContext<'_>) -> Result<Html, ApiError> {
    await_change(context).await?;
    let meta_state = context.node.meta();
    let roles: Vec<_> = meta_state.roles().iter().collect();
    let count = roles.len();
    let table = ROLES.show(context, roles, |(name, _)| name.to_string(), |shown| html! { div.wide { table {
        thead { tr { th scope="col" { (text("access.name")) } th.number scope="col" { (text("access.members")) } th scope="col" { (text("common.admin_role")) } } }
        tbody { @for (name, role) in shown { tr {
            th scope="row" { a href=(role_link(name)) { (name) } }
            td.number data-before=(text("access.cell_members")) { (figures::count(role.members.len() as u64)) }
            td { (admin_role_badge(role.permissions.may)) }
        } } }
    } } })?;
    Ok(html! {
        (list_heading(context))
        (pane(text("common.roles"), Some(count), &table))
        (pane(text("access.new_role"), None, &forms::add_role(&Params::default())))
    })
}

/// `/console/role?role=`.
pub async fn show(context: &PageContext<'_>) -> Result<Html, ApiError> {
    await_change(context).await?;
    let scope = ScopeFields::new(context).await;
    let (name, meta_state) = (name(context, "role")?, context.node.meta());
    let role = meta_state.roles().find(name);
    let role = role.ok_or_else(|| ApiError::NoSuchItem {
        why: AccessError::UnknownRole(name.to_owned()).to_message(),
    })?;
    let (own, nacos) = (&role.permissions.patterns, &role.permissions.nacos);
    let granted = html! {
        (PERMISSIONS.show(context, nacos.iter().collect(), |it| it.resource.to_string(), |it| permissions(name, it))?)
        (permission::form(&scope, name, &Params::default()))
    };
    let others = html! {
        p.soft { (text("access.other_permissions_note")) }
        (patterns::table(context, name, own)?)
        details { summary { (text("access.new_pattern")) } (patterns::form(&scope, name, &Params::default())) }
    };
    Ok(html! {
        p.path { a href=(paths::ROLES) { (text("common.roles")) } }
        h1.name { (name) }
        (done_notice(context))
        p.controls { a href=(link(AccessAction::RemoveRole.path(), &[("role", name)])) { (text("access.remove_role_link")) } }
        (pane(text("access.permissions"), Some(nacos.len()), &granted))
        (pane(text("access.other_permissions"), None, &others))
        (pane(text("common.admin_role"), None, &forms::admin_role(name, role.permissions.may)))
        (pane(text("access.members"), Some(role.members.len()), &members(context, name, role)?))
    })
}

fn permissions(role: &str, shown: &[&NacosPermission]) -> Html {
    html! { div.wide { table {
        thead { tr {
            @for title in ["common.namespace", "common.timeline_group", "access.applies_to", "access.name", "access.action"] { th scope="col" { (text(title)) } }
            th scope="col" { span.unseen { (text("common.actions")) } }
        } }
        tbody { @for it in shown { tr {
            (permission::cells(it))
            td.actions {
                a href=(link(AccessAction::Revoke.path(), &[("role", role), ("resource", &it.resource), ("access", &it.action)])) {
                    (text("access.revoke_link")) span.unseen { " " (it.resource) }
                }
            }
        } } }
    } } }
}

fn members(context: &PageContext<'_>, name: &str, role: &AccessRole) -> Result<Html, ApiError> {
    let table = MEMBERS.show(context, role.members.iter().collect(), ToString::to_string, |shown| html! { div.wide { table {
        thead { tr { th scope="col" { (text("access.user")) } th scope="col" { span.unseen { (text("common.actions")) } } } }
        tbody { @for user in shown { tr {
            th scope="row" { a href=(user_link(user)) { (user) } }
            td.actions { a href=(link(AccessAction::Unbind.path(), &[("role", name), ("user", user), ("back", "role")])) { (text("access.unbind_link")) span.unseen { " " (user) } } }
        } } }
    } } })?;
    Ok(html! { (table) (forms::bind_user(name)) })
}
