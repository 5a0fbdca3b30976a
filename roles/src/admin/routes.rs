//! The route tables of the three ports: method, path pattern, content type, priority and handler.

mod console;

use hyper::Method;
use rollcall_core::auth::AdminRole;
use rollcall_core::cluster::slots::NodeState;
use rollcall_core::meta::Switch;
use rollcall_io::http::Urgency;

use super::Role;
use super::endpoint::Endpoint::{Data, Discovery, Meta, Session};
use super::endpoint::{
    AdminChange, ClientAction, DataEndpoint, DiscoveryEndpoint, Endpoint, MetaEndpoint, NacosMove,
    NacosView, SessionEndpoint,
};
use super::reply::{ApiError, Produces};

/// An entry of a route table.
#[derive(Debug)]
pub(super) struct Route {
    pub(super) method: Method,
    /// The path pattern. At most one segment is `{…}`, which matches any non-empty segment.
    pub(super) path: &'static str,
    pub(super) produces: Produces,
    pub(super) urgency: Urgency,
    pub(super) endpoint: Endpoint,
}

impl Route {
    /// Whether the route changes something. Such requests need permission, are audited, and are
    /// never triggered by HEAD.
    pub(super) fn is_change(&self) -> bool {
        matches!(self.endpoint, Endpoint::Change(_))
    }

    /// The admin role that the route requires.
    pub(super) fn required_role(&self) -> AdminRole {
        match self.endpoint {
            Endpoint::Change(change) => change.required_role(),
            _ if self.urgency == Urgency::Vital => AdminRole::Nothing,
            _ => AdminRole::Read,
        }
    }
}

/// A route and the segment that matched its `{…}`.
#[derive(Debug)]
pub(super) struct RouteMatch {
    pub(super) route: &'static Route,
    pub(super) capture: String,
}

/// Finds a request's route. A trailing slash is ignored, and HEAD matches GET routes that change
/// nothing.
pub(super) fn find(role: Role, method: &Method, path: &str) -> Result<RouteMatch, ApiError> {
    let trimmed = path
        .strip_suffix('/')
        .filter(|path| !path.is_empty())
        .unwrap_or(path);
    let mut allowed: Vec<&str> = Vec::new();
    for route in table(role).iter().flat_map(|part| part.iter()) {
        let Some(capture) = capture(route.path, trimmed) else {
            continue;
        };
        let answers_head = route.method == Method::GET && !route.is_change();
        if route.method == *method || (answers_head && *method == Method::HEAD) {
            return Ok(RouteMatch {
                route,
                capture: capture.to_owned(),
            });
        }
        allowed.push(route.method.as_str());
        if answers_head {
            allowed.push("HEAD");
        }
    }
    if allowed.is_empty() {
        Err(ApiError::NotFound {
            path: path.to_owned(),
        })
    } else {
        Err(ApiError::MethodNotAllowed {
            allow: allowed.join(", "),
        })
    }
}

/// Matches `path` against `pattern` and returns the segment at its `{…}`, or an empty string if it
/// has none.
fn capture<'a>(pattern: &str, path: &'a str) -> Option<&'a str> {
    let mut captured = "";
    let mut segments = path.split('/');
    for expected in pattern.split('/') {
        let segment = segments.next()?;
        if expected.starts_with('{') {
            if segment.is_empty() {
                return None;
            }
            captured = segment;
        } else if expected != segment {
            return None;
        }
    }
    segments.next().is_none().then_some(captured)
}

/// All routes of a role.
#[cfg(test)]
pub(super) fn all(role: Role) -> Vec<&'static Route> {
    table(role).into_iter().flatten().collect()
}

fn table(role: Role) -> [&'static [Route]; 5] {
    let (pages, actions) = (console::PAGES, console::ACTIONS);
    match role {
        Role::Session => [SESSION, SESSION_COMMON, NACOS, pages, actions],
        Role::Meta => [META, META_COMMON, &[], pages, actions],
        Role::Data => [DATA, DATA_COMMON, &[], pages, actions],
    }
}

const fn get(path: &'static str, produces: Produces, endpoint: Endpoint) -> Route {
    Route {
        method: Method::GET,
        path,
        produces,
        urgency: Urgency::Ordinary,
        endpoint,
    }
}

