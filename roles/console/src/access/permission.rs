//! A permission of Nacos, `NAMESPACE:GROUP:TYPE/NAME` with an action, as the fields of a form and the cells of a row.

use maud::{Markup, html};
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_meta_core::auth::NacosPermission;
use rollcall_protocol::nacos::PUBLIC_NAMESPACE;

use super::changes::AccessAction;
use super::forms::select;
use crate::texts::{sentence, text};
use crate::{PageContext, namespaces};

const ANY: &str = "*";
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

/// The permission in the fields of [`form`]. No empty field stands for `*`.
pub(super) fn parse(fields: &Params) -> Result<NacosPermission, ApiError> {
    let field = |name| {
        fields.raw(name).map(str::trim).filter(|it| !it.is_empty()).ok_or(ApiError::missing(name))
    };
    let part = |name| match field(name)? {
        text if text.contains(':') => {
            Err(ApiError::Parameter { name, why: "must not contain a colon".to_owned() })
        }
        text => Ok(text),
    };
    let namespace =
        Some(part("namespace")?).filter(|it| *it != PUBLIC_NAMESPACE).unwrap_or_default();
    let group = part("group")?;
    let resource = match (part("kind")?, field("name")?) {
        (ANY, ANY) => format!("{namespace}:{group}:*"),
        (kind, name) => format!("{namespace}:{group}:{kind}/{name}"),
    };
    NacosPermission::with_any_action(&resource, field("access")?, false)
        .map_err(|why| ApiError::Invalid { why: format!("invalid permission {resource:?}: {why}") })
}

/// The form that adds a permission to a role.
pub(super) fn form(context: &PageContext<'_>, role: &str, fields: &Params) -> Markup {
    html! { form.stacked method="post" action=(AccessAction::Grant.path()) autocomplete="off" {
        input type="hidden" name="role" value=(role);
        div.fields {
            label { span { (text("common.namespace_id")) } input name="namespace" value=[fields.raw("namespace")] list="namespaces" required; }
            label { span { (text("common.timeline_group")) } input name="group" value=(fields.raw("group").unwrap_or(ANY)) required; }
            (select(text("access.applies_to"), "kind", &KINDS.map(labeled), fields))
            label { span { (text("access.resource_name")) } input name="name" value=(fields.raw("name").unwrap_or(ANY)) required; }
            (select(text("access.action"), "access", &ACTIONS.map(labeled), fields))
        }
        datalist #namespaces { (namespaces::suggestions(context)) }
        p.soft { (sentence!("access.permission_note")) }
        button { (text("access.add_permission")) }
    } }
}

/// The namespace, the group, the kind, the name and the action.
pub(super) fn cells(permission: &NacosPermission) -> Markup {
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
