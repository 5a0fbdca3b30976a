//! The patterns of a role, as the commands also write them: their table, and the form that adds one.

use maud::{Html, html};
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_meta_core::auth::{Pattern, PatternSet, Permission};
use rollcall_protocol::message;
use rollcall_protocol::nacos::tools::{instance_id, namespace_name};

use super::changes::AccessAction;
use super::forms::select;
use super::scope::{self, ScopeFields};
use crate::paging::List;
use crate::texts::text;
use crate::{PageContext, link};

const PATTERNS: List = List::new("patterns", "patternsOffset");
const SEPARATOR: &str = "#@#";
/// The keys of the titles of [`Permission::ALL`].
pub(super) const TITLES: [&str; 5] = [
    "access.may_publish",
    "access.may_subscribe",
    "access.may_read",
    "access.may_write",
    "common.may_propose_config",
];
/// Their values in the field `permission`.
const VALUES: [&str; 5] = ["publish", "subscribe", "readConfig", "writeConfig", "proposeConfig"];

/// The permission in a form, and its title.
pub(super) fn permission(fields: &Params) -> Result<(Permission, &'static str), ApiError> {
    let index = VALUES.iter().position(|it| fields.raw("permission") == Some(it));
    index.map(|it| (Permission::ALL[it], text(TITLES[it]))).ok_or(ApiError::missing("permission"))
}

/// The pattern in the fields of [`form`].
pub(super) fn parse(fields: &Params, permission: Permission) -> Result<Pattern, ApiError> {
    let parts @ [namespace, group, name] = scope::parse(fields)?;
    let limit = limits::NAME_BYTES_MAX;
    // A command separates patterns with commas.
    let is_valid = |it: &str| {
        it.len() <= limit
            && !it.contains(SEPARATOR)
            && !it.contains(|it: char| it == ',' || it.is_control())
    };
    if !parts.into_iter().all(is_valid) {
        return Err(ApiError::Invalid {
            why: message!(
                "pattern_part_invalid",
                "each field takes one name of up to {limit} bytes, without commas or separators",
                limit
            ),
        });
    }
    let is_for_services = matches!(permission, Permission::Publish | Permission::Subscribe);
    let namespace = if is_for_services { instance_id(namespace) } else { namespace };
    let pattern = [name, namespace, group].join(SEPARATOR);
    Ok(Pattern::from(pattern.trim_end_matches("#@#*")))
}

pub(super) fn form(scope: &ScopeFields<'_>, role: &str, fields: &Params) -> Html {
    let options = Vec::from_iter(VALUES.into_iter().zip(TITLES.map(text)));
    html! { form.stacked method="post" action=(AccessAction::AddPattern.path()) autocomplete="off" {
        input type="hidden" name="role" value=(role);
        (scope.render(fields, &select(text("access.action"), "permission", &options, fields)))
        button { (text("access.add_pattern")) }
    } }
}

pub(super) fn table(
    context: &PageContext<'_>,
    role: &str,
    patterns: &PatternSet,
) -> Result<Html, ApiError> {
    let rows = Permission::ALL
        .into_iter()
        .enumerate()
        .flat_map(|(index, it)| patterns.of(it).iter().map(move |it| (index, it)));
    PATTERNS.show(context, rows.collect(), |it| it.1.to_string(), |shown| html! { div.wide { table {
        thead { tr {
            @for title in ["access.action", "common.namespace", "common.timeline_group", "access.name"] { th scope="col" { (text(title)) } }
            th scope="col" { span.unseen { (text("common.actions")) } }
        } }
        tbody { @for (index, pattern) in shown { tr {
            @let [name, namespace, group] = pattern.parts();
            th scope="row" { (text(TITLES[*index])) }
            td data-before=(text("access.cell_namespace")) { code { (namespace_name(namespace)) } }
            td data-before=(text("common.group")) { code { (group) } }
            td data-before=(text("access.cell_named")) { code { (name) } }
            td.actions {
                a href=(link(AccessAction::RemovePattern.path(), &[("role", role), ("permission", VALUES[*index]), ("pattern", &pattern.to_string())])) {
                    (text("access.remove_pattern_link")) span.unseen { " " (name) }
                }
            }
        } } }
    } } })
}
