//! The link that leads from an error back to what the request was about.

use maud::{Html, html};
use rollcall_base::config::redaction::redact_url;
use rollcall_base::http::params::Params;
use rollcall_protocol::model::names::DataInfoId;

use super::texts::text;
use super::{Frame, ROOT, link, parts, paths};

/// The beginnings of paths, the list to which their pages belong, and the key of its label. The first match counts.
const LISTS: [(&[&str], &str, &str); 6] = [
    (&[paths::NAMESPACE], paths::NAMESPACES, "frame.back_to_namespaces"),
    (&[paths::CONFIG], paths::CONFIGS, "frame.back_to_entries"),
    (&["/console/service", paths::INSTANCE], Frame::SERVICES.menu_path, "frame.back_to_services"),
    (&[paths::USER], paths::USERS, "frame.back_to_users"),
    (&[paths::ROLE], paths::ROLES, "frame.back_to_roles"),
    (
        &["/console/clients/", "/console/pushing/", "/console/moves/"],
        Frame::ADMIN.menu_path,
        "frame.back_to_admin",
    ),
];

/// `request` is the path and the query of the request that has failed.
pub(super) fn links(request: &str) -> Html {
    let (path, query) = request.split_once('?').unwrap_or((request, ""));
    let is_list = |(starts, list, _): &(&[&str], &str, _)| {
        starts.iter().any(|it| path.starts_with(it)) && (path != *list || !query.is_empty())
    };
    let (list, label) =
        LISTS.into_iter().find(is_list).map_or((ROOT, "frame.back"), |it| (it.1, it.2));
    html! { p.controls {
        @if let Some((page, label)) = subject(path, &Params::from_query(Some(query))) { a href=(redact_url(&page)) { (text(label)) } }
        a href=(list) { (text(label)) }
    } }
}

/// The page of the entry or the service, unless that is the one that has failed.
fn subject(path: &str, params: &Params) -> Option<(String, &'static str)> {
    let given = |name| params.raw(name).unwrap_or_default();
    if path.starts_with(paths::INSTANCE) {
        let service =
            DataInfoId::new(params.value("service")?, given("instanceId"), given("group"));
        return Some((parts::service_link(&service), "frame.back_to_service"));
    }
    path.strip_prefix(paths::CONFIG)?.strip_prefix('/').and(params.value("dataId"))?;
    let key = ["namespace", "group", "dataId"].map(|name| (name, given(name)));
    Some((link(paths::CONFIG, &key), "frame.back_to_entry"))
}
