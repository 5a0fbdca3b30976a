//! The page that lists the listeners of an entry on all nodes.

use maud::{Markup, html};
use rollcall_base::http::reply::ApiError;
use rollcall_core::model::listeners::ListenerState;

use super::entry_heading;
use crate::config_store;
use crate::console::{PageContext, figures, parts};
use crate::survey::listeners::{ClusterListeners, cluster_listeners};

const REFRESH_SECONDS: u32 = 2;

/// `/console/config/listeners?namespace=&group=&dataId=`.
pub(crate) async fn page(context: &PageContext<'_>) -> Result<Markup, ApiError> {
    let key = config_store::key_in(context.params)?;
    let ClusterListeners { list, unanswered } = cluster_listeners(context.node, &key).await;
    let is_cluster = context.node.cluster().is_some();
    let content = html! {
        (parts::unresponsive_notice(&unanswered))
        @if list.count == 0 { p.none { "No client listens to this entry." } } @else {
            p.soft {
                (figures::count(list.count as u64)) @if list.count == 1 { " listener" } @else { " listeners" }
                @if list.count > list.listeners.len() { ", of which " (list.listeners.len()) " are shown" }
            }
            div.wide { table #listeners {
                thead { tr {
                    @for name in ["Address", "Application", "Protocol", "Client", "State"] { th scope="col" { (name) } }
                    @if is_cluster { th scope="col" { "Node" } }
                } }
                tbody { @for row in &list.listeners { tr {
                    th scope="row" { code { (row.address) } }
                    td { (row.app) }
                    td { @if row.is_long_poll { "HTTP long poll" } @else { "gRPC" } }
                    td { (row.client) }
                    td { @match row.state {
                        ListenerState::Notified => { span.badge { "notified" } }
                        ListenerState::Pending => { span.badge.lacking { "not acknowledged" } }
                        ListenerState::Denied => { span.badge.lacking { "no permission" } }
                    } }
                    @if is_cluster { td { (row.node) } }
                } } }
            } }
        }
    };
    Ok(
        html! { (entry_heading(context, &key, "Listeners")) (parts::live(REFRESH_SECONDS, content)) },
    )
}
