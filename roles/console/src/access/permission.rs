//! A permission of Nacos, `NAMESPACE:GROUP:TYPE/NAME` with an action, as the fields of a form and the cells of a row.

use maud::{Html, html};
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_meta_core::auth::NacosPermission;
use rollcall_protocol::message;
use rollcall_protocol::nacos::PUBLIC_NAMESPACE;

use super::changes::AccessAction;
use super::forms::select;
use super::scope::{self, ANY, ScopeFields};
use crate::texts::{sentence, text};

const KINDS: [(&str, &str); 3] = [
    (ANY, "access.kind_any"),
    ("naming", "access.kind_services"),
    ("config", "access.kind_configs"),
];
const ACTIONS: [(&str, &str); 4] = [
    ("r", "access.action_read"),
    ("rw", "access.action_read_write"),
    ("w", "access.action_write"),
    (NacosPermission::PROPOSE, "access.action_propose"),
];

/// The permission in the fields of [`form`].
pub(super) fn parse(fields: &Params) -> Result<NacosPermission, ApiError> {
    let [namespace, group, name] = scope::parse(fields)?;
    let kind = fields.required("kind")?;
    let parts = [("namespace", namespace), ("group", group), ("kind", kind)];
    if let Some((name, _)) = parts.into_iter().find(|it| it.1.contains(':')) {
        return Err(ApiError::Parameter {
            name,
            why: message!("permission_part_colon", "must not contain a colon"),
        });
    }
    let namespace = if namespace == PUBLIC_NAMESPACE { "" } else { namespace };
    let resource = match (kind, name) {
        (ANY, ANY) => format!("{namespace}:{group}:*"),
        (kind, name) => format!("{namespace}:{group}:{kind}/{name}"),
    };
    NacosPermission::with_any_action(&resource, fields.required("access")?, false).map_err(|why| {
        ApiError::Invalid {
            why: message!(
                "permission_form_invalid",
                "invalid permission {resource:?}: {why}",
                resource,
                why
            ),
        }
    })
}

/// The form that adds a permission to a role.
pub(super) fn form(scope: &ScopeFields<'_>, role: &str, fields: &Params) -> Html {
    html! { form.stacked method="post" action=(AccessAction::Grant.path()) autocomplete="off" {
        input type="hidden" name="role" value=(role);
        (scope.render(fields, &html! {
            (select(text("access.applies_to"), "kind", &KINDS.map(labeled), fields))
            (select(text("access.action"), "access", &ACTIONS.map(labeled), fields))
        }))
        p.soft { (sentence!("access.permission_note")) }
        button { (text("access.add_permission")) }
    } }
}

/// The namespace, the group, the kind, the name and the action.
pub(super) fn cells(permission: &NacosPermission) -> Html {
    let mut parts = permission.resource.splitn(3, ':');
    let [namespace, group, rest] = [(); 3].map(|()| parts.next().unwrap_or(ANY));
    let (kind, name) = rest.split_once('/').unwrap_or((ANY, rest));
    html! {
        th scope="row" { @if namespace.is_empty() { (PUBLIC_NAMESPACE) } @else { (namespace) } }
        td data-before=(text("common.group")) { code { (group) } }
        td { (label(&KINDS, kind)) }
        td data-before=(text("access.cell_named")) { code { (name) } }
        td { (label(&ACTIONS, &permission.action)) }
    }
}

/// An option with the text of its key.
fn labeled((value, key): (&'static str, &'static str)) -> (&'static str, &'static str) {
    (value, text(key))
}

fn label<'a>(options: &[(&str, &'static str)], value: &'a str) -> &'a str {
    options.iter().find(|it| it.0 == value).map_or(value, |it| text(it.1))
}
