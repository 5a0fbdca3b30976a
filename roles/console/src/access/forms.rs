//! The forms that create and bind users and roles. After a failure they keep `fields`, except for passwords.

use maud::{Html, html};
use rollcall_base::http::params::Params;
use rollcall_meta_core::auth::AdminRole;

use super::admin_role_name;
use super::changes::AccessAction;
use crate::texts::text;
use crate::{PageContext, password};

/// A list of values with their labels.
pub(super) fn select(label: &str, name: &str, options: &[(&str, &str)], fields: &Params) -> Html {
    html! { label { span { (label) } select name=(name) {
        @for (value, label) in options { option value=(value) selected[fields.raw(name) == Some(*value)] { (label) } }
    } } }
}

fn role_field(context: &PageContext<'_>, first: Option<(&str, &str)>, fields: &Params) -> Html {
    let meta_state = context.node.meta();
    let roles = meta_state.roles().iter().map(|(name, _)| (name, name));
    select(text("access.role"), "role", &Vec::from_iter(first.into_iter().chain(roles)), fields)
}

/// `locks_out` asks to confirm that the first user locks out the clients without a key.
pub(super) fn add_user(context: &PageContext<'_>, fields: &Params, locks_out: bool) -> Html {
    html! { form.stacked method="post" action=(AccessAction::AddUser.path()) autocomplete="off" {
        div.fields {
            label { span { (text("access.user_name")) } input name="user" value=[fields.raw("user")] required autocapitalize="none" spellcheck="false"; }
            (password::new_fields())
            (role_field(context, Some(("", text("access.option_none"))), fields))
        }
        @if locks_out { label.check { input type="checkbox" name="anyway" value="true"; (text("access.lock_out")) } }
        button { (text("access.create_user")) }
    } }
}

pub(super) fn add_role(fields: &Params) -> Html {
    let admin_roles = AdminRole::ALL.map(|it| (it.as_str(), admin_role_name(it)));
    html! { form.stacked method="post" action=(AccessAction::AddRole.path()) autocomplete="off" {
        div.fields {
            label { span { (text("access.role_name")) } input name="role" value=[fields.raw("role")] required; }
            (select(text("common.admin_role"), "may", &admin_roles, fields))
        }
        p.soft { (text("access.admin_role_note")) }
        button { (text("access.create_role")) }
    } }
}

/// On the page of a user.
pub(super) fn bind_role(context: &PageContext<'_>, user: &str) -> Html {
    html! { @if context.node.meta().roles().iter().next().is_some() {
        form.search method="post" action=(AccessAction::Bind.path()) {
            input type="hidden" name="user" value=(user);
            (role_field(context, Some(("", text("access.choose_role"))), &Params::default()))
            button { (text("access.bind_role")) }
        }
    } }
}

/// On the page of a role.
pub(super) fn bind_user(role: &str) -> Html {
    html! { form.search method="post" action=(AccessAction::Bind.path()) autocomplete="off" {
        input type="hidden" name="role" value=(role);
        input type="hidden" name="back" value="role";
        label { span { (text("access.user_name")) } input name="user" required autocapitalize="none" spellcheck="false"; }
        button { (text("access.bind_user")) }
    } }
}

/// On the page of a role. It leads to a confirmation.
pub(super) fn admin_role(role: &str, current: AdminRole) -> Html {
    html! {
        p.soft { (text("access.admin_role_note")) }
        form.search action=(AccessAction::SetAdminRole.path()) {
            input type="hidden" name="role" value=(role);
            label { span { (text("common.admin_role")) } select name="may" {
                @for it in AdminRole::ALL { option value=(it.as_str()) selected[it == current] { (admin_role_name(it)) } }
            } }
            button { (text("access.ask_admin_role")) }
        }
    }
}
