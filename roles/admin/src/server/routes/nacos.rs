//! The admin routes of Nacos versions 2 and 3.

use hyper::Method;
use rollcall_base::http::reply::Produces;
use rollcall_io::http::Urgency;

use super::{Route, get};
use crate::endpoint::Endpoint::Session;
use crate::endpoint::{AdminChange, Endpoint, NacosMove, NacosView, SessionEndpoint};

pub(super) static ROUTES: &[Route] = &[
    view("/nacos/v2/core/loader/current", NacosView::Current),
    view("/nacos/v2/core/loader/cluster", NacosView::Cluster),
    move_clients(Method::GET, "/nacos/v2/core/loader/reloadCurrent", NacosMove::DownTo),
    move_clients(Method::GET, "/nacos/v2/core/loader/reloadClient", NacosMove::One),
    move_clients(Method::GET, "/nacos/v2/core/loader/smartReloadCluster", NacosMove::ToShare),
    view("/nacos/v2/ns/client", NacosView::Client),
    view("/nacos/v2/ns/client/list", NacosView::Clients),
    view("/nacos/v2/ns/client/publish/list", NacosView::PublishedBy),
    view("/nacos/v2/ns/client/subscribe/list", NacosView::SubscribedBy),
    view("/nacos/v2/ns/client/service/publisher/list", NacosView::PublishersOf),
    view("/nacos/v2/ns/client/service/subscriber/list", NacosView::SubscribersOf),
    view("/nacos/v3/admin/core/loader/current", NacosView::Current),
    view("/nacos/v3/admin/core/loader/cluster", NacosView::Cluster),
    move_clients(Method::POST, "/nacos/v3/admin/core/loader/reloadCurrent", NacosMove::DownTo),
    move_clients(Method::POST, "/nacos/v3/admin/core/loader/reloadClient", NacosMove::One),
    move_clients(
        Method::POST,
        "/nacos/v3/admin/core/loader/smartReloadCluster",
        NacosMove::ToShare,
    ),
    view("/nacos/v3/admin/ns/client", NacosView::Client),
    view("/nacos/v3/admin/ns/client/list", NacosView::Clients),
    view("/nacos/v3/admin/ns/client/publish/list", NacosView::PublishedBy),
    view("/nacos/v3/admin/ns/client/subscribe/list", NacosView::SubscribedBy),
    view("/nacos/v3/admin/ns/client/service/publisher/list", NacosView::PublishersOf),
    view("/nacos/v3/admin/ns/client/service/subscriber/list", NacosView::SubscribersOf),
];

const fn view(path: &'static str, view: NacosView) -> Route {
    get(path, Produces::Json, Session(SessionEndpoint::Nacos(view)))
}

const fn move_clients(method: Method, path: &'static str, which: NacosMove) -> Route {
    Route {
        method,
        path,
        produces: Produces::Anything,
        urgency: Urgency::Ordinary,
        endpoint: Endpoint::Change(AdminChange::MoveClients(which)),
    }
}
