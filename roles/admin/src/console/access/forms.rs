//! The forms that create and bind users and roles. After a failure they keep `fields`, except for passwords.

use maud::{Markup, html};
use rollcall_base::http::params::Params;
use rollcall_meta_core::auth::AdminRole;

use super::changes::AccessAction;
use crate::console::{PageContext, password};

/// A list of values with their labels.
pub(super) fn select(label: &str, name: &str, options: &[(&str, &str)], fields: &Params) -> Markup {
    html! { label { span { (label) } select name=(name) {
        @for (value, label) in options { option value=(value) selected[fields.raw(name) == Some(*value)] { (label) } }
    } } }
}

fn role_field(context: &PageContext<'_>, first: Option<(&str, &str)>, fields: &Params) -> Markup {
    let meta_state = context.node.meta();
    let roles = meta_state.roles().iter().map(|(name, _)| (name, name));
    select("Role", "role", &Vec::from_iter(first.into_iter().chain(roles)), fields)
}

/// `locks_out` asks to confirm that the first user locks out the clients without a key.
pub(super) fn add_user(context: &PageContext<'_>, fields: &Params, locks_out: bool) -> Markup {
    html! { form.stacked method="post" action=(AccessAction::AddUser.path()) autocomplete="off" {
        div.fields {
            label { span { "User name" } input name="user" value=[fields.raw("user")] required autocapitalize="none" spellcheck="false"; }
            (password::new_fields())
            (role_field(context, Some(("", "None")), fields))
        }
        @if locks_out { label.check { input type="checkbox" name="anyway" value="true"; "Lock out the clients that have no key" } }
        button { "Create user" }
    } }
}

pub(super) fn add_role(fields: &Params) -> Markup {
    let admin_roles = AdminRole::ALL
        .map(|it| (it.as_str(), if it == AdminRole::Nothing { "None" } else { it.as_str() }));
    html! { form.stacked method="post" action=(AccessAction::AddRole.path()) autocomplete="off" {
        div.fields {
            label { span { "Role name" } input name="role" value=[fields.raw("role")] required; }
            (select("Admin role", "may", &admin_roles, fields))
        }
        p.soft { "An admin role applies to the whole cluster, and shows every namespace. A team needs none." }
        button { "Create role" }
    } }
}

/// On the page of a user.
pub(super) fn bind_role(context: &PageContext<'_>, user: &str) -> Markup {
    html! { @if context.node.meta().roles().iter().next().is_some() {
        form.search method="post" action=(AccessAction::Bind.path()) {
            input type="hidden" name="user" value=(user);
            (role_field(context, Some(("", "Choose a role")), &Params::default()))
            button { "Bind role" }
        }
    } }
}

/// On the page of a role.
pub(super) fn bind_user(role: &str) -> Markup {
    html! { form.search method="post" action=(AccessAction::Bind.path()) autocomplete="off" {
        input type="hidden" name="role" value=(role);
        input type="hidden" name="back" value="role";
        label { span { "User name" } input name="user" required autocapitalize="none" spellcheck="false"; }
        button { "Bind user" }
    } }
}
