//! The parts of a service's page about the instances of other data centers.

use maud::{Html, html};
use rollcall_admin::queries::failovers;
use rollcall_admin::queries::survey::centers;
use rollcall_base::admin_api::settings::{CenterHealth, CenterState};
use rollcall_base::http::reply::ApiError;
use rollcall_meta_core::overrides::EffectiveInstance;
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::model::names::{DataInfoId, Name};
use std::collections::BTreeMap;

use super::table::cells;
use super::{Target, health_badge, lookup_form};
use crate::paging::List;
use crate::paths::INSTANCE;
use crate::texts::{sentence, text};
use crate::{PageContext, figures};

const REMOTE: List = List::new("remote", "remoteOffset");

/// The instances that consumers get while the service has failed over.
pub(crate) async fn section(
    context: &PageContext<'_>,
    service: &DataInfoId,
) -> Result<Html, ApiError> {
    let found = failovers::of_service(context.node, service).await;
    if found.is_empty() {
        return Ok(Html::default());
    }
    let rows = found.iter().flat_map(|of| of.instances.iter().map(|it| (&of.center, it)));
    let rows = Vec::from_iter(rows);
    let (shown, links) = REMOTE.page(context, &rows)?;
    let centers = Vec::from_iter(found.iter().map(|it| &*it.center)).join(", ");
    let freshness = Freshness::gather(context).await;
    Ok(html! { section #remote {
        p.notice { (sentence!("instances.failed_over", centers = html! { b { (centers) } })) }
        @for of in found.iter().filter(|it| !freshness.is_current(&it.center)) {
            p.notice role="alert" { (sentence!("instances.center_not_current", center = html! { b { (of.center) } })) }
        }
        h2 { (text("instances.remote_title")) " " span.soft { (figures::count(rows.len() as u64)) } }
        div.wide { table {
            thead { tr {
                @for column in ["common.address", "common.data_center", "services.health", "common.state"] { th scope="col" { (text(column)) } }
                th.number scope="col" { (text("instances.weight")) } th scope="col" { (text("instances.metadata")) }
                @if context.user.may_operate { th scope="col" { span.unseen { (text("common.actions")) } } }
            } }
            tbody { @for (center, it) in shown { tr {
                @let target = Target { context, service, address: &it.address };
                th scope="row" { (it.address) }
                td { (center) }
                td { @if freshness.is_current(center) { (health_badge(it)) } @else { span.badge.plain { (text("common.unknown")) } } }
                (cells(&target, it))
                @if context.user.may_operate { td.actions {
                    (target.state_action(it.instance.enabled)) " "
                    a href=(target.link(INSTANCE)) { (text("common.edit")) span.unseen { " " (it.address) } }
                } }
            } } }
        } }
        (links)
    } })
}

/// The remote instances at an address, if the service has failed over.
pub(super) async fn instances_at(
    context: &PageContext<'_>,
    service: &DataInfoId,
    address: &InstanceAddress,
) -> Vec<EffectiveInstance> {
    let remote = failovers::of_service(context.node, service).await.into_iter();
    remote.flat_map(|it| it.instances).filter(|it| it.address == *address).collect()
}

/// Asks for a remote instance to edit. They are listed only during a failover.
pub(crate) fn form(context: &PageContext<'_>, service: &DataInfoId) -> Html {
    html! { @if may_change(context, service) { section {
        h2 { (text("instances.override_remote")) }
        (lookup_form(service, text("instances.remote_address")))
    } } }
}

/// Whether the service can have remote instances, and the user may override them.
pub(super) fn may_change(context: &PageContext<'_>, service: &DataInfoId) -> bool {
    context.user.may_operate && failovers::is_selected(&context.node.meta(), service)
}

/// Which data centers send their changes at present.
#[derive(Default)]
pub(crate) struct Freshness(BTreeMap<Name, CenterHealth>);

impl Freshness {
    pub(crate) async fn gather(context: &PageContext<'_>) -> Self {
        Self(centers::gather(context.node.unscoped().map_or(context.node, |it| &**it)).await)
    }

    pub(crate) fn is_current(&self, center: &str) -> bool {
        self.0.get(center).is_some_and(|it| it.state == CenterState::Current)
    }
}