/// A route for clients and probes, which must be served even when the port is overloaded.
const fn vital(path: &'static str, produces: Produces, endpoint: Endpoint) -> Route {
    Route {
        method: Method::GET,
        path,
        produces,
        urgency: Urgency::Vital,
        endpoint,
    }
}

/// A read-only POST route, whose parameters are in the body.
const fn post_query(path: &'static str, endpoint: Endpoint) -> Route {
    Route {
        method: Method::POST,
        path,
        produces: Produces::Json,
        urgency: Urgency::Ordinary,
        endpoint,
    }
}

const fn change(method: Method, path: &'static str, change: AdminChange) -> Route {
    Route {
        method,
        path,
        produces: Produces::Json,
        urgency: Urgency::Ordinary,
        endpoint: Endpoint::Change(change),
    }
}

const fn common(role: Role) -> [Route; 26] {
    [
        vital("/health/check", Produces::Json, Endpoint::Health(role)),
        vital("/livez", Produces::Anything, Endpoint::Alive),
        vital("/readyz", Produces::Anything, Endpoint::Ready(role)),
        get("/version", Produces::Text, Endpoint::Version),
        vital("/metrics", Produces::Anything, Endpoint::Metrics),
        get("/api/links", Produces::Json, Endpoint::Links),
        get("/api/cluster", Produces::Json, Endpoint::Cluster),
        get("/api/servers/slot", Produces::Json, Endpoint::Slot),
        get("/api/load", Produces::Json, Endpoint::Load),
        get("/api/services/busiest", Produces::Json, Endpoint::Busiest),
        change(
            Method::POST,
            "/api/cluster/drain",
            AdminChange::Node(NodeState::Leaving),
        ),
        change(
            Method::POST,
            "/api/cluster/undrain",
            AdminChange::Node(NodeState::Working),
        ),
        change(
            Method::POST,
            "/api/cluster/meta/add",
            AdminChange::RunMeta(true),
        ),
        change(
            Method::POST,
            "/api/cluster/meta/remove",
            AdminChange::RunMeta(false),
        ),
        change(
            Method::POST,
            "/api/cluster/meta/recover",
            AdminChange::Recover,
        ),
        change(
            Method::POST,
            "/api/cluster/copies",
            AdminChange::ReplicaCount,
        ),
        get("/api/access", Produces::Json, Endpoint::Keys),
        change(Method::POST, "/api/access/add", AdminChange::AddKey),
        change(Method::POST, "/api/access/remove", AdminChange::RemoveKey),
        get("/api/centers", Produces::Json, Endpoint::Centers),
        change(Method::POST, "/api/centers/add", AdminChange::AddCenter),
        change(
            Method::POST,
            "/api/centers/remove",
            AdminChange::RemoveCenter,
        ),
        get("/api/operators", Produces::Json, Endpoint::Backup),
        change(Method::POST, "/api/operators", AdminChange::Restore),
        change(
            Method::POST,
            "/api/cluster/moves/pause",
            AdminChange::SetSwitches(&[Switch::SlotMoves], false),
        ),
        change(
            Method::POST,
            "/api/cluster/moves/resume",
            AdminChange::SetSwitches(&[Switch::SlotMoves], true),
        ),
    ]
}

static SESSION_COMMON: &[Route] = &common(Role::Session);
static META_COMMON: &[Route] = &common(Role::Meta);
static DATA_COMMON: &[Route] = &common(Role::Data);

