//! The page that lists the listeners of an entry on all nodes.

use maud::{Html, html};
use rollcall_admin::queries::survey::listeners::ListenerPosition;
use rollcall_base::admin_api::config_store::ClusterListeners;
use rollcall_base::http::params;
use rollcall_base::http::reply::ApiError;
use rollcall_meta_core::config_store::ConfigKey;
use rollcall_protocol::message;
use rollcall_protocol::model::listeners::ListenerState;

use super::{entry_heading, gray};
use crate::texts::{sentence, text};
use crate::{PageContext, figures, link, parts};

const REFRESH_SECONDS: u64 = 2;
/// The values of the parameter `state`.
const STATES: [(&str, ListenerState); 3] = [
    ("denied", ListenerState::Denied),
    ("pending", ListenerState::Pending),
    ("notified", ListenerState::Notified),
];

/// `/console/config/listeners?namespace=&group=&dataId=&state=&after=`.
pub async fn page(context: &PageContext<'_>) -> Result<Html, ApiError> {
    let key = context.configs.key_in(context.params)?;
    let after = position(context)?;
    let (ClusterListeners { list, unanswered }, next) =
        context.configs.listener_page(&key, after).await?;
    let is_cluster = context.node.cluster().is_some();
    let gray = gray::section(context, &key).await;
    let content = html! {
        @if let Some(gray) = &gray { (gray) h2 { (text("common.clients")) } }
        (parts::unresponsive_notice(&unanswered))
        @if list.count == 0 { p.none { (text("listeners.none")) } } @else {
            p.soft { (summary(list.count, list.listeners.len())) }
            div.wide { table #listeners {
                thead { tr {
                    @for column in ["common.address", "common.application", "common.protocol", "common.client", "common.state"] { th scope="col" { (text(column)) } }
                    @for column in ["common.version", "listeners.beta_address", "common.tag"] { th scope="col" { (text(column)) } }
                    @if is_cluster { th scope="col" { (text("common.node")) } }
                } }
                tbody { @for row in &list.listeners { tr {
                    th scope="row" { code { (row.address) } }
                    td { (row.app) }
                    td { @if row.is_long_poll { (text("listeners.long_poll")) } @else { "gRPC" } }
                    td { (row.client) }
                    td { @match row.state {
                        ListenerState::Notified => { span.badge { (text("listeners.notified")) } }
                        ListenerState::Pending => { span.badge.lacking { (text("listeners.pending")) } }
                        ListenerState::Denied => { span.badge.lacking { (text("listeners.denied")) } }
                    } }
                    td { @if row.gray.is_empty() { span.soft { (text("gray.ordinary")) } } @else { (version_badge(context, &key, &row.gray)) } }
                    td { code { (row.beta_address) } }
                    td { (row.tag) }
                    @if is_cluster { td { (row.node) } }
                } } }
            } }
        }
        (parts::pagination(after.is_some(), page_link(context, &key, None), next.map(|it| page_link(context, &key, Some(it)))))
    };
    Ok(
        html! { (entry_heading(context, &key, text("common.listeners"))) (parts::live(REFRESH_SECONDS, content)) },
    )
}

fn summary(count: usize, shown: usize) -> Html {
    let key = match (count == 1, count > shown) {
        (true, false) => "listeners.count_one",
        (false, false) => "listeners.count_many",
        (true, true) => "listeners.part_of_one",
        (false, true) => "listeners.part_of_many",
    };
    sentence!(key, count = figures::count(count as u64), shown = shown)
}

/// Another node may report a gray version that this one does not have.
fn version_badge(context: &PageContext<'_>, key: &ConfigKey, name: &str) -> Html {
    let version = context.configs.find(key, name);
    gray::badge(&version.map_or_else(|_| name.to_owned(), |it| gray::description(it.gray())))
}

/// The position after which the requested page starts.
fn position(context: &PageContext<'_>) -> Result<Option<ListenerPosition>, ApiError> {
    let Some(address) = context.value("after") else {
        return Ok(None);
    };
    let named = STATES.into_iter().find(|(name, _)| context.value("state") == Some(*name));
    let (_, state) = named.ok_or_else(|| ApiError::Parameter {
        name: "state",
        why: message!("batch_listener_state", "must be denied, pending or notified"),
    })?;
    Ok(Some((state, params::connection("after", address)?)))
}

fn page_link(
    context: &PageContext<'_>,
    key: &ConfigKey,
    after: Option<ListenerPosition>,
) -> String {
    let (state, address) = after.unzip();
    let state_name = STATES.into_iter().find(|it| Some(it.1) == state).map_or("", |it| it.0);
    let given = [
        ("namespace", key.namespace()),
        ("group", key.group()),
        ("dataId", key.data_id()),
        ("state", state_name),
        ("after", &address.map(|it| it.to_string()).unwrap_or_default()),
    ];
    link(context.path(), &given)
}
