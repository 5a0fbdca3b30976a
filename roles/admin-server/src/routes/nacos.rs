//! The admin routes of Nacos versions 2 and 3.

use hyper::Method;
use rollcall_admin::api::nacos::moves::NacosMove;
use rollcall_admin::api::nacos::{self, NacosView};
use rollcall_admin::auth::route_policy::MemberRule::RoleOnly;
use rollcall_base::http::reply::Produces;

use super::{PartialRoute, Route, declare, get, operate};
use crate::handler::with;

pub(super) fn routes() -> Vec<Route> {
    let drafts = [
        view("/nacos/v2/core/loader/current", NacosView::Current),
        view("/nacos/v2/core/loader/cluster", NacosView::Cluster),
        reload("/nacos/v2/core/loader/reloadCurrent", NacosMove::DownTo).method(Method::GET),
        reload("/nacos/v2/core/loader/reloadClient", NacosMove::One).method(Method::GET),
        reload("/nacos/v2/core/loader/smartReloadCluster", NacosMove::ToShare).method(Method::GET),
        view("/nacos/v2/ns/client", NacosView::Client),
        view("/nacos/v2/ns/client/list", NacosView::Clients),
        view("/nacos/v2/ns/client/publish/list", NacosView::PublishedBy),
        view("/nacos/v2/ns/client/subscribe/list", NacosView::SubscribedBy),
        view("/nacos/v2/ns/client/service/publisher/list", NacosView::PublishersOf),
        view("/nacos/v2/ns/client/service/subscriber/list", NacosView::SubscribersOf),
        view("/nacos/v3/admin/core/loader/current", NacosView::Current),
        view("/nacos/v3/admin/core/loader/cluster", NacosView::Cluster),
        reload("/nacos/v3/admin/core/loader/reloadCurrent", NacosMove::DownTo),
        reload("/nacos/v3/admin/core/loader/reloadClient", NacosMove::One),
        reload("/nacos/v3/admin/core/loader/smartReloadCluster", NacosMove::ToShare),
        view("/nacos/v3/admin/ns/client", NacosView::Client),
        view("/nacos/v3/admin/ns/client/list", NacosView::Clients),
        view("/nacos/v3/admin/ns/client/publish/list", NacosView::PublishedBy),
        view("/nacos/v3/admin/ns/client/subscribe/list", NacosView::SubscribedBy),
        view("/nacos/v3/admin/ns/client/service/publisher/list", NacosView::PublishersOf),
        view("/nacos/v3/admin/ns/client/service/subscriber/list", NacosView::SubscribersOf),
    ];
    declare(RoleOnly, drafts)
}

fn view(path: &'static str, view: NacosView) -> PartialRoute {
    get(path, with(nacos::show, view))
}

/// A route that moves clients to other nodes.
fn reload(path: &'static str, which: NacosMove) -> PartialRoute {
    operate(path, with(nacos::move_clients, which)).produces(Produces::Anything)
}