/// The admin routes of Nacos versions 2 and 3.
static NACOS: &[Route] = &[
    view("/nacos/v2/core/loader/current", NacosView::Current),
    view("/nacos/v2/core/loader/cluster", NacosView::Cluster),
    move_clients(
        Method::GET,
        "/nacos/v2/core/loader/reloadCurrent",
        NacosMove::DownTo,
    ),
    move_clients(
        Method::GET,
        "/nacos/v2/core/loader/reloadClient",
        NacosMove::One,
    ),
    move_clients(
        Method::GET,
        "/nacos/v2/core/loader/smartReloadCluster",
        NacosMove::ToShare,
    ),
    view("/nacos/v2/ns/client", NacosView::Client),
    view("/nacos/v2/ns/client/list", NacosView::Clients),
    view("/nacos/v2/ns/client/publish/list", NacosView::PublishedBy),
    view(
        "/nacos/v2/ns/client/subscribe/list",
        NacosView::SubscribedBy,
    ),
    view(
        "/nacos/v2/ns/client/service/publisher/list",
        NacosView::PublishersOf,
    ),
    view(
        "/nacos/v2/ns/client/service/subscriber/list",
        NacosView::SubscribersOf,
    ),
    view("/nacos/v3/admin/core/loader/current", NacosView::Current),
    view("/nacos/v3/admin/core/loader/cluster", NacosView::Cluster),
    move_clients(
        Method::POST,
        "/nacos/v3/admin/core/loader/reloadCurrent",
        NacosMove::DownTo,
    ),
    move_clients(
        Method::POST,
        "/nacos/v3/admin/core/loader/reloadClient",
        NacosMove::One,
    ),
    move_clients(
        Method::POST,
        "/nacos/v3/admin/core/loader/smartReloadCluster",
        NacosMove::ToShare,
    ),
    view("/nacos/v3/admin/ns/client", NacosView::Client),
    view("/nacos/v3/admin/ns/client/list", NacosView::Clients),
    view(
        "/nacos/v3/admin/ns/client/publish/list",
        NacosView::PublishedBy,
    ),
    view(
        "/nacos/v3/admin/ns/client/subscribe/list",
        NacosView::SubscribedBy,
    ),
    view(
        "/nacos/v3/admin/ns/client/service/publisher/list",
        NacosView::PublishersOf,
    ),
    view(
        "/nacos/v3/admin/ns/client/service/subscriber/list",
        NacosView::SubscribersOf,
    ),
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

/// Whether a path requested on the Nacos port belongs to the admin API.
pub(crate) fn is_nacos_admin_path(path: &str) -> bool {
    NACOS.iter().any(|route| route.path == path)
}

static SESSION: &[Route] = &[
    vital(
        "/api/servers/query",
        Produces::Text,
        Discovery(DiscoveryEndpoint::Servers),
    ),
    vital(
        "/api/servers/query.json",
        Produces::Json,
        Discovery(DiscoveryEndpoint::ServersJson),
    ),
    vital(
        "/api/servers/queryWithWeight",
        Produces::Text,
        Discovery(DiscoveryEndpoint::ServersWithWeight),
    ),
    vital(
        "/api/servers/dataCenter",
        Produces::Json,
        Discovery(DiscoveryEndpoint::ServersOfDataCenter),
    ),
    vital(
        "/api/servers/alive",
        Produces::Anything,
        Discovery(DiscoveryEndpoint::ServersAlive),
    ),
    vital(
        "/api/servers/connectionNum",
        Produces::Text,
        Discovery(DiscoveryEndpoint::ConnectionNumber),
    ),
    change(
        Method::POST,
        "/api/clients/off",
        AdminChange::Connections(ClientAction::Disable),
    ),
    change(
        Method::POST,
        "/api/clients/on",
        AdminChange::Connections(ClientAction::Enable),
    ),
    change(
        Method::POST,
        "/api/clientManager/clientOff",
        AdminChange::LocalClients(ClientAction::Disable),
    ),
    change(
        Method::POST,
        "/api/clientManager/clientOpen",
        AdminChange::LocalClients(ClientAction::Enable),
    ),
    change(
        Method::POST,
        "/api/clientManager/zone/clientOff",
        AdminChange::LocalClients(ClientAction::Disable),
    ),
    change(
        Method::POST,
        "/api/clientManager/zone/clientOpen",
        AdminChange::LocalClients(ClientAction::Enable),
    ),
    post_query(
        "/api/clientManager/zone/queryClientOff",
        Endpoint::ClientsOffByZone,
    ),
    change(
        Method::POST,
        "/api/clientManager/persistence/clientOff",
        AdminChange::ClientsVersioned(ClientAction::Disable),
    ),
    change(
        Method::POST,
        "/api/clientManager/persistence/clientOpen",
        AdminChange::ClientsVersioned(ClientAction::Enable),
    ),
    get(
        "/api/clientManager/persistence/query",
        Produces::Json,
        Endpoint::ClientsOffQuery,
    ),
    get(
        "/digest/data/count",
        Produces::Either,
        Session(SessionEndpoint::Count),
    ),
    get(
        "/digest/data/queryPublisher",
        Produces::Json,
        Session(SessionEndpoint::Publishers),
    ),
    get(
        "/digest/data/zone/queryPublisher",
        Produces::Json,
        Session(SessionEndpoint::Publishers),
    ),
    get(
        "/digest/pushSwitch",
        Produces::Json,
        Session(SessionEndpoint::PushSwitch),
    ),
    get(
        "/digest/getDataInfoIdList",
        Produces::Json,
        Session(SessionEndpoint::Ids),
    ),
    get(
        "/digest/checkSumDataInfoIdList",
        Produces::Json,
        Session(SessionEndpoint::IdsChecksum),
    ),
    get(
        "/digest/{type}/getDataInfoIdListGroupByCount",
        Produces::Json,
        Session(SessionEndpoint::IdsByCount),
    ),
    get(
        "/digest/{type}/data/query",
        Produces::Json,
        Session(SessionEndpoint::RegistrationsById),
    ),
    post_query(
        "/digest/{type}/connect/query",
        Session(SessionEndpoint::RegistrationsByConnection),
    ),
    get(
        "/digest/{type}/serverList/query",
        Produces::Json,
        Session(SessionEndpoint::ServerList),
    ),
    get(
        "/connections/query",
        Produces::Json,
        Session(SessionEndpoint::Connections),
    ),
    get(
        "/connections/details",
        Produces::Json,
        Session(SessionEndpoint::ConnectionDetails),
    ),
];

static DATA: &[Route] = &[
    get(
        "/digest/datum/query",
        Produces::Json,
        Data(DataEndpoint::Datum),
    ),
    post_query(
        "/digest/connect/query",
        Data(DataEndpoint::StoredByConnection),
    ),
    get(
        "/digest/datum/count",
        Produces::Either,
        Data(DataEndpoint::DatumCount),
    ),
    get(
        "/digest/datum/getDataInfoIdList",
        Produces::Json,
        Data(DataEndpoint::DatumIds),
    ),
    get(
        "/digest/{type}/serverList/query",
        Produces::Json,
        Data(DataEndpoint::ServerList),
    ),
    get(
        "/datum/api/getDatumSizes",
        Produces::Json,
        Data(DataEndpoint::DatumSizes),
    ),
    get(
        "/datum/api/summary/query",
        Produces::Json,
        Data(DataEndpoint::DatumSummary),
    ),
];

const RENEW_SWITCHES: &[Switch] = &[Switch::SessionRenew, Switch::DatumExpire];

static META: &[Route] = &[
    get(
        "/digest/{type}/node/query",
        Produces::Json,
        Meta(MetaEndpoint::Nodes),
    ),
    get(
        "/manage/queryPeer",
        Produces::Json,
        Meta(MetaEndpoint::Peers),
    ),
    change(Method::POST, "/manage/changePeer", AdminChange::SetPeers),
    change(Method::POST, "/manage/resetPeer", AdminChange::ResetPeers),
    change(Method::POST, "/manage/removePeer", AdminChange::RemovePeers),
    get(
        "/digest/pushSwitch",
        Produces::Json,
        Meta(MetaEndpoint::PushSwitch),
    ),
    // "open" turns on the switch that stops pushes.
    change(
        Method::GET,
        "/stopPushDataSwitch/open",
        AdminChange::SetSwitches(&[Switch::StopPush], true),
    ),
    change(
        Method::GET,
        "/stopPushDataSwitch/close",
        AdminChange::SetSwitches(&[Switch::StopPush], false),
    ),
    get(
        "/renewSwitch/get",
        Produces::Json,
        Meta(MetaEndpoint::RenewSwitches),
    ),
    change(
        Method::GET,
        "/renewSwitch/enable",
        AdminChange::SetSwitches(RENEW_SWITCHES, true),
    ),
    change(
        Method::GET,
        "/renewSwitch/disable",
        AdminChange::SetSwitches(RENEW_SWITCHES, false),
    ),
    change(
        Method::GET,
        "/renewSwitch/session/enable",
        AdminChange::SetSwitches(&[Switch::SessionRenew], true),
    ),
    change(
        Method::GET,
        "/renewSwitch/session/disable",
        AdminChange::SetSwitches(&[Switch::SessionRenew], false),
    ),
    change(
        Method::GET,
        "/renewSwitch/data/enable",
        AdminChange::SetSwitches(&[Switch::DatumExpire], true),
    ),
    change(
        Method::GET,
        "/renewSwitch/data/disable",
        AdminChange::SetSwitches(&[Switch::DatumExpire], false),
    ),
    post_query("/decisionMode", Meta(MetaEndpoint::DecisionMode)),
    change(Method::POST, "/blacklist/update", AdminChange::Blacklist),
    change(Method::POST, "/persistentData/put", AdminChange::Put),
    change(Method::POST, "/persistentData/remove", AdminChange::Remove),
    get(
        "/persistentData/query",
        Produces::Json,
        Meta(MetaEndpoint::Provided),
    ),
    change(
        Method::POST,
        "/api/clientManager/clientOff",
        AdminChange::Clients(ClientAction::Disable),
    ),
    change(
        Method::POST,
        "/api/clientManager/clientOffWithSub",
        AdminChange::ClientsOffBySide,
    ),
    change(
        Method::POST,
        "/api/clientManager/clientOpen",
        AdminChange::Clients(ClientAction::Enable),
    ),
    get(
        "/api/clientManager/query",
        Produces::Json,
        Endpoint::ClientsOffQuery,
    ),
    get(
        "/datacenter/query",
        Produces::Json,
        Meta(MetaEndpoint::DataCenter),
    ),
    change(Method::POST, "/shutdown/update", AdminChange::Shutdown),
    get(
        "/shutdown/query",
        Produces::Json,
        Meta(MetaEndpoint::ShutdownQuery),
    ),
];

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoint(role: Role, method: &Method, path: &str) -> Option<Endpoint> {
        find(role, method, path)
            .ok()
            .map(|found| found.route.endpoint)
    }

    #[test]
    fn a_pattern_captures_its_variable_segment() {
        let found = find(Role::Session, &Method::GET, "/digest/pub/data/query").expect("a route");

        assert_eq!(
            found.route.endpoint,
            Session(SessionEndpoint::RegistrationsById)
        );
        assert_eq!(found.capture, "pub");
        assert_eq!(
            endpoint(Role::Session, &Method::GET, "/digest//data/query"),
            None
        );
        assert_eq!(
            endpoint(Role::Session, &Method::GET, "/digest/a/b/data/query"),
            None
        );
    }

    #[test]
    fn a_trailing_slash_is_ignored() {
        let health = Some(Endpoint::Health(Role::Data));

        assert_eq!(endpoint(Role::Data, &Method::GET, "/health/check/"), health);
        assert_eq!(endpoint(Role::Data, &Method::GET, "/health/check//"), None);
        assert_eq!(
            endpoint(Role::Data, &Method::GET, "/"),
            Some(Endpoint::Root)
        );
    }

    #[test]
    fn head_reads_but_never_changes() {
        assert!(endpoint(Role::Session, &Method::HEAD, "/api/servers/query").is_some());

        let refused = find(Role::Meta, &Method::HEAD, "/stopPushDataSwitch/open")
            .expect_err("HEAD changes nothing");

        assert_eq!(
            refused,
            ApiError::MethodNotAllowed {
                allow: "GET".into()
            }
        );
    }

    #[test]
    fn a_port_has_its_own_paths() {
        assert!(endpoint(Role::Session, &Method::GET, "/api/servers/query").is_some());
        assert!(endpoint(Role::Meta, &Method::GET, "/api/servers/query").is_none());
        assert!(endpoint(Role::Data, &Method::GET, "/persistentData/query").is_none());
    }

    #[test]
    fn every_path_is_unique_per_method_and_role() {
        for role in [Role::Session, Role::Meta, Role::Data] {
            let routes: Vec<&Route> = table(role).into_iter().flatten().collect();
            for (index, route) in routes.iter().enumerate() {
                let found = find(role, &route.method, route.path).expect("its own path");
                let first = routes
                    .iter()
                    .position(|other| std::ptr::eq(*other, found.route));
                assert_eq!(first, Some(index), "{}", route.path);
            }
        }
    }
}
